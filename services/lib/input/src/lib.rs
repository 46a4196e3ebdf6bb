//! Reads the text that users supply. It is UTF-8, unless a byte order mark says that it is UTF-16,
//! which is what `>` writes in Windows PowerShell. Every kind of line end becomes `\n`.

mod stdin;

use std::fs::File;
use std::io::{self, ErrorKind, Read};
use std::path::Path;

use encoding_rs::UTF_8;

pub use self::stdin::{stdin, stdin_data};

/// The size limit for configuration files, keys and scripts, in bytes.
pub const LIMIT: u64 = 1 << 20;

/// Reads a text file of at most [`LIMIT`] bytes.
///
/// # Errors
///
/// As for [`read`]. The error names the file, and keeps its kind.
pub fn read_file(path: impl AsRef<Path>) -> io::Result<String> {
    let path = path.as_ref();
    File::open(path).and_then(|file| read(file, LIMIT)).map_err(|error| {
        io::Error::new(error.kind(), format!("cannot read {}: {error}", path.display()))
    })
}

/// Like [`read_file`], but returns `None` if the file doesn't exist.
pub fn read_optional_file(path: impl AsRef<Path>) -> io::Result<Option<String>> {
    match read_file(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        text => text.map(Some),
    }
}

/// Reads a text of at most `limit` bytes to its end.
///
/// # Errors
///
/// The text can't be read or is too long, or a line other than a comment isn't valid text.
pub fn read(source: impl Read, limit: u64) -> io::Result<String> {
    let mut bytes = Vec::new();
    if limit < source.take(limit.saturating_add(1)).read_to_end(&mut bytes)? as u64 {
        let limit = size(limit);
        return Err(io::Error::other(format!("it is larger than the limit of {limit}")));
    }
    let (text, encoding, has_errors) = UTF_8.decode(&bytes);
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    let is_invalid = |c: char| c == '\0' || (has_errors && c == char::REPLACEMENT_CHARACTER);
    if let Some((number, _)) = lines(&text).find(|(_, line)| line.contains(is_invalid)) {
        let encoding = encoding.name();
        let reason = format!("line {number} is not valid {encoding} text; save the file as UTF-8");
        return Err(io::Error::other(reason));
    }
    Ok(text)
}

/// Returns the lines of a line-based format with their numbers, without the white space around
/// them. It skips blank lines, and comments, which begin with `#`.
pub fn lines(text: &str) -> impl Iterator<Item = (usize, &str)> {
    (1..).zip(text.lines().map(str::trim)).filter(|(_, line)| !is_skipped(line))
}

/// Whether a line is blank or a comment.
pub fn is_skipped(line: &str) -> bool {
    line.trim_start().chars().next().is_none_or(|first| first == '#')
}

/// Formats a limit in bytes.
pub fn size(bytes: u64) -> String {
    let kib = bytes as f64 / 1024.0;
    if kib < 1024.0 { format!("{kib} KiB") } else { format!("{} MiB", kib / 1024.0) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_way_to_save_a_text_gives_the_same_text() {
        let text = "# café\n\nà = 1\n";
        let windows = format!("\u{feff}{}", text.replace('\n', "\r\n"));
        for bytes in [
            text.as_bytes().to_vec(),
            text.replace('\n', "\r").into_bytes(),
            windows.clone().into_bytes(),
            windows.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            windows.encode_utf16().flat_map(u16::to_be_bytes).collect(),
        ] {
            assert_eq!(read(bytes.as_slice(), LIMIT).unwrap(), text);
        }
        assert_eq!(lines(text).collect::<Vec<_>>(), [(3, "à = 1")]);
    }

    #[test]
    fn another_encoding_is_an_error_except_in_a_comment() {
        assert!(read(&b" # caf\xe9\na\n"[..], LIMIT).unwrap().ends_with("\na\n"));
        assert_eq!(read("\u{fffd}".as_bytes(), LIMIT).unwrap(), "\u{fffd}");
        for bytes in [&b"a\r\ncaf\xe9"[..], b"#\0\n\0a\0"] {
            let error = read(bytes, LIMIT).unwrap_err().to_string();
            assert_eq!(error, "line 2 is not valid UTF-8 text; save the file as UTF-8");
        }
    }

    #[test]
    fn endless_input_is_refused_at_the_limit() {
        let error = read(io::repeat(b'a'), 2048).unwrap_err().to_string();
        assert_eq!(error, "it is larger than the limit of 2 KiB");
        assert_eq!(read(io::repeat(b'a').take(2048), 2048).unwrap().len(), 2048);
    }
}
