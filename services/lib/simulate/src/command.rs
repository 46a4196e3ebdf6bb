//! The command `simulate`: serves the page of the simulator, or prints a run.

use std::fs::File;
use std::io::{self, Read as _, Write as _};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context as _, Error, Result, ensure};
use comfy_table::Table;
use comfy_table::presets::NOTHING;
use stepper::{Lesson, Simulation};

use crate::entry::Entry;
use crate::web::{link, routes};

/// The exit code for a violated invariant.
const VIOLATED: u8 = 3;
const FILE_BYTES_LIMIT: u64 = 1 << 20;

/// The end of the help: the language of scripts, and the exit codes.
pub const SCRIPT_HELP: &str = "\
The commands of a script, separated by lines or `;`:
  setup nodes=5 seed=7 bug=NAME    always the first; all parameters are optional
  run 300ms | step 5 | until TEXT  advance by time, by steps, or to a sentence with TEXT
  skip 10s [TEXT]                  advance, and show this text instead of the steps
  request n1 WORDS                 send a request to a node
  crash n1 | restart n1 | pause n1 | resume n1 | add | remove n1
  crash n1 after 2                 crash in the next step, after two of its effects
  partition n1 n2 | partition n1 to n2 | heal
  fire n1 TIMER                    fire an armed timer now
  drop M | duplicate M | deliver M | delay M 50ms    M is a message (m12) or a link (n1 to n2)

Exit codes with --print: 0 the invariants hold; 1 the script is invalid; 3 one is violated";

/// Step through an algorithm in a web page, without starting any node
///
/// The simulator runs the code of the real nodes in virtual time. You can play a run forwards and
/// backwards, drop messages, kill nodes and inject bugs.
#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("script").args(["lesson", "run", "from"]))]
pub struct Arguments {
    /// The algorithm
    system: String,
    /// List the lessons, the parameters and the requests
    #[arg(long, conflicts_with_all = ["script", "port"])]
    lessons: bool,
    /// Open this lesson
    #[arg(long, value_name = "NAME")]
    lesson: Option<String>,
    /// Open the run of this script
    #[arg(long, value_name = "SCRIPT")]
    run: Option<String>,
    /// Open the run of the script in this file
    #[arg(long, value_name = "FILE")]
    from: Option<PathBuf>,
    /// Print the sentences of the run instead of serving the page
    #[arg(long, requires = "script", conflicts_with = "port")]
    print: bool,
    /// Also print routine steps, such as heartbeats
    #[arg(long, requires = "print")]
    all: bool,
    /// The port on 127.0.0.1 [default: 8080, or a free one if that is in use]
    #[arg(long)]
    port: Option<u16>,
}

/// Runs the command for one of these simulations. If it serves the page, it does not return.
///
/// # Errors
///
/// The system, the lesson or the script is invalid, or the port is in use.
pub async fn run(entries: &[Entry], arguments: &Arguments) -> Result<ExitCode> {
    let entry = Entry::find(entries, &arguments.system);
    let simulation = entry.context("the system has no simulation")?.simulation;
    if arguments.lessons {
        return list(simulation);
    }
    let lesson = read_lesson(simulation, arguments)?;
    if let Some(lesson) = lesson.as_ref().filter(|_| arguments.print) {
        let (text, is_violated) =
            lesson.transcript(simulation, arguments.all).map_err(Error::msg)?;
        write!(io::stdout(), "{text}")?;
        return Ok(if is_violated { ExitCode::from(VIOLATED) } else { ExitCode::SUCCESS });
    }
    let script = lesson.map(|lesson| lesson.script());
    if let Some(script) = &script {
        simulation.record(script, 0..1).map_err(Error::msg)?;
    }
    let choice = arguments.lesson.as_deref().map(|name| ("lesson", name));
    let choice = choice.or(script.as_deref().map(|script| ("run", script)));
    let listener = page::listen(arguments.port).await?;
    let link = link(listener.local_addr()?, simulation.system, choice);
    writeln!(io::stdout(), "{link}")?;
    eprintln!("Open this address in a browser; Ctrl-C stops the simulator");
    match page::serve(listener, routes(entries, simulation.system)).await {}
}

fn list(simulation: &Simulation) -> Result<ExitCode> {
    let lessons = simulation.all_lessons().map(|lesson| [lesson.name, lesson.title]);
    let lessons = table(["LESSON", "TITLE"], lessons);
    let parameters = simulation.all_parameters().into_iter().map(|it| {
        let range =
            if it.max == u64::MAX { "any".to_owned() } else { format!("{} to {}", it.min, it.max) };
        [it.name.to_owned(), it.default.to_string(), range, it.about.to_owned()]
    });
    let parameters = table(["PARAMETER", "DEFAULT", "RANGE", "MEANING"], parameters);
    let requests = simulation.requests.join(" | ");
    writeln!(io::stdout(), "{lessons}\n\n{parameters}\n\nRequests: {requests}")?;
    Ok(ExitCode::SUCCESS)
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
        let unknown = || format!("there is no lesson {name}; the lessons are {}", names.join(", "));
        return lesson.with_context(unknown).map(Some);
    }
    let read =
        |path: &Path| read_file(path).with_context(|| format!("cannot read {}", path.display()));
    let text = arguments.from.as_deref().map(read).transpose()?.or(arguments.run.clone());
    // The page plays the run of a fault test to its end, which is within this time.
    let is_test =
        |text: &str| !text.contains([';', '\n']) && text.split(' ').any(|it| it == "test");
    let rest = |text: &str| if arguments.print && is_test(text.trim()) { "\nrun 30s" } else { "" };
    Ok(text.map(|text| Lesson::parse("", &format!("{}{}", text.trim(), rest(&text)))))
}

fn read_file(path: &Path) -> Result<String> {
    let mut text = String::new();
    let bytes = File::open(path)?.take(FILE_BYTES_LIMIT + 1).read_to_string(&mut text)?;
    ensure!(bytes as u64 <= FILE_BYTES_LIMIT, "a script has at most 1 MiB");
    Ok(text)
}
