//! Makes a peer's bytes safe to show in a log or on a terminal.

/// How many bytes an excerpt shows.
const EXCERPT_LIMIT: usize = 64;

/// Returns the first bytes as escaped text, for a log line. `…` stands for the rest.
pub fn excerpt(bytes: impl AsRef<[u8]>) -> String {
    let bytes = bytes.as_ref();
    if bytes.len() <= EXCERPT_LIMIT {
        return escape(bytes);
    }
    escape(&bytes[..EXCERPT_LIMIT]) + "…"
}

/// The bytes as text, with unprintable ones as `\x00` to `\xff`.
pub fn escape(bytes: &[u8]) -> String {
    if bytes.iter().all(|byte| matches!(byte, b' '..=b'~') && *byte != b'\\') {
        return String::from_utf8_lossy(bytes).into_owned();
    }
    let mut text = String::new();
    for chunk in bytes.utf8_chunks() {
        for character in chunk.valid().chars() {
            match character {
                '\\' => text.push_str("\\\\"),
                '\n' => text.push_str("\\n"),
                '\t' => text.push_str("\\t"),
                character if character.is_control() => {
                    let mut bytes = [0; 4];
                    push_bytes(&mut text, character.encode_utf8(&mut bytes).as_bytes());
                }
                character => text.push(character),
            }
        }
        push_bytes(&mut text, chunk.invalid());
    }
    text
}

fn push_bytes(text: &mut String, bytes: &[u8]) {
    for byte in bytes {
        text.push_str(&format!("\\x{byte:02x}"));
    }
}
