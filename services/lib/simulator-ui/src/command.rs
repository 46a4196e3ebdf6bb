//! The `simulate` command: serves the simulator's web page, prints a run, or runs random tests.

use std::io::{self, Write as _};
use std::net::SocketAddr;
use std::ops::Range;
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Context as _, Result, anyhow};
use comfy_table::Table;
use comfy_table::presets::NOTHING;
use simulator::{Counterexample, Lesson, Simulation};

use crate::entry::Entry;
use crate::web::{link, link_to_violation, routes};

/// The exit code for a violated invariant.
const VIOLATED: u8 = 3;

/// The last part of the help text, which describes the script language and the exit codes.
pub const SCRIPT_HELP: &str = "\
Script commands, separated by newlines or `;`:
  setup nodes=5 seed=7 bug=NAME    must come first; all parameters are optional
  setup textbook pre_vote=1        the paper's algorithm, here with one addition
  run 300ms | step 5 | until TEXT  advance by time, by steps, or until a step mentions TEXT
  skip 10s [TEXT]                  advance, and show this text instead of the steps
  request n1 WORDS                 send a request to a node
  kill n1 | start n1 | restart n1 | wipe n1 | pause n1 | resume n1 | add | remove n1
  kill n1 after 2                  kill during the next step, after its first two effects
  kill n1 in step | in write       kill at a random point during the next step or the next write
  partition n1 n2 | partition n1 to n2 | heal | heal n1 n2 | heal n1 to n2
  network loss=10 latency=50       change the network's parameters
  latency n1 n2 50ms | latency n1 to n2 50ms         give one link an exact latency
  recover                          end all faults, and check that the nodes recover
  fire n1 TIMER                    fire an armed timer now
  drop M | duplicate M | deliver M | delay M 50ms    M is a message (m12) or a link (n1 to n2)
  view n1 | records n1             show a node's state or its disk
  messages                         count the messages that the nodes have sent, by kind
  show actions | sentences | effects | routine       set how much detail --print shows

With --print, --seeds or --bug, the exit code is 3 if an invariant is violated and 1 on an error.";

/// Step through an algorithm in a web page, without starting any nodes
///
/// The simulator runs an algorithm's nodes in virtual time. You can play a run forward and
/// backward, drop messages, kill nodes and inject bugs.
#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("script").args(["lesson", "run", "from"]))]
#[command(group = clap::ArgGroup::new("choice").multiple(true).requires("system")
    .args(["lessons", "lesson", "run", "from", "seeds", "bug"]))]
pub struct Arguments {
    /// The algorithm to simulate [default: a page that lists every algorithm's lessons]
    system: Option<String>,
    /// List the algorithm's lessons, parameters, bugs, requests and random tests
    #[arg(long, conflicts_with_all = ["script", "port"])]
    lessons: bool,
    /// Open this lesson
    #[arg(long, value_name = "NAME")]
    lesson: Option<String>,
    /// Run this script and open the result
    #[arg(long, value_name = "SCRIPT")]
    run: Option<String>,
    /// Open the lesson or the script in this file
    #[arg(long, value_name = "FILE")]
    from: Option<PathBuf>,
    /// Print the run step by step instead of serving the page
    #[arg(long, requires = "script", conflicts_with = "port")]
    print: bool,
    /// Also print routine steps, such as heartbeats
    #[arg(long, requires = "print")]
    all: bool,
    /// Run the random tests with these seeds, such as 0..1000, and shrink the first failure
    #[arg(long, value_name = "FROM..TO", value_parser = seeds,
        conflicts_with_all = ["script", "lessons", "port"])]
    seeds: Option<Range<u64>>,
    /// Run only this random test
    #[arg(long, value_name = "NAME", requires = "seeds")]
    test: Option<String>,
    /// Inject this bug into a random test, and print a counterexample
    #[arg(long, value_name = "NAME", conflicts_with_all = ["script", "lessons", "port", "seeds"])]
    bug: Option<String>,
    /// The port to listen on at 127.0.0.1 [default: 8080, or a free one if that is in use]
    #[arg(long)]
    port: Option<u16>,
}

/// Prints a text and a line break on standard output. The caller may fit it to a terminal.
pub type Print = fn(String) -> io::Result<()>;

/// Runs the command for one of these simulations. If it serves the page, it does not return.
///
/// # Errors
///
/// The system, the lesson or the script is invalid, or the port is in use.
pub async fn run(entries: &[Entry], arguments: &Arguments, print: Print) -> Result<ExitCode> {
    execute(entries, arguments, print).await.map_err(|error| {
        // An error may quote the script. The caller needs an I/O error to recognize a closed pipe.
        if error.is::<io::Error>() { error } else { anyhow!(printable(&format!("{error:#}"))) }
    })
}

/// Replaces the control characters with which an untrusted script could command the terminal.
fn printable(text: &str) -> String {
    text.replace(|letter: char| letter.is_control() && !"\n\t".contains(letter), "\u{fffd}")
}

async fn execute(entries: &[Entry], arguments: &Arguments, print: Print) -> Result<ExitCode> {
    let Some(system) = &arguments.system else {
        return serve(entries, arguments.port, |server| link(server, "", None)).await;
    };
    let entry = Entry::find(entries, system);
    let simulation = entry.context("this system has no simulation")?.simulation;
    if arguments.lessons {
        print(list(simulation))?;
        return Ok(ExitCode::SUCCESS);
    }
    if let Some(seeds) = &arguments.seeds {
        return run_tests(simulation, arguments.test.as_deref(), seeds, print);
    }
    if let Some(bug) = &arguments.bug {
        return print_counterexample(&simulation.catch_bug(bug, None)?, print);
    }
    let lesson = read_lesson(simulation, arguments)?;
    if let Some(lesson) = lesson.as_ref().filter(|_| arguments.print) {
        let mut text = String::new();
        let is_violated = simulation.write_transcript(lesson, arguments.all, &mut text);
        printable(&text).lines().try_for_each(|line| print(line.to_owned()))?;
        return Ok(if is_violated? { ExitCode::from(VIOLATED) } else { ExitCode::SUCCESS });
    }
    for run in lesson.iter().flat_map(Lesson::runs) {
        simulation.record(&run.script(), 0..1, || false)?;
    }
    let is_narrated =
        |lesson: &Lesson| lesson.chapters.iter().any(|chapter| !chapter.narration.is_empty());
    let is_violated =
        |lesson: &Lesson| matches!(simulation.transcript(lesson, false), Ok((_, true)));
    let link = |server| match (&arguments.lesson, &lesson) {
        (Some(name), _) => link(server, system, Some(("lesson", name))),
        (None, Some(own)) if is_narrated(own) || 1 < own.runs().len() => {
            link(server, system, Some(("text", &own.text())))
        }
        (None, Some(own)) if is_violated(own) => link_to_violation(server, system, &own.script()),
        (None, Some(own)) => link(server, system, Some(("run", &own.script()))),
        (None, None) => link(server, system, None),
    };
    serve(entries, arguments.port, link).await
}

/// Prints a link to the page, and serves the page until the process exits.
async fn serve(
    entries: &[Entry],
    port: Option<u16>,
    link: impl FnOnce(SocketAddr) -> String,
) -> Result<ExitCode> {
    let listener = page::listen(port).await?;
    writeln!(io::stdout(), "{}", link(listener.local_addr()?))?;
    eprintln!("Open this address in a browser, and press Ctrl-C to stop the simulator");
    match page::serve(listener, routes(entries)).await {}
}

fn seeds(text: &str) -> Result<Range<u64>> {
    let parse = |(from, to): (&str, &str)| Some(from.parse().ok()?..to.parse().ok()?);
    let seeds = text.split_once("..").and_then(parse).filter(|seeds| !seeds.is_empty());
    seeds.context("expected a nonempty range such as 0..1000 (the end is excluded)")
}

fn run_tests(
    simulation: &Simulation,
    only: Option<&str>,
    seeds: &Range<u64>,
    print: Print,
) -> Result<ExitCode> {
    let all = || simulation.tests().iter().map(|test| test.name).collect();
    for name in only.map_or_else(all, |name| vec![name]) {
        if let Err(counterexample) = simulation.test(name, seeds.clone())? {
            return print_counterexample(&counterexample, print);
        }
        print(format!("{} {name}: seeds {seeds:?} passed", simulation.system))?;
    }
    Ok(ExitCode::SUCCESS)
}

fn print_counterexample(counterexample: &Counterexample, print: Print) -> Result<ExitCode> {
    let program = std::env::args_os().next().map(PathBuf::from).unwrap_or_default();
    let command = format!("{} {}", program.display(), counterexample.open_arguments());
    print(format!("{counterexample} To step through it:\n  {command}"))?;
    Ok(ExitCode::from(VIOLATED))
}

fn list(simulation: &Simulation) -> String {
    let lessons = simulation.all_lessons().map(|lesson| [lesson.name, lesson.title]);
    let lessons = table(["LESSON", "TITLE"], lessons);
    let parameters = simulation.parameters().into_iter().map(|parameter| {
        let range = if parameter.max == u64::MAX {
            "any".to_owned()
        } else {
            format!("{} to {}", parameter.min, parameter.max)
        };
        let default = match parameter.textbook {
            Some(textbook) => format!("{} (textbook: {textbook})", parameter.default),
            None => parameter.default.to_string(),
        };
        [parameter.name.to_owned(), default, range, parameter.about.to_owned()]
    });
    let parameters = table(["PARAMETER", "DEFAULT", "RANGE", "MEANING"], parameters);
    let bugs = simulation.bugs().into_iter().map(|bug| [bug.name, bug.about].map(str::to_owned));
    let bugs = table(["BUG", "WHAT THE NODES DO WRONG"], bugs);
    let mut text = format!("{lessons}\n\n{parameters}\n\n{bugs}\n");
    let tests: Vec<_> = simulation.tests().iter().map(|test| test.name).collect();
    for (title, items) in [
        ("Requests", simulation.requests),
        ("Other commands", simulation.actions),
        ("Random tests", &tests),
    ] {
        if !items.is_empty() {
            text = format!("{text}\n{title}: {}", items.join(" | "));
        }
    }
    text
}

fn table<const N: usize>(heading: [&str; N], rows: impl Iterator<Item = [String; N]>) -> String {
    let mut table = Table::new();
    table.load_style(NOTHING).set_header(heading).add_rows(rows);
    for column in table.column_iter_mut() {
        column.set_padding((0, 2));
    }
    table.trim_fmt()
}

fn read_lesson(simulation: &Simulation, arguments: &Arguments) -> Result<Option<Lesson>> {
    if let Some(name) = &arguments.lesson {
        let names: Vec<_> = simulation.lessons.iter().map(|(name, _)| *name).collect();
        let lesson = simulation.all_lessons().find(|lesson| lesson.name == *name);
        let unknown = || format!("unknown lesson '{name}': expected one of {}", names.join(", "));
        return lesson.with_context(unknown).map(Some);
    }
    let text =
        arguments.from.as_deref().map(input::read_file).transpose()?.or(arguments.run.clone());
    Ok(text.map(|text| Lesson::parse("", text.trim())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_other_than_layout_are_replaced() {
        assert_eq!(printable("\x1b[2J\u{9b}\r→\t\n"), "\u{fffd}[2J\u{fffd}\u{fffd}→\t\n");
    }
}
