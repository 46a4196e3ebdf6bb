//! Tests real servers on loopback with native and legacy clients, and a native client with a legacy
//! server. Both legacy programs are written from the original spec (`docs/origin.md`).

use std::collections::BTreeMap;
use std::fs::{self, File, Permissions};
use std::io::Write as _;
use std::net::{SocketAddr, UdpSocket};
use std::os::fd::OwnedFd;
use std::os::unix::fs::{FileExt as _, MetadataExt as _, PermissionsExt as _, symlink};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant, UNIX_EPOCH};

use command::Output;
use tempfile::TempDir;
use testing::collector::{Collector, ReceivedSpan, caller};
use testing::commands::{Shell, frontend};
use testing::http::served_requests;
use testing::process::{Process, free_address};
use testing::wait::{DEADLINE, until, until_logged};
use tokio_stream::StreamExt as _;
use transfer::client::{Addresses, Client, GetOptions, View};

const KEY: &str = "0123456789abcdef";
const DEFAULT_OPTIONS: GetOptions = GetOptions { resume: false, force: false };

/// A server with its own directory.
struct Server {
    process: Process,
    directory: TempDir,
    variables: BTreeMap<&'static str, String>,
}

impl Server {
    fn start(settings: &[(&'static str, &str)]) -> Self {
        let directory = tempfile::tempdir().expect("a directory");
        let mut variables = BTreeMap::from([
            ("TRANSFER_ADDRESS", free_address()),
            ("TRANSFER_SIDE_ADDRESS", free_address()),
            ("TRANSFER_DIRECTORY", directory.path().join("files").display().to_string()),
        ]);
        variables.extend(settings.iter().map(|(name, value)| (*name, (*value).to_owned())));
        let process = Process::start(env!("CARGO_BIN_EXE_transfer-server"), &variables);
        Self { process, directory, variables }
    }

    fn restart(&mut self) {
        self.process.child.kill().expect("it runs");
        self.process.child.wait().expect("it ends");
        self.process = Process::start(env!("CARGO_BIN_EXE_transfer-server"), &self.variables);
    }

    fn address(&self) -> SocketAddr {
        self.variables["TRANSFER_ADDRESS"].parse().expect("an address")
    }

    fn client(&self) -> Client {
        Client::new(self.address(), DEADLINE)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join("files").join(name)
    }

    fn stored(&self, name: &str) -> Option<Vec<u8>> {
        fs::read(self.path(name)).ok()
    }

    /// Waits until its directory has this many entries, hidden ones included.
    async fn until_entries(&self, count: usize) {
        let entries = || fs::read_dir(self.path("")).expect("readable").count();
        until(&self.process, async || (entries() == count).then_some(())).await;
    }
}

/// Returns pseudorandom bytes, so that a misplaced chunk is detected.
fn content(length: usize) -> Vec<u8> {
    let mut content = vec![0; length];
    blake3::Hasher::new().finalize_xof().fill(&mut content);
    content
}

fn file(content: &[u8]) -> File {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("file");
    fs::write(&path, content).expect("written");
    File::options().read(true).write(true).open(path).expect("opened")
}

fn mode(path: &Path) -> u32 {
    path.metadata().expect("it exists").mode() & 0o7777
}

#[test]
fn files_of_all_sizes_are_sent_and_received() {
    for settings in [&[][..], &[("TRANSFER_KEY", KEY)]] {
        let server = Server::start(settings);
        let key = settings.first().map(|_| KEY.to_owned());
        let client = Client { key, ..server.client() };
        let directory = tempfile::tempdir().expect("a directory");
        for length in [0, 1, 5_000_000] {
            let name = format!("{length} bytes");
            let content = content(length);
            client.put(file(&content), &name, false, &mut |_| true).expect("sent");
            assert!(server.stored(&name).is_some_and(|stored| stored == content), "{name}");
            client.get(&name, directory.path(), DEFAULT_OPTIONS, &mut |_| true).expect("received");
            assert!(fs::read(directory.path().join(&name)).expect("there") == content, "{name}");
        }
        let sizes = client.list("").expect("listed").into_iter().map(|entry| entry.size);
        assert_eq!(sizes.collect::<Vec<_>>(), [0, 1, 5_000_000]);
    }
}

#[test]
fn a_transfer_survives_a_crash_of_its_server() {
    let mut server = Server::start(&[]);
    let client = Client { rate_limit: Some(4_000_000), ..server.client() };
    let content = content(4_000_000);
    let mut crashes = 0;
    let mut before = 0;
    let mut on_progress = |view: &View| {
        if crashes == 0 && view.done > 1_000_000 {
            crashes = 1;
            before = view.done;
            server.restart();
        }
        // The transfer resumes, so the first chunks are not sent again.
        assert!(crashes == 0 || view.done == 0 || view.done + 200_000 > before, "{view:?}");
        true
    };
    let summary = client.put(file(&content), "a", false, &mut on_progress).expect("sent");
    assert_eq!((crashes, summary.resumed_bytes), (1, 0));
    assert!(server.stored("a").is_some_and(|stored| stored == content));
}

#[test]
fn an_interrupted_client_resumes() {
    let server = Server::start(&[]);
    let content = content(4_000_000);
    let directory = tempfile::tempdir().expect("a directory");
    let slow = Client { rate_limit: Some(10_000_000), ..server.client() };
    let started = Instant::now();
    let source = file(&content);
    let source = || source.try_clone().expect("open");
    let until_half = |view: &View| view.done < 2_000_000;
    slow.put(source(), "a", false, &mut { until_half }).expect_err("interrupted");
    assert_eq!(server.stored("a"), None, "half a file has its name");
    let from_half = |view: &View| {
        assert!(view.done == 0 || view.done >= 1_500_000, "{view:?}");
        true
    };
    slow.put(source(), "a", true, &mut { from_half }).expect("sent");
    assert!(server.stored("a").is_some_and(|stored| stored == content));
    slow.get("a", directory.path(), DEFAULT_OPTIONS, &mut { until_half }).expect_err("interrupted");
    assert!(!directory.path().join("a").exists(), "half a file has its name");
    let resume = GetOptions { resume: true, ..DEFAULT_OPTIONS };
    slow.get("a", directory.path(), resume, &mut { from_half }).expect("received");
    assert!(started.elapsed() > Duration::from_millis(500), "8 MB faster than the limit");
    assert!(fs::read(directory.path().join("a")).expect("there") == content);
}

#[test]
fn every_immediate_retry_of_a_killed_client_resumes() {
    let server = Server::start(&[]);
    let content = content(4_000_000);
    let mut arrived = 0;
    let source = file(&content);
    let source = || source.try_clone().expect("open");
    let slow = Client { rate_limit: Some(1_000_000), ..server.client() };
    for _ in 0..3 {
        // Unwinding ends the client without a message to the server.
        let kill = &mut |view: &View| {
            view.done < arrived + 400_000 || resume_unwind(Box::new(view.clone()))
        };
        let killed = catch_unwind(AssertUnwindSafe(|| slow.put(source(), "a", true, kill)));
        let view = killed.expect_err("killed").downcast::<View>().expect("its last view");
        assert!(view.resumed_from >= arrived / 2, "{view:?} after {arrived} bytes");
        arrived = view.done;
    }
    let summary = server.client().put(source(), "a", true, &mut |_| true).expect("sent");
    assert!((arrived / 2..summary.bytes).contains(&summary.resumed_bytes), "{summary:?}");
    assert!(server.stored("a").is_some_and(|stored| stored == content));
}

#[tokio::test]
async fn clients_that_resume_one_file_at_once_do_not_take_turns() {
    let server = Server::start(&[]);
    let content = content(3_000_000);
    let started = Instant::now();
    let source = file(&content);
    let client = Client { rate_limit: Some(5_000_000), ..server.client() };
    thread::scope(|scope| {
        for _ in 0..2 {
            scope.spawn(|| {
                let source = source.try_clone().expect("open");
                client.put(source, "a", true, &mut |_| started.elapsed() < DEADLINE).expect("sent")
            });
        }
    });
    assert!(server.stored("a").is_some_and(|stored| stored == content));
    until_logged(&server.process, "stored a").await;
    let log = server.process.log();
    assert!(log.matches("resumes a").count() <= 2, "{log}");
}

#[tokio::test]
async fn ctrl_c_ends_a_command_after_it_has_notified_the_server() {
    let server = Server::start(&[]);
    server.client().list("").expect("it serves");
    let frontend = frontend(&[server.variables["TRANSFER_SIDE_ADDRESS"].clone()], DEADLINE);
    let words = ["transfer", "generate", "--limit", "10k"];
    let arguments = transfer_tools::SYSTEM.commands.definition().get_matches_from(words);
    let mut running =
        transfer_tools::SYSTEM.commands.start(&arguments, frontend).expect("arguments");
    while fs::read_dir(server.path("")).expect("readable").count() == 0 {
        running.next().await.expect("progress");
    }
    assert!(running.interrupt(), "the process would exit before the server is notified");
    let is_interrupted = |output| matches!(output, Output::Failure(failure) if failure.code == 130);
    assert!(running.any(is_interrupted).await);
    until_logged(&server.process, "the client was interrupted").await;
}

#[test]
fn two_clients_may_send_one_name() {
    let server = Server::start(&[]);
    let contents = [content(3_000_000), vec![7; 3_000_000]];
    let sources = contents.each_ref().map(|content| file(content));
    let again = sources[0].try_clone().expect("open");
    thread::scope(|scope| {
        for source in sources.into_iter().chain([again]) {
            let client = Client { rate_limit: Some(10_000_000), ..server.client() };
            scope.spawn(move || client.put(source, "a", false, &mut |_| true).expect("sent"));
        }
    });
    let stored = server.stored("a").expect("stored");
    assert!(contents.contains(&stored), "a mixture of both");
}

#[test]
fn rejections_give_the_reason() {
    let small = [("TRANSFER_KEY", KEY), ("TRANSFER_SIZE_MIB", "1"), ("TRANSFER_SESSIONS", "1")];
    let server = Server::start(&small);
    let client = Client { key: Some(KEY.to_owned()), ..server.client() };
    let put = |client: &Client, length, name: &str| {
        let sent = client.put(file(&vec![0; length]), name, false, &mut |_| true);
        format!("{:#}", sent.expect_err("rejected"))
    };
    let reason = put(&client, 2_000_000, "a");
    assert!(reason.contains("a: the file has 2000000 bytes, but the limit is 1048576"), "{reason}");
    assert!(put(&client, 1, "../a").contains("a name must be a relative path"));
    let reason = put(&Client { key: None, ..client.clone() }, 1, "a");
    assert!(reason.contains("this server needs a key; set TRANSFER_KEY"), "{reason}");
    let wrong = Some(KEY.to_uppercase());
    let handshake_timeout = Duration::from_secs(1);
    let reason = put(&Client { key: wrong, handshake_timeout, ..client.clone() }, 1, "a");
    assert!(reason.ends_with("check that its TRANSFER_KEY matches"), "{reason}");
    let slow = Client { rate_limit: Some(1_000_000), ..client.clone() };
    let mut reason = String::new();
    let mut on_progress = |view: &View| {
        if view.done > 0 && reason.is_empty() {
            reason = put(&client, 1, "b");
        }
        true
    };
    slow.put(file(&content(500_000)), "a", false, &mut on_progress).expect("sent");
    assert!(reason.contains("the server is full (TRANSFER_SESSIONS=1)"), "{reason}");
}

#[test]
fn a_pipe_is_sent_whole() {
    let server = Server::start(&[]);
    let (reader, mut writer) = std::io::pipe().expect("a pipe");
    thread::spawn(move || writer.write_all(&content(200_000)));
    let pipe = File::from(OwnedFd::from(reader));
    server.client().put(pipe, "a", false, &mut |_| true).expect("sent");
    let empty = File::from(OwnedFd::from(std::io::pipe().expect("a pipe").0));
    server.client().put(empty, "a", false, &mut |_| true).expect_err("its writer has failed");
    assert!(server.stored("a").is_some_and(|stored| stored == content(200_000)));
}

#[test]
fn an_interrupted_pipe_does_not_replace_the_file() {
    let server = Server::start(&[]);
    server.client().put(file(b"whole"), "a", false, &mut |_| true).expect("sent");
    let (reader, mut writer) = std::io::pipe().expect("a pipe");
    thread::spawn(move || writer.write_all(b"fragment"));
    let pipe = File::from(OwnedFd::from(reader));
    server.client().put(pipe, "a", false, &mut |_| false).expect_err("interrupted");
    assert_eq!(server.stored("a").expect("kept"), b"whole");
}

/// Rewrites the first and the last byte once the first has arrived, and restores the time.
fn rewrite_midway(file: &File) -> impl FnMut(&View) -> bool {
    let metadata = file.metadata().expect("open");
    move |view| {
        if view.done > 0 {
            file.write_all_at(b"x", 0).expect("written");
            file.write_all_at(b"x", metadata.len() - 1).expect("written");
            file.set_modified(metadata.modified().expect("a time")).expect("set");
        }
        true
    }
}

#[tokio::test]
async fn a_file_that_changes_while_it_is_sent_is_not_stored() {
    let server = Server::start(&[]);
    let client = Client { rate_limit: Some(300_000), ..server.client() };
    let source = file(&content(300_000));
    let sent = source.try_clone().expect("open");
    let error = client.put(sent, "a", false, &mut rewrite_midway(&source)).expect_err("changed");
    assert!(error.to_string().contains("changed while it was sent"), "{error}");
    assert_eq!(server.stored("a"), None);

    fs::write(server.path("b"), content(300_000)).expect("written");
    let source = File::options().write(true).open(server.path("b")).expect("opened");
    let into = tempfile::tempdir().expect("a directory");
    let error = client.get("b", into.path(), DEFAULT_OPTIONS, &mut rewrite_midway(&source));
    assert!(error.expect_err("changed").to_string().contains("changed while it was sent"));
    assert!(!into.path().join("b").exists());
}

#[test]
fn a_file_that_is_replaced_while_it_is_sent_arrives_as_its_old_version() {
    let server = Server::start(&[]);
    server.client().put(file(&content(300_000)), "a", false, &mut |_| true).expect("sent");
    let mut replace = |view: &View| {
        view.done == 0 || server.client().put(file(b"new"), "a", false, &mut |_| true).is_ok()
    };
    let into = tempfile::tempdir().expect("a directory");
    let slow = Client { rate_limit: Some(500_000), ..server.client() };
    slow.get("a", into.path(), DEFAULT_OPTIONS, &mut replace).expect("received");
    assert!(fs::read(into.path().join("a")).expect("received") == content(300_000));
}

#[test]
fn get_replaces_a_different_file_only_with_force() {
    let server = Server::start(&[]);
    let client = server.client();
    let into = tempfile::tempdir().expect("a directory");
    let source = file(b"new");
    source.set_permissions(Permissions::from_mode(0o644)).expect("set");
    client.put(source, "a", false, &mut |_| true).expect("sent");
    let local = into.path().join("a");
    let other = into.path().join("other");
    let get = |force| {
        client.get("a", into.path(), GetOptions { force, ..DEFAULT_OPTIONS }, &mut |_| true)
    };
    for old in ["longer", "old"] {
        fs::write(&local, old).expect("written");
        assert!(format!("{:#}", get(false).expect_err(old)).contains("--force"));
        assert_eq!(fs::read_to_string(&local).expect("kept"), old);
    }
    fs::set_permissions(&local, Permissions::from_mode(0o600)).expect("set");
    get(true).expect("replaced");
    get(false).expect("it is the same");
    assert_eq!((fs::read(&local).expect("there"), mode(&local)), (b"new".to_vec(), 0o600));

    fs::write(&other, "old").expect("written");
    fs::remove_file(&local).and_then(|()| symlink(&other, &local)).expect("a link");
    get(false).expect_err("a link is different");
    get(true).expect("the link is replaced");
    assert_eq!(fs::read(&other).expect("kept"), b"old");
    assert_eq!(fs::read_dir(into.path()).expect("readable").count(), 2);
}

#[test]
fn a_directory_arrives_with_its_modes_and_times() {
    let server = Server::start(&[]);
    let directory = tempfile::tempdir().expect("a directory");
    let source = directory.path().join("top");
    let into = directory.path().join("into");
    fs::create_dir_all(source.join(".git/empty")).expect("created");
    fs::write(source.join(".git/.secret"), "secret").expect("written");
    fs::write(source.join("run"), "").expect("written");
    symlink("/etc", source.join("link")).expect("a link");
    let modes = [(".git/.secret", 0o600), ("run", 0o4755), (".git/empty", 0o750), (".git", 0o700)];
    let time = UNIX_EPOCH + Duration::from_secs(1_000_000_000);
    for (name, mode) in modes {
        File::open(source.join(name)).and_then(|file| file.set_modified(time)).expect("set");
        fs::set_permissions(source.join(name), Permissions::from_mode(mode)).expect("set");
    }
    let client = server.client();
    let sent = client.put_path(&source, "backup/top", false, &mut |_| true).expect("sent");
    assert_eq!((sent.files, sent.skipped), (2, vec!["backup/top/link".to_owned()]));
    fs::write(source.join(".ensemble-partial-notes"), "mine").expect("written");
    let sent = client.put_path(&source, "again", false, &mut |_| true).expect("sent");
    assert!(sent.skipped.iter().any(|name| name.ends_with("-notes")), "{sent:?}");
    client.get("backup/top", &into, DEFAULT_OPTIONS, &mut |_| true).expect("received");
    for top in [server.path("backup/top"), into.join("top")] {
        assert_eq!(fs::read(top.join(".git/.secret")).expect("there"), b"secret");
        for (name, expected) in modes {
            let modified = top.join(name).metadata().expect(name).modified().expect(name);
            assert_eq!((mode(&top.join(name)), modified), (expected & 0o777, time), "{name}");
        }
    }
    // The receiver does not follow links.
    let outside = tempfile::tempdir().expect("a directory");
    symlink(outside.path(), server.path("out")).expect("a link");
    client.put(file(b"x"), "out/a", false, &mut |_| true).expect_err("a link");
    symlink(outside.path(), into.join("backup")).expect("a link");
    let forced = GetOptions { force: true, ..DEFAULT_OPTIONS };
    client.get("backup", &into, forced, &mut |_| true).expect_err("a link");
    assert_eq!(fs::read_dir(outside.path()).expect("readable").count(), 0);
}

/// The inode of each file below a directory, which changes when the file is replaced.
fn inodes(top: &Path, names: &[String]) -> Vec<u64> {
    names.iter().map(|name| top.join(name).metadata().expect(name).ino()).collect()
}

/// Changes the last byte of a file, and restores its time.
fn change_secretly(path: &Path) {
    let file = File::options().write(true).open(path).expect("opened");
    let metadata = file.metadata().expect("open");
    file.write_all_at(b"!", metadata.len() - 1).expect("written");
    file.set_modified(metadata.modified().expect("a time")).expect("set");
}

#[test]
fn only_changed_files_travel_again_even_if_their_size_and_time_are_the_same() {
    let server = Server::start(&[]);
    let client = server.client();
    let directory = tempfile::tempdir().expect("a directory");
    let source = directory.path().join("top");
    let into = directory.path().join("into");
    // Five files fill more than a page and a bundle, and the last one is too large for either.
    let mut names: Vec<_> = (0..40).map(|number| format!("{}/a.b/{number}", number % 7)).collect();
    names.push("3/large".to_owned());
    for (number, name) in names.iter().enumerate() {
        let size = match number {
            0..5 => 16 << 20,
            40 => 17 << 20,
            _ => 100,
        };
        fs::create_dir_all(source.join(name).parent().expect(name)).expect("created");
        fs::write(source.join(name), vec![number as u8; size]).expect("written");
    }
    let forced = GetOptions { force: true, ..DEFAULT_OPTIONS };
    let copies = [server.path("top"), into.join("top")];
    let copy = || {
        let sent = client.put_path(&source, "top", false, &mut |_| true).expect("sent");
        let received = client.get("top", &into, forced, &mut |_| true).expect("received");
        for copy in &copies {
            for name in &names {
                assert!(
                    fs::read(copy.join(name)).ok() == fs::read(source.join(name)).ok(),
                    "{name}"
                );
                let time = |top: &Path| top.join(name).parent()?.metadata().ok()?.modified().ok();
                assert_eq!(time(copy), time(&source), "the directory of {name}");
            }
        }
        [sent, received].map(|summary| (summary.files, summary.unchanged))
    };
    assert_eq!(copy(), [(41, 0); 2]);
    let before = copies.each_ref().map(|copy| inodes(copy, &names));
    assert_eq!(copy(), [(41, 41); 2]);
    assert_eq!(copies.each_ref().map(|copy| inodes(copy, &names)), before);
    change_secretly(&source.join(&names[20]));
    change_secretly(&source.join(&names[40]));
    change_secretly(&copies[0].join(&names[30]));
    assert_eq!(copy(), [(41, 38), (41, 39)]);
}

#[tokio::test]
async fn size_limit_applies_to_each_file_of_a_directory_whose_names_stay_secret() {
    let server = Server::start(&[("TRANSFER_KEY", KEY), ("TRANSFER_SIZE_MIB", "1")]);
    let client = Client { key: Some(KEY.to_owned()), ..server.client() };
    let source = tempfile::tempdir().expect("a directory");
    let put = |name, length| {
        fs::write(source.path().join(name), content(length)).expect("written");
        client.put_path(source.path(), "top", false, &mut |_| true)
    };
    fs::write(source.path().join("a"), content(700_000)).expect("written");
    put("b", 700_000).expect("each is within the limit");
    let error = format!("{:#}", put("salaries", 2_000_000).expect_err("too large"));
    assert!(error.contains("top: salaries: the file has 2000000 bytes"), "{error}");
    until_logged(&server.process, "the file has 2000000 bytes").await;
    assert!(!server.process.log().contains("salaries"));
}

#[test]
fn error_quotes_what_a_lab_server_responded() {
    for (response, expected) in [
        ("ACK 0", "and expected `a | 1 | BUFFER`, but got `ACK 0`"),
        ("a | 0 | 1024", "and expected `a | 1 | BUFFER`, but got `a | 0 | 1024`"),
        ("a | 1", "expected `a | 1 | BUFFER` with room for a header and data, but got `a | 1`"),
    ] {
        let socket = UdpSocket::bind("127.0.0.1:0").expect("a port");
        let client = Client::new(socket.local_addr().expect("bound"), DEADLINE);
        thread::spawn(move || {
            let (_, client) = socket.recv_from(&mut [0; 100]).expect("received");
            socket.send_to(response.as_bytes(), client).expect("sent");
        });
        let sent =
            Client { is_textbook: true, ..client }.put(file(b"x"), "a", false, &mut |_| true);
        let error = sent.expect_err(response).to_string();
        assert!(error.ends_with(expected), "{error}");
    }
}

#[tokio::test]
async fn server_logs_a_wrong_sequence_number() {
    let server = Server::start(&[]);
    let socket = UdpSocket::bind("127.0.0.1:0").expect("a port");
    exchange(&socket, server.address(), b"s|0|a|1");
    socket.send_to(b"d|2|x", server.address()).expect("sent");
    until_logged(&server.process, "its sequence number is 2, but 1 is expected").await;
}

#[test]
fn every_address_of_a_server_is_tried() {
    let server = Server::start(&[]);
    server.client().list("").expect("it serves");
    let silent = UdpSocket::bind("127.0.0.1:0").expect("a port");
    let closed: SocketAddr = free_address().parse().expect("an address");
    let addresses = [closed, silent.local_addr().expect("bound"), server.address()];
    let client = Client::new(Addresses::from_iter(addresses), DEADLINE);
    client.put(file(b"x"), "a", false, &mut |_| true).expect("sent");
    let error = Client::new(closed, Duration::from_millis(100)).list("").expect_err("closed");
    assert!(error.to_string().contains("nothing is listening on this UDP port"), "{error}");
}

#[tokio::test]
async fn abandoned_transfers_leave_no_more_than_the_limit() {
    let server = Server::start(&[("TRANSFER_RESUME_FILES", "1")]);
    let slow = Client { rate_limit: Some(100_000), ..server.client() };
    for name in ["a", "b", "c"] {
        let until_begun = &mut |view: &View| view.done == 0;
        slow.put(file(&content(1_000_000)), name, false, until_begun).expect_err("interrupted");
    }
    let socket = UdpSocket::bind("127.0.0.1:0").expect("a port");
    for message in ["s|0|half|6", "d|1|abc"] {
        exchange(&socket, server.address(), message.as_bytes());
    }
    until_logged(&server.process, "failed to transfer half").await;
    server.until_entries(1).await;
}

#[tokio::test]
async fn handshakes_alone_take_neither_disk_nor_sessions() {
    let server = Server::start(&[("TRANSFER_SESSIONS", "4"), ("TRANSFER_RESERVE_MIB", "0")]);
    server.client().list("").expect("it serves");
    // Together they announce more than the disk has.
    let size =
        (chassis::platform::disk_space(&server.path("")).expect("a disk").free / 2).min(1 << 35);
    for number in 0..20 {
        let socket = UdpSocket::bind("127.0.0.1:0").expect("a port");
        let start = format!("s|0|{number}|{size}");
        for _ in 0..2 {
            assert_eq!(exchange(&socket, server.address(), start.as_bytes()), "a|1|1187");
        }
    }
    assert_eq!(fs::read_dir(server.path("")).expect("readable").count(), 0);
    server.client().put(file(b"x"), "a", false, &mut |_| true).expect("sent");
}

#[test]
fn burst_of_handshakes_does_not_evict_the_oldest() {
    let server = Server::start(&[("TRANSFER_SESSIONS", "2")]);
    let sockets = [(); 5].map(|()| UdpSocket::bind("127.0.0.1:0").expect("a port"));
    for socket in &sockets {
        assert_eq!(exchange(socket, server.address(), b"s|0|a|1"), "a|1|1187");
    }
    // A repeated start message may have been acknowledged twice.
    assert!((0..10).any(|_| exchange(&sockets[0], server.address(), b"d|1|x") == "a|2"));
}

#[tokio::test]
async fn rejected_datagrams_are_logged_and_names_stay_secret() {
    let server = Server::start(&[("TRANSFER_KEY", KEY)]);
    let client = Client { key: Some(KEY.to_owned()), ..server.client() };
    client.put(file(b"x"), "salaries", false, &mut |_| true).expect("sent");
    let socket = UdpSocket::bind("127.0.0.1:0").expect("a port");
    for (message, logged) in [("s,0,a,0", "`s,0,a,0` does not match"), ("s|0|a|0", "needs a key")] {
        socket.send_to(message.as_bytes(), server.address()).expect("sent");
        until_logged(&server.process, logged).await;
    }
    until_logged(&server.process, "stored a file").await;
    assert!(server.stored("a").is_none() && !server.process.log().contains("salaries"));
}

/// Sends a message until a response arrives.
fn exchange(socket: &UdpSocket, server: SocketAddr, message: &[u8]) -> String {
    socket.set_read_timeout(Some(Duration::from_millis(500))).expect("set");
    let mut buffer = [0; 1024];
    let attempt = |_| socket.send_to(message, server).and_then(|_| socket.recv(&mut buffer)).ok();
    let length = (0..120).find_map(attempt).expect("a response");
    String::from_utf8_lossy(&buffer[..length]).into_owned()
}

/// A legacy client: stop-and-wait, with five retries.
fn legacy_send(socket: &UdpSocket, server: SocketAddr, delimiter: &str, content: &[u8]) {
    socket.set_read_timeout(Some(Duration::from_millis(500))).expect("set");
    let exchange = |message: &[u8], seqno: usize| {
        for _ in 0..=5 {
            socket.send_to(message, server).expect("sent");
            let mut buffer = [0; 1024];
            while let Ok((length, _)) = socket.recv_from(&mut buffer) {
                let text = std::str::from_utf8(&buffer[..length]).expect("an acknowledgement");
                let words = text.split(delimiter).map(str::to_owned).collect::<Vec<_>>();
                if words[0] == "a" && words[1].parse() == Ok(seqno + 1) {
                    return words;
                }
            }
        }
        panic!("the server is malfunctioning");
    };
    let start = format!("s{delimiter}0{delimiter}a | b.txt{delimiter}{}", content.len());
    let buffer: usize = exchange(start.as_bytes(), 0)[2].parse().expect("a number");
    for (seqno, data) in (1..).zip(content.chunks(buffer - "d | 1000 | ".len())) {
        exchange(&[format!("d{delimiter}{seqno}{delimiter}").as_bytes(), data].concat(), seqno);
    }
}

/// A legacy server, for one file. It repeats acknowledgements, and ignores other messages unless
/// it is strict. As in Python, a number may have spaces around it.
fn legacy_receive(socket: &UdpSocket, delimiter: &str, is_strict: bool) -> (String, Vec<u8>) {
    let mut name = String::new();
    let mut size = usize::MAX;
    let mut next = 0;
    let mut content = Vec::new();
    while content.len() < size {
        let mut message = [0; 1024];
        let (length, client) = socket.recv_from(&mut message).expect("a message");
        // One character for each byte.
        let text = message[..length].iter().copied().map(char::from).collect::<String>();
        assert!(!is_strict || text.starts_with(['s', 'd']), "{text}");
        let [kind, seqno, rest] = text.splitn(3, delimiter).collect::<Vec<_>>()[..] else {
            continue;
        };
        let seqno = seqno.trim().parse::<usize>().expect("a number");
        let response = match kind.trim() {
            "s" => {
                let (file, total) = rest.split_once(delimiter).expect("a size");
                name = file.to_owned();
                size = total.trim().parse().expect("a number");
                next = seqno + 1;
                format!("a{delimiter}{next}{delimiter}{}", message.len())
            }
            "d" => {
                if seqno == next {
                    content.extend(rest.chars().map(|byte| byte as u8));
                    next += 1;
                }
                format!("a{delimiter}{next}")
            }
            "end" => break,
            _ => continue,
        };
        socket.send_to(response.as_bytes(), client).expect("sent");
    }
    (name, content)
}

#[test]
fn a_legacy_client_sends_to_a_native_server() {
    let server = Server::start(&[]);
    server.client().list("").expect("it serves");
    for delimiter in [" | ", "|"] {
        let socket = UdpSocket::bind("127.0.0.1:0").expect("a port");
        // The same start message twice from one port, with new content.
        for content in [Vec::new(), vec![b' '], vec![b'|'], content(100_000)] {
            legacy_send(&socket, server.address(), delimiter, &content);
            assert_eq!(server.stored("a | b.txt"), Some(content));
        }
    }
}

#[test]
fn a_native_client_sends_to_a_legacy_server() {
    for (delimiter, is_textbook) in [(" | ", false), ("|", false), (" | ", true), ("|", true)] {
        let socket = UdpSocket::bind("127.0.0.1:0").expect("a port");
        let client =
            Client { is_textbook, ..Client::new(socket.local_addr().expect("bound"), DEADLINE) };
        let receiving = thread::spawn(move || legacy_receive(&socket, delimiter, is_textbook));
        let content = content(50_000);
        let sent = client.put(file(&content), "a.txt", false, &mut |_| true).expect("sent");
        assert!(sent.is_unverified);
        assert_eq!(receiving.join().expect("received"), ("a.txt".to_owned(), content));
    }
}

#[test]
fn a_legacy_server_never_gets_the_end_of_a_changed_file() {
    let socket = UdpSocket::bind("127.0.0.1:0").expect("a port");
    let server = socket.local_addr().expect("bound");
    let control_socket = socket.try_clone().expect("open");
    let receiving = thread::spawn(move || legacy_receive(&socket, "|", false));
    let client = Client { rate_limit: Some(50_000), ..Client::new(server, DEADLINE) };
    let source = file(&content(50_000));
    let sent = source.try_clone().expect("open");
    let error = client.put(sent, "a", false, &mut rewrite_midway(&source)).expect_err("changed");
    assert!(error.to_string().contains("changed while it was sent"), "{error}");
    control_socket.send_to(b"end|0|", server).expect("sent");
    assert!(receiving.join().expect("received").1.len() < 50_000);
}

#[tokio::test]
async fn commands_find_the_local_server() {
    let server = Server::start(&[]);
    server.client().list("").expect("it serves");
    let side = server.variables["TRANSFER_SIDE_ADDRESS"].clone();
    let shell = Shell::new(transfer_tools::SYSTEM.commands, &[side]);
    let directory = server.directory.path();
    fs::write(directory.join("one"), "1").expect("written");
    fs::write(directory.join("two"), "22").expect("written");
    let path = |name: &str| directory.join(name).display().to_string();
    let mistyped = shell.fail(&format!("put {} 192.0.2.7", path("one")), 1).await;
    assert!(mistyped.contains("192.0.2.7") && !server.path("one").exists(), "{mistyped}");
    shell.succeed(&format!("put {} {}", path("one"), path("two"))).await;
    let listed = shell.succeed("list").await;
    assert_eq!(listed.text, "NAME  SIZE\none   1 B\ntwo   2 B\n");
    shell.succeed(&format!("get two --into {}", path("received"))).await;
    assert_eq!(fs::read_to_string(directory.join("received/two")).expect("received"), "22");
    let twice = shell.fail(&format!("put {} {}", path("two"), path("received/two")), 1).await;
    assert!(twice.contains("two files would both be named two"), "{twice}");
    let missing = shell.fail("get three", 1).await;
    assert!(missing.contains("three: no such file"), "{missing}");
    let checked = shell.succeed("check --during 0.5").await;
    assert_eq!(checked.json[0][0]["passed"], true, "{checked:?}");
}

#[tokio::test]
async fn transfer_continues_the_trace_of_its_command_and_is_counted() {
    let collector = Collector::start();
    let server = Server::start(&[("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", &collector.url())]);
    let side = &server.variables["TRANSFER_SIDE_ADDRESS"];
    until(&server.process, async || std::net::TcpStream::connect(side).ok()).await;
    let shell = Shell::new(transfer_tools::SYSTEM.commands, std::slice::from_ref(side));
    let (span, trace, root) = caller(1);
    span.scope(shell.succeed("generate --size 1k")).await;
    let find_put = |spans: &[ReceivedSpan]| spans.iter().find(|span| span.name == "Put").cloned();
    let (put, _) = collector.until(&trace, find_put).await;
    assert_eq!((put.parent, put.error), (root, None));
    assert_eq!(served_requests(side, "Put", "OK"), 1);

    shell.fail("list missing", 1).await;
    assert!(served_requests(side, "Get", "NOT_FOUND") > 0);
}

#[tokio::test]
async fn server_that_the_user_names_gets_no_trace_context() {
    let socket = tokio::net::UdpSocket::bind("127.0.0.1:0").await.expect("a port");
    let address = socket.local_addr().expect("an address").to_string();
    let shell = Shell::at_endpoint(transfer_tools::SYSTEM.commands, &address);
    let mut datagram = Vec::with_capacity(1024);
    tokio::select! {
        output = caller(1).0.scope(shell.run("generate --size 1k")) => panic!("{output:?}"),
        received = socket.recv_buf(&mut datagram) => assert!(received.is_ok()),
    }
    let hello = String::from_utf8_lossy(&datagram);
    assert!(hello.contains("client_hello") && !hello.contains("traceparent"), "{hello}");
}
