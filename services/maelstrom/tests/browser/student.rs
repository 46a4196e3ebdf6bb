//! Tests how students and teachers use lessons, both with a server and on the static site.

use serde_json::json;

use crate::page::{Page, keys};

/// The address of the simulator's page for a system.
pub(crate) type PageOf<'a> = &'a dyn Fn(&str) -> String;

pub(crate) fn test(page: &Page, page_of: PageOf) {
    let raft = page_of("raft");
    see_only_what_is_introduced(page, &raft);
    leave_a_lesson_and_return(page, &raft);
    predict_and_read_the_code(page, &raft);
    go_through_a_pair(page, &raft);
    run_an_exercise(page, &raft);
    solve_the_challenge(page, &raft);
    see_a_bug_fail(page, &raft);
    use_keys_after_the_mouse(page, &raft);
    share_a_lesson(page, &raft);
}

/// Starts on the list of lessons, finishes a folded lesson, reads its chapter, and comes back.
pub(crate) fn follow_the_path(page: &Page) {
    for topic in catalog::simulations() {
        let card = format!("[data-topic={}]", topic.system);
        page.expect(&format!("{card} .topic-teaches"));
        page.run("document.querySelector(arguments[0]).scrollIntoView();", &[json!(card)]);
        page.expect(&format!("{card} [data-node]"));
    }
    let all = catalog::simulations().map(|topic| topic.lessons.len() + topic.exercises.len());
    assert_eq!(page.count(".contents li a"), all.sum::<usize>() as u64);
    let addition = "[data-topic=raft] a[href$=pre-vote]";
    page.expect_gone(addition);
    page.click("[data-topic=raft] summary");
    page.click(addition);
    page.expect_text("#chapter-title", "1 of ");
    page.press(&keys::PAGE_DOWN.repeat(3));
    page.expect_text("#version", "Textbook with pre_vote");
    page.expect_gone("[data-loading]");
    page.press(keys::END);
    page.expect_text("#lesson", "pre-vote ✓");
    page.click("#book a");
    page.expect("main a[href*='#lesson=']");
    page.post("/back", &json!({}));
    page.expect("body[data-event]");
    page.click("#home");
    page.expect(&format!("{addition}[data-finished]"));
    page.run("localStorage.removeItem('ensemble.done');", &[]);
}

pub(crate) fn open(page: &Page, url: &str, fragment: &str) {
    page.go_to(&format!("{url}#{fragment}"));
    page.expect("body[data-event]:not([data-loading]), #error:not([hidden])");
}

pub(crate) fn act(page: &Page, node: &str, action: &str, sentence: &str) {
    page.click(&format!("[data-node={node}] .glyph-body"));
    page.click(&format!("[data-action={action}]"));
    page.expect_text("#sentence", sentence);
}

fn see_only_what_is_introduced(page: &Page, raft: &str) {
    open(page, raft, "lesson=replicated-log");
    let is_large = "const { fontSize } = getComputedStyle(document.getElementById('chapter-text'));
                    return parseFloat(fontSize) > innerHeight / 35 === arguments[0];";
    for is_on in [true, false] {
        page.click("#large-text");
        page.wait_until("the text changes its size", is_large, &[json!(is_on)]);
    }
    for part in ["#details", "#diagram", "#legend", "#invariants", "#recent", "#export", "footer"] {
        page.expect_gone(part);
    }
    page.press(keys::PAGE_DOWN);
    page.expect("#details");
    assert!(!page.expect_text("#details", "state machine").contains("match"));
    page.click("#show-everything");
    page.reload();
    page.expect_text("#details", "match");
    page.expect("footer");
    page.click("#show-everything");
    page.expect_gone("footer");
}

fn leave_a_lesson_and_return(page: &Page, raft: &str) {
    open(page, raft, "lesson=election&chapter=2");
    act(page, "n1", "kill", "n1 is killed");
    act(page, "n3", "kill", "n3 is killed");
    page.wait_until("the address has the run", "return location.hash.includes('kill+n3');", &[]);
    page.reload();
    page.expect_text("#chapter-text", "That node is now a candidate");
    page.click("#chapter-return");
    page.expect("#chapter-play");
    page.expect_text("#chapter-title", "2 of ");
    page.expect("[data-node=n1][data-health=serving]");
}

/// With the keyboard alone.
fn predict_and_read_the_code(page: &Page, raft: &str) {
    open(page, raft, "lesson=election");
    page.press(&keys::PAGE_DOWN.repeat(2));
    page.expect_text("#chapter-text", "How many votes");
    page.press("c");
    page.expect_text("#code", "self.voted_for");
    page.run("document.querySelector('.choice').focus();", &[]);
    page.press(keys::ENTER);
    page.expect_text("#verdict", "You chose “Two”, but the answer is “Three”");
    page.press("nn");
    page.expect_text("#inspector [data-was=candidate]", "leader");
    page.expect("#chapter-text");
}

fn go_through_a_pair(page: &Page, raft: &str) {
    open(page, raft, "lesson=pre-vote");
    page.expect_text("#sentence", "A partition separates n3");
    page.press(&keys::PAGE_DOWN.repeat(3));
    page.expect_text("#version", "Textbook with pre_vote");
    page.expect_gone("[data-loading]");
    page.press(&keys::PAGE_DOWN.repeat(2));
    page.expect_text("#chapter-play", "Next addition");
    page.reload();
    page.expect_text("#lesson", "pre-vote ✓");
}

fn run_an_exercise(page: &Page, raft: &str) {
    let exercise = "# Mine\n\n# Who wins?\nsetup\n\n# Solution: n1.\nrun 1s\n\n# Why.\nrun 1s";
    let text = exercise.replace('#', "%23").replace('\n', "%0A").replace(' ', "+");
    open(page, raft, &format!("text={text}"));
    for chapter in ["2 of 3", "3 of 3"] {
        page.press(keys::PAGE_DOWN);
        page.expect_text("#chapter-title", chapter);
        page.expect_gone("#chapter-text details p");
    }
    page.click("#chapter-text summary");
    page.expect("#chapter-text details p");
}

fn solve_the_challenge(page: &Page, raft: &str) {
    open(page, raft, "lesson=challenge");
    page.expect_text("#chapter-text", "Goal: violate Election Safety");
    act(page, "n2", "restart", "n2 restarts");
    act(page, "n3", "fire", "timer fires early");
    assert_eq!(page.count("#verdict"), 0);
    page.press(keys::END);
    page.expect_text("#verdict", "Solved");
    open(page, raft, "lesson=challenge&run=setup+bug=vote-for-anyone");
    page.expect_text("#error", "changes the challenge's setup");
}

fn see_a_bug_fail(page: &Page, raft: &str) {
    open(page, raft, "run=setup+bug=read-locally");
    page.click("#show-bug");
    page.expect_text("#end", "Violated: No Stale Reads");
}

fn use_keys_after_the_mouse(page: &Page, raft: &str) {
    open(page, raft, "run=setup");
    page.press("n");
    page.click("#send");
    page.expect_text("#sentence", "A client sends n1");
    page.press(" ");
    page.expect("body[data-playing]");
}

fn share_a_lesson(page: &Page, raft: &str) {
    let markup = "<img src=x onerror=alert(1)> Welches Zebra gewinnt? 100% & mehr";
    open(page, raft, "run=setup");
    page.click("#open-editor");
    page.fill("#editor-text", "# Mine\n\nsetup\njump");
    page.click("#editor-open");
    page.expect_text("#editor-error", "`jump`: unknown command");
    page.fill("#editor-text", &format!("# Mine\n\n# {markup}\n[x] <b>n1</b>\nsetup\nrun 1s"));
    page.click("#editor-open");
    page.expect_text("#chapter-title", "Mine");
    let link = page.run("return location.href;", &[]);
    page.go_to(link.as_str().expect("text"));
    page.expect_text("#chapter-text", markup);
    assert_eq!(page.count("#chapter :is(img, b)"), 0);
}
