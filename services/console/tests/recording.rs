//! A released recording opens whole. This runs the page's own reader, which needs no browser.

use rquickjs::{CatchResultExt as _, Context, Module, Runtime};
use serde_json::{Value, json};

/// Returns what the page knows at the end of the recording.
const OPEN: &str = r#"
import { parseRecording } from "/page/recording.js";
const recording = parseRecording(file);
const { nodes, events, actions } = recording.stateAt(Infinity);
globalThis.opened = JSON.stringify({
  frames: recording.saved().frames,
  nodes: [...nodes.values()],
  lines: [...actions, ...events].map((each) => each.text),
});"#;

#[test]
fn released_recording_has_its_frames_nodes_and_events() {
    let file = std::fs::read_to_string("tests/samples/recording-3-fec8e2cb.json").unwrap();
    let runtime = Runtime::new().unwrap();
    let opened: String = Context::full(&runtime).unwrap().with(|context| {
        context.globals().set("file", &*file).unwrap();
        for (name, script) in [
            ("browser.js", "globalThis.Intl = { Collator: class {} };"),
            ("/page/values.js", include_str!("../../lib/page/files/values.js")),
            ("/page/state.js", include_str!("../../lib/page/files/state.js")),
            ("/page/recording.js", include_str!("../page/recording.js")),
            ("open.js", OPEN),
        ] {
            let ran = Module::evaluate(context.clone(), name, script);
            ran.and_then(|promise| promise.finish::<()>()).catch(&context).unwrap();
        }
        context.globals().get("opened").unwrap()
    });
    let [file, opened] = [file, opened].map(|text| serde_json::from_str::<Value>(&text).unwrap());
    assert!(opened["frames"] == file["frames"], "the frames have changed");
    let nodes = opened["nodes"].as_array().unwrap();
    let keys: Vec<_> = nodes.iter().map(|node| &node["key"]).collect();
    assert_eq!(json!(keys), json!(["raft/1", "raft/2", "raft/3"]));
    for node in nodes {
        assert!(node["view"].to_string().contains("greeting=hello"), "{node}");
    }
    let lines = opened["lines"].to_string();
    for line in ["raft put greeting hello", "is killed by a user", "became leader in term 2"] {
        assert!(lines.contains(line), "{lines}");
    }
}
