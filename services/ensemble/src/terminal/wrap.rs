//! Breaks long lines between words, so that the terminal doesn't break them in the middle of one.
//! A command is never broken, because the user may want to copy it.

use std::io::{self, Write as _};

use chassis::platform::terminal_width;
use command::strip;

/// The last column of a table is wrapped within itself if it has at least this much room.
const MIN_COLUMN_WIDTH: usize = 20;

/// Wraps a text if standard output is a terminal.
pub(crate) fn fit(text: String) -> String {
    fit_width(text, terminal_width(io::stdout()))
}

/// Prints a text on standard output, followed by a line break.
pub(crate) fn print_line(text: String) -> io::Result<()> {
    writeln!(io::stdout(), "{}", fit(text))
}

/// Writes a text to standard error. Unlike `eprint!`, it doesn't panic after the terminal has
/// closed, when a command may still have to clean up.
pub(crate) fn print_progress(text: &str) {
    let text = fit_width(text.to_owned(), terminal_width(io::stderr()));
    let _ = io::stderr().write_all(text.as_bytes());
}

fn fit_width(text: String, width: Option<usize>) -> String {
    let Some(width) = width else { return text };
    text.split('\n').map(|line| wrap(line, width)).collect::<Vec<_>>().join("\n")
}

fn wrap(line: &str, width: usize) -> String {
    let plain = strip(line);
    if plain.chars().count() <= width || is_command(&plain) {
        return line.to_owned();
    }
    // Two spaces end an indentation or a table's column.
    let head: String = plain.chars().take(width.saturating_sub(MIN_COLUMN_WIDTH)).collect();
    let indent = head.rfind("  ").map_or(0, |gap| head[..gap].chars().count() + 2);
    let mut wrapped = String::new();
    let mut column = 0;
    let mut is_quoted = false;
    let words = line.split_inclusive(|character| {
        is_quoted ^= character == '`';
        character == ' ' && !is_quoted
    });
    for word in words {
        let plain = strip(word);
        let length = plain.trim_end().chars().count();
        if 0 < length && indent < column && width < column + length {
            wrapped = format!("{}\n{:indent$}", wrapped.trim_end(), "");
            column = indent;
        }
        wrapped.push_str(word);
        column += plain.chars().count();
    }
    wrapped
}

fn is_command(line: &str) -> bool {
    let first = line.split_whitespace().next().unwrap_or_default();
    let is_indented = line.starts_with("  ") && first.ends_with("ensemble");
    matches!(first, "$" | "Replay:") || is_indented || line.contains(": ensemble ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prose_and_last_columns_are_wrapped_but_commands_are_not() {
        let wrap = |line| wrap(line, 30);
        let advice = "no node is running; run `ensemble up raft` first";
        assert_eq!(wrap(advice), "no node is running; run\n`ensemble up raft` first");
        let row = "\x1b[32mok\x1b[0m  12  every write survives a crash";
        assert_eq!(strip(&wrap(row)), "ok  12  every write survives a\n        crash");
        let command = "Replay: ensemble test raft --faults kill --seed 7";
        assert_eq!(wrap(command), command);
    }
}
