//! The server: runs the endpoint, enforces the limits, and publishes its view.

mod admission;

use std::collections::{BTreeMap, VecDeque};
use std::net::{SocketAddr, UdpSocket};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::Context as _;
use chassis::escape;
use chassis::server::UserCheck;
use chassis::telemetry::log_limit::LogLimit;
use chassis::telemetry::{Metric, Requests, ServedRequest};
use chassis::{Events, NetworkFaults};
use serde::{Deserialize, Serialize};
use transfer_protocol::{self as protocol, Notification, Request};

use self::admission::Listing;
use crate::connection::Connection;
use crate::content::Content;
use crate::endpoint::{Endpoint, Waker};
use crate::files::RootDirectory;
use crate::partial::{ResumeLimit, trim};
use crate::socket::Faults;
use crate::wire::{self, Side};

/// How often observers see progress, and the disk is checked.
const VIEW_INTERVAL: Duration = Duration::from_millis(50);
/// The number of finished transfers in the view.
const MAX_RECENT: usize = 5;
/// How long until partial files are next trimmed, after an interruption and otherwise.
const TRIM_SOON: Duration = Duration::from_millis(500);
const TRIM_INTERVAL: Duration = Duration::from_secs(60 * 60);
/// An upper bound on how many bytes a transfer writes between two disk checks.
const WRITE_AHEAD: u64 = 256 << 20;

/// The counters at `/metrics`.
pub(crate) const COUNTERS: [Metric<Handle>; 5] = [
    ("ensemble.transfer.stored", "Files and bundles that were stored", |handle| {
        handle.view().stored
    }),
    ("ensemble.transfer.sent", "Files, bundles and lists that were sent", |handle| {
        handle.view().sent
    }),
    ("ensemble.transfer.failed", "Transfers that failed", |handle| handle.view().failed),
    ("ensemble.transfer.rejected", "Requests that were rejected", |handle| handle.view().rejected),
    ("ensemble.transfer.dropped", "Invalid datagrams", |handle| handle.view().dropped),
];

#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    /// The maximum number of concurrent transfers.
    pub(crate) sessions: usize,
    /// The maximum size of a file, in bytes.
    pub(crate) size: u64,
    /// The maximum rate of a transfer, in bytes per second.
    pub(crate) rate: Option<u64>,
    /// Bytes of the disk that stay free.
    pub(crate) reserve: u64,
    pub(crate) resume: ResumeLimit,
}

/// The state that observers see.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct View {
    /// The UDP port.
    pub(crate) port: u16,
    /// The maximum number of concurrent transfers.
    pub limit: usize,
    /// Transfers since the start.
    pub started: u64,
    /// Completed uploads.
    pub stored: u64,
    /// Completed downloads.
    pub sent: u64,
    /// Transfers that have failed.
    pub failed: u64,
    /// Requests that started no transfer.
    rejected: u64,
    /// Datagrams that were malformed, had another key, or belonged to no transfer.
    dropped: u64,
    /// The running transfers.
    pub transfers: Vec<TransferView>,
    /// The last transfers that have ended.
    recent: VecDeque<TransferView>,
}

/// One transfer in the view of a server.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TransferView {
    id: String,
    name: String,
    peer: String,
    /// Whether the server receives the file.
    is_upload: bool,
    /// Whether it is a directory listing instead of a file.
    is_list: bool,
    /// `running`, `done`, or why it failed.
    state: String,
    #[serde(flatten)]
    progress: protocol::View,
}

/// Observes and stops a server that runs in another thread.
#[derive(Clone, Debug)]
pub(crate) struct Handle {
    view: Arc<Mutex<View>>,
    is_stopped: Arc<AtomicBool>,
    waker: Waker,
}

impl Handle {
    pub(crate) fn view(&self) -> View {
        self.view.lock().expect("not poisoned").clone()
    }

    /// Aborts all transfers at once. Their clients resume them when the server is back.
    pub(crate) fn stop(&self) {
        self.is_stopped.store(true, Ordering::Relaxed);
        self.waker.wake();
    }
}

pub(crate) struct Server {
    endpoint: Endpoint,
    address: SocketAddr,
    pub(crate) users: UserCheck,
    root: RootDirectory,
    limits: Limits,
    events: Events,
    requests: Requests,
    /// The duration and the span of each running transfer, by its local id.
    measurements: BTreeMap<u64, ServedRequest>,
    view: View,
    published_at: Duration,
    /// The connection id and time of the last stateless reset.
    last_reset_id: u64,
    last_reset_at: Duration,
    /// The bytes that are kept for `--resume`, and when to trim them next.
    kept_bytes: u64,
    trim_at: Duration,
    listing: Option<Listing>,
    handle: Handle,
}

impl Server {
    pub(crate) fn new(
        socket: UdpSocket,
        key: Option<String>,
        directory: &Path,
        limits: Limits,
        events: Events,
        requests: Requests,
    ) -> anyhow::Result<Self> {
        let address = socket.local_addr()?;
        let path = directory.display();
        let root = RootDirectory::open(directory)
            .with_context(|| format!("cannot store files in {path}; set TRANSFER_DIRECTORY"))?;
        chassis::telemetry::report_disk_space(directory);
        let endpoint = Endpoint::new(socket, key, Side::Server)?;
        let view = View { port: address.port(), limit: limits.sessions, ..View::default() };
        let handle = Handle {
            view: Arc::new(Mutex::new(view.clone())),
            is_stopped: Arc::default(),
            waker: endpoint.waker.clone(),
        };
        Ok(Self {
            endpoint,
            address,
            users: UserCheck::default(),
            root,
            limits,
            events,
            requests,
            measurements: BTreeMap::new(),
            view,
            published_at: Duration::ZERO,
            last_reset_id: 0,
            last_reset_at: Duration::ZERO,
            kept_bytes: 0,
            trim_at: Duration::ZERO,
            listing: None,
            handle,
        })
    }

    /// Passes every datagram through the injected faults.
    pub(crate) fn apply_faults(&mut self, network: NetworkFaults) {
        self.endpoint.shared.socket.faults = Some(Faults::new(move |flow| network.datagram(flow)));
    }

    pub(crate) fn handle(&self) -> Handle {
        self.handle.clone()
    }

    /// Serves until it is stopped.
    pub(crate) fn run(mut self) -> anyhow::Result<()> {
        let mut is_published = false;
        while !self.handle.is_stopped.load(Ordering::Relaxed) {
            let is_idle = is_published && self.endpoint.connections.is_empty();
            let timeout = if is_idle { TRIM_SOON } else { VIEW_INTERVAL };
            self.endpoint.poll(timeout).context("using the UDP socket")?;
            for (local_id, notification) in std::mem::take(&mut self.endpoint.shared.notifications)
            {
                self.on_notification(local_id, notification);
            }
            for (peer, start) in std::mem::take(&mut self.endpoint.dropped) {
                let reason = match wire::sealed_id(&start) {
                    Some(_) => {
                        "it is a replay or was sealed with a different TRANSFER_KEY".to_owned()
                    }
                    None => format!(
                        "`{}` does not match `s | 0 | NAME | SIZE` or `d | NUMBER | BYTES`",
                        escape(&start)
                    ),
                };
                self.count_dropped(peer, &reason);
            }
            for incoming in std::mem::take(&mut self.endpoint.incoming) {
                self.admit(incoming);
            }
            self.admit_listing();
            is_published = self.published_at + VIEW_INTERVAL <= self.endpoint.now();
            if is_published {
                self.enforce_disk_limits();
                self.update_view();
            }
        }
        for request in self.measurements.into_values() {
            // This is not an error, because the client continues if the server comes back.
            request.fail("CANCELLED", "the server is shutting down");
        }
        Ok(())
    }

    fn count_dropped(&mut self, peer: SocketAddr, reason: &str) {
        self.view.dropped += 1;
        self.warn(&format!("dropped a datagram from {peer}: {reason}"));
    }

    /// Publishes a warning, but not so many that a flood of datagrams fills the log.
    fn warn(&self, warning: &str) {
        static LIMIT: LogLimit = LogLimit::new("problems with transfers");
        if LIMIT.admit() {
            self.events.publish(warning);
        }
    }

    /// Returns the file name to show to observers. A server with a key hides names, because
    /// observers need no key.
    fn label(&self, name: &str) -> String {
        match name {
            "" => "the list of files".to_owned(),
            _ if self.endpoint.shared.key.is_some() => "a file".to_owned(),
            _ => escape(name.as_bytes()),
        }
    }

    /// Returns the reason for a failure as observers see it. It may begin with the name of a file
    /// in a directory, which a server with a key hides.
    fn public_reason(&self, reason: &str) -> String {
        let without_name = reason.rsplit_once(": ").filter(|_| self.endpoint.shared.key.is_some());
        escape(without_name.map_or(reason, |(_, cause)| cause).as_bytes())
    }

    /// Limits the files that are kept for `--resume`, and keeps the disk reserve free. No space is
    /// reserved for a transfer in advance, or one client could claim the whole disk without sending
    /// a byte.
    fn enforce_disk_limits(&mut self) {
        if self.trim_at <= self.endpoint.now() {
            self.trim(self.limits.resume);
        }
        let missing = |(local_id, connection): (&u64, &Connection)| {
            let is_arriving = connection.is_address_validated
                && matches!(connection.content, Content::Partial(_));
            let view = is_arriving.then(|| connection.transfer.view())?;
            Some((view.size - view.done, *local_id))
        };
        let Some((max_missing @ 1.., local_id)) =
            self.endpoint.connections.iter().filter_map(missing).max()
        else {
            return;
        };
        let Ok(free) = self.root.free() else { return };
        if self.kept_bytes > 0
            && free < self.limits.reserve.saturating_add(max_missing.min(WRITE_AHEAD))
        {
            self.trim(ResumeLimit { files: 0, bytes: 0 });
        } else if free < self.limits.reserve {
            let reason = "the server's disk is full, apart from TRANSFER_RESERVE_MIB";
            self.endpoint.request(local_id, Request::Fail(reason.to_owned()));
        }
    }

    fn trim(&mut self, limit: ResumeLimit) {
        self.trim_at = self.endpoint.now() + TRIM_INTERVAL;
        self.kept_bytes = trim(&self.root, limit).unwrap_or_else(|error| {
            self.warn(&format!("cannot delete the files of interrupted transfers: {error}"));
            0
        });
    }

    /// Removes a transfer. It counts as failed unless it is done.
    fn remove(&mut self, local_id: u64) {
        let Some(connection) = self.endpoint.connections.remove(&local_id) else { return };
        self.view.failed += u64::from(!connection.is_done);
        if let Some(request) = self.measurements.remove(&local_id) {
            request.fail("ABORTED", "the server removed the transfer before it was done");
        }
        let is_kept = matches!(&connection.content, Content::Partial(partial) if partial.is_kept());
        if is_kept || self.kept_bytes > 0 {
            self.trim_at = self.trim_at.min(self.endpoint.now() + TRIM_SOON);
        }
    }

    fn on_notification(&mut self, local_id: u64, notification: Notification) {
        let Some(connection) = self.endpoint.connections.get_mut(&local_id) else { return };
        let failure = match notification {
            Notification::Store => return self.endpoint.store(local_id),
            Notification::Closed => return self.remove(local_id),
            Notification::Discard => return connection.discard(),
            Notification::Ignored(reason) => {
                let peer = connection.peer.address;
                return self.warn(&format!("ignored a datagram from {peer}: {reason}"));
            }
            Notification::Found(_) | Notification::ChangePort => return,
            Notification::Done => {
                connection.is_done = true;
                None
            }
            Notification::Failed(reason) => Some(self.public_reason(&reason)),
        };
        let connection = &self.endpoint.connections[&local_id];
        let state = failure.clone().unwrap_or_else(|| "done".to_owned());
        let view = TransferView { state, ..self.transfer_view(connection) };
        let name = &view.name;
        let peer = &view.peer;
        let request = self.measurements.remove(&local_id);
        let _entered = request.as_ref().map(|request| request.span().entered());
        let status = if connection.has_failed_locally { "INTERNAL" } else { "ABORTED" };
        match (request, &failure) {
            (Some(request), None) => request.succeed(),
            (Some(request), Some(reason)) => request.fail(status, reason),
            (None, _) => (),
        }
        match failure {
            None if view.is_upload => {
                self.view.stored += 1;
                let resumed = match view.progress.resumed_from {
                    0 => "",
                    from if from == view.progress.size => ", which had already arrived",
                    _ => ", after resuming it",
                };
                self.events.publish_frequent(format_args!("stored {name} from {peer}{resumed}"));
            }
            None => {
                self.view.sent += 1;
                self.events.publish_frequent(format_args!("sent {name} to {peer}"));
            }
            Some(reason) => {
                let protocol::View { done, size, .. } = view.progress;
                self.warn(&format!(
                    "failed to transfer {name} with {peer} after {done} of {size} bytes: {reason}"
                ));
                self.remove(local_id);
            }
        }
        if !view.is_list {
            self.view.recent.push_front(view);
            self.view.recent.truncate(MAX_RECENT);
        }
        self.publish();
    }

    fn update_view(&mut self) {
        self.published_at = self.endpoint.now();
        for connection in self.endpoint.connections.values_mut() {
            connection.progress_at(self.published_at);
        }
        self.publish();
    }

    fn publish(&mut self) {
        let running = self.endpoint.connections.values().filter(|connection| !connection.is_done);
        self.view.transfers = running.map(|connection| self.transfer_view(connection)).collect();
        self.view.clone_into(&mut self.handle.view.lock().expect("not poisoned"));
    }

    fn transfer_view(&self, connection: &Connection) -> TransferView {
        TransferView {
            // A hash, because with the connection id itself an observer could join the transfer.
            id: blake3::hash(&connection.local_id.to_le_bytes()).to_hex()[..16].to_owned(),
            name: self.label(&connection.name),
            peer: connection.peer.address.to_string(),
            is_upload: !matches!(connection.content, Content::Source(_) | Content::List(..)),
            is_list: matches!(connection.content, Content::List(..)),
            state: "running".to_owned(),
            progress: connection.transfer.view(),
        }
    }
}
