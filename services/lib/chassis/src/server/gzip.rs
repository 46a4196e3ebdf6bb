//! Decompresses gzip-compressed gRPC requests, so that every service accepts them.
//!
//! tonic can do this too, but each service would have to enable it, and the decompressed messages
//! would escape the memory limit in `body_limits.rs`. Responses are never compressed.

use std::io::Read as _;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use flate2::read::GzDecoder;
use http::HeaderMap;
use hyper::body::{Body, Frame};
use prost::bytes::{Buf as _, Bytes, BytesMut};
use tonic::Status;

use crate::server::body_limits::PREFIX_BYTES;

/// The maximum size of a message before and after decompression, in bytes. Each service then
/// applies its own, lower limit.
const MESSAGE_LIMIT: usize = 10 << 20;
const ENCODING_HEADER: &str = "grpc-encoding";
/// The first byte of a compressed message. A client may leave any message uncompressed.
const COMPRESSED: u8 = 1;

/// Returns whether a request uses gzip. If it does, this removes the header that says so.
pub(super) fn take_encoding(headers: &mut HeaderMap) -> bool {
    let is_gzip = headers.get(ENCODING_HEADER).is_some_and(|encoding| encoding == "gzip");
    if is_gzip {
        headers.remove(ENCODING_HEADER);
    }
    is_gzip
}

/// A request body whose frames are whole, uncompressed gRPC messages.
pub(super) struct DecompressedBody<B> {
    body: B,
    received: BytesMut,
    /// Whether the last poll returned a message.
    must_yield: bool,
}

impl<B> DecompressedBody<B> {
    pub(super) fn new(body: B) -> Self {
        Self { body, received: BytesMut::new(), must_yield: false }
    }

    /// Returns the next message with its prefix, if all of it has arrived.
    fn next_message(&mut self) -> Result<Option<Bytes>, Status> {
        let Some(mut prefix) = self.received.get(..PREFIX_BYTES) else { return Ok(None) };
        let flag = prefix.get_u8();
        let length = check_length(prefix.get_u32() as usize)?;
        if self.received.len() < PREFIX_BYTES + length {
            return Ok(None);
        }
        let message = self.received.split_to(PREFIX_BYTES + length).freeze();
        if flag == COMPRESSED {
            decompress(&message[PREFIX_BYTES..]).map(Some)
        } else {
            Ok(Some(message))
        }
    }
}

fn check_length(length: usize) -> Result<usize, Status> {
    if MESSAGE_LIMIT < length {
        let reason = format!("the request exceeds {MESSAGE_LIMIT} bytes; send a smaller one");
        return Err(Status::out_of_range(reason));
    }
    Ok(length)
}

/// Stops at the limit, because gzip can expand its input a thousandfold.
fn decompress(compressed: &[u8]) -> Result<Bytes, Status> {
    let mut message = vec![0; PREFIX_BYTES];
    let mut decoder = GzDecoder::new(compressed).take(MESSAGE_LIMIT as u64 + 1);
    let length = decoder
        .read_to_end(&mut message)
        .map_err(|error| Status::internal(format!("the request is not valid gzip: {error}")))?;
    let length = check_length(length)? as u32;
    message[1..PREFIX_BYTES].copy_from_slice(&length.to_be_bytes());
    Ok(message.into())
}

impl<B: Body<Data = Bytes, Error = Status> + Unpin> Body for DecompressedBody<B> {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        // One megabyte of input can expand to a gigabyte. Without a pause after each message, that
        // would hold up the process's heartbeats.
        if std::mem::take(&mut self.must_yield) {
            context.waker().wake_by_ref();
            return Poll::Pending;
        }
        loop {
            if let Some(message) = self.next_message()? {
                self.must_yield = true;
                return Poll::Ready(Some(Ok(Frame::data(message))));
            }
            let frame = ready!(Pin::new(&mut self.body).poll_frame(context)).transpose()?;
            // A gRPC request has no trailers, so anything but data is its end.
            let Some(data) = frame.as_ref().and_then(Frame::data_ref) else {
                let error = || Err(Status::internal("the request ends in the middle of a message"));
                return Poll::Ready((!self.received.is_empty()).then(error));
            };
            self.received.extend_from_slice(data);
        }
    }
}

/// Decompresses a request body for the fuzzer. Returns `None` if the body is invalid.
///
/// # Panics
///
/// A resulting message is still compressed, or its prefix has the wrong length.
pub fn fuzz_gzip(input: &[u8]) -> Option<()> {
    let mut body = DecompressedBody::new(());
    // Pieces of three bytes split every prefix.
    for piece in input.chunks(3) {
        body.received.extend_from_slice(piece);
        while let Some(mut message) = body.next_message().ok()? {
            assert_ne!(message.get_u8(), COMPRESSED);
            let length = message.get_u32() as usize;
            assert_eq!(length, message.len());
        }
    }
    body.received.is_empty().then_some(())
}

#[cfg(test)]
mod tests {
    use flate2::Compression;
    use flate2::read::GzEncoder;
    use http_body_util::{BodyExt as _, StreamBody};
    use tonic::Code;

    use super::*;

    fn message(flag: u8, content: &[u8]) -> Vec<u8> {
        [&[flag][..], &(content.len() as u32).to_be_bytes(), content].concat()
    }

    fn compressed(content: &[u8]) -> Vec<u8> {
        let mut bytes = Vec::new();
        GzEncoder::new(content, Compression::fast()).read_to_end(&mut bytes).unwrap();
        message(COMPRESSED, &bytes)
    }

    /// Reads a request that arrives three bytes at a time.
    async fn read(request: &[u8]) -> Result<Vec<u8>, Code> {
        let frames = request.chunks(3).map(|data| Ok(Frame::data(Bytes::copy_from_slice(data))));
        let body = DecompressedBody::new(StreamBody::new(tokio_stream::iter(frames)));
        body.collect().await.map(|all| all.to_bytes().to_vec()).map_err(|status| status.code())
    }

    #[tokio::test]
    async fn stream_may_mix_compressed_and_plain_messages() {
        let request = [compressed(b"one"), message(0, b"two"), compressed(b"")].concat();
        let expected = [message(0, b"one"), message(0, b"two"), message(0, b"")].concat();
        assert_eq!(read(&request).await, Ok(expected));
    }

    #[test]
    fn other_tasks_run_between_two_messages() {
        let frame = Frame::data(Bytes::from(compressed(b"one").repeat(2)));
        let mut body = DecompressedBody::new(StreamBody::new(tokio_stream::once(Ok(frame))));
        let mut context = Context::from_waker(std::task::Waker::noop());
        let polls = [(); 3].map(|()| Pin::new(&mut body).poll_frame(&mut context).is_ready());
        assert_eq!(polls, [true, false, true]);
    }

    #[tokio::test]
    async fn oversized_or_damaged_message_is_rejected() {
        assert_eq!(read(&compressed(&vec![0; MESSAGE_LIMIT + 1])).await, Err(Code::OutOfRange));
        assert_eq!(read(&[COMPRESSED, 255, 255, 255, 255]).await, Err(Code::OutOfRange));
        assert_eq!(read(&message(COMPRESSED, b"not gzip")).await, Err(Code::Internal));
        assert_eq!(read(&compressed(b"one")[..10]).await, Err(Code::Internal));
    }
}
