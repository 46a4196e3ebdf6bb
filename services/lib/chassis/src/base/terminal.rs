//! Writes to standard output without disturbing a person who is typing.
//!
//! The terminal itself echoes and edits the line that is being typed. Output is inserted above that
//! line, so a prompt and a half-typed answer stay at the bottom of the screen.

use std::io::{self, IsTerminal as _, Write};
use std::sync::atomic::{AtomicBool, Ordering};

use crate::base::platform;

static HAS_INPUT_LINE: AtomicBool = AtomicBool::new(false);

/// Keeps the cursor's line for input from now on, if both standard input and standard output are
/// a terminal. Returns whether they are.
pub fn reserve_input_line() -> bool {
    let is_interactive = io::stdin().is_terminal() && io::stdout().is_terminal();
    HAS_INPUT_LINE.store(is_interactive, Ordering::Relaxed);
    is_interactive
}

/// Standard output. Each write must consist of whole lines.
#[derive(Debug)]
pub struct Output;

impl Write for Output {
    fn write(&mut self, lines: &[u8]) -> io::Result<usize> {
        let mut stdout = io::stdout().lock();
        let has_input_line = HAS_INPUT_LINE.load(Ordering::Relaxed);
        match has_input_line.then(|| platform::terminal_width(&stdout)).flatten() {
            Some(width) => {
                for line in String::from_utf8_lossy(lines).lines() {
                    stdout.write_all(insert_above_cursor(line, width).as_bytes())?;
                }
                stdout.flush()?;
            }
            None => stdout.write_all(lines)?,
        }
        Ok(lines.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        io::stdout().flush()
    }
}

/// Decodes a chunk of a process's output. `tail` keeps an incomplete last character for the next
/// chunk of the same stream.
pub fn decode(tail: &mut Vec<u8>, chunk: &[u8]) -> String {
    let mut bytes = [tail.as_slice(), chunk].concat();
    let last = bytes.utf8_chunks().last().map(|chunk| chunk.invalid()).unwrap_or_default();
    let is_incomplete = str::from_utf8(last).is_err_and(|error| error.error_len().is_none());
    let end = bytes.len() - if is_incomplete { last.len() } else { 0 };
    *tail = bytes.split_off(end);
    String::from_utf8_lossy(&bytes).into_owned()
}

/// Returns the control sequences (ECMA-48) that insert a line above the cursor, one row at a time.
fn insert_above_cursor(line: &str, width: usize) -> String {
    // Scroll if the cursor is in the last row, save its position, and push its row down.
    const OPEN_ROW: &str = "\x1bD\x1b[A\x1b7\x1b[L\r";
    // Restore the position, and follow the row.
    const RETURN: &str = "\x1b8\x1b[B";
    let mut text = OPEN_ROW.to_owned();
    let mut column = 0;
    let mut is_in_color_code = false;
    for character in line.chars() {
        if character == '\x1b' || is_in_color_code {
            is_in_color_code = character != 'm';
        } else {
            // East Asian characters and emoji take two columns. A guess that is too high only
            // ends the row early.
            let columns = if character < '\u{1100}' { 1 } else { 2 };
            if column + columns > width {
                text.extend([RETURN, OPEN_ROW]);
                column = 0;
            }
            column += columns;
        }
        text.push(character);
    }
    text + RETURN
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn character_split_across_chunks_arrives_whole() {
        let mut tail = Vec::new();
        let chunks = [&b"a\xe2"[..], b"\x82", b"\xac\xff"];
        assert_eq!(chunks.map(|chunk| decode(&mut tail, chunk)), ["a", "", "€\u{fffd}"]);
    }

    /// A row that the terminal wraps by itself would overwrite the line being typed.
    #[test]
    fn each_inserted_row_fits_the_width() {
        let rows = |line| {
            let text = insert_above_cursor(line, 4);
            let rows = text.split("\x1b[L\r").skip(1);
            rows.map(|row| row.split("\x1b8").next().unwrap().to_owned()).collect::<Vec<_>>()
        };
        assert_eq!(rows("abcdefghi"), ["abcd", "efgh", "i"]);
        assert_eq!(rows("\x1b[32mabcd\x1b[0m"), ["\x1b[32mabcd\x1b[0m"]);
        assert_eq!(rows("a日本"), ["a日", "本"]);
    }
}
