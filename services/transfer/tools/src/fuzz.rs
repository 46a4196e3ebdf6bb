//! Fuzz targets for both protocols. Each part of an input is a datagram. The first datagram opens a
//! transfer, and the rest are delivered to both the client and the server of that transfer.

use std::collections::BTreeMap;
use std::time::Duration;

use fuzzing::{FuzzTarget, parts};
use protocol::{Effect, Input, NodeId, Outbox, Protocol as _};
use transfer::wire::{self, Cipher, Side};
use transfer_protocol::{
    Action, Attributes, ClientHello, Message, Notification, Record, Request, ServerHello, Transfer,
    compat,
};

const PEER: NodeId = NodeId(0);
const CONNECTION_ID: u64 = 1;
/// The size of the file that a sender has.
const FILE_BYTES: u64 = 30_000;
/// The time between two datagrams.
const INTERVAL: Duration = Duration::from_millis(200);

/// The fuzz targets of the file transfer.
pub(crate) const FUZZ_TARGETS: &[FuzzTarget] = &[
    FuzzTarget::new("transfer-window", window),
    FuzzTarget::new("transfer-stop-and-wait", stop_and_wait),
];

fn window(input: &[u8]) -> Option<()> {
    let mut cipher = Cipher::new("key", CONNECTION_ID, Side::Server);
    assert!(cipher.open(&mut input.to_vec()).is_none(), "a forged datagram is rejected");
    let datagrams = parts(input);
    let first = wire::decode(datagrams[0], 0)?;
    let Message::ClientHello(hello) = first.message else { return None };
    let (size, action) = match hello.action {
        Action::Put { size, .. } => (size, put()),
        Action::Get { .. } => (FILE_BYTES, hello.action.clone()),
    };
    let attributes = Attributes::default();
    let rate_limit = hello.rate_limit;
    let reply = ServerHello { connection_id: CONNECTION_ID, size, attributes, from: 0, rate_limit };
    drive(Transfer::server(PEER, first.id, &hello, reply), &datagrams);
    drive(client(action), &datagrams);
    Some(())
}

fn stop_and_wait(input: &[u8]) -> Option<()> {
    let datagrams = parts(input);
    let start = compat::Message::parse(datagrams[0])?;
    drive(Transfer::compat_server(PEER, start, Some(1_000))?, &datagrams);
    // A client falls back after some time without a response.
    drive(client(put()), &[&[&[][..]; 8], &datagrams[..]].concat());
    Some(())
}

fn put() -> Action {
    let attributes = Attributes::default();
    Action::Put { name: "file".into(), size: FILE_BYTES, attributes, resume: false, compare: false }
}

fn client(action: Action) -> Transfer {
    let hello = ClientHello { action, overhead: wire::DATA_HEADER as u64, rate_limit: None };
    Transfer::client(PEER, CONNECTION_ID, hello, true, Duration::from_secs(10))
}

/// Acts as the driver, and checks that each read and write stays within its file and its datagram.
fn drive(mut transfer: Transfer, datagrams: &[&[u8]]) {
    let mut timers = BTreeMap::new();
    let mut out = Outbox::default();
    let mut inputs = vec![Input::Request(Request::Hashed("hash".into())), Input::Start];
    for (now, datagram) in (0..).map(|number| INTERVAL * number).zip(datagrams) {
        inputs.splice(..0, wire::decode(datagram, 0).map(|packet| Input::Message(PEER, packet)));
        inputs.extend(
            timers.extract_if(.., |_, due| *due <= now).map(|(timer, _)| Input::Timeout(timer)),
        );
        while let Some(input) = inputs.pop() {
            transfer.step(now, input, &mut out);
            for effect in out.drain() {
                match effect {
                    Effect::Arm(timer, after) => drop(timers.insert(timer, now + after)),
                    Effect::Disarm(timer) => drop(timers.remove(&timer)),
                    Effect::Persist(Record::Write { offset, chunk }) => {
                        assert!(chunk.start + chunk.length <= datagram.len() as u64);
                        assert!(offset + chunk.length <= transfer.view().size);
                    }
                    Effect::Send(_, packet) => {
                        if let Message::Data { chunk, .. }
                        | Message::Compat(compat::Message::Data { chunk, .. }) = packet.message
                        {
                            assert!(chunk.start + chunk.length <= FILE_BYTES);
                        }
                    }
                    Effect::Notify(Notification::Found(_)) => {
                        inputs.push(Input::Request(Request::Resume(0)));
                    }
                    Effect::Notify(Notification::Store) => {
                        inputs.push(Input::Request(Request::Stored));
                    }
                    Effect::Notify(Notification::Failed(_) | Notification::Closed) => return,
                    Effect::Notify(_) | Effect::Write(_) | Effect::Persist(Record::Progress(_)) => {
                    }
                }
            }
        }
    }
}
