//! Tests the Raft view: commands, elections and the page's history.

use std::fs;

use serde_json::json;

use crate::cluster::Topology;
use crate::page::{Page, keys};
use crate::untrusted;

/// The node that the view shows as the leader.
const LEADER: &str = "document.querySelector('#drawing .glyph[data-leads]')?.dataset.node";

pub(crate) fn test(cluster: &mut Topology, page: &mut Page) {
    cluster.open_console(page, &[]);
    page.visit("raft");
    page.wait_until(
        "five serving nodes and one leader",
        "return document.querySelectorAll('#drawing .glyph[data-health=serving]').length === 5
           && document.querySelectorAll('#drawing .glyph[data-leads]').length === 1;",
        &[],
    );
    run_commands(cluster, page);
    let new_leader = pause_leader(page);
    replay(page, &new_leader);
    save_and_open(page, &new_leader);
}

fn run_commands(cluster: &Topology, page: &Page) {
    let endpoints = cluster.endpoints("raft");
    let raft = |arguments: &[&str]| {
        cluster.sandbox.run(&[&["raft", "--endpoints", &endpoints], arguments].concat())
    };
    let keys =
        "/([0-9]+) keys? in the store/.exec(document.getElementById('raft-facts').textContent)";
    let one_more =
        page.wait_until("the page counts the keys", &format!("return Number({keys}[1]) + 1;"), &[]);
    page.command("raft put color ultramarine", "revision");
    page.wait_until(
        "the log shows the put, and no text for its session",
        "const texts = [...document.querySelectorAll('#raft-log text')].map((it) => it.textContent);
         return texts.some((it) => it.startsWith('color=')) && !texts.includes('session');",
        &[],
    );
    let got = raft(&["get", "color"]);
    assert!(String::from_utf8_lossy(&got.stdout).contains("ultramarine"), "{got:?}");
    assert!(raft(&["put", "color", "sepia"]).status.success());
    page.command("raft get color", "sepia");
    page.wait_until(
        "one more key",
        &format!("return Number({keys}[1]) === arguments[0];"),
        &[one_more],
    );
    page.command("raft delete color", "");
    assert!(!raft(&["get", "color"]).status.success(), "the key is deleted");
    page.command("raft get color", "no such key");
    let text = untrusted::quoted();
    page.command(&format!("raft put {text} {text}"), "revision");
    page.command(&format!("raft get {text}"), untrusted::TEXT);
    page.expect_text("#raft-feed", &format!("get {}", untrusted::TEXT));
    untrusted::assert_not_executed(page);
    let committed = page.count("#raft-log .committed");
    assert!(5 <= committed, "{committed}");
}

/// Pauses the leader, and returns the next one.
fn pause_leader(page: &Page) -> String {
    let before = page.wait_until("there is a leader", &format!("return {LEADER};"), &[]);
    let before = before.as_str().expect("a key").to_owned();
    let glyph = format!("#drawing [data-node='{before}']");
    page.click(&format!("{glyph} .glyph-body"));
    page.click("#node-details");
    page.click("#fault-pause-open");
    page.fill("#fault-seconds", "8");
    page.click("#fault-pause");
    page.expect_text("#fault-result", "Injected a pause fault");
    page.expect_text("#fault-list", "paused");
    page.expect(&format!("{glyph}[data-faulty] .glyph-mark"));
    page.expect_text(&format!("{glyph} .glyph-fault"), "paused");
    let new_leader = page.wait_until(
        "there is another leader",
        &format!("const leader = {LEADER}; return leader && leader !== arguments[0] ? leader : 0;"),
        &[json!(before)],
    );
    page.expect_text("#raft-feed", "became leader in term");
    page.expect_gone("#fault-list li");
    page.wait_until(
        "its fault mark disappears",
        "return !document.querySelector(arguments[0]).hasAttribute('data-faulty');",
        &[json!(glyph)],
    );
    page.wait_until(
        "it becomes a follower",
        "return document.querySelector(arguments[0]).dataset.role === 'follower'
           && document.querySelector(arguments[0]).dataset.health === 'serving';",
        &[json!(glyph)],
    );
    page.click("#panel-close");
    // A long timeline leaves out labels that would overlap.
    page.choose("#strip-length", "30000");
    page.wait_until(
        "two terms on the timeline",
        "return document.querySelectorAll('#raft-strip .strip-term').length >= 2;",
        &[],
    );
    new_leader.as_str().expect("a key").to_owned()
}

/// Moves the focused scrubber forward by tenths, until the page shows an earlier leader.
fn find_earlier_leader(page: &Page, new_leader: &str) {
    let found = (0..12).any(|_| {
        page.press(keys::PAGE_UP);
        // The page draws the new state in the next frame.
        page.run_frames(2);
        let leader = page.run(&format!("return {LEADER};"), &[]);
        leader.is_string() && leader != new_leader
    });
    assert!(found, "there was a leader before {new_leader}");
}

fn replay(page: &Page, new_leader: &str) {
    page.click("#play");
    page.expect_text("#connection", "Paused");
    page.expect("html[data-connection=past]");
    page.run("document.getElementById('scrubber').focus();", &[]);
    page.press(keys::HOME);
    find_earlier_leader(page, new_leader);
    page.expect_text("#moment", "ago");
    page.command("raft get color", "You are viewing the past");
    page.choose("#speed", "16");
    page.click("#play");
    page.wait_until(
        "the playback reaches the new leader",
        &format!(
            "return {LEADER} === arguments[0] && {};",
            "document.documentElement.dataset.connection === 'past'"
        ),
        &[json!(new_leader)],
    );
    check_playback_speed(page);
    page.click("#go-live");
    page.expect_text("#connection", "Live");
    page.expect_gone("#go-live");
}

/// Repeated clicks on pause and play do not change the speed.
fn check_playback_speed(page: &Page) {
    page.choose("#speed", "1");
    let ahead = page.run_async(
        "const [done] = arguments;
         const of = (id) => document.getElementById(id);
         of('scrubber').value = 0;
         of('scrubber').dispatchEvent(new Event('input'));
         for (let click = 0; click < 9; click += 1) of('play').click();
         const shown = () => of('moment').textContent.split(' ')[0].split(':')
           .reduce((sum, part) => sum * 60 + Number(part), 0);
         requestAnimationFrame(() => requestAnimationFrame(() => {
           const [began, from] = [performance.now(), shown()];
           setTimeout(() => done(shown() - from - (performance.now() - began) / 1000), 2000);
         }));",
        &[],
    );
    assert!(ahead.as_f64().is_some_and(|ahead| ahead < 2.0), "the playback is {ahead} s ahead");
}

fn save_and_open(page: &Page, new_leader: &str) {
    page.click("#save-file");
    let (path, old) = page.downloaded("ensemble-", ".json");
    page.upload("#open-file", &path);
    page.expect_text("#connection", "File ensemble-");
    page.run("document.getElementById('scrubber').focus();", &[]);
    find_earlier_leader(page, new_leader);
    page.click("#go-live");
    page.expect_text("#connection", "Live");
    let invalid = page.downloads().join("wrong.json");
    fs::write(&invalid, "{}").expect("written");
    page.upload("#open-file", &invalid);
    page.expect_text("#history-error", "wrong.json: The file is not a saved history");
    fs::write(&invalid, old.replacen("\"version\":3", "\"version\":1", 1)).expect("written");
    page.upload("#open-file", &invalid);
    page.expect_text("#history-error", "wrong.json: The file has version 1");
    page.expect_text("#connection", "Live");
}
