//! Tests when a client falls back to stop-and-wait.

use std::time::Duration;

use protocol::{Effect, Input, NodeId, Outbox, Protocol as _};
use transfer_protocol::{
    Action, Attributes, ClientHello, Message, Packet, ServerHello, Timer, Transfer, compat,
};

const SERVER: NodeId = NodeId(1);
const CLIENT: NodeId = NodeId(2);

/// Returns the packets of a step.
fn step(transfer: &mut Transfer, input: Input<Transfer>) -> Vec<Packet> {
    let mut out = Outbox::default();
    transfer.step(Duration::ZERO, input, &mut out);
    let sent = out.drain().filter_map(|effect| {
        let Effect::Send(_, packet) = effect else { return None };
        Some(packet)
    });
    sent.collect()
}

/// Returns a client whose `ClientHello`s were lost, and the acknowledgment with which our server
/// responds to its first start message.
fn lose_hellos() -> (Transfer, Packet) {
    let attributes = Attributes::default();
    let action =
        Action::Put { name: "a".into(), size: 20_000, attributes, resume: false, compare: false };
    let hello = ClientHello { action, overhead: 30, rate_limit: None };
    let mut client = Transfer::client(SERVER, 7, hello, true, Duration::from_secs(5));
    step(&mut client, Input::Start);
    let sent = (0..10).flat_map(|_| step(&mut client, Input::Timeout(Timer::Retransmit)));
    let mut starts = sent.filter_map(|packet| {
        let Message::Compat(start) = packet.message else { return None };
        Some(start)
    });
    let start = starts.next().expect("the client tries stop-and-wait");
    let mut server = Transfer::compat_server(CLIENT, start, None).expect("it is a start message");
    (client, step(&mut server, Input::Start).remove(0))
}

#[test]
fn lost_hellos_do_not_make_our_server_a_legacy_server() {
    let (mut client, ack) = lose_hellos();
    assert_eq!(step(&mut client, Input::Message(SERVER, ack)), []);
    let attributes = Attributes::default();
    let hello =
        ServerHello { connection_id: 8, size: 20_000, attributes, from: 0, rate_limit: None };
    let packet = Packet { id: 7, message: Message::ServerHello(hello) };
    let sent = step(&mut client, Input::Message(SERVER, packet));
    assert!(matches!(sent[0].message, Message::Data { .. }), "{sent:?}");
}

#[test]
fn another_buffer_size_makes_the_client_fall_back() {
    let (mut client, mut ack) = lose_hellos();
    if let Message::Compat(compat::Message::Ack { buffer, .. }) = &mut ack.message {
        *buffer = Some(1_200);
    }
    step(&mut client, Input::Message(SERVER, ack));
    assert!(client.is_stop_and_wait());
}
