//! What a role needs to be started by hand, as the labs describe it (`docs/origin.md`): named
//! machines, prompts in the terminal, and a generator of random words.

use std::fmt::Display;
use std::io::{self, BufRead as _, Write as _};
use std::thread;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use chassis::peers::Peer;
use chassis::{Chassis, Shutdown, terminal};
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};
use tokio::sync::mpsc;

const WORDS_FILE: &str = "words.txt";
const DEFAULT_WORDS: &str = "apple bridge cloud drum eagle forest glass honey";
/// How long a prompt waits for an answer that was typed before the question.
const TYPE_AHEAD_WAIT: Duration = Duration::from_millis(50);

/// Returns the machine with this name.
///
/// # Errors
///
/// There is none. The error lists the names.
pub fn find_machine<'a>(machines: &'a [Peer], name: &str) -> anyhow::Result<&'a Peer> {
    let found = machines.iter().find(|machine| machine.name == name);
    found.with_context(|| format!("unknown machine '{name}': expected one of {}", names(machines)))
}

fn names(machines: &[Peer]) -> String {
    machines.iter().map(|machine| &*machine.name).collect::<Vec<_>>().join(", ")
}

/// Prints a line for the person who started this process. Control characters are escaped, because
/// the text may come from another node.
pub fn print(line: impl Display) {
    let escape = |c: char| if c.is_control() { c.escape_default().to_string() } else { c.into() };
    let line = line.to_string().chars().map(escape).collect::<String>() + "\n";
    // The output may be closed.
    let _ = terminal::Output.write_all(line.as_bytes());
}

/// The lines of standard input. In a terminal, all output appears above the line being typed.
#[derive(Debug)]
pub struct Prompt {
    lines: mpsc::Receiver<String>,
    is_interactive: bool,
    shutdown: Shutdown,
}

impl Prompt {
    /// Starts to read. Returns `None` if standard input belongs to a supervisor.
    pub fn open(chassis: &Chassis) -> Option<Self> {
        if chassis.common.exit_with_parent {
            return None;
        }
        let (sender, lines) = mpsc::channel::<String>(1);
        // This is a thread because a task that reads would block the runtime's shutdown.
        thread::spawn(move || {
            // A line that is not UTF-8 must not end the input.
            let stdin = &mut *input::stdin();
            let mut lines = stdin.split(b'\n').map_while(Result::ok);
            lines.try_for_each(|line| sender.blocking_send(String::from_utf8_lossy(&line).into()))
        });
        let is_interactive = terminal::reserve_input_line();
        Some(Self { lines, is_interactive, shutdown: chassis.shutdown.clone() })
    }

    /// Returns the next line, or `None` at the end of the input and at shutdown.
    pub async fn line(&mut self) -> Option<String> {
        tokio::select! {
            line = self.lines.recv() => Some(line?.trim().to_owned()),
            () = self.shutdown.requested() => None,
        }
    }

    /// Prints a prompt, and returns the line that the user types.
    ///
    /// # Errors
    ///
    /// The input ends first.
    pub async fn ask(&mut self, question: &str) -> anyhow::Result<String> {
        let no_input = || format!("the input ended before {question:?} was answered; see `--help`");
        // An answer that was pasted or piped in would not end the line of the prompt.
        if let Ok(Some(answer)) = tokio::time::timeout(TYPE_AHEAD_WAIT, self.line()).await {
            print(format_args!("{question}: {answer}"));
            return Ok(answer);
        }
        // Only a terminal echoes the answer and its line break.
        let end = if self.is_interactive { ' ' } else { '\n' };
        // The output may be closed.
        let _ = write!(io::stdout(), "{question}:{end}").and_then(|()| io::stdout().flush());
        self.line().await.with_context(no_input)
    }

    /// Lists the machines, and asks for one of them.
    ///
    /// # Errors
    ///
    /// The input ends first, or names no machine.
    pub async fn ask_machine(&mut self, question: &str, all: &[Peer]) -> anyhow::Result<String> {
        print(format_args!("machines: {}", names(all)));
        Ok(find_machine(all, &self.ask(question).await?)?.name.clone())
    }
}

/// Random words as a Poisson process: the intervals are exponentially distributed.
#[derive(Debug)]
pub struct Words {
    words: Vec<String>,
    mean: Duration,
    random: StdRng,
}

impl Words {
    /// Takes the words from `words.txt` if it exists. `mean` is the mean interval.
    ///
    /// # Errors
    ///
    /// The file cannot be read, or has no word.
    pub fn new(mean: Duration) -> anyhow::Result<Self> {
        let text = input::read_optional_file(WORDS_FILE)?.unwrap_or_else(|| DEFAULT_WORDS.into());
        let words = input::lines(&text).flat_map(|(_, line)| line.split_whitespace());
        // The legacy file begins with the number of words.
        let words = words.skip_while(|word| word.parse::<u64>().is_ok());
        let words = words.map(str::to_owned).collect::<Vec<_>>();
        ensure!(!words.is_empty(), "{WORDS_FILE} contains no words; write one on each line");
        Ok(Self { words, mean, random: StdRng::seed_from_u64(chassis::seed()) })
    }

    /// Waits for a random time, and returns a random word.
    pub async fn next(&mut self) -> String {
        let factor = (1.0 - self.random.random::<f64>()).ln().abs();
        tokio::time::sleep(self.mean.mul_f64(factor)).await;
        self.words[self.random.random_range(0..self.words.len())].clone()
    }
}
