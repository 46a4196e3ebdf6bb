//! The decoder's fuzz target. Its input is what a peer sends after the 64-byte greeting.

use bytes::BytesMut;

use super::{Decoder, Received, encode, size, split_envelope};

/// Small, so that short inputs exceed it.
const LIMIT: usize = 512;

/// Decodes arbitrary bytes, for the fuzzer. Returns `None` if the decoder rejects them.
///
/// # Panics
///
/// The decoder has a bug.
pub fn run(input: &[u8]) -> Option<()> {
    let whole = decode(input, usize::MAX);
    assert_eq!(whole, decode(input, 7), "the sizes of TCP segments do not matter");
    for received in whole? {
        match received {
            Received::Message(frames) => {
                let (envelope, body) = split_envelope(frames.clone(), false);
                // A SUBSCRIBE command has the higher limit of commands.
                if size(&frames) <= LIMIT {
                    let again = decode(&encode(&envelope, &body), usize::MAX);
                    assert_eq!(again, Some(vec![Received::Message(frames)]));
                }
            }
            Received::Truncated(frames, _) => drop(split_envelope(frames, true)),
            Received::Ready(..) | Received::Disconnect | Received::Ping(_) | Received::Other => (),
        }
    }
    Some(())
}

fn decode(input: &[u8], segment_bytes: usize) -> Option<Vec<Received>> {
    let mut decoder = Decoder { limit: LIMIT, ..Decoder::default() };
    let mut buffer = BytesMut::new();
    let mut received = Vec::new();
    for segment in input.chunks(segment_bytes) {
        buffer.extend_from_slice(segment);
        while let Some(next) = decoder.next(&mut buffer).ok()? {
            received.push(next);
        }
        assert!(size(&decoder.frames) <= LIMIT, "the decoder stores no more than its limit");
    }
    Some(received)
}
