//! The database: SQLite for one master, PostgreSQL for several. Both run the same statements.

mod migration;
pub(crate) mod state;
mod tls;

use std::collections::BTreeMap;
use std::fs::File;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use chassis::disk::FileLock;
use chassis::platform::{OpenOptionsExt as _, set_file_mode};
use const_format::formatcp;
use sqlx::any::{AnyConnectOptions, AnyPoolOptions, install_default_drivers};
use sqlx::{AnyConnection, AnyPool, AssertSqlSafe, ConnectOptions as _, Connection as _, Row as _};

use self::state::{
    AWAITS_LIMIT, CANCELLED, FAILED, IS_BLOCKED, IS_FINISHED, IS_QUEUED, IS_UNBLOCKED,
    IS_UNFINISHED, LOST, READY, RUNNING, WAITING,
};
pub(crate) use self::tls::with_default_root;

/// The version of [`SCHEMA`], and of the JSON in its columns. A new one needs a [`migration`].
const VERSION: u32 = 6;

/// The statements that create the tables. `<id>` and `<bytes>` stand for types that the two
/// databases name differently. `<json_each>` gives PostgreSQL a function that SQLite has built in,
/// which lets us pass many rows to one statement as JSON.
///
/// [`state`] defines the values of `tasks.state`. Times are milliseconds since 1970. A missing
/// value is stored as 0 or an empty string.
const SCHEMA: &str = formatcp!(
    "
<json_each>
CREATE TABLE tasks (
    id <id>,
    state BIGINT NOT NULL,
    target TEXT NOT NULL,
    priority BIGINT NOT NULL,
    run_at BIGINT NOT NULL,
    pending BIGINT NOT NULL,
    parent BIGINT NOT NULL,
    schedule TEXT NOT NULL,
    key TEXT NOT NULL,
    spec TEXT NOT NULL,
    created_at BIGINT NOT NULL,
    attempt BIGINT NOT NULL DEFAULT 0,
    failures BIGINT NOT NULL DEFAULT 0,
    session TEXT NOT NULL DEFAULT '',
    worker TEXT NOT NULL DEFAULT '',
    started_at BIGINT NOT NULL DEFAULT 0,
    finished_at BIGINT NOT NULL DEFAULT 0,
    exit_code BIGINT NOT NULL DEFAULT -1,
    reason TEXT NOT NULL DEFAULT '',
    dropped_bytes BIGINT NOT NULL DEFAULT 0,
    is_cancelled BIGINT NOT NULL DEFAULT 0,
    is_awaited BIGINT NOT NULL DEFAULT 0,
    attempts_before_retry BIGINT NOT NULL DEFAULT 0,
    at_most_once BIGINT NOT NULL DEFAULT 0,
    concurrency_key TEXT NOT NULL DEFAULT '',
    concurrency BIGINT NOT NULL DEFAULT 0,
    run BIGINT NOT NULL DEFAULT 0,
    planned_at BIGINT NOT NULL DEFAULT 0,
    step TEXT NOT NULL DEFAULT '',
    steps_left BIGINT NOT NULL DEFAULT 0,
    is_kept BIGINT NOT NULL DEFAULT 0,
    traceparent TEXT NOT NULL DEFAULT '',
    requeued_at BIGINT NOT NULL DEFAULT 0
);
CREATE INDEX ready_tasks ON tasks (target, priority DESC, id) WHERE state = {READY};
CREATE INDEX running_tasks ON tasks (session) WHERE state = {RUNNING};
CREATE INDEX failed_tasks ON tasks (id) WHERE state = {FAILED};
CREATE INDEX cancelled_tasks ON tasks (id) WHERE state = {CANCELLED};
CREATE INDEX parts ON tasks (parent, id) WHERE parent <> 0;
CREATE INDEX scheduled_tasks ON tasks (schedule, id) WHERE schedule <> '';
CREATE UNIQUE INDEX task_keys ON tasks (key) WHERE key <> '';
CREATE INDEX queued_tasks ON tasks (id) WHERE state {IS_QUEUED};
CREATE INDEX waiting_tasks ON tasks (state) WHERE state {IS_BLOCKED};
CREATE INDEX due_tasks ON tasks (run_at) WHERE state = {WAITING} AND pending = 0;
CREATE INDEX limited_tasks ON tasks (concurrency_key, priority DESC, id)
    WHERE state = {AWAITS_LIMIT};
CREATE INDEX admitted_tasks ON tasks (concurrency_key)
    WHERE concurrency_key <> '' AND state {IS_UNBLOCKED} AND state {IS_UNFINISHED};
CREATE INDEX unfinished_runs ON tasks (schedule, id, state)
    WHERE schedule <> '' AND state {IS_UNFINISHED};
CREATE INDEX lost_tasks ON tasks (id) WHERE state = {LOST};
CREATE INDEX finished_tasks ON tasks (finished_at) WHERE state {IS_FINISHED} AND is_kept = 0;
CREATE INDEX kept_tasks ON tasks (schedule) WHERE is_kept = 1;
CREATE TABLE labels (
    label TEXT NOT NULL,
    task BIGINT NOT NULL,
    PRIMARY KEY (label, task)
);
CREATE INDEX labels_of_tasks ON labels (task);
CREATE TABLE awaits (
    awaited BIGINT NOT NULL,
    task BIGINT NOT NULL,
    PRIMARY KEY (awaited, task)
);
CREATE INDEX awaits_of_tasks ON awaits (task);
CREATE TABLE attempts (
    task BIGINT NOT NULL,
    number BIGINT NOT NULL,
    worker TEXT NOT NULL,
    exit_code BIGINT NOT NULL,
    reason TEXT NOT NULL,
    started_at BIGINT NOT NULL,
    finished_at BIGINT NOT NULL,
    PRIMARY KEY (task, number)
);
CREATE TABLE output (
    task BIGINT NOT NULL,
    attempt BIGINT NOT NULL,
    sequence BIGINT NOT NULL,
    is_error BIGINT NOT NULL,
    data <bytes> NOT NULL,
    PRIMARY KEY (task, attempt, sequence)
);
CREATE TABLE workers (
    session TEXT PRIMARY KEY,
    name TEXT NOT NULL,
    labels TEXT NOT NULL,
    slots BIGINT NOT NULL,
    renewals BIGINT NOT NULL,
    is_draining BIGINT NOT NULL,
    lease_ms BIGINT NOT NULL DEFAULT 0
);
CREATE TABLE drains (worker TEXT PRIMARY KEY);
CREATE TABLE schedules (
    name TEXT PRIMARY KEY,
    definition TEXT NOT NULL,
    next_at BIGINT NOT NULL,
    last BIGINT NOT NULL,
    runs BIGINT NOT NULL DEFAULT 0,
    checked_at BIGINT NOT NULL DEFAULT 0,
    rewound_from BIGINT NOT NULL DEFAULT 0,
    late_at BIGINT NOT NULL DEFAULT 0,
    is_late BIGINT NOT NULL DEFAULT 0,
    is_failing BIGINT NOT NULL DEFAULT 0,
    succeeded_at BIGINT NOT NULL DEFAULT 0,
    duration_ms BIGINT NOT NULL DEFAULT 0,
    failures BIGINT NOT NULL DEFAULT 0,
    skips BIGINT NOT NULL DEFAULT 0
);
CREATE INDEX due_schedules ON schedules (next_at);
CREATE INDEX checked_schedules ON schedules (checked_at);
CREATE INDEX late_schedules ON schedules (late_at) WHERE late_at > 0;
CREATE TABLE runs (
    schedule TEXT NOT NULL,
    number BIGINT NOT NULL,
    planned_at BIGINT NOT NULL,
    state BIGINT NOT NULL,
    task BIGINT NOT NULL,
    reason TEXT NOT NULL,
    duration_ms BIGINT NOT NULL,
    PRIMARY KEY (schedule, number)
);
CREATE TABLE notifications (
    id <id>,
    schedule TEXT NOT NULL,
    body TEXT NOT NULL,
    attempts BIGINT NOT NULL,
    next_at BIGINT NOT NULL
);
CREATE INDEX notifications_of_schedules ON notifications (schedule, id);
"
);

const JSON_EACH: &str = "
CREATE FUNCTION json_each(list TEXT) RETURNS TABLE (value JSON) LANGUAGE SQL IMMUTABLE
AS 'SELECT * FROM json_array_elements(list::json)';
";

/// How long to wait for the lock file, because its holder may be about to exit.
const LOCK_TIMEOUT: Duration = Duration::from_secs(10);
/// How long to wait for a database server, which may start later than the master.
const START_TIMEOUT: Duration = Duration::from_secs(30);
/// A read or a transaction fails if the database has not responded after this time.
pub(crate) const DEADLINE: Duration = Duration::from_secs(10);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
pub(crate) const READERS: u32 = 4;
/// SQLite would write large sorts and statement journals to /tmp, which a container may lack.
const NO_TEMPORARY_FILES: &str = "PRAGMA temp_store = MEMORY";

/// An open database.
#[derive(Debug)]
pub(crate) struct Database {
    options: AnyConnectOptions,
    pub(crate) reader: AnyPool,
    /// Whether other masters may use it too.
    pub(crate) is_shared: bool,
    /// A shared database aborts a transaction that is idle for this long. Otherwise the locks of a
    /// paused master would stop the other masters from renewing leases.
    pub(crate) idle_timeout: Duration,
    /// Locks other masters out of an SQLite database.
    _lock: Option<FileLock>,
    _relay: tokio::task::JoinSet<()>,
}

impl Database {
    /// Opens `postgres://…` or the file at a path, and creates or migrates the tables.
    pub(crate) async fn open(location: &str) -> anyhow::Result<Self> {
        install_default_drivers();
        let is_shared = location.starts_with("postgres:") || location.starts_with("postgresql:");
        let (url, lock) = if is_shared {
            (location.to_owned(), None)
        } else {
            let path = location.trim_start_matches("sqlite:").trim_start_matches("//");
            ensure!(!path.contains("://"), "expected a file path or a postgres:// URL");
            let url = path.replace('%', "%25").replace('?', "%3f").replace('#', "%23");
            (format!("sqlite:{url}?mode=rwc"), Some(lock_file(Path::new(path)).await?))
        };
        let options: AnyConnectOptions =
            url.parse().context("expected a file path or a postgres:// URL")?;
        let mut options = interpret_as_libpq(options)?.disable_statement_logging();
        let relay = tls::relay(&mut options)?;
        let reader = AnyPoolOptions::new().max_connections(READERS).test_before_acquire(false);
        let reader = reader.after_connect(move |connection, _| {
            Box::pin(async move {
                if !is_shared {
                    sqlx::query(NO_TEMPORARY_FILES).execute(connection).await?;
                }
                Ok(())
            })
        });
        let reader = reader.acquire_timeout(CONNECT_TIMEOUT).connect_lazy_with(options.clone());
        let database = Self {
            options,
            reader,
            is_shared,
            idle_timeout: Duration::ZERO,
            _lock: lock,
            _relay: relay,
        };
        let started = Instant::now();
        let mut has_failed = false;
        let mut connection = loop {
            match database.connect().await {
                Ok(connection) => break connection,
                Err(error) if is_shared && started.elapsed() < START_TIMEOUT => {
                    if !std::mem::replace(&mut has_failed, true) {
                        tracing::warn!(%error, "cannot connect to the database, and keeps trying");
                    }
                    tokio::time::sleep(RETRY_INTERVAL).await;
                }
                Err(error) => return Err(error).context("cannot connect"),
            }
        };
        prepare_schema(&mut connection, &database).await.map_err(explain_pooler)?;
        if is_shared {
            // Behind such a pooler, the second client's first statement is the one that fails.
            let second = sqlx::query("SELECT 1").execute(&database.reader).await;
            second.context("cannot connect").map_err(explain_pooler)?;
        }
        // If the last process saw a sync fail, part of the write-ahead log exists only in the page
        // cache, and a reboot would discard every transaction after it. So we start a new log. A
        // full disk can prevent that, but should not keep the master from serving reads.
        let checkpoint = sqlx::raw_sql("PRAGMA wal_checkpoint(TRUNCATE)");
        if !is_shared && let Err(error) = checkpoint.execute(&mut connection).await {
            tracing::warn!(%error, "cannot checkpoint the database; check its disk");
        }
        Ok(database)
    }

    /// The statements that begin a transaction for writing.
    pub(crate) fn begin(&self) -> AssertSqlSafe<String> {
        if !self.is_shared {
            return AssertSqlSafe("BEGIN IMMEDIATE".to_owned());
        }
        let ms = self.idle_timeout.as_millis();
        // The lock makes masters take turns, so that two give the results of one. After waiting for
        // it, a statement must see what its holder wrote, whatever the database's default isolation
        // is. A plan that scans a small table would stay in use as the table grows. The settings
        // are local, because a pooler lends the connection to others.
        AssertSqlSafe(format!(
            "BEGIN ISOLATION LEVEL READ COMMITTED; SET LOCAL enable_seqscan = off;
             SET LOCAL jit = off; SET LOCAL idle_in_transaction_session_timeout = {ms};
             SELECT 1 FROM pg_advisory_xact_lock(1);"
        ))
    }

    /// Opens a connection for writing.
    pub(crate) async fn connect(&self) -> sqlx::Result<AnyConnection> {
        let connecting = async {
            let mut connection = AnyConnection::connect_with(&self.options).await?;
            if !self.is_shared {
                // Without fullfsync, macOS leaves a transaction in the disk's cache.
                let durable =
                    "PRAGMA journal_mode = WAL; PRAGMA synchronous = FULL; PRAGMA fullfsync = ON;";
                sqlx::raw_sql(durable).execute(&mut connection).await?;
                sqlx::query(NO_TEMPORARY_FILES).execute(&mut connection).await?;
            }
            Ok(connection)
        };
        let connected = tokio::time::timeout(CONNECT_TIMEOUT, connecting).await;
        connected.unwrap_or(Err(sqlx::Error::PoolTimedOut))
    }
}

/// Makes sqlx treat a URL's TLS parameters as `psql` does, or at least as strictly.
fn interpret_as_libpq(mut options: AnyConnectOptions) -> anyhow::Result<AnyConnectOptions> {
    let url = &mut options.database_url;
    let mut pairs: BTreeMap<_, _> = url.query_pairs().into_owned().collect();
    let has_root = pairs.contains_key("sslrootcert");
    // sqlx can't bind the login to the connection. A verified certificate also rules out a relay.
    if pairs.remove("channel_binding").is_some_and(|value| value == "require") {
        let mode = pairs.entry("sslmode".to_owned()).or_default();
        *mode = if has_root && mode != "verify-full" { "verify-ca" } else { "verify-full" }.into();
    }
    url.set_query(None);
    for (name, value) in &pairs {
        let value = match (&**name, &**value) {
            ("sslcrl" | "sslcrldir" | "require_auth", _) | ("gssencmode", "require") => {
                bail!("the master cannot enforce the URL's parameter {name}; remove it")
            }
            // sqlx can't use an encrypted key, and logs the values of parameters that it ignores.
            ("sslpassword", _) => continue,
            ("sslmode", "require") if has_root => "verify-ca",
            (_, value) => value,
        };
        url.query_pairs_mut().append_pair(name, value);
    }
    Ok(options)
}

/// Names the cause if a prepared statement already exists (42P05) or has vanished (26000).
fn explain_pooler(error: anyhow::Error) -> anyhow::Error {
    let code = error
        .downcast_ref()
        .and_then(sqlx::Error::as_database_error)
        .and_then(|cause| cause.code());
    if !matches!(code.as_deref(), Some("42P05" | "26000")) {
        return error;
    }
    error.context(
        "a connection pooler is mixing up prepared statements; use the database's direct address, \
         session pooling, or PgBouncer 1.21 or later with max_prepared_statements",
    )
}

/// Creates the database file and its directory, and acquires the lock file beside it.
async fn lock_file(path: &Path) -> anyhow::Result<FileLock> {
    if let Some(directory) = path.parent() {
        chassis::trust::create_directory(directory, 0o700)
            .context("cannot use the database's directory")?;
        chassis::telemetry::report_disk_space(directory);
    }
    // Commands and output may contain secrets. SQLite gives its other files the same mode.
    if !path.exists() {
        let file = File::options().write(true).create(true).truncate(false).mode(0o600).open(path);
        file.with_context(|| format!("creating {}", path.display()))?;
    }
    for suffix in ["", "-wal", "-shm"] {
        let mut name = path.as_os_str().to_owned();
        name.push(suffix);
        // A copied database may be readable by everyone. The file may be missing or not our own.
        let _ = File::open(name).and_then(|file| set_file_mode(&file, 0o600));
    }
    let path = path.with_added_extension("lock");
    let started = Instant::now();
    while started.elapsed() < LOCK_TIMEOUT {
        let lock = FileLock::try_acquire(&path);
        if let Some(lock) = lock.with_context(|| format!("locking {}", path.display()))? {
            return Ok(lock);
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
    bail!("another master is using it; to run several masters, use a postgres:// URL")
}

/// Creates the tables in an empty database, migrates an earlier version, and rejects a later one.
async fn prepare_schema(connection: &mut AnyConnection, database: &Database) -> anyhow::Result<()> {
    let create =
        "CREATE TABLE IF NOT EXISTS version (id BIGINT PRIMARY KEY, number BIGINT NOT NULL);
                  INSERT INTO version VALUES (1, 0) ON CONFLICT DO NOTHING;";
    if sqlx::raw_sql(create).execute(&mut *connection).await.is_err() {
        // PostgreSQL reports an error when two masters create the table at the same time.
        tokio::time::sleep(RETRY_INTERVAL).await;
        sqlx::raw_sql(create).execute(&mut *connection).await.context("creating its tables")?;
    }
    let mut transaction = connection.begin_with(database.begin()).await?;
    let version = "SELECT number FROM version";
    let version: i64 = sqlx::query(version).fetch_one(&mut *transaction).await?.get("number");
    let version = u32::try_from(version).map_err(chassis::stored::undecodable)?;
    chassis::stored::check_format(version, VERSION)?;
    let (statements, action) = match version {
        0 => (SCHEMA.to_owned(), "creating its tables"),
        VERSION => return Ok(transaction.commit().await?),
        _ => {
            tracing::info!(from = version, to = VERSION, "migrating the database");
            (migration::STEPS[version as usize - 1..].concat(), "migrating its tables")
        }
    };
    let (id, bytes, json_each) = if database.is_shared {
        ("BIGINT GENERATED BY DEFAULT AS IDENTITY PRIMARY KEY", "BYTEA", JSON_EACH)
    } else {
        // Without AUTOINCREMENT the id of a deleted task could be reused.
        ("INTEGER PRIMARY KEY AUTOINCREMENT", "BLOB", "")
    };
    let statements = statements.replace("<id>", id).replace("<bytes>", bytes);
    let statements = statements.replace("<json_each>", json_each);
    sqlx::raw_sql(AssertSqlSafe(statements)).execute(&mut *transaction).await.context(action)?;
    let update = sqlx::query("UPDATE version SET number = $1").bind(i64::from(VERSION));
    update.execute(&mut *transaction).await?;
    transaction.commit().await.context(action)
}

#[cfg(test)]
mod tests {
    use testing::samples::{self, Schema};

    use super::*;
    use crate::schedule::{Missed, Overlap, RunState, Schedule};
    use crate::task::{Spec, Target};

    async fn texts(connection: &mut AnyConnection, query: &str) -> Vec<String> {
        sqlx::query_scalar(AssertSqlSafe(query)).fetch_all(connection).await.unwrap()
    }

    async fn open(path: &Path) -> AnyConnection {
        Database::open(path.to_str().unwrap()).await.unwrap().connect().await.unwrap()
    }

    /// Every column and every index.
    async fn layout(connection: &mut AnyConnection) -> Vec<String> {
        let query = "
            SELECT concat_ws(' ', t.name, c.name, c.type, c.\"notnull\", c.dflt_value, c.pk)
            FROM sqlite_schema AS t, pragma_table_info(t.name) AS c
            UNION SELECT sql FROM sqlite_schema WHERE type = 'index' AND sql IS NOT NULL";
        texts(connection, query).await
    }

    #[test]
    fn root_certificate_is_verified_and_the_key_password_is_dropped() {
        for (given, used) in [
            ("sslmode=require&sslrootcert=ca", "sslmode=verify-ca&sslrootcert=ca"),
            ("sslmode=verify-full&sslrootcert=ca", "sslmode=verify-full&sslrootcert=ca"),
            ("sslpassword=secret&sslmode=require", "sslmode=require"),
            ("sslmode=require&channel_binding=require", "sslmode=verify-full"),
            ("sslrootcert=ca&channel_binding=require", "sslmode=verify-ca&sslrootcert=ca"),
            ("sslmode=require&channel_binding=prefer", "sslmode=require"),
        ] {
            let options = format!("postgres://host/tasks?{given}").parse().unwrap();
            assert_eq!(interpret_as_libpq(options).unwrap().database_url.query(), Some(used));
        }
        let options = "postgres://host/tasks?sslcrl=revoked".parse().unwrap();
        assert!(interpret_as_libpq(options).unwrap_err().to_string().contains("sslcrl"));
    }

    #[test]
    fn stored_types_change_only_with_the_version() {
        let schema = Schema::of::<Target>().and::<Spec>().and::<Overlap>().and::<Missed>();
        schema.and::<RunState>().and::<Schedule>().and_text(SCHEMA).assert_is_format(VERSION);
    }

    #[tokio::test]
    async fn migration_gives_todays_schema_and_keeps_every_row() {
        let to_2 = "ALTER TABLE tasks DROP COLUMN attempts_before_retry; DROP TABLE drains;
                    UPDATE version SET number = 2;";
        let to_1 = format!("{to_2} DROP INDEX queued_tasks; UPDATE version SET number = 1;");
        let oldest = "version-3-6cc67990";
        let later = [("version-4-f12a3625", ""), ("version-5-fec8e2cb", "")];
        for (sample, undo) in
            [(oldest, &*to_1), (oldest, to_2), (oldest, "")].into_iter().chain(later)
        {
            let directory = samples::copy(sample);
            let file = |name: &str| directory.path().join(name);
            let mut fresh = open(&file("fresh.db")).await;
            std::fs::copy(file("tasks.db"), file("old.db")).unwrap();
            let url = format!("sqlite:{}", file("tasks.db").display());
            let mut old = AnyConnection::connect(&url).await.unwrap();
            sqlx::raw_sql(AssertSqlSafe(undo)).execute(&mut old).await.unwrap();
            old.close().await.unwrap();

            let mut migrated = open(&file("tasks.db")).await;
            assert_eq!(layout(&mut migrated).await, layout(&mut fresh).await, "{sample} {undo}");
            let attach = sqlx::query("ATTACH $1 AS old").bind(file("old.db").display().to_string());
            attach.execute(&mut migrated).await.unwrap();
            // Version 4 replaced one kind of dependency, which `awaits` and `pending` described.
            let comparisons = "
                SELECT printf(
                    'SELECT ''%s'' FROM (SELECT %s FROM old.%s EXCEPT SELECT %s FROM main.%s)',
                    t.name, group_concat(c.name), t.name, group_concat(c.name), t.name)
                FROM old.sqlite_schema AS t, pragma_table_info(t.name, 'old') AS c
                WHERE t.name NOT IN ('version', 'awaits')
                    AND c.name NOT IN ('pending', 'heartbeats')
                GROUP BY t.name";
            let comparisons = texts(&mut migrated, comparisons).await;
            assert!(comparisons.len() >= 8, "{comparisons:?}");
            let changed = texts(&mut migrated, &comparisons.join(" UNION ")).await;
            assert!(changed.is_empty(), "{sample} has lost rows in {changed:?}");
        }
    }

    #[tokio::test]
    async fn migration_that_fails_at_its_last_step_changes_nothing() {
        let directory = samples::copy("version-3-6cc67990");
        let path = directory.path().join("tasks.db").display().to_string();
        install_default_drivers();
        let mut old = AnyConnection::connect(&format!("sqlite:{path}")).await.unwrap();
        sqlx::raw_sql("ALTER TABLE tasks ADD COLUMN requeued_at").execute(&mut old).await.unwrap();
        let before = layout(&mut old).await;
        let error = format!("{:#}", Database::open(&path).await.unwrap_err());
        assert!(error.starts_with("migrating its tables"), "{error}");
        assert_eq!(layout(&mut old).await, before);
    }

    #[tokio::test]
    async fn database_of_a_newer_version_or_another_kind_is_rejected() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("a directory/tasks#1.db");
        let path = path.to_str().unwrap();
        let database = Database::open(path).await.unwrap();
        let newer = "UPDATE version SET number = 99";
        sqlx::query(newer).execute(&mut database.connect().await.unwrap()).await.unwrap();
        assert!(std::fs::exists(path).unwrap());
        drop(database);
        let error = format!("{:#}", Database::open(path).await.unwrap_err());
        assert!(error.contains("in format 99"), "{error}");
        Database::open("mysql://host/tasks").await.unwrap_err();
    }
}
