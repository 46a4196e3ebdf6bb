//! A database in today's format, which every later version must read.
//!
//! Task 1 has succeeded, task 2 has failed twice, task 3 is queued, and task 4 waits for task 3.
//! The schedule `nightly` is paused.

use std::fs;

use sqlx::{AnyConnection, Connection as _};
use tasks::task::{Spec, State};
use tempfile::TempDir;

use crate::cluster::{DEADLINE, JobRunner, shell_command};

/// Copies the database of a version, and returns the path of the copy.
fn stored(version: u32) -> (TempDir, String) {
    let stored = format!("{}/tests/databases/version-{version}.db", env!("CARGO_MANIFEST_DIR"));
    let directory = tempfile::tempdir().unwrap();
    let database = directory.path().join("tasks.db").display().to_string();
    fs::copy(stored, &database).unwrap();
    (directory, database)
}

#[tokio::test]
async fn stored_database_keeps_its_results_and_runs_its_queued_tasks() {
    let (_directory, database) = stored(5);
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

#[tokio::test]
async fn database_of_a_newer_version_is_rejected_and_left_untouched() {
    let (_directory, database) = stored(5);
    sqlx::any::install_default_drivers();
    let mut connection = AnyConnection::connect(&format!("sqlite:{database}")).await.unwrap();
    let update = sqlx::query("UPDATE version SET number = 99");
    update.execute(&mut connection).await.unwrap();
    connection.close().await.unwrap();
    let before = fs::read(&database).unwrap();

    let mut cluster = JobRunner::start(0, &[("TASKS_DATABASE", &database)]);
    let log = cluster.masters.take(0).expect_failure(DEADLINE).await;
    assert!(log.contains("it has version 99,") && log.contains("upgrade Ensemble"), "{log}");
    assert!(fs::read(&database).unwrap() == before);
    assert!(fs::read(database + "-wal").unwrap_or_default().is_empty());
}
