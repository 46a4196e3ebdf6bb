//! Controls a headless Chromium through WebDriver (JSON over HTTP).
//!
//! There is no client crate, because fantoccini depends on `webdriver`, whose licence (MPL-2.0) is
//! not allowed here, and thirtyfour needs another HTTP client. The few commands below are shorter.

use std::io::{BufRead as _, BufReader};
use std::os::unix::process::CommandExt as _;
use std::process::{Child, ChildStdout, Command, Stdio};

use rustix::process::{Pid, Signal, kill_process_group};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::http;

/// The deadline of a script in the page, in milliseconds. It exceeds that of its conditions.
const SCRIPT_MS: u64 = 300_000;

/// The page in a browser, which is stopped on drop.
pub(crate) struct Page {
    driver: Child,
    /// Kept open, because the driver may write to it.
    _output: BufReader<ChildStdout>,
    address: String,
    session: String,
    /// The browser profile and the downloads.
    directory: TempDir,
    /// Texts of errors in the browser's log that the test expects.
    pub(crate) allowed_errors: Vec<&'static str>,
}

/// An error response of WebDriver.
#[derive(Debug)]
pub(crate) struct CommandError {
    /// The error code of the WebDriver standard.
    pub(crate) code: String,
    message: String,
}

impl Page {
    pub(crate) fn start() -> Self {
        Self::try_start().unwrap_or_else(|reason| {
            panic!("cannot start Chromium: {reason}; scripts/tools installs it")
        })
    }

    fn try_start() -> Result<Self, String> {
        let directory = tempfile::tempdir().expect("a directory");
        let mut command = Command::new("chromedriver");
        command.arg("--port=0").stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null());
        // Chromium gets the same process group, so that both can be killed.
        command.process_group(0);
        let mut driver =
            command.spawn().map_err(|error| format!("chromedriver does not start: {error}"))?;
        let mut output = BufReader::new(driver.stdout.take().expect("piped"));
        let port = port(&mut output);
        let address = format!("127.0.0.1:{}", port.as_deref().unwrap_or_default());
        // From here on, an error drops the browser and stops the driver.
        let (session, allowed_errors) = (String::new(), Vec::new());
        let mut page =
            Self { driver, _output: output, address, session, directory, allowed_errors };
        port.ok_or("chromedriver did not print its port")?;
        let session = page.try_post("", &page.capabilities());
        let session = session.map_err(|error| error.message)?;
        let id = session["sessionId"].as_str().ok_or("chromedriver returned no session id")?;
        page.session = format!("/{id}");
        Ok(page)
    }

    fn capabilities(&self) -> Value {
        let profile = self.directory.path().join("profile");
        let profile = format!("--user-data-dir={}", profile.display());
        json!({ "capabilities": { "alwaysMatch": {
            "browserName": "chrome",
            "timeouts": { "script": SCRIPT_MS },
            "goog:loggingPrefs": { "browser": "ALL" },
            "goog:chromeOptions": {
                "args": ["--headless=new", "--no-sandbox", "--disable-gpu",
                    "--disable-dev-shm-usage", "--window-size=1400,900", profile],
                "prefs": { "download.default_directory": self.directory.path() },
            },
        } } })
    }

    pub(crate) fn downloads(&self) -> &std::path::Path {
        self.directory.path()
    }

    /// Sends a command that may fail.
    pub(crate) fn try_post(&self, path: &str, body: &Value) -> Result<Value, CommandError> {
        let path = format!("/session{}{path}", self.session);
        let (status, response) =
            http::request(&self.address, "POST", &path, Some(&body.to_string()))
                .expect("chromedriver responds");
        let response: Value = serde_json::from_str(&response).expect("JSON");
        let value = &response["value"];
        if status == 200 {
            return Ok(value.clone());
        }
        let field = |name: &str| value[name].as_str().unwrap_or_default().to_owned();
        Err(CommandError { code: field("error"), message: field("message") })
    }

    /// Sends a command that must succeed.
    pub(crate) fn post(&self, path: &str, body: &Value) -> Value {
        self.try_post(path, body).unwrap_or_else(|error| panic!("{path} {body}: {error:?}"))
    }

    /// Runs a function body in the page and returns its result.
    pub(crate) fn run(&self, script: &str, arguments: &[Value]) -> Value {
        self.post("/execute/sync", &json!({ "script": script, "args": arguments }))
    }

    /// Runs a function body that passes its result to its last argument, a callback.
    pub(crate) fn run_async(&self, script: &str, arguments: &[Value]) -> Value {
        self.post("/execute/async", &json!({ "script": script, "args": arguments }))
    }

    /// Sends a command of the Chrome DevTools Protocol.
    pub(crate) fn chromium(&self, command: &str, parameters: &Value) -> Value {
        self.post("/goog/cdp/execute", &json!({ "cmd": command, "params": parameters }))
    }

    /// Returns the errors in the log of the page since the last call.
    pub(crate) fn take_errors(&self) -> Vec<String> {
        let log = self.post("/se/log", &json!({ "type": "browser" }));
        let entries = log.as_array().expect("a list");
        let severe = entries.iter().filter(|entry| entry["level"] == "SEVERE");
        severe.map(|entry| entry["message"].as_str().expect("text").to_owned()).collect()
    }
}

/// Reads the port from the output of the driver.
fn port(output: &mut BufReader<ChildStdout>) -> Option<String> {
    let line =
        output.lines().map_while(Result::ok).find(|line| line.contains("successfully on port "))?;
    let (_, rest) = line.rsplit_once("on port ")?;
    Some(rest.trim_end_matches('.').to_owned())
}

impl Drop for Page {
    fn drop(&mut self) {
        // A clean shutdown, so that Chromium no longer writes to its profile.
        if !self.session.is_empty() {
            let path = format!("/session{}", self.session);
            let _ = http::request(&self.address, "DELETE", &path, None);
        }
        let group = Pid::from_child(&self.driver);
        let _ = kill_process_group(group, Signal::KILL);
        let _ = self.driver.wait();
    }
}
