//! Tests logging in, and a node that has fault injection turned off.

use serde_json::json;

use crate::cluster::Topology;
use crate::page::{Page, keys};

const TOKEN: &str = "a secret of the test";

pub(crate) fn test(cluster: &mut Topology, page: &mut Page) {
    let _node = cluster.start_extra_node("9");
    let nodes = cluster.extra_node();
    let variables = [("CONSOLE_TOKEN", TOKEN), ("CONSOLE_NODES", &*nodes)];
    cluster.open_console(page, &variables);
    // The browser logs every rejected request.
    page.allowed_errors.push("the server responded with a status of 401");
    page.expect("dialog#login[open]");
    assert_eq!(page.count("[data-node]"), 0, "nothing is shown without the token");
    page.write("#token", "not the secret at all");
    page.press(keys::ENTER);
    page.expect_text("#login-error", "wrong token; use the value of CONSOLE_TOKEN");
    // Escape does not close the dialog.
    page.press(keys::ESCAPE);
    page.expect("dialog#login[open]");
    page.fill("#token", TOKEN);
    page.click("#login-submit");
    page.expect_gone("dialog#login[open]");
    page.expect_text("#connection", "Live");
    page.expect_text("#overview-summary", "1 node, all serving");
    page.reload();
    page.expect_text("#overview-summary", "1 node, all serving");
    assert_eq!(page.count("dialog#login[open]"), 0, "the session survives a reload");
    page.click("#overview [data-node='raft/9'] .glyph-body");
    page.click("#node-details");
    page.expect_text("#fault-note", "ENSEMBLE_FAULTS=on");
    page.expect_gone("#fault-menu");
    page.expect_gone("#fault-heal");
    // Downloads need the session too.
    page.run("location.hash = '#/traces';", &[]);
    page.click("#traces-export");
    let (_, traces) = page.downloaded("traces", ".json");
    assert!(traces.contains("resourceSpans"), "{traces}");
    // A restarted console needs a new login.
    page.allowed_errors.push("net::ERR_");
    cluster.console.kill();
    page.expect_text("#connection", "Stale for");
    cluster.start_console(&variables);
    page.expect("dialog#login[open]");
    page.expect_text("#connection", "Token required");
    // A link with the token works too, even if the page is already open.
    page.run("location.hash = '#token=not-the-secret';", &[]);
    page.expect_text("#login-error", "wrong token");
    page.run("location.hash = `#token=${encodeURIComponent(arguments[0])}`;", &[json!(TOKEN)]);
    page.expect_gone("dialog#login[open]");
    page.expect_text("#connection", "Live");
    assert_eq!(
        page.run("return location.hash;", &[]),
        "#/",
        "the token is removed from the address"
    );
}
