//! The databases of released versions keep their results, and finish their work.
//!
//! | task | when its master was killed |
//! |---|---|
//! | 1, 2, 3 | had succeeded, had failed twice, and was cancelled |
//! | 4, 5 | were a finished broadcast and its part |
//! | 6, 7, 8 | waited for a worker, for task 6, and for the year 2999 |
//! | 9, 10 | were two runs of the schedule `often`, which queues them behind each other |
//! | 11 to 15, since version 4 | were lost, waited for a concurrency limit, or were a run's steps |
//! | the last one | was running; in version 5, its worker then stored the result |

use std::fs;

use sqlx::{AnyConnection, AssertSqlSafe, Connection as _};
use tasks::task::{Spec, State};
use testing::process::free_address;
use testing::samples;

use crate::cluster::{DEADLINE, JobRunner, shell_command};
use crate::postgres::Postgres;

/// Each sample, with its last task.
const SAMPLES: [(&str, i64); 3] =
    [("version-3-6cc67990", 11), ("version-4-f12a3625", 16), ("version-5-fec8e2cb", 16)];

async fn assert_whole(masters: usize, database: &str, last: i64, session: &[(&'static str, &str)]) {
    let settings = [
        ("TASKS_DATABASE", database),
        // Without it, the master would delete the old results.
        ("TASKS_RETENTION_HOURS", "1000000"),
        ("TASKS_LEASE_MS", "3000"),
        ("TASKS_LABELS", "pool=later"),
    ];
    let cluster = JobRunner::start_all(masters, 1, &[&settings, session].concat());
    let client = cluster.client();
    let shell = cluster.shell();
    for (id, output) in [(5, "everywhere"), (6, "kept"), (7, "after"), (last, "survived")] {
        cluster.until(id, |task| task.state == State::Succeeded).await;
        assert_eq!(shell.succeed(&format!("output {id}")).await.text.trim_end(), output);
    }
    let task = async |id| client.show(id).await.unwrap().task;
    assert_eq!(task(last).await.attempt, if session.is_empty() { 2 } else { 1 });
    assert!(shell.succeed("output 1").await.text.contains("hello world"));
    let failed = task(2).await;
    assert_eq!((failed.state, failed.attempt, failed.exit_code), (State::Failed, 2, Some(7)));
    for (id, state) in [(3, State::Cancelled), (4, State::Succeeded), (8, State::Queued)] {
        assert_eq!(task(id).await.state, state);
    }
    let first = task(1).await.spec;
    assert_eq!((&*first.labels["team"], first.priority), ("web", 3));
    let env = [("WORD".into(), "hello".into())].into();
    assert_eq!(client.submit(Spec { env, ..first }).await.unwrap(), 1, "its key is remembered");

    let in_turn: &[_] = if last == 16 { &[(9, 10), (12, 13)] } else { &[(9, 10)] };
    for &(earlier, later) in in_turn {
        let later = cluster.until(later, |task| task.state == State::Succeeded).await;
        assert!(task(earlier).await.finished_at.unwrap() <= later.started_at.unwrap());
    }
    let schedules = client.schedules().await.unwrap();
    assert_eq!((&*schedules[0].time_zone, schedules[0].paused), ("Europe/Berlin", true));
    if last == 16 {
        assert_eq!((task(11).await.state, schedules[2].steps.len()), (State::Lost, 2));
    }
    assert_eq!(client.run_schedule("nightly").await.unwrap(), last + 1);
    cluster.until(last + 1, |task| task.state == State::Succeeded).await;
}

#[tokio::test]
async fn sqlite_databases_and_a_workers_results_open_whole() {
    for (sample, last) in SAMPLES {
        let directory = samples::copy(sample);
        let file = |name| directory.path().join(name).display().to_string();
        let session = file("first.session");
        let session = fs::exists(&session).unwrap().then_some(("TASKS_SESSION_FILE", &*session));
        assert_whole(1, &file("tasks.db"), last, session.as_slice()).await;
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL; run it with --ignored"]
async fn postgresql_databases_open_whole_when_two_masters_start_at_once() {
    sqlx::any::install_default_drivers();
    for (sample, last) in SAMPLES {
        let server = Postgres::start(&free_address()).await.unwrap();
        let connect = async || AnyConnection::connect(&server.url()).await;
        let mut connection = testing::wait::until_ok(connect).await;
        let dump = fs::read_to_string(samples::path(sample).join("tasks.sql")).unwrap();
        sqlx::raw_sql(AssertSqlSafe(dump)).execute(&mut connection).await.unwrap();
        assert_whole(2, &server.url(), last, &[]).await;
    }
}

#[tokio::test]
async fn database_and_results_of_a_newer_version_are_rejected_and_left_untouched() {
    let directory = samples::copy("version-5-fec8e2cb");
    let file = |name| directory.path().join(name).display().to_string();
    let [database, session, results] =
        ["tasks.db", "first.session", "first.session.results"].map(file);
    sqlx::any::install_default_drivers();
    let mut connection = AnyConnection::connect(&format!("sqlite:{database}")).await.unwrap();
    let update = sqlx::query("UPDATE version SET number = 99");
    update.execute(&mut connection).await.unwrap();
    connection.close().await.unwrap();
    fs::write(&results, "another format").unwrap();
    let contents = || [&database, &session, &results].map(|path| fs::read(path).unwrap());
    let before = contents();

    let settings = [("TASKS_DATABASE", &*database), ("TASKS_SESSION_FILE", &session)];
    let mut cluster = JobRunner::start(1, &settings);
    let log = cluster.masters.take(0).expect_failure(DEADLINE).await;
    assert!(log.contains("a newer version of Ensemble wrote it in format 99"), "{log}");
    let log = cluster.workers.take(0).expect_failure(DEADLINE).await;
    assert!(log.contains("first.session.results") && log.contains("cannot decode it"), "{log}");
    assert!(contents() == before);
    fs::write(&session, "another format").unwrap();
    let log = cluster.workers.spawn(0, &[]).expect_failure(DEADLINE).await;
    assert!(log.contains("it holds no session id"), "{log}");
    assert!(fs::read(format!("{database}-wal")).unwrap_or_default().is_empty());
}

/// Task 1 has succeeded, task 2 has failed twice, task 3 is queued, and task 4 waits for task 3.
/// The schedule `nightly` is paused.
#[tokio::test]
async fn stored_database_keeps_its_results_and_runs_its_queued_tasks() {
    let directory = samples::copy("small-fec8e2cb");
    let database = directory.path().join("version-5.db").display().to_string();
    // Without it, the master would delete the old results.
    let retention = ("TASKS_RETENTION_HOURS", "1000000");
    let cluster = JobRunner::start(1, &[("TASKS_DATABASE", &database), retention]);
    let client = cluster.client();
    let shell = cluster.shell();

    cluster.until(4, |task| task.state == State::Succeeded).await;
    for (id, output) in [(1, "hello"), (3, "kept"), (4, "after")] {
        assert_eq!(shell.succeed(&format!("output {id}")).await.text.trim_end(), output);
    }
    let failed = client.show(2).await.unwrap().task;
    assert_eq!((failed.state, failed.attempt, failed.exit_code), (State::Failed, 2, Some(7)));
    let labels = [("team".to_owned(), "web".to_owned())].into();
    let repeated = Spec { key: "first".into(), labels, ..shell_command("echo hello") };
    assert_eq!(client.submit(repeated).await.unwrap(), 1);

    let schedule = &client.schedules().await.unwrap()[0];
    assert_eq!((&*schedule.time_zone, schedule.paused), ("Europe/Berlin", true));
    assert_eq!(client.run_schedule("nightly").await.unwrap(), 5);
    cluster.until(5, |task| task.state == State::Succeeded).await;
}
