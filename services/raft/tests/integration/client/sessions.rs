//! A session's commands are executed once, even if they are retried.

use std::time::Duration;

use raft::client::Error;
use tonic::Status;

use super::fake::{Fake, Fault, unavailable};
use super::{client, put};

#[tokio::test]
async fn command_with_unknown_outcome_is_retried_with_the_same_number() {
    for fault in [
        Fault::After(unavailable("UNKNOWN")),
        Fault::After(Status::deadline_exceeded("no majority")),
        Fault::Break,
        Fault::Hang,
    ] {
        let fake = Fake::start(3).await;
        let mut session = client(&fake).session();
        session.send(put("1")).await.unwrap();
        let before = fake.calls("put").len();
        fake.fail("put", fault.clone());
        let written = session.send(put("2")).await.unwrap().header.unwrap().revision;
        let calls = fake.calls("put").split_off(before);
        assert!(calls.len() >= 2, "{fault:?}: {calls:?}");
        assert!(
            calls.iter().all(|call| call.session_sequence == calls[0].session_sequence),
            "{calls:?}"
        );
        let session_sequence = calls[0].session_sequence.expect("numbered");
        assert_eq!((session_sequence.sequence, session_sequence.acknowledged), (2, 1));
        let revisions = fake.state().revisions();
        assert_eq!((revisions.len(), revisions[1]), (2, written), "{fault:?}: done once");
    }
}

#[tokio::test]
async fn closed_session_is_not_reopened() {
    let fake = Fake::start(3).await;
    let mut session = client(&fake).session();
    session.send(put("1")).await.unwrap();
    let id = fake.calls("put")[0].session_sequence.expect("numbered").session;
    fake.state().sessions.remove(&id.0).unwrap();
    for _ in 0..2 {
        let error = session.send(put("2")).await.expect_err("it is gone");
        assert!(matches!(error, Error::NoSession(_)), "{error:?}");
        assert!(error.may_have_been_executed());
    }
    session.close().await.unwrap();
}

#[tokio::test]
async fn timed_out_command_has_an_unknown_outcome() {
    let fake = Fake::start(1).await;
    let mut session = client(&fake).with_deadline(Duration::from_secs(2)).session();
    session.send(put("1")).await.unwrap();
    fake.fail("put", Fault::After(Status::unknown("")));
    for _ in 0..1000 {
        fake.fail("put", Fault::Before(Status::unavailable("no leader")));
    }
    let error = session.send(put("2")).await.expect_err("out of time");
    assert!(matches!(error, Error::Unknown(_)), "{error:?}");
    fake.state().faults.clear();
    // The command was abandoned, so later ones do not wait for it.
    session.send(put("3")).await.unwrap();
    let session_sequence = fake.calls("put").last().unwrap().session_sequence.expect("numbered");
    assert_eq!((session_sequence.sequence, session_sequence.acknowledged), (3, 2));
}
