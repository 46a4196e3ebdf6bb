//! Drives the page as a user would. Every check waits until the page reaches the expected state.

use std::fs;
use std::ops::Deref;
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use serde_json::{Value, json};
use testing::browser::{Browser, BrowserKind};

use crate::sandbox::eventually;

/// The timeout of each check, in milliseconds. Only a failing test reaches it.
const TIMEOUT_MS: u64 = 240_000;
/// Polls a condition inside the page, which is cheaper than polling through WebDriver.
const WAIT_UNTIL: &str = "
    const done = arguments[arguments.length - 1];
    const given = [...arguments].slice(1, -1);
    const end = performance.now() + arguments[0];
    const poll = () => {
      let value = null;
      try { value = (function () { BODY }).apply(null, given); } catch { value = null; }
      if (value || performance.now() > end) done(value || null);
      else setTimeout(poll, 40);
    };
    poll();";
/// Errors that can disappear when the page has been drawn.
const RETRYABLE: [&str; 4] = [
    "element click intercepted",
    "element not interactable",
    "no such element",
    "stale element reference",
];
/// The key of element ids in WebDriver's JSON.
const ELEMENT: &str = "element-6066-11e4-a52e-4f735466cecf";

pub(crate) struct Page {
    browser: Browser,
    /// Texts of errors in the browser's log that the test expects.
    pub(crate) allowed_errors: Vec<&'static str>,
}

impl Deref for Page {
    type Target = Browser;

    fn deref(&self) -> &Browser {
        &self.browser
    }
}

impl Page {
    pub(crate) fn start(kind: BrowserKind) -> Self {
        Self { browser: Browser::start(kind), allowed_errors: Vec::new() }
    }

    /// Opens the page at an address, after removing the state of earlier scenarios.
    pub(crate) fn open(&mut self, address: &str) {
        self.post("/url", &json!({ "url": "about:blank" }));
        self.chromium("Emulation.clearDeviceMetricsOverride", &json!({}));
        self.chromium("Emulation.setEmulatedMedia", &json!({ "features": [] }));
        for file in fs::read_dir(self.downloads()).expect("a directory").flatten() {
            // This keeps the profile, because it is a directory.
            let _ = fs::remove_file(file.path());
        }
        self.take_errors();
        self.allowed_errors.clear();
        self.post("/url", &json!({ "url": format!("http://{address}/") }));
    }

    pub(crate) fn reload(&self) {
        self.post("/refresh", &json!({}));
    }

    /// Waits until a function body returns a true value, and returns it.
    #[track_caller]
    pub(crate) fn wait_until(&self, what: &str, body: &str, arguments: &[Value]) -> Value {
        let arguments = [&[json!(TIMEOUT_MS)], arguments].concat();
        let value = self.run_async(&WAIT_UNTIL.replace("BODY", body), &arguments);
        if value.is_null() {
            self.fail(&format!("timeout: {what}: {body} {arguments:?}"));
        }
        value
    }

    /// Waits until a function body returns an empty list, and reports the last list otherwise.
    #[track_caller]
    pub(crate) fn wait_until_empty(&self, what: &str, body: &str) {
        let is_empty = format!("return (() => {{ {body} }})().length === 0;");
        if self.run_async(&WAIT_UNTIL.replace("BODY", &is_empty), &[json!(TIMEOUT_MS)]).is_null() {
            self.fail(&format!("timeout: {what}: {}", self.run(body, &[])));
        }
    }

    /// Waits until an element is visible.
    #[track_caller]
    pub(crate) fn expect(&self, css: &str) {
        self.wait_until(
            css,
            "return document.querySelector(arguments[0])?.checkVisibility();",
            &[json!(css)],
        );
    }

    /// Waits until no such element is visible.
    #[track_caller]
    pub(crate) fn expect_gone(&self, css: &str) {
        self.wait_until(
            &format!("no {css}"),
            "return !document.querySelector(arguments[0])?.checkVisibility();",
            &[json!(css)],
        );
    }

    /// Waits until the text of an element contains these words, and returns the whole text.
    #[track_caller]
    pub(crate) fn expect_text(&self, css: &str, words: &str) -> String {
        let text = self.wait_until(
            &format!("{css} with “{words}”"),
            "const text = document.querySelector(arguments[0])?.textContent ?? '';
             return text.includes(arguments[1]) ? text : null;",
            &[json!(css), json!(words)],
        );
        text.as_str().expect("text").to_owned()
    }

    /// Waits until exactly this many elements match, whether they are visible or not.
    #[track_caller]
    pub(crate) fn expect_count(&self, css: &str, count: usize) {
        let body = "return document.querySelectorAll(arguments[0]).length === arguments[1];";
        self.wait_until(&format!("{count} of {css}"), body, &[json!(css), json!(count)]);
    }

    pub(crate) fn count(&self, css: &str) -> u64 {
        let count =
            self.run("return document.querySelectorAll(arguments[0]).length;", &[json!(css)]);
        count.as_u64().expect("a count")
    }

    /// Clicks an element when it is visible.
    #[track_caller]
    pub(crate) fn click(&self, css: &str) {
        self.expect(css);
        self.use_element(css, "click", &json!({}));
    }

    /// Touches the middle of an element with a finger, long enough for the page to redraw.
    #[track_caller]
    pub(crate) fn tap(&self, css: &str) {
        self.expect(css);
        let middle = "const box = document.querySelector(arguments[0]).getBoundingClientRect();
                      return { x: box.x + box.width / 2, y: box.y + box.height / 2 };";
        let point = self.run(middle, &[json!(css)]);
        for (kind, points) in [("touchStart", vec![point]), ("touchEnd", Vec::new())] {
            let event = json!({ "type": kind, "touchPoints": points });
            self.chromium("Input.dispatchTouchEvent", &event);
            self.run_frames(3);
        }
    }

    /// Appends text to a field.
    #[track_caller]
    pub(crate) fn write(&self, css: &str, text: &str) {
        self.expect(css);
        self.use_element(css, "value", &json!({ "text": text }));
    }

    /// Replaces the text of a field.
    #[track_caller]
    pub(crate) fn fill(&self, css: &str, text: &str) {
        self.expect(css);
        self.use_element(css, "clear", &json!({}));
        self.write(css, text);
    }

    /// Sends a command for an element. Retries if the page has just replaced the element.
    #[track_caller]
    fn use_element(&self, css: &str, what: &str, body: &Value) {
        for attempt in 0.. {
            let found = json!({ "using": "css selector", "value": css });
            let done = self.try_post("/element", &found).and_then(|found| {
                let id = found[ELEMENT].as_str().expect("an element");
                self.try_post(&format!("/element/{id}/{what}"), body)
            });
            let Err(error) = done else { return };
            if attempt == 50 || !RETRYABLE.contains(&&*error.code) {
                self.fail(&format!("{what} {css}: {error:?}"));
            }
            // The top bar may cover the element, or it may be moving.
            let center = "document.querySelector(arguments[0])?.scrollIntoView({block: 'center'});";
            self.run(center, &[json!(css)]);
            self.run_frames(1);
        }
    }

    /// Runs a command in the view of a system, and waits until its output contains these words.
    pub(crate) fn command(&self, line: &str, words: &str) {
        self.fill("#command-line", &format!("ensemble {line}"));
        self.click("#run");
        self.expect_text("#command-output", words);
        self.expect_text("#run", "Run");
    }

    /// Selects a file in a file input, which may be hidden.
    #[track_caller]
    pub(crate) fn upload(&self, css: &str, path: &Path) {
        self.use_element(css, "value", &json!({ "text": path.to_str().expect("text") }));
    }

    /// Waits until a file with this prefix and suffix is downloaded. Returns its path and its text.
    pub(crate) fn downloaded(&self, prefix: &str, suffix: &str) -> (PathBuf, String) {
        eventually("the file is downloaded", || {
            let files = fs::read_dir(self.downloads()).expect("a directory").flatten();
            let path = files.map(|file| file.path()).find(|path| {
                let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
                name.starts_with(prefix) && name.ends_with(suffix)
            })?;
            let text = fs::read_to_string(&path).ok().filter(|text| !text.is_empty())?;
            Some((path, text))
        })
    }

    /// Waits until the page has drawn this many frames.
    pub(crate) fn run_frames(&self, frames: u32) {
        self.run_async(
            "let left = arguments[0];
             const step = () => (left-- > 0 ? requestAnimationFrame(step) : arguments[1]());
             step();",
            &[json!(frames)],
        );
    }

    #[track_caller]
    pub(crate) fn choose(&self, css: &str, value: &str) {
        self.expect(css);
        self.use_element(&format!("{css} option[value=\"{value}\"]"), "click", &json!({}));
    }

    /// Presses keys one after another. The module [`keys`] has the special keys.
    #[track_caller]
    pub(crate) fn press(&self, keys: &str) {
        let strokes = keys.chars().flat_map(|key| {
            let key = key.to_string();
            [json!({ "type": "keyDown", "value": key }), json!({ "type": "keyUp", "value": key })]
        });
        let strokes = strokes.collect::<Vec<_>>();
        let keyboard = json!({ "type": "key", "id": "keys", "actions": strokes });
        self.post("/actions", &json!({ "actions": [keyboard] }));
    }

    /// Opens a view by its tab.
    #[track_caller]
    pub(crate) fn visit(&self, tab: &str) {
        self.click(&format!("[data-tab=\"{tab}\"]"));
        self.expect(&format!("main[data-view=\"{tab}\"] #view-title"));
    }

    #[track_caller]
    pub(crate) fn resize(&self, width: u32, height: u32) {
        self.chromium(
            "Emulation.setDeviceMetricsOverride",
            &json!({ "width": width, "height": height, "deviceScaleFactor": 1, "mobile": false }),
        );
        self.wait_until("its width", "return innerWidth === arguments[0];", &[json!(width)]);
    }

    pub(crate) fn screenshot(&self, name: &str) -> PathBuf {
        let directory = Path::new(env!("CARGO_TARGET_TMPDIR")).join("page");
        fs::create_dir_all(&directory).expect("a directory");
        let path = directory.join(format!("{name}.png"));
        let parameters = json!({ "format": "png", "optimizeForSpeed": true });
        let shot = self.chromium("Page.captureScreenshot", &parameters);
        let bytes = BASE64_STANDARD.decode(shot["data"].as_str().expect("text")).expect("base64");
        fs::write(&path, bytes).expect("written");
        path
    }

    /// Panics with the text of the page, the errors of the browser and a screenshot.
    #[track_caller]
    fn fail(&self, reason: &str) -> ! {
        let shown = self.run("return `${location.hash}\\n${document.body.innerText}`;", &[]);
        let shown = shown.as_str().unwrap_or_default().chars().take(3_000).collect::<String>();
        assert!(self.kind() == BrowserKind::Chromium, "{reason}\n{shown}");
        let errors = self.take_errors();
        let path = self.screenshot(&format!("failure-{}", std::process::id()));
        panic!("{reason}\n{errors:#?}\n{shown}\nscreenshot: {}", path.display());
    }

    /// Fails if the browser has logged errors that are not allowed.
    #[track_caller]
    pub(crate) fn assert_no_errors(&self) {
        let mut errors = self.take_errors();
        errors.retain(|error| !self.allowed_errors.iter().any(|allowed| error.contains(allowed)));
        assert!(errors.is_empty(), "the browser logged errors: {errors:#?}");
    }
}

pub(crate) mod keys {
    pub(crate) const ENTER: &str = "\u{e007}";
    pub(crate) const ESCAPE: &str = "\u{e00c}";
    pub(crate) const TAB: &str = "\u{e004}";
    pub(crate) const RIGHT: &str = "\u{e014}";
    pub(crate) const LEFT: &str = "\u{e012}";
    pub(crate) const UP: &str = "\u{e013}";
    pub(crate) const DOWN: &str = "\u{e015}";
    pub(crate) const HOME: &str = "\u{e011}";
    pub(crate) const END: &str = "\u{e010}";
    pub(crate) const PAGE_DOWN: &str = "\u{e00f}";
    pub(crate) const PAGE_UP: &str = "\u{e00e}";
}
