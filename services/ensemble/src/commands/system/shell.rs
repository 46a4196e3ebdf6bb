//! `ensemble SYSTEM shell`: runs commands from standard input, one per line.

use std::io::{self, IsTerminal as _};
use std::path::PathBuf;
use std::sync::Arc;

use chassis::platform::ctrl_c;
use command::{Commands, INTERRUPTED};

use super::frontend::{Options, Terminal};
use super::words::split_line;
use crate::terminal::line_reader::LineReader;
use crate::terminal::notify;

/// Runs commands until `exit` or the end of the input. Returns the exit code.
pub(super) async fn run(
    commands: &'static Commands,
    terminal: Terminal,
    options: &Options,
    history_file: PathBuf,
) -> io::Result<u8> {
    let mut definition = commands.definition().no_binary_name(true).disable_help_flag(true);
    // Passes the global options on to the subcommands, where `split_line` looks for them.
    definition.build();
    let mut terminal = Arc::new(terminal.in_shell());
    let mut prompt = definition.get_name().to_owned();
    let mut code = 0;
    let reader = LineReader::new(history_file)?;
    // Ctrl-C aborts a script. Interactively, it cancels a command or exits the shell.
    let is_script = !io::stdin().is_terminal();
    loop {
        let line = tokio::select! {
            line = reader.read(&prompt) => line?,
            // After the first command, Ctrl-C no longer kills the process automatically.
            () = ctrl_c() => return Ok(if is_script { INTERRUPTED } else { code }),
        };
        let Some(line) = line else { return Ok(code) };
        if input::is_skipped(&line) {
            continue;
        }
        let words = match split_line(&definition, &line) {
            Ok(words) => words,
            Err(error) => {
                notify!("{error}");
                code = 1;
                continue;
            }
        };
        match words.iter().map(String::as_str).collect::<Vec<_>>()[..] {
            [] => continue,
            ["exit" | "quit"] => return Ok(code),
            // Some legacy clients write the port as a separate word.
            ["connect", ref address @ ..] if !address.is_empty() => {
                let address = address.join(":");
                let busy = || io::Error::other("a command is still running");
                match Arc::get_mut(&mut terminal).ok_or_else(busy)?.connect(&address) {
                    Ok(()) => prompt = address,
                    // The next lines of a script would go to the wrong node.
                    Err(error) if is_script => return Err(io::Error::other(error)),
                    Err(error) => notify!("{error}"),
                }
                continue;
            }
            _ => (),
        }
        let exit_code = match definition.clone().try_get_matches_from(&words) {
            Ok(arguments) => options.output(true).run(commands, &arguments, &terminal).await?,
            Err(error) => error.print().map(|()| error.exit_code() as u8)?,
        };
        match exit_code {
            0 => (),
            INTERRUPTED if is_script => return Ok(INTERRUPTED),
            _ => code = 1,
        }
    }
}
