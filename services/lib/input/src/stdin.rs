//! Decodes standard input as it arrives, for commands that act on each line.

use std::io::{self, BufRead, BufReader, Read, Stdin};
use std::sync::{LazyLock, Mutex, MutexGuard, PoisonError};

use encoding_rs::{Decoder, DecoderResult, UTF_8};

/// Stands for malformed input. It is never valid in UTF-8, so the reader can reject that line.
const MALFORMED: u8 = 0xff;

type Shared = LazyLock<Mutex<BufReader<Decoded<BufReader<Stdin>>>>>;

/// Locks standard input, which is converted to UTF-8 without a byte order mark, and with `\n` as
/// its only line end.
pub fn stdin() -> MutexGuard<'static, impl BufRead> {
    static STDIN: Shared = LazyLock::new(|| Mutex::new(decode(BufReader::new(io::stdin()), false)));
    STDIN.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Like [`stdin`], but keeps carriage returns, because data such as a file name may contain one.
/// A process must use only one of the two.
pub fn stdin_data() -> MutexGuard<'static, impl BufRead> {
    static STDIN: Shared = LazyLock::new(|| Mutex::new(decode(BufReader::new(io::stdin()), true)));
    STDIN.lock().unwrap_or_else(PoisonError::into_inner)
}

fn decode<R: BufRead>(source: R, keeps_returns: bool) -> BufReader<Decoded<R>> {
    let decoder = UTF_8.new_decoder();
    BufReader::new(Decoded { source, decoder, keeps_returns, follows_return: false })
}

/// Unlike `encoding_rs_io`, this doesn't wait for three bytes, which a first line may not have.
struct Decoded<R> {
    source: R,
    decoder: Decoder,
    keeps_returns: bool,
    /// Whether the last byte was a carriage return.
    follows_return: bool,
}

impl<R> Decoded<R> {
    /// Replaces each kind of line end with a line feed, and returns the new length.
    fn unify_line_ends(&mut self, text: &mut [u8]) -> usize {
        let mut length = 0;
        for index in 0..text.len() {
            let byte = text[index];
            if !(self.follows_return && byte == b'\n') {
                text[length] = if byte == b'\r' { b'\n' } else { byte };
                length += 1;
            }
            self.follows_return = byte == b'\r';
        }
        length
    }
}

impl<R: BufRead> Read for Decoded<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            let bytes = self.source.fill_buf()?;
            let is_last = bytes.is_empty();
            let room = buffer.len() - 1;
            let (result, read, mut written) = self.decoder.decode_to_utf8_without_replacement(
                bytes,
                &mut buffer[..room],
                is_last,
            );
            self.source.consume(read);
            if matches!(result, DecoderResult::Malformed(..)) {
                buffer[written] = MALFORMED;
                written += 1;
            }
            if !self.keeps_returns {
                written = self.unify_line_ends(&mut buffer[..written]);
            }
            if is_last {
                // A terminal can be read again after its end.
                self.decoder = UTF_8.new_decoder();
            }
            if is_last || 0 < written {
                return Ok(written);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn input_is_decoded_however_it_is_cut_and_malformed_bytes_stay_invalid() {
        let wide: Vec<_> = "\u{feff}é\r\n7".encode_utf16().flat_map(u16::to_le_bytes).collect();
        for (bytes, keeps_returns, expected) in [
            (&wide[..], false, "é\n7".as_bytes()),
            (b"\xe9\r7", false, b"\xff\n7"),
            (b"\xe9\r7", true, b"\xff\r7"),
        ] {
            let mut decoded = Vec::new();
            let mut reader = decode(BufReader::with_capacity(1, bytes), keeps_returns);
            reader.read_to_end(&mut decoded).unwrap();
            assert_eq!(decoded, expected);
        }
    }
}
