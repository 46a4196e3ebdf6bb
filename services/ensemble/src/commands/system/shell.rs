//! `ensemble SYSTEM shell`: runs commands from standard input, one per line.

use std::io::{self, IsTerminal as _, Write as _};
use std::process::ExitCode;
use std::sync::Arc;

use anyhow::{Context as _, Result, bail};
use command::Commands;

use super::terminal::{Options, Terminal};

/// Runs commands until `exit` or the end of the input.
pub(super) async fn run(
    commands: &'static Commands,
    terminal: Terminal,
    options: &Options,
) -> Result<ExitCode> {
    let definition = commands.definition().no_binary_name(true).disable_help_flag(true);
    let name = definition.get_name().to_owned();
    let mut terminal = Arc::new(terminal.in_shell());
    let (mut prompt, mut code) = (name, ExitCode::SUCCESS);
    while let Some(line) = read_line(&prompt).await? {
        let split_words = match split_words(&line) {
            Ok(split_words) => split_words,
            Err(error) => {
                eprintln!("{error}");
                code = ExitCode::FAILURE;
                continue;
            }
        };
        match split_words.iter().map(String::as_str).collect::<Vec<_>>()[..] {
            [] => continue,
            ["exit" | "quit"] => break,
            // Some old clients write the port as a separate word.
            ["connect", ref address @ ..] if !address.is_empty() => {
                prompt = address.join(":");
                Arc::get_mut(&mut terminal).context("a command is still running")?.connect(&prompt);
                continue;
            }
            _ => (),
        }
        let succeeded = match definition.clone().try_get_matches_from(&split_words) {
            Ok(arguments) => {
                let started = commands.start(&arguments, terminal.clone());
                options.output(true).print(started, &terminal).await? == 0
            }
            Err(error) => {
                error.print()?;
                error.exit_code() == 0
            }
        };
        if !succeeded {
            code = ExitCode::FAILURE;
        }
    }
    Ok(code)
}

/// Reads the next line, with a prompt if standard input is a terminal.
async fn read_line(prompt: &str) -> io::Result<Option<String>> {
    if io::stdin().is_terminal() {
        let mut out = io::stdout().lock();
        write!(out, "{prompt}> ")?;
        out.flush()?;
    }
    // A separate thread reads, so that connections are kept alive meanwhile.
    let reading = tokio::task::spawn_blocking(|| io::stdin().lines().next().transpose());
    tokio::select! {
        line = reading => line?,
        // After the first command, Ctrl-C no longer ends the process automatically.
        _ = tokio::signal::ctrl_c() => Ok(None),
    }
}

/// Splits a line into words. Quotes preserve spaces.
fn split_words(line: &str) -> Result<Vec<String>> {
    let (mut split_words, mut word, mut quote) = (Vec::new(), None::<String>, None);
    for character in line.trim().chars() {
        match quote {
            Some(open) if character == open => quote = None,
            None if character == '"' || character == '\'' => {
                quote = Some(character);
                word.get_or_insert_default();
            }
            None if character.is_whitespace() => split_words.extend(word.take()),
            _ => word.get_or_insert_default().push(character),
        }
    }
    if quote.is_some() {
        bail!("a quote is not closed");
    }
    split_words.extend(word);
    Ok(split_words)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quotes_preserve_spaces() {
        let split = |line| split_words(line).expect("well formed");
        assert_eq!(
            split(r#" save "Kazan city" capital 'of' "" "#),
            ["save", "Kazan city", "capital", "of", ""]
        );
        assert_eq!(split(r#"it"'"s"#), ["it's"]);
        assert!(split_words("an \"open quote").is_err());
    }
}
