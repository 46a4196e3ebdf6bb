//! Describes each system's commands as forms for the page, and runs them through `POST /run`.

use std::any::TypeId;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::ffi::{OsStr, OsString};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context as _, anyhow, bail};
use axum::body::{Body, Bytes};
use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use chassis::advice::{Runtime, runtime};
use chassis::client::channel::{Connector, record_failed_connect};
use chassis::telemetry::{Span, start_trace};
use clap::builder::StyledStr;
use clap::{Arg, ArgAction, ArgMatches, Command};
use command::watch::now;
use command::{
    Cache, Commands, Execution, Failure, File, Frontend, Node, Output, Secret, has_role, strip,
};
use page::{Json, json_response, reject};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::sync::mpsc;
use tokio_stream::StreamExt as _;
use tokio_stream::wrappers::ReceiverStream;
use tracing::{Instrument as _, info_span};

use super::{Console, QUEUE_TIMEOUT, cluster_command};
use crate::limits::{quote_large_integers, truncate_text};
use crate::messages::{Action, Health, Nodes, Problem};

/// The deadline of one request of a command, retries included.
const DEADLINE: Duration = Duration::from_secs(15);
/// The maximum length of a command line in the list of actions, in characters.
const COMMAND_LINE_LIMIT: usize = 80;

/// The body of `POST /run`.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct RunRequest {
    /// The word after `ensemble`: a system such as `raft`, or a cluster command such as `kill`.
    system: String,
    /// The command and its arguments, as in a terminal.
    words: Vec<String>,
    /// The files that the arguments name, in base64.
    #[serde(default)]
    files: BTreeMap<String, String>,
    /// Whether the command leaves no trace and no entry in the list of actions, as for polling.
    #[serde(default)]
    is_quiet: bool,
}

/// Runs commands with the nodes that the console observes and the files that the browser sent.
pub(super) struct Browser {
    nodes: Vec<(String, Node)>,
    files: BTreeMap<String, Vec<u8>>,
    console: Console,
}

impl Browser {
    /// Creates a frontend without files, for the nodes that are reachable now.
    pub(super) fn new(console: &Console) -> Self {
        let nodes = reachable(&console.state().nodes);
        Self { nodes, files: BTreeMap::new(), console: console.clone() }
    }
}

fn reachable(nodes: &Nodes) -> Vec<(String, Node)> {
    let reachable = nodes.values().filter(|node| node.health != Health::Unreachable);
    let node = |node: &crate::messages::Node| {
        let id = node.name.clone();
        let address = node.address.clone();
        (node.role.clone(), Node { id, service: node.service.clone(), address })
    };
    reachable.map(node).collect()
}

impl Frontend for Browser {
    fn nodes(&self, role: &str) -> Vec<Node> {
        let matching = self.nodes.iter().filter(|(name, _)| has_role(name, role));
        matching.map(|(_, node)| node.clone()).collect()
    }

    fn connector(&self) -> &Connector {
        &self.console.0.connector
    }

    fn has_own_processes(&self) -> bool {
        self.console.0.supervisor.is_some()
    }

    fn deadline(&self) -> Duration {
        DEADLINE
    }

    fn cache(&self) -> &Cache {
        &self.console.0.cache
    }

    fn setting(&self, name: &str) -> Option<String> {
        self.console.0.environment.get(name).map(str::to_owned)
    }

    fn read(&self, name: &OsStr) -> io::Result<Vec<u8>> {
        let file = name.to_str().and_then(|name| self.files.get(name));
        file.cloned().ok_or_else(|| {
            io::Error::other("the page did not upload this file, and has no standard input")
        })
    }
}

/// `GET /systems`: every system with its panel and the forms of its commands.
pub(super) async fn systems() -> Response {
    let system = |panel: &&command::Panel| {
        let found = find(panel.system);
        let examples =
            found.as_ref().map(|(commands, _)| Vec::from_iter(commands.examples.lines()));
        let commands = found.map(|(_, definition)| forms(definition));
        let styles = panel.scripts.iter().map(|file| file.0).filter(|name| name.ends_with(".css"));
        let model = catalog::simulations().find(|model| model.system == panel.system);
        json!({
            "system": panel.system,
            "title": panel.title,
            "about": panel.about,
            "script": panel.scripts.first().map(|(name, _)| name),
            "styles": styles.collect::<Vec<_>>(),
            "first_lesson": model.and_then(|model| model.lessons.first()).map(|(name, _)| name),
            "can_scale_textbook": catalog::textbook(panel.system).map(|version| version.can_scale),
            "commands": commands.unwrap_or_default(),
            "examples": examples.unwrap_or_default(),
        })
    };
    json_response(&catalog::PANELS.iter().map(system).collect::<Value>())
}

fn find(name: &str) -> Option<(&'static Commands, Command)> {
    let mut all = catalog::COMMANDS.iter().map(|commands| (*commands, commands.definition()));
    all.find(|(_, definition)| definition.get_name() == name)
}

/// Starts the command. Fails with an explanation if the arguments are invalid.
fn start(request: &RunRequest, browser: Browser) -> anyhow::Result<Execution> {
    let (commands, definition) =
        find(&request.system).with_context(|| format!("unknown system '{}'", request.system))?;
    let definition = definition.no_binary_name(true);
    let explain = |error: clap::Error| anyhow!(strip(&error.render().to_string()));
    let arguments = definition.clone().try_get_matches_from(&request.words).map_err(explain)?;
    if !allows(&definition, &arguments) {
        bail!("this command uses local files; run it in a terminal");
    }
    commands.start(&arguments, Arc::new(browser)).map_err(explain)
}

/// `POST /run`: runs a command, and responds with its output as one JSON object per line. A
/// system's command is cancelled when the browser disconnects.
pub(super) async fn run(
    State(console): State<Console>,
    Json(mut request): Json<RunRequest>,
) -> Response {
    // A named cluster suggests commands that begin with its name.
    if let ("--name", [name, system, words @ ..]) = (request.system.as_str(), &request.words[..]) {
        if runtime() != (Runtime::Supervisor { cluster: name.clone() }) {
            return reject(StatusCode::BAD_REQUEST, "this console belongs to another cluster");
        }
        request.system = system.clone();
        request.words = words.to_vec();
    }
    let decode =
        |(name, content): (&String, &String)| Some((name.clone(), STANDARD.decode(content).ok()?));
    let Some(files) = request.files.iter().map(decode).collect() else {
        return reject(StatusCode::BAD_REQUEST, "the files must be encoded in base64");
    };
    let Ok(Ok(permit)) =
        tokio::time::timeout(QUEUE_TIMEOUT, console.0.commands.clone().acquire_owned()).await
    else {
        return reject(StatusCode::TOO_MANY_REQUESTS, "too many commands are running; retry soon");
    };
    let headers = [(header::CONTENT_TYPE, "application/x-ndjson")];
    if !catalog::NAMES.contains(&request.system.as_str()) {
        let started = Instant::now();
        return match cluster_command::run(&console, &request.system, &request.words).await {
            Ok(text) => {
                let done = json!({ "took_us": started.elapsed().as_micros() as u64 });
                (headers, format!("{}\n", json!({ "text": text, "done": done }))).into_response()
            }
            Err(reason) => reject(StatusCode::BAD_REQUEST, &format!("{reason:#}")),
        };
    }
    let execution = match start(&request, Browser { files, ..Browser::new(&console) }) {
        Ok(execution) => execution,
        Err(reason) => return reject(StatusCode::BAD_REQUEST, &format!("{reason:#}")),
    };
    let (lines, receiver) = mpsc::channel::<Result<Bytes, Infallible>>(1);
    tokio::spawn(async move {
        let mut shutdown = console.0.shutdown.clone();
        tokio::select! {
            () = shutdown.requested() => (),
            () = lines.closed() => (),
            () = execute(&console, &request, execution, &lines) => (),
        }
        drop(permit);
    });
    (headers, Body::from_stream(ReceiverStream::new(receiver))).into_response()
}

async fn execute(
    console: &Console,
    request: &RunRequest,
    mut execution: Execution,
    lines: &mpsc::Sender<Result<Bytes, Infallible>>,
) {
    let send = async |line: Value| {
        // An error means that the browser has disconnected: the caller cancels the command.
        let _ = lines.send(Ok(format!("{line}\n").into())).await;
    };
    let name = format!("{} {}", request.system, request.words.first().map_or("", |word| word));
    // The span omits the arguments, which may be the user's data, because it may leave the cluster.
    let span = if request.is_quiet {
        tracing::Span::none()
    } else {
        start_trace(info_span!("command", otel.name = name))
    };
    let text = format!("{} {}", request.system, request.words.join(" "));
    let text = truncate_text(text, COMMAND_LINE_LIMIT);
    let started_at = now();
    if !request.is_quiet {
        // The action follows only when the command has ended, and never if it is cancelled.
        console.state().add_cause(started_at, &request.system, text.clone());
    }
    let started = Instant::now();
    let mut last = Value::Null;
    let mut problem = None;
    let running = async {
        while let Some(output) = execution.next().await {
            match output {
                Output::Response(response) => {
                    let value = serde_json::from_str(response.json.get()).unwrap_or_default();
                    last = quote_large_integers(value);
                    send(json!({ "response": last, "text": page_text(&response.text) })).await;
                }
                Output::Progress(text) => send(json!({ "progress": text })).await,
                Output::Status(_) => (),
                Output::Failure(error) => {
                    let is_partial = error.incomplete.is_some();
                    problem = Some(if is_partial { Problem::Incomplete } else { Problem::Failed });
                    if !is_partial {
                        send(json!({ "failure": error.to_string() })).await;
                    }
                    record_failure(console, &request.system, &error);
                }
            }
        }
    };
    // A quiet command has no span, and must not start traces in the nodes that it calls.
    Span::unsampled().scope(running.instrument(span.clone())).await;
    let took_us = started.elapsed().as_micros() as u64;
    if request.is_quiet {
        return send(json!({ "done": { "took_us": took_us } })).await;
    }
    let trace_id = Span::of(&span).ids().map(|(trace_id, _)| trace_id.to_string());
    // The span must not include the time in which the browser reads the last line.
    drop(span);
    send(json!({ "done": { "took_us": took_us, "trace_id": trace_id, "problem": problem } })).await;
    let panel = catalog::PANELS.iter().find(|panel| panel.system == request.system);
    let action = Action {
        started: started_at,
        at: now(),
        system: panel.map_or("", |panel| panel.system),
        text,
        problem,
        response: last,
        trace_id,
    };
    console.state().add_action(action);
}

/// Removes the colors, and the last line break, because the page adds one to each response.
fn page_text(text: &str) -> String {
    strip(text.strip_suffix('\n').unwrap_or(text))
}

/// Fails the current command's span, and names the nodes that it was not given to try.
pub(super) fn record_failure(console: &Console, system: &str, failure: &Failure) {
    let state = console.state();
    let nodes = state.nodes.values().filter(|node| failure.unreachable && node.system == system);
    let down = nodes.filter(|node| node.health == Health::Unreachable);
    let down: Vec<_> = down.map(|node| (node.service.clone(), node.address.clone())).collect();
    drop(state);
    for (service, address) in down {
        let reason = format!("skipped, because {service} is unreachable");
        record_failed_connect(&address, SystemTime::now(), reason);
    }
    let reason = match &failure.incomplete {
        Some(missing) => missing.clone(),
        None if failure.reason.is_empty() => {
            format!("the command exited with code {}", failure.code)
        }
        None => failure.to_string(),
    };
    Span::current().fail_as("_OTHER", reason);
}

/// Whether the console may run the command that these arguments select.
fn allows(mut command: &Command, mut path: &ArgMatches) -> bool {
    while is_allowed(command) {
        let Some((name, rest)) = path.subcommand() else { return true };
        let Some(inner) = command.find_subcommand(name) else { return false };
        command = inner;
        path = rest;
    }
    false
}

/// Commands that are hidden or use the local disk (`PathBuf`) run only in a terminal.
fn is_allowed(command: &Command) -> bool {
    !command.is_hide_set() && !command.get_arguments().any(has_type::<PathBuf>)
}

fn has_type<T: 'static>(argument: &Arg) -> bool {
    argument.get_value_parser().type_id() == TypeId::of::<T>()
}

/// The forms of all commands of a system.
fn forms(mut definition: Command) -> Vec<Value> {
    // Until it is built, clap does not know how many values an argument takes.
    definition.build();
    let mut forms = Vec::new();
    collect(&definition, &[], &mut forms);
    forms
}

fn collect(command: &Command, path: &[&str], forms: &mut Vec<Value>) {
    if !is_allowed(command) {
        return;
    }
    if !command.is_subcommand_required_set() {
        let arguments = command.get_arguments().filter_map(field).collect::<Vec<_>>();
        let about = text(command.get_about());
        forms.push(json!({ "path": path, "about": about, "arguments": arguments }));
    }
    for inner in command.get_subcommands().filter(|inner| inner.get_name() != "help") {
        collect(inner, &[path, &[inner.get_name()]].concat(), forms);
    }
}

fn field(argument: &Arg) -> Option<Value> {
    use ArgAction::{Append, Count, Help, HelpLong, HelpShort, SetFalse, SetTrue, Version};
    let choices = argument.get_possible_values();
    let action = argument.get_action();
    // An `OsString` argument names a program to start, which only a terminal allows.
    let is_hidden = argument.is_hide_set() || has_type::<OsString>(argument);
    if is_hidden || matches!(action, Help | HelpShort | HelpLong | Version) {
        return None;
    }
    let kind = if matches!(action, SetTrue | SetFalse | Count) {
        "flag"
    } else if has_type::<File>(argument) {
        "file"
    } else if has_type::<Secret>(argument) {
        "secret"
    } else if choices.is_empty() {
        "text"
    } else {
        "choice"
    };
    let long = argument.get_long().map(|long| format!("--{long}"));
    let short = argument.get_short().map(|short| format!("-{short}"));
    let name = argument.get_value_names().and_then(|names| names.first());
    let many = argument.get_num_args().is_some_and(|range| range.max_values() > 1);
    Some(json!({
        "kind": kind,
        "option": long.or(short),
        "name": name.map_or(argument.get_id().as_str(), |name| name),
        "help": text(argument.get_help()),
        "required": argument.is_required_set(),
        "last": argument.is_last_set(),
        "many": many || matches!(action, Append),
        "default": argument.get_default_values().first().map(|value| value.to_string_lossy()),
        "choices": choices.iter().map(|choice| choice.get_name()).collect::<Vec<_>>(),
    }))
}

fn text(styled: Option<&StyledStr>) -> String {
    styled.map(ToString::to_string).unwrap_or_default()
}
