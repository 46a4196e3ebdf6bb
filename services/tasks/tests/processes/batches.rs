//! Tests `map`, `wait` and the submission of many tasks at once.

use tasks::task::{Filter, Spec, State};

use crate::cluster::{JobRunner, shell_command};

#[tokio::test]
async fn map_keeps_the_order_and_the_text_and_names_what_failed() {
    let cluster = JobRunner::start(2, &[]);
    let shell = cluster.shell();
    let odd = r#"a  * "b" it's $(echo x) {};"#;
    for (command, before, after) in [
        (&["echo", "<{}>"][..], "<", ">"),
        (&["echo"], "", ""),
        (&["echo {} | cat"], "", ""),
        (&["echo '<{}>'"], "<", ">"),
        (&[r#"echo "it's {}""#], "it's ", ""),
        (&[r#"echo \'"$(echo {})""#], "'", ""),
        (&[r#"echo "$(echo "{}")""#], "", ""),
        (&[r#"echo "$(echo '<{}>')(')""#], "<", ">(')"),
        (&[r#"echo "`echo '<{}>'`""#], "<", ">"),
        (&[r#"echo "<$1>" | cat"#], "<", ">"),
        (&["echo '$1' # it's {}"], "$1 ", ""),
        (&["sh", "-c", r#"echo "$1""#, "sh", "{}"], "", ""),
        (&["echo a#b {}"], "a#b ", ""),
        (&["f() { echo {}; }; shift; f other"], "", ""),
        (&["cat <<END\nit's {} $1\nEND"], "it's {} ", ""),
    ] {
        shell.set_input(format!("{odd}\r\n\r\nlast"));
        let output = shell.run_words(&[&["map", "--"], command].concat(), usize::MAX).await;
        assert_eq!(output.text, format!("{before}{odd}{after}\n{before}last{after}\n"));
        assert!(output.failure.is_none());
    }

    let output = shell.run_words(&["map", "--", "cat <<END\n{}\nEND"], usize::MAX).await;
    assert!(output.failure.unwrap().reason.contains("here-document"));
    let nested = ["map", "--", "env", "/bin/bash", "-ec", "echo {}"];
    assert!(shell.run_words(&nested, usize::MAX).await.failure.unwrap().reason.contains("as code"));

    // The first item finishes last, and the second one's first attempt doesn't count.
    shell.set_input(b"0.5\n0\nx\n\xff\n".to_vec());
    let line = "echo {}; sleep {} 2>&- && test {}$TASK_ATTEMPT != 01";
    let output = shell.run_words(&["map", "--key=k", "--attempts=2", "--", line], usize::MAX).await;
    assert_eq!(output.text, "0.5\n0\nx\n");
    assert!(output.failure.unwrap().reason.starts_with("2 of 4 items failed, of which 1 got no"));
    assert_eq!(shell.run("wait --label map=k").await.failure.unwrap().code, 1);
    assert_eq!(shell.succeed("wait 1 2").await.json[0]["succeeded"], 2);
    assert!(shell.fail("wait 1 999", 1).await.contains("no task 999"));
    assert!(shell.fail("wait --label map=other", 1).await.contains("no task matches"));
}

#[tokio::test]
async fn batch_is_stored_whole_or_not_at_all_and_is_paged_by_its_label() {
    let cluster = JobRunner::start(0, &[]);
    let client = cluster.client();
    let labels = [("kind".to_owned(), "a".to_owned())];
    let spec = |key: usize| Spec {
        key: key.to_string(),
        labels: labels.clone().into(),
        ..shell_command("true")
    };
    assert_eq!(client.submit(spec(1)).await.unwrap(), 1);
    let conflict = Spec { priority: 1, ..spec(1) };
    for bad in [conflict, spec(2), Spec { after: vec![99], ..spec(3) }, Spec::default()] {
        client.submit_batch(vec![spec(2), bad]).await.unwrap_err();
    }
    client.submit_batch((0..1_001).map(spec).collect()).await.unwrap_err();
    let ids = client.submit_batch((0..1_000).map(spec).collect()).await.unwrap();
    assert_eq!((&ids[..3], ids[999]), (&[2, 1, 3][..], 1_000));
    let other = client.submit(shell_command("true")).await.unwrap();
    let filter = Filter { labels: labels.into(), ..Filter::default() };
    let page = client.list(filter.clone(), 500, 2).await.unwrap();
    assert_eq!(page.iter().map(|task| task.id).collect::<Vec<_>>(), [499, 498]);
    assert_eq!(client.cancel(filter).await.unwrap(), 1_000);
    assert_eq!(client.show(other).await.unwrap().task.state, State::Queued);
}

#[tokio::test]
async fn interrupted_bulk_command_says_how_far_it_got_and_can_be_finished() {
    let cluster = JobRunner::start(0, &[]);
    let shell = cluster.shell();
    for _ in 0..2 {
        cluster.client().submit_batch(vec![shell_command("true"); 1_000]).await.unwrap();
    }
    let number = |text: &str| text.split(' ').find_map(|word| word.parse::<u64>().ok()).unwrap();
    for (line, what) in
        [("cancel --command true", "cancelled"), ("retry --command true", "requeued")]
    {
        let remark = shell.interrupt(line).await;
        assert!(remark.contains(what) && 0 < number(&remark), "{remark}");
        let rest = number(&shell.succeed(line).await.text);
        assert!(0 < rest && number(&remark) + rest <= 2_000, "{remark}, and then {rest}");
        assert_eq!(shell.succeed(line).await.text, format!("0 {what}\n"));
    }
    assert_eq!(shell.succeed("cancel --command true").await.text, "2000 cancelled\n");

    let path = cluster.directory().join("crontab");
    let jobs: String = (0..400).map(|job| format!("0 3 1 1 * echo {job}\n")).collect();
    std::fs::write(&path, jobs).unwrap();
    let line = format!("schedule import --time-zone UTC {}", path.display());
    let remark = shell.interrupt(&line).await;
    assert!(remark.contains(" of 400 changes"), "{remark}");
    assert!(number(&remark) <= cluster.client().schedules().await.unwrap().len() as u64);
}

#[tokio::test]
async fn task_gets_any_bytes_as_input_and_starts_at_home() {
    let home = tempfile::tempdir().unwrap();
    let cluster = JobRunner::start(1, &[("HOME", home.path().to_str().unwrap())]);
    let bytes = home.path().join("bytes");
    std::fs::write(&bytes, b"\xff\0a").unwrap();
    cluster.shell().succeed(&format!("run --input {} -- cmp - bytes", bytes.display())).await;
    let binary = cluster.shell().succeed("run -- cat bytes").await.json;
    assert_eq!(binary, [serde_json::json!({ "output": "\u{fffd}\0a", "output_hex": "ff0061" })]);
    let text = cluster.shell().succeed("run -- printf é").await.json;
    assert_eq!(text, [serde_json::json!({ "output": "é" })]);
}
