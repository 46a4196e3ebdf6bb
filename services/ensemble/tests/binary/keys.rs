//! `put`, `get`, `delete` and `list` mean the same in every store.

use serde_json::Value;

use crate::sandbox::{Sandbox, words};

#[test]
fn stores_have_the_same_verbs_and_exit_codes() {
    for (system, services) in
        [("raft", "raft --nodes 1"), ("chord", "chord --nodes 3"), ("gossip", "gossip-1")]
    {
        let sandbox = Sandbox::running(&words(services));
        let words = |line: &'static str| {
            [system, "--timeout=60"].into_iter().chain(line.split(' ')).collect::<Vec<_>>()
        };
        let keys = |line| {
            let items = sandbox.succeed(&words(line));
            let item = |line| serde_json::from_str::<Value>(line).expect("JSON");
            items.lines().map(|line| item(line)["key"].clone()).collect::<Vec<_>>()
        };
        for line in ["put city Minsk", "put city Kazan", "put river Volga"] {
            sandbox.succeed(&words(line));
        }
        assert_eq!(sandbox.succeed(&words("get city")), "Kazan", "{system}");
        assert_eq!(keys("list ci --json"), ["city"], "{system}");
        assert_eq!(keys("list --limit 1 --json").len(), 1, "{system}");
        sandbox.succeed(&words("delete city"));
        assert_eq!(keys("list --json"), ["river"], "{system}");
        let legacy = (system == "chord").then_some("find city");
        for line in ["get city", "delete city"].into_iter().chain(legacy) {
            let output = sandbox.run(&words(line));
            let error = String::from_utf8_lossy(&output.stderr);
            assert_eq!(error, "ensemble: city: there is no such key\n", "{system} {line}");
            assert_eq!(
                (output.status.code(), output.stdout.len()),
                (Some(3), 0),
                "{system} {line}"
            );
        }
    }
}
