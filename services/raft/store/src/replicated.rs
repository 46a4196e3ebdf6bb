//! The generic types of `raft-protocol`, with the store as their state machine.

use std::time::Duration;

use protocol::{Input, Outbox, Protocol as _};

use crate::{Counts, Store};

/// A server that replicates the store.
pub type Raft = raft_protocol::Raft<Store>;
/// A request of a local caller.
pub type Request = raft_protocol::Request<Store>;
/// A response to a local caller, or an event for the host process.
pub type Notification = raft_protocol::Notification<Store>;
/// The observable state of a server.
pub type View = raft_protocol::View<Counts>;
/// A message between members.
pub type Message = raft_protocol::Message<Store>;
/// The arguments of the `AppendEntries` RPC.
pub type AppendEntries = raft_protocol::AppendEntries<Store>;
/// The arguments of the `InstallSnapshot` RPC.
pub type InstallSnapshot = raft_protocol::InstallSnapshot<Store>;
/// A change of the durable state.
pub type Record = raft_protocol::Record<Store>;
/// One entry of the log.
pub type Entry = raft_protocol::Entry<Store>;
/// The content of an entry.
pub type Payload = raft_protocol::Payload<Store>;
/// The state of a server after applying an entry.
pub type Snapshot = raft_protocol::Snapshot<Store>;
/// A chunk of a snapshot.
pub type SnapshotChunk = raft_protocol::SnapshotChunk<Store>;

/// Compiles Raft for the store once, in this crate. In the default build, the other crates
/// reuse that code, because `step` is never inlined.
#[used]
static STEP: fn(&mut Raft, Duration, Input<Raft>, &mut Outbox<Raft>) = Raft::step;
