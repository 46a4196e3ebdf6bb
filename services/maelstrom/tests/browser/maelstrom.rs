//! Tests the report of `ensemble maelstrom test`, and the page that steps through its run.

use serde_json::json;

use crate::page::{Page, keys};
use crate::sandbox::{Sandbox, words};

/// A node that loses broadcasts. It logs markup, counts the broadcasts in its state, and sends a
/// heartbeat to n0 after each one.
const NODE: &str = r#"
field() { value=${line#*\"$1\":}; value=${value%%[,\}]*}; }
send() { printf '{"src":%s,"dest":%s,"body":{"type":%s}}\n' "$me" "$1" "$2"; }
count=0
while read -r line; do
  field src; src=$value; field dest; me=$value; field msg_id; id=$value; field type
  if [ "$value" = '"broadcast"' ]; then
    count=$((count + 1))
    echo "--></template><img src=x> number $count" >&2
    send '"n0"' '"heartbeat","id":18446744073709551615'
  fi
  [ "$value" = '"heartbeat"' ] || send "$src" "${value%?}_ok\",\"in_reply_to\":$id,\"messages\":[]"
  echo "{\"step\":{\"state\":{\"count\":$count}}}"
done
"#;
const TEST: &str = "maelstrom test --bin /bin/sh node.sh -w broadcast --node-count 3 --rate 20 \
                    --convergence-timeout 1 --seed 1 --output out";

pub(crate) fn test(page: &mut Page) {
    let mut sandbox = Sandbox::new();
    sandbox.write("node.sh", NODE);
    let options = "--simulate --shrink-limit 0 --time-limit 10 --nemesis partition";
    sandbox.run(&words(&format!("{TEST} {options}")));
    sandbox.spawn(sandbox.command(&words("maelstrom serve --output out --port 0")));
    let output = sandbox.wait_for_output("open this address");
    let address = output.split("http://").nth(1).and_then(|rest| rest.split('/').next());
    page.open(address.expect("the server prints its address"));
    page.expect_text("footer", "To reproduce");
    page.click("#run-page");
    page.expect_text("#end[data-violated]", "is missing");
    page.expect_text("#recent:has([data-marked])", "receives read_ok");
    jump_to_fault_and_violation(page);
    step_with_logs_and_states(page);
    hide_heartbeats(page);

    sandbox.run(&words(&format!("{TEST} --time-limit 1")));
    page.go_to(&format!("file://{}/out/report.html", sandbox.path().display()));
    page.expect_text("footer", "another run will differ");
    page.click("#run-page");
    page.expect_text("#title", "Real-time run");
    page.press(keys::END);
    page.expect_text("#recent", "sends read_ok");
    page.assert_no_errors();
}

fn jump_to_fault_and_violation(page: &Page) {
    let jump = |text| {
        let find = "return [...document.querySelector('#jump').options]
                      .find((option) => option.text.includes(arguments[0])).value;";
        page.choose("#jump", page.run(find, &[json!(text)]).as_str().expect("an index"));
    };
    jump("partition");
    page.expect_text("#sentence", "Fault:");
    page.expect_gone("#end[data-violated]");
    jump("the violation");
    page.expect("#end[data-violated]");
}

fn step_with_logs_and_states(page: &Page) {
    page.click("#log li:first-child button");
    page.press(keys::HOME);
    page.expect_text("#sentence", "The run begins");
    page.click("#log li:first-child button");
    page.press(keys::LEFT);
    page.expect_gone("#log [aria-current]");
    page.expect_gone(".states [data-changed]");
    page.press(keys::RIGHT);
    page.expect_text("#sentence", "receives broadcast");
    page.expect_text("#log [aria-current]", "--></template><img src=x> number 1");
    page.expect_text(".states [data-changed]", "1");
    page.expect_text("#step", "0 → 1");
    page.expect_text("#step", "18446744073709551615");
    page.screenshot("maelstrom-run");
}

fn hide_heartbeats(page: &Page) {
    let next_steps = || {
        page.click("#log li:first-child button");
        page.press(&keys::RIGHT.repeat(12));
        page.expect_text("#sentences", "receives broadcast_ok")
    };
    assert!(next_steps().contains("receives heartbeat"));
    page.click("#filter [value=heartbeat]");
    assert!(!next_steps().contains("receives heartbeat"));
}
