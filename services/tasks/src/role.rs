//! The `task-master` and `task-worker` roles.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use chassis::platform;
use chassis::{Chassis, Environment, Role, Services, Settings as _, advice};
use tokio::task::JoinSet;

use crate::access::{self, Access, TokenSource};
use crate::cgroup;
use crate::database::{Database, with_default_root};
use crate::master::{self, Master, Metrics};
use crate::notifier::Notifier;
use crate::rest;
use crate::service::Service;
use crate::task::{WORKER_LABEL, check_name};
use crate::worker::{Config, Limits, Worker, default_session_path};

const WORKER_ADDRESS: &str = "127.0.0.1:50052";
/// How many bytes of an attempt's output a worker prints. The master stores the rest.
const PRINT_LIMIT: usize = 8 << 10;
/// Where a container mounts the generated token of workers, which is hidden from commands.
const TOKEN_VOLUME: &str = "/worker-secrets";

chassis::settings! {
    /// The settings of a master.
    struct MasterSettings from "TASKS_" {
        /// The gRPC address for workers and clients, as `host:port`.
        address: String = "127.0.0.1:50051",
        /// The address of the REST API, as `host:port`.
        rest_address: String = "127.0.0.1:9092",
        /// The name under which this node appears in the console.
        id: String = "master",
        /// The database: either a file that only this master uses, or a URL such as
        /// `postgres://USER:PASSWORD@HOST/NAME` for a database that several masters share.
        database: String = "tasks.db",
        /// The token that clients and workers must send, as `Authorization: Bearer TOKEN`. A token
        /// is required if other machines can reach the master, because its clients can run
        /// commands.
        token: Option<String> = "",
        /// A file containing the token, which is used if TASKS_TOKEN is unset. If the file doesn't
        /// exist, the master creates it with a random token.
        token_file: Option<String> = "",
        /// A separate token that only lets workers connect. If set, TASKS_TOKEN is only for
        /// clients.
        worker_token: Option<String> = "",
        /// A file containing the worker token. It works like TASKS_TOKEN_FILE.
        worker_token_file: Option<String> = "",
        /// A token that gives read-only access to tasks, their output, workers and schedules.
        read_token: Option<String> = "",
        /// A file containing the read-only token. It works like TASKS_TOKEN_FILE.
        read_token_file: Option<String> = "",
        /// How long a worker keeps running its tasks without hearing from a master, in
        /// milliseconds. A silent worker's tasks are reassigned shortly after that. If you shorten
        /// the lease, each worker adopts the new value when it restarts.
        lease: Duration = "300000" in 500..=86_400_000,
        /// How long finished tasks and their output are kept, in hours. The last 20 runs of each
        /// schedule are always kept.
        retention_hours: u64 = "168" in ..=1_000_000,
        /// A URL, such as a Slack incoming webhook, that receives a POST request when a task fails
        /// and when a schedule is late or recovers.
        webhook: Option<String> = "",
        /// The key that signs webhook requests, in the Standard Webhooks format `whsec_BASE64`.
        webhook_key: Option<String> = "",
        /// A shell command to run instead of calling a webhook. It receives the JSON on standard
        /// input and the text in NOTIFICATION_TEXT, and is retried until it exits with status 0
        /// within 10 seconds.
        notify_command: Option<String> = "",
    }
}

chassis::settings! {
    /// The settings of a worker.
    struct WorkerSettings from "TASKS_" {
        /// The address for health checks, metrics and observers, as `host:port`. The default is
        /// 127.0.0.1:50052, or a free port if that one is in use.
        address: Option<String> = "",
        /// This worker's unique name. If unset, the worker picks a new name at each start.
        id: Option<String> = "",
        /// The masters' addresses, as `host:port,…`. The worker connects to one at a time.
        masters: Vec<String> = "127.0.0.1:50051",
        /// The token that the masters require.
        token: Option<String> = "",
        /// A file containing the token, which is used if TASKS_TOKEN is unset. The worker waits
        /// until the file exists.
        token_file: Option<String> = "",
        /// The separate worker token, if the masters have one. It takes precedence over
        /// TASKS_TOKEN.
        worker_token: Option<String> = "",
        /// A file containing the worker token. It works like TASKS_TOKEN_FILE.
        worker_token_file: Option<String> = "",
        /// A directory with one file for each secret that tasks can request with `--secret`.
        secrets_directory: Option<String> = "",
        /// The environment variables to pass on to every command, as `NAME,…`. HOME, PATH and a few
        /// others are always passed on.
        variables: Vec<String> = "",
        /// A file, not shared with other workers, that lets this worker confirm after a crash that
        /// its commands have ended, so that they can be retried before the lease expires. Results
        /// that no master has received yet are kept beside it. The default is in /var/tmp.
        session_file: Option<String> = "",
        /// The number of tasks that this worker runs at once.
        slots: u32 = "4" in 1..,
        /// The labels by which tasks can select this worker, as `name=value,…`.
        labels: Vec<String> = "",
        /// The shell that runs command lines. The default is `/bin/sh`, or `cmd.exe` on Windows.
        shell: Option<String> = "",
        /// The only programs that tasks may run, as `program,…`. If set, tasks cannot use the
        /// shell.
        programs: Option<Vec<String>> = "",
        /// The time limit for tasks that don't specify one, in seconds.
        time_limit: Option<u64> = "",
        /// The delay between SIGTERM and SIGKILL when a command is stopped, in milliseconds.
        stop_ms: u64 = "5000",
        /// How much of a task's output is kept, in KiB. Longer output loses its middle part.
        output_kib: usize = "10240",
        /// The memory limit for each of a command's processes, in MiB. There is none by default,
        /// except in a container that is killed as a whole when its memory runs out, as in
        /// Kubernetes. There, the default is three quarters of the container's limit.
        memory_mib: Option<u64> = "",
        /// The maximum number of processes that the worker's user may have. It has no effect on
        /// root.
        processes: Option<u64> = "",
    }
}

/// A master.
pub static MASTER: Role = Role {
    name: "task-master",
    about: "Keeps tasks in a database and assigns them to workers.",
    variables: (MasterSettings::PREFIX, MasterSettings::VARIABLES),
    arguments: &[],
    address: |environment| {
        let settings: MasterSettings = environment.read()?;
        chassis::resolve(&settings.address, "the master")
    },
    other_addresses: |environment| {
        let settings: MasterSettings = environment.read()?;
        Ok(vec![chassis::resolve(&settings.rest_address, "the REST interface")?])
    },
    start: |chassis| Box::pin(serve_master(chassis)),
};

/// A worker.
pub static WORKER: Role = Role {
    name: "task-worker",
    about: "Runs the commands that masters assign to it.",
    variables: (WorkerSettings::PREFIX, WorkerSettings::VARIABLES),
    arguments: &[],
    address: |environment| {
        let settings: WorkerSettings = environment.read()?;
        chassis::resolve(settings.address.as_deref().unwrap_or(WORKER_ADDRESS), "the worker")
    },
    other_addresses: |_| Ok(Vec::new()),
    start: |chassis| Box::pin(serve_worker(chassis)),
};

/// Every role of the job runner.
pub static ROLES: &[&Role] = &[&MASTER, &WORKER];

async fn serve_master(chassis: Chassis) -> anyhow::Result<()> {
    let settings: MasterSettings = chassis.environment.read()?;
    let rest_address = chassis::resolve(&settings.rest_address, "the REST interface")?;
    let token = |token: &Option<String>, file: &Option<String>| {
        TokenSource::new(token.clone(), file.clone()).read_or_generate()
    };
    let access = Access {
        submit: token(&settings.token, &settings.token_file)?,
        worker: token(&settings.worker_token, &settings.worker_token_file)?,
        read: token(&settings.read_token, &settings.read_token_file)?,
    };
    access.validate(&[chassis.address, rest_address])?;
    let notifier = notifier(&settings, &chassis.environment)?;
    if access.has_token() || notifier.is_some() {
        // A worker on this machine may run commands as the same user.
        platform::hide_from_children();
    }
    if let Some(warning) = access::warning(&chassis.environment) {
        tracing::warn!("{warning}");
    }
    let database =
        open_database(&with_default_root(&settings.database, &chassis.environment)).await?;
    let config = master::Config {
        lease: settings.lease,
        retention: Duration::from_secs(settings.retention_hours * 3600),
        notifies: notifier.is_some(),
        broadcasts: chassis.common.textbook,
    };
    let (master, writer) = Master::new(database, config, &chassis);
    let mut background = JoinSet::new();
    let metrics = Metrics::new(master.clone());
    metrics.export(&chassis.telemetry.wide_meter());
    background.spawn(writer.run());
    background.spawn(metrics.monitor());
    if let Some(notifier) = notifier {
        background.spawn(notifier.run(master.clone()));
    }
    let access = Arc::new(access);
    let shutdown = chassis.shutdown.clone();
    let network = chassis.faults.network();
    let traffic = chassis.traffic.clone();
    let instance = chassis.telemetry.instance().into();
    let service = Service { master: master.clone(), shutdown, network, traffic, instance };
    let rest =
        rest::routes(master.clone(), access.clone(), chassis.shutdown.clone(), &chassis.telemetry);
    let explained = master.clone();
    let services = service
        .services(access, rest_address, rest)
        .explained_by(move || std::future::ready(explained.waiting()));
    tokio::select! {
        served = chassis.serve_view(&settings.id, services, move || master.view()) => served,
        // They stop only if they panic.
        Some(Err(panic)) = background.join_next() => Err(panic).context("using the database"),
    }
}

async fn open_database(location: &str) -> anyhow::Result<Database> {
    Database::open(location).await.with_context(|| {
        if location.contains("://") {
            // It may contain a password.
            "TASKS_DATABASE".to_owned()
        } else {
            format!("TASKS_DATABASE={location}")
        }
    })
}

fn notifier(
    settings: &MasterSettings,
    environment: &Environment,
) -> anyhow::Result<Option<Notifier>> {
    Ok(match (&settings.webhook, &settings.webhook_key, &settings.notify_command) {
        (None, None, None) => None,
        (Some(url), key, None) => Some(Notifier::webhook(url, key.as_deref())?),
        (None, None, Some(line)) => {
            Some(Notifier::command(line.clone(), shim::inherited(environment)))
        }
        (None, Some(_), _) => bail!("TASKS_WEBHOOK_KEY has no effect without TASKS_WEBHOOK"),
        (Some(_), _, Some(_)) => {
            bail!("set either TASKS_WEBHOOK or TASKS_NOTIFY_COMMAND, but not both")
        }
    })
}

async fn serve_worker(mut chassis: Chassis) -> anyhow::Result<()> {
    let settings: WorkerSettings = chassis.environment.read()?;
    ensure!(
        settings.programs.as_ref().is_none_or(|programs| !programs.is_empty()),
        "TASKS_PROGRAMS is empty; list at least one program, or unset it to allow all"
    );
    ensure!(
        shim::HAS_LIMITS || settings.memory_mib.or(settings.processes).is_none(),
        "TASKS_MEMORY_MIB and TASKS_PROCESSES cannot be enforced on this operating system; \
         unset them, or run the worker in Docker"
    );
    let name = settings.id.clone().unwrap_or_else(|| format!("worker-{}", &chassis::secret()[..6]));
    check_name("TASKS_ID", &name)?;
    let labels = settings.labels.iter().map(|pair| {
        let (name, value) = pair.split_once('=').with_context(|| {
            format!("TASKS_LABELS must list NAME=VALUE pairs, but has '{pair}'")
        })?;
        ensure!(
            name.trim() != WORKER_LABEL,
            "TASKS_LABELS cannot contain '{pair}'; set TASKS_ID instead"
        );
        anyhow::Ok((name.trim().to_owned(), value.trim().to_owned()))
    });
    let is_default = settings.address.is_none() && chassis.common.listen.is_none();
    // No other process of this machine has the same address. Windows forbids `:` in a name.
    let session_file = format!("ensemble-task-worker-{}", chassis.address).replace(':', "-");
    let session_file = default_session_path(&session_file);
    let has_random_port = is_default && chassis.listen_on_any_port().await?;
    let token = match (settings.worker_token.clone(), settings.worker_token_file.clone()) {
        (None, None) => TokenSource::new(settings.token.clone(), settings.token_file.clone()),
        (token, file) => TokenSource::new(token, file),
    };
    let config = Config {
        name: name.clone(),
        instance: chassis.telemetry.instance().into(),
        labels: labels.collect::<Result<_, _>>()?,
        slots: settings.slots,
        masters: settings.masters.clone(),
        token,
        limits: limits(&settings, &chassis)?,
        // The other half of the grace period is for stopping the remaining commands, and for
        // reporting it.
        drain: chassis.common.grace / 2,
        session_file: settings.session_file.clone().map_or(session_file, PathBuf::from),
        numbers_session_file: has_random_port && settings.session_file.is_none(),
    };
    ensure!(!config.masters.is_empty(), "TASKS_MASTERS must list at least one master");
    shim::adopt_orphans();
    platform::hide_from_children();
    let (worker, view) = Worker::new(config, &chassis);
    let is_ready = worker.is_ready.subscribe();
    let masters = settings.masters.join(",");
    let waiting = format!(
        "waits for a master at {masters} that accepts its token; {}",
        advice::start("tasks-master", "task-master")
    );
    let services = Services::default().ready_while(is_ready, waiting);
    let work = worker.run(chassis.connector.clone(), chassis.shutdown.clone());
    let view = move || view.lock().expect("no holder panics").clone();
    chassis.serve_view_beside(&name, services, view, work).await
}

fn limits(settings: &WorkerSettings, chassis: &Chassis) -> anyhow::Result<Limits> {
    let own = &chassis.environment;
    let mut environment = shim::inherited(own);
    for name in &settings.variables {
        let value = own
            .get(name)
            .with_context(|| format!("TASKS_VARIABLES lists {name}, which is not set"))?;
        environment.insert(name.clone(), value.to_owned());
    }
    let secrets = settings.secrets_directory.as_ref().map(PathBuf::from);
    if let Some(path) = secrets.as_ref().filter(|path| !path.is_dir()) {
        bail!("TASKS_SECRETS_DIRECTORY must be a directory, but {} is not one", path.display());
    }
    let memory = settings.memory_mib.map(|mebibytes| mebibytes << 20);
    let token_file = PathBuf::from(settings.worker_token_file.clone().unwrap_or_default());
    Ok(Limits {
        is_in_container: chassis.common.in_container,
        environment,
        secrets,
        shell: settings.shell.as_deref().unwrap_or(platform::SHELL).to_owned(),
        programs: settings.programs.iter().flatten().cloned().collect(),
        time_limit_ms: settings.time_limit.map(|seconds| seconds * 1_000),
        grace_ms: settings.stop_ms,
        output: settings.output_kib << 10,
        // In the original spec, the worker's console is where people read the output.
        printed: if chassis.common.textbook { usize::MAX } else { PRINT_LIMIT },
        memory: memory.or_else(|| cgroup::memory_limit(cgroup::OWN.as_ref())),
        processes: settings.processes,
        hidden: token_file.starts_with(TOKEN_VOLUME).then(|| TOKEN_VOLUME.into()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn roles_without_settings_use_the_ports_of_the_original_spec() {
        let environment = Environment::default();
        let master: MasterSettings = environment.read().unwrap();
        let worker: WorkerSettings = environment.read().unwrap();
        assert_eq!(master.address, "127.0.0.1:50051");
        assert_eq!(master.rest_address, "127.0.0.1:9092");
        assert_eq!(worker.masters, [master.address]);
    }
}
