//! Runs a system's command and prints its output for a terminal or a script.

use std::ffi::{OsStr, OsString};
use std::io::{self, BufRead as _, IsTerminal as _, Read as _, Write as _};
use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use chassis::Environment;
use chassis::Tls;
use chassis::advice::{self, ROLE_COMMAND, Runtime};
use chassis::client::channel::{Connector, is_address};
use chassis::platform::{StopSignals, ctrl_c};
use clap::{ArgMatches, Args};
use command::{
    Cache, Certs, Commands, FILE_LIMIT, Failure, Form, Frontend, INTERRUPTED, Node, Output,
    OutputStream, Program, Response, Usage, has_role,
};
use futures_util::FutureExt as _;
use tokio::task::spawn_blocking;
use tokio_stream::{Stream, StreamExt as _};

use crate::cluster::{by_hand, containers};
use crate::context::Context;
use crate::supervisor::directory::StateDirectory;
use crate::supervisor::state::State;
use crate::supervisor::stop_signals;
use crate::terminal::notify;
use crate::terminal::palette::Palette;

/// How many responses are printed together, because waking a thread costs more than printing one.
const BATCH_LIMIT: usize = 32;
/// The deadline of a request, unless the user sets another.
const DEADLINE: Duration = Duration::from_secs(5);
const COMMON_OPTIONS: &str = "Shared options (a command rejects those that it does not use)";

// Not a doc comment, which clap would show as the help of each system.
// Each command declares in its `Usage` which of these options it uses.
#[derive(Clone, Debug, Default, Args)]
#[command(next_help_heading = COMMON_OPTIONS)]
pub(super) struct Options {
    /// The nodes to connect to, as HOST:PORT,… [default: the nodes in your cluster]
    #[arg(long, global = true, value_name = "ADDRESSES", value_delimiter = ',')]
    endpoints: Vec<String>,
    /// The request timeout in seconds, including retries [default: 5; none for a lock or a query]
    #[arg(long, global = true, value_name = "SECONDS")]
    timeout: Option<f64>,
    /// The directory containing tls.crt, tls.key and ca.crt [default: the running cluster's]
    #[arg(long, global = true, value_name = "DIRECTORY")]
    certs: Option<PathBuf>,
    /// Print JSON, one object per line
    #[arg(long, global = true, conflicts_with = "value")]
    json: bool,
    /// Print only the value, byte for byte [default if standard output is not a terminal]
    #[arg(long, global = true)]
    value: bool,
    /// Interpret the escapes \n, \t, \\ and \x00 to \xff in keys and values, as in the output
    #[arg(long, global = true)]
    escaped: bool,
}

impl Options {
    /// Returns an option that is set although the command does not use it, and the reason.
    pub(super) fn ignored(&self, usage: Usage) -> Option<(&'static str, &'static str)> {
        let Self { endpoints, timeout, certs, json, value, escaped } = self;
        let has_nodes = !endpoints.is_empty();
        let uses_tls =
            usage.certs == Certs::Always || usage.certs == Certs::ToFindNodes && !has_nodes;
        let options = [
            ("--endpoints", has_nodes && !usage.endpoints, "takes its own address or needs none"),
            ("--timeout", timeout.is_some() && !usage.timeout, "has no timeout"),
            ("--certs", certs.is_some() && !uses_tls, "does not use TLS"),
            ("--json", *json && !usage.json, "has no JSON output"),
            ("--value", *value && !usage.value, "does not print a single value"),
            ("--escaped", *escaped && !usage.escaped, "has no arguments to unescape"),
        ];
        let ignored = options.into_iter().find(|(_, is_ignored, _)| *is_ignored);
        ignored.map(|(option, _, reason)| (option, reason))
    }

    /// Scripts receive bare values, but the shell shows complete sentences.
    pub(super) fn output(&self, is_shell: bool) -> Printer {
        let is_terminal = io::stdout().is_terminal();
        let value = self.value || !(is_terminal || is_shell);
        let palette = Palette::of_stdout(&Environment::of_process());
        Printer { json: self.json, value, palette }
    }
}

/// Provides nodes, certificates and files for commands.
pub(crate) struct Terminal {
    endpoints: Vec<String>,
    /// The directory of the user's cluster. With `--endpoints` there need not be one.
    directory: Option<StateDirectory>,
    /// The cluster when the command started.
    state: Option<State>,
    /// The system's nodes and their roles, if they run in containers or were started by hand.
    unsupervised: Vec<(Node, String)>,
    is_in_containers: bool,
    /// The user's variables.
    environment: Environment,
    system: String,
    connector: Connector,
    /// The deadline of a request that the user has set.
    timeout: Option<Duration>,
    escaped: bool,
    form: Option<Form>,
    cache: Cache,
    /// Commands in the shell cannot read standard input.
    is_shell: bool,
}

impl Terminal {
    pub(super) async fn new(options: &Options, system: &str, context: &Context) -> Result<Self> {
        if let Some(seconds) = options.timeout {
            ensure!(
                (0.01..=3600.0).contains(&seconds),
                "--timeout must be between 0.01 and 3600 seconds, but is {seconds}"
            );
        }
        options.endpoints.iter().try_for_each(|address| check_address(address))?;
        let cluster = context.directory().and_then(|found| Ok((found.running()?, Some(found))));
        let has_endpoints = !options.endpoints.is_empty();
        let (state, directory) = if has_endpoints { cluster.unwrap_or_default() } else { cluster? };
        let running = state.as_ref().and_then(|state| state.client_certs.as_deref());
        let tls = options.certs.as_deref().or(running).map(Tls::read).transpose()?;
        let is_found =
            has_endpoints || state.as_ref().is_some_and(|state| state.systems().contains(system));
        let mut connector = Connector::new(tls);
        let units = containers::units(context, |name| name == system && !is_found).await;
        let mut unsupervised: Vec<_> =
            units.iter().map(|(_, unit)| (unit.node(), unit.role.name.to_owned())).collect();
        if !is_found && units.is_empty() {
            unsupervised = by_hand::nodes(context, system, &connector).await;
        }
        // While one of the user's nodes is down, another user could take its port.
        let trusts_others = context.environment.get("ENSEMBLE_OTHER_USERS") == Some("on");
        if !has_endpoints && units.is_empty() && !trusts_others {
            connector = connector.to_own_user();
        }
        unsupervised.sort();
        advice::init(match (units.first(), &directory) {
            (Some((project, _)), _) => Runtime::Compose { project: project.clone() },
            (None, Some(directory)) if !has_endpoints && unsupervised.is_empty() => {
                Runtime::Supervisor { cluster: directory.name().to_owned() }
            }
            (None, _) => Runtime::ByHand { prefix: ROLE_COMMAND },
        });
        Ok(Self {
            endpoints: options.endpoints.clone(),
            directory,
            state,
            unsupervised,
            is_in_containers: !units.is_empty(),
            environment: context.environment_for_commands(),
            system: system.to_owned(),
            connector,
            timeout: options.timeout.map(Duration::from_secs_f64),
            escaped: options.escaped,
            form: Some(if options.json { Form::Json } else { Form::Text }),
            cache: Cache::default(),
            is_shell: false,
        })
    }

    /// Creates a terminal with default options, and a request deadline of `timeout` seconds.
    pub(crate) async fn with_timeout(
        timeout: f64,
        system: &str,
        context: &Context,
    ) -> Result<Self> {
        let options = Options { timeout: Some(timeout), ..Options::default() };
        Ok(Self { form: None, ..Self::new(&options, system, context).await? })
    }

    pub(super) fn in_shell(self) -> Self {
        Self { is_shell: true, ..self }
    }

    pub(super) fn connect(&mut self, address: &str) -> Result<()> {
        check_address(address)?;
        self.endpoints = vec![address.to_owned()];
        Ok(())
    }

    /// Returns how to start the nodes if none is running and the user named none.
    fn advice(&self, usage: Usage) -> Option<String> {
        let system = &self.system;
        let elsewhere = ", or if it is running at other addresses, pass them with --endpoints";
        let others = if usage.endpoints { elsewhere } else { "" };
        let advice = format!("start it with `ensemble up {system}`{others}");
        self.nodes(system).is_empty().then_some(advice)
    }

    /// Prints a message, and makes the commands that it suggests reach the same nodes as this one.
    fn report(&self, commands: &Commands, message: &str) {
        let takes_endpoints = |part: &str| {
            let words = part.strip_prefix("ensemble ")?.split(' ');
            words.clone().next().filter(|system| *system == self.system)?;
            let arguments = commands.definition().try_get_matches_from(words).ok()?;
            Some(commands.usage(&arguments).ok()?.endpoints)
        };
        let complete = |part: &str| {
            if !self.endpoints.is_empty() && takes_endpoints(part) == Some(true) {
                format!("{part} --endpoints {}", self.endpoints.join(","))
            } else {
                part.to_owned()
            }
        };
        let parts: Vec<_> = message.split('`').map(complete).collect();
        notify!("{}", advice::adapt(&parts.join("`")));
    }
}

fn check_address(address: &str) -> Result<()> {
    ensure!(
        is_address(address),
        "invalid address '{address}': expected HOST:PORT, such as 127.0.0.1:5555"
    );
    Ok(())
}

/// Reads a file or a pipe to its end, or until it is too large for any command.
fn read_all(source: impl io::Read) -> io::Result<Vec<u8>> {
    let mut content = Vec::new();
    source.take(FILE_LIMIT as u64 + 1).read_to_end(&mut content)?;
    Ok(content)
}

impl Frontend for Terminal {
    fn nodes(&self, role: &str) -> Vec<Node> {
        if !self.endpoints.is_empty() {
            return self.endpoints.iter().map(|address| Node::at(address)).collect();
        }
        // A shell may outlive its cluster, whose ports another user then gets.
        let now = self.directory.as_ref().filter(|_| self.is_shell);
        let now = now.map(|directory| directory.running().ok().flatten());
        let state = now.as_ref().unwrap_or(&self.state);
        let unsupervised = self.unsupervised.iter().filter(|(_, name)| has_role(name, role));
        let mut nodes =
            state.as_ref().map(|state| state.nodes_on_all_hosts(role)).unwrap_or_default();
        if nodes.is_empty() {
            nodes = unsupervised.map(|(node, _)| node.clone()).collect();
        }
        nodes
    }

    fn endpoints(&self) -> &[String] {
        &self.endpoints
    }

    fn connector(&self) -> &Connector {
        &self.connector
    }

    fn has_own_processes(&self) -> bool {
        self.endpoints.is_empty() && !self.is_in_containers
    }

    fn deadline(&self) -> Duration {
        self.timeout.unwrap_or(DEADLINE)
    }

    fn timeout(&self) -> Option<Duration> {
        self.timeout
    }

    fn form(&self) -> Option<Form> {
        self.form
    }

    fn is_shell(&self) -> bool {
        self.is_shell
    }

    fn stop_signals(&self) -> Option<StopSignals> {
        if self.is_shell { None } else { stop_signals().ok() }
    }

    fn start_program(
        &self,
        words: &[OsString],
        variables: &[(&str, String)],
        lease_end: Instant,
    ) -> io::Result<Program> {
        Program::start(words, variables, lease_end)
    }

    fn ensemble(&self) -> io::Result<Command> {
        let mut command = Command::new(std::env::current_exe()?);
        command.envs(self.environment.iter());
        Ok(command)
    }

    fn escaped(&self) -> bool {
        self.escaped
    }

    fn cache(&self) -> &Cache {
        &self.cache
    }

    fn setting(&self, name: &str) -> Option<String> {
        self.environment.get(name).map(str::to_owned)
    }

    fn read(&self, name: &OsStr) -> io::Result<Vec<u8>> {
        if name != "-" {
            return read_all(std::fs::File::open(name)?);
        }
        if self.is_shell {
            return Err(io::Error::other("the shell reads its commands from standard input"));
        }
        read_all(io::stdin())
    }

    fn is_local(&self) -> bool {
        true
    }

    fn input(&self) -> io::Result<Vec<u8>> {
        if self.is_shell {
            return Err(io::Error::other("the shell reads its commands from standard input"));
        }
        // Output that arrives meanwhile must not garble the line that the user is typing.
        chassis::terminal::reserve_input_line();
        let mut stdin = input::stdin_data();
        let failed = |error| io::Error::other(format!("cannot read standard input: {error}"));
        let content = stdin.fill_buf().map_err(failed)?.to_vec();
        stdin.consume(content.len());
        Ok(content)
    }
}

/// Prints why a command has failed, and returns its exit code.
fn report_failure(
    mut failure: Failure,
    terminal: &Terminal,
    commands: &Commands,
    usage: Usage,
) -> u8 {
    if failure.unreachable
        && let Some(advice) = terminal.advice(usage)
    {
        failure.remedy = advice;
    }
    if !failure.reason.is_empty() {
        terminal.report(commands, &failure.to_string());
    }
    failure.code
}

/// Adds the responses that need no waiting, and returns anything else that has come behind them.
fn add_ready_responses(
    batch: &mut Vec<Response>,
    running: &mut (impl Stream<Item = Output> + Unpin),
) -> Option<Option<Output>> {
    while batch.len() < BATCH_LIMIT {
        match running.next().now_or_never()? {
            Some(Output::Response(response)) => batch.push(response),
            other => return Some(other),
        }
    }
    None
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Printer {
    json: bool,
    value: bool,
    palette: Palette,
}

impl Printer {
    /// Runs a command and prints its output until it ends or the user presses Ctrl-C. Returns the
    /// exit code.
    pub(super) async fn run(
        self,
        commands: &Commands,
        arguments: &ArgMatches,
        terminal: &Arc<Terminal>,
    ) -> io::Result<u8> {
        let start = |usage| Ok((usage, commands.start(arguments, terminal.clone())?));
        let (usage, mut running) = match commands.usage(arguments).and_then(start) {
            Ok(started) => started,
            Err(error) => return error.print().map(|()| error.exit_code() as u8),
        };
        // Clears the line of the last status.
        let mut clear = "";
        // It outlives each turn of the loop, or a Ctrl-C during a write would be lost.
        let mut interrupted = Box::pin(ctrl_c());
        // What has arrived behind the last batch of responses.
        let mut pending = None;
        loop {
            let output = tokio::select! {
                biased;
                () = &mut interrupted => {
                    if running.interrupt() {
                        interrupted = Box::pin(ctrl_c());
                        continue;
                    }
                    return Ok(if usage.until_ctrl_c { 0 } else { INTERRUPTED });
                }
                Some(output) = async { pending.take() } => output,
                output = running.next() => output,
            };
            if !matches!(output, Some(Output::Status(_))) {
                eprint!("{}", std::mem::take(&mut clear));
            }
            match output {
                None => return Ok(0),
                Some(Output::Response(response)) => {
                    let mut batch = vec![response];
                    pending = add_ready_responses(&mut batch, &mut running);
                    // A slow reader blocks this, and the connections must go on answering pings.
                    let is_shell = terminal.is_shell;
                    let print = move || batch.iter().try_for_each(|it| self.print(it, is_shell));
                    let printed = spawn_blocking(print).await?;
                    // After `| head`, the command cleans up as it does after Ctrl-C.
                    if printed.is_err() && running.interrupt() {
                        let _ =
                            tokio::time::timeout(terminal.deadline(), running.all(|_| true)).await;
                    }
                    printed.map_err(|error| {
                        io::Error::new(error.kind(), format!("cannot write the output: {error}"))
                    })?;
                }
                Some(Output::Status(text)) => {
                    if io::stderr().is_terminal() {
                        clear = "\r\x1b[K";
                        eprint!("{clear}{text}");
                    }
                }
                Some(Output::Progress(text)) => terminal.report(commands, &text),
                Some(Output::Failure(failure)) => {
                    return Ok(report_failure(failure, terminal, commands, usage));
                }
            }
        }
    }

    fn print(self, response: &Response, is_shell: bool) -> io::Result<()> {
        if let (Some(OutputStream::Stderr), Some(bytes), false) =
            (response.stream, &response.value, self.json)
        {
            return io::stderr().write_all(bytes);
        }
        let mut out = io::stdout().lock();
        match &response.value {
            Some(bytes) if response.stream.is_some() && !self.json => out.write_all(bytes)?,
            _ if self.json => {
                let json = response.json.get();
                // A list is printed as one object per line.
                let items = serde_json::from_str(json).unwrap_or_else(|_| vec![&*response.json]);
                let lines = items.into_iter().flat_map(|item| [item.get(), "\n"]);
                out.write_all(String::from_iter(lines).as_bytes())?;
            }
            Some(value) if self.value || response.text.is_empty() => {
                out.write_all(value)?;
                // Separates the responses of several commands.
                if is_shell && !response.text.is_empty() {
                    writeln!(out)?;
                }
            }
            _ => {
                // A line break must not appear to be part of a value.
                let show = if response.value.is_some() { Palette::color } else { Palette::apply };
                let line = format!("{}\n", show(self.palette, response.text.clone()));
                chassis::terminal::Output.write_all(line.as_bytes())?;
            }
        }
        out.flush()
    }
}
