//! Tests `ensemble transfer` with nowhere to write files, as in the console's container.

use serde_json::Value;

use testing::process::free_address;

use crate::sandbox::Sandbox;

#[test]
fn client_needs_no_temporary_directory() {
    let mut sandbox = Sandbox::new();
    let address = free_address();
    sandbox.set("TMPDIR", "/dev/null/missing");
    let mut server = sandbox.command(&["role", "transfer-server", &address]);
    server.env("TRANSFER_SIDE_ADDRESS", free_address());
    sandbox.spawn(server);
    sandbox.retry(&["transfer", "list", &address]);
    let transfer =
        |words: &[&str]| sandbox.succeed(&[&["transfer", "--endpoints", &address], words].concat());
    transfer(&["generate", "--size", "1k"]);
    transfer(&["generate", "--size", "300k"]);
    let size = |line| serde_json::from_str::<Value>(line).expect("JSON")["size"].as_u64();
    let files = transfer(&["list", "--json"]);
    let sizes = files.lines().map(size).collect::<Vec<_>>();
    assert_eq!(sizes, [Some(300_000)], "the second transfer replaces the first");
    std::fs::create_dir(sandbox.path().join("photos")).expect("created");
    transfer(&["put", "photos"]);
    transfer(&["get", "photos", "--into", "copy"]);
    assert!(sandbox.path().join("copy/photos").is_dir());
}
