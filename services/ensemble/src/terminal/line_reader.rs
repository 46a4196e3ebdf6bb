//! Reads lines from standard input, with line editing and history if it is a terminal.

use std::io::{self, BufRead as _, IsTerminal as _};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use rustyline::error::ReadlineError;
use rustyline::{Config, DefaultEditor};
use tokio::task::spawn_blocking;

use crate::terminal::notify;

/// The number of lines in the history.
const HISTORY_LIMIT: usize = 1_000;

pub(crate) struct LineReader {
    /// `None` if standard input or output is a file or a pipe.
    editor: Option<Arc<Mutex<DefaultEditor>>>,
    history_file: PathBuf,
}

impl LineReader {
    /// The history is stored in `history_file`, if its directory exists. A line that begins with a
    /// space is not stored.
    pub(crate) fn new(history_file: PathBuf) -> io::Result<Self> {
        let open = || {
            let config = Config::builder().max_history_size(HISTORY_LIMIT)?;
            let config = config.history_ignore_space(true).auto_add_history(true);
            // Otherwise several pasted lines would be one command.
            let mut editor = DefaultEditor::with_config(config.bracketed_paste(false).build())?;
            // The file does not exist before the first line.
            let _ = editor.load_history(&history_file);
            Ok::<_, ReadlineError>(Arc::new(Mutex::new(editor)))
        };
        let is_terminal = io::stdin().is_terminal() && io::stdout().is_terminal();
        let editor = is_terminal.then(open).transpose().map_err(io::Error::other)?;
        Ok(Self { editor, history_file })
    }

    /// Returns the next line, or `None` at the end of the input or after Ctrl-C at the prompt.
    /// Another thread reads, so that connections are kept alive meanwhile.
    pub(crate) async fn read(&self, prompt: &str) -> io::Result<Option<String>> {
        let Some(editor) = self.editor.clone() else {
            if io::stdin().is_terminal() {
                eprint!("{prompt}> ");
            }
            return spawn_blocking(read_piped).await?;
        };
        let prompt = format!("{prompt}> ");
        let file = self.history_file.clone();
        let read = move || edit(&mut editor.lock().expect("no panic"), &prompt, &file);
        spawn_blocking(read).await?
    }
}

fn read_piped() -> io::Result<Option<String>> {
    let failed = |reason: String| io::Error::other(format!("cannot read standard input: {reason}"));
    let line = (&mut *input::stdin()).split(b'\n').next().transpose();
    let Some(line) = line.map_err(|error| failed(error.to_string()))? else { return Ok(None) };
    let text = String::from_utf8_lossy(&line).into_owned();
    if text.as_bytes() != line && !input::is_skipped(&text) {
        return Err(failed(format!("the line {text:?} is not UTF-8; save the file as UTF-8")));
    }
    Ok(Some(text))
}

fn edit(editor: &mut DefaultEditor, prompt: &str, history: &Path) -> io::Result<Option<String>> {
    match editor.readline(prompt) {
        Ok(line) => {
            // Without the file, the history lasts until the shell ends.
            let _ = editor.append_history(history);
            Ok(Some(line))
        }
        Err(ReadlineError::Eof | ReadlineError::Interrupted) => Ok(None),
        Err(ReadlineError::Io(error)) if error.kind() == io::ErrorKind::InvalidData => {
            notify!("the line is not UTF-8; with --escaped, write a byte as \\xff");
            Ok(Some(String::new()))
        }
        Err(error) => Err(io::Error::other(error)),
    }
}
