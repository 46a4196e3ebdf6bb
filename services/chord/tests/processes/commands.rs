//! Tests the `ensemble chord` commands without a terminal.

use serde_json::json;
use testing::commands::Shell;

use crate::ring::TestRing;

#[tokio::test]
async fn values_are_limited_and_keys_are_listed_by_their_ids() {
    let ring = TestRing::stable(5, 2).await;
    let shell = ring.shell();
    shell.succeed("save Kazan --file Cargo.toml").await;
    let found = &shell.succeed("find Kazan").await.json[0];
    assert_eq!(found["value"], include_str!("../../Cargo.toml"));
    assert!(shell.fail("save k --file nowhere", 1).await.starts_with("cannot read nowhere: "));
    let value = "x".repeat(1 << 20);
    let error = shell.fail(&format!("save Mir {value}x"), 1).await;
    assert!(error.contains("limit of 1 MiB"), "{error}");
    shell.succeed(&format!("save Mir {value}")).await;
    assert!(shell.succeed("find Mir").await.json[0]["value"] == value);
    shell.succeed("save Minsk x").await;
    assert_eq!(shell.succeed("list").await.text, "Minsk\nMir\nKazan\n");
    assert_eq!(shell.succeed("list M --limit 1").await.text, "Minsk\n");
    assert_eq!(shell.succeed("list K").await.json, [json!({ "key": "Kazan", "id": 22 })]);
}

#[tokio::test]
async fn lookups_show_the_responsible_node_and_their_path() {
    let ring = TestRing::stable(5, 2).await;
    let shell = Shell::new(chord_tools::SYSTEM.commands, &ring.nodes.addresses([1]));
    let other = ring.nodes.address(2);
    let located = format!("{other} (id 26) is responsible for id 25");
    assert_eq!(shell.succeed("locate 25").await.text, format!("{located}\n"));
    let moscow = shell.succeed("locate --key Moscow --path").await;
    let rows = moscow.text.lines().collect::<Vec<_>>();
    assert_eq!(rows[..2], [&format!("{located}, key Moscow"), ""]);
    assert!(
        rows[3].starts_with("0    node-1 (id 24) ") && rows[3].contains("entry node"),
        "{rows:#?}"
    );
    assert!(rows[4].contains(" responsible ") && rows[4].ends_with(" ms"), "{rows:#?}");
    // The console draws these fields.
    let hop = &moscow.json[0]["path"][1];
    assert_eq!(
        [&hop["id"], &hop["address"], &hop["responded"]],
        [&json!(26), &json!(other), &json!(true)]
    );
    assert!(hop["latency_us"].is_u64() && hop["reason"] == "responsible", "{hop}");
    for (node, id) in [("node-1", 24), ("26", 26)] {
        let located = shell.succeed(&format!("locate 25 --node {node}")).await;
        assert_eq!(located.json[0]["path"][0]["id"], id);
    }
    let without_cluster = Shell::new(chord_tools::SYSTEM.commands, &[]);
    without_cluster.succeed(&format!("locate 25 --node {other}")).await;
    without_cluster.succeed(&format!("fingers {other}")).await;
    let error = shell.fail("locate 32", 1).await;
    assert!(error.starts_with("locate 32: id: 32 is out of range: ids go from 0 to 31"), "{error}");
}

#[tokio::test]
async fn nodes_are_shown_selected_and_stopped() {
    // A node whose lease expires on a busy machine would move to the end of the registry's list.
    let mut ring = TestRing::new(5);
    ring.run_registry(&[("CHORD_LEASE_MS", "600000")]).await;
    ring.grow(6).await;
    let registry = ring.registry_address();
    let addresses = ring.nodes.addresses(1..=6);
    let address = |number: usize| addresses[number - 1].clone();
    let listed = |nodes: &[(u64, usize)]| {
        nodes.iter().map(|(id, number)| format!("{id}: {}\n", address(*number))).collect::<String>()
    };
    let shell = Shell::new(chord_tools::SYSTEM.commands, &[address(1)]);
    let registered = listed(&[(24, 1), (26, 2), (2, 3), (16, 4), (31, 5), (25, 6)]);
    assert_eq!(shell.succeed("info").await.text, registered);
    // The legacy client connects to the registry or to a node.
    let legacy = Shell::new(chord_tools::SYSTEM.commands, &[registry.to_owned()]);
    assert_eq!(legacy.succeed("get_info").await.text, registered);
    let expected = format!(
        "node {}predecessor {}finger table:\n{}",
        listed(&[(24, 1)]),
        listed(&[(16, 4)]),
        listed(&[(25, 6), (26, 2), (31, 5), (2, 3), (16, 4)])
    );
    assert_eq!(shell.succeed("get_info").await.text, expected);
    Shell::new(chord_tools::SYSTEM.commands, &[])
        .succeed(&format!("locate 25 --registry {registry}"))
        .await;

    let shown = shell.succeed("ring").await.text;
    assert!(shown.contains(" 31 ···●······● 2\n") && shown.contains("node-1 ●"), "{shown}");
    assert!(shown.ends_with(" knows 6 nodes.\n"), "{shown}");
    // A narrow window has room for the table only.
    assert!(shell.succeed("ring --columns 59").await.text.starts_with("#  ID "));
    let table = shell.succeed("fingers 26").await.text;
    assert!(table.contains(&format!("\n1–3     [27, 2)   {} (id 31)", address(5))), "{table}");
    assert_eq!(shell.succeed(&format!("fingers {}", address(2))).await.text, table);
    let error = shell.fail("fingers 9", 1).await;
    assert!(error.starts_with("unknown node '9'; ") && error.contains("node-1 (id 24)"), "{error}");

    let left = format!("25 has left; {} (id 26) has its keys\n", address(2));
    assert_eq!(shell.succeed("quit 25").await.text, left);
    let others = listed(&[(2, 3), (24, 1), (26, 2), (31, 5)]);
    ring.nodes.kill(4);
    let shown = shell.succeed("ring").await.text;
    assert!(shown.contains('○') && shown.contains("refused"), "{shown}");
    ring.kill_registry();
    assert_eq!(shell.succeed("info").await.text, others);
    ring.nodes.kill(1);
    assert!(shell.fail("ring", 1).await.contains("refused"), "the shell knows no other node");
}
