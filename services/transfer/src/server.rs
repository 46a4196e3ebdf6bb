//! The server: decides who may send and receive what, and shows what it does.

mod admission;

use std::collections::VecDeque;
use std::net::{SocketAddr, UdpSocket};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::Context as _;
use chassis::Events;
use chassis::telemetry::Metric;
use command::bytes::shown;
use serde::Serialize;
use transfer_protocol::{self as protocol, Notification, Request};

use self::admission::Listing;
use crate::end::{Content, End};
use crate::endpoint::{Endpoint, Waker};
use crate::files::Folder;
use crate::partial::{ResumeLimit, trim};
use crate::wire::{self, Side};

/// How often observers see progress, and the disk is checked.
const VIEW_INTERVAL: Duration = Duration::from_millis(50);
/// Finished transfers that observers see.
const RECENT_LIMIT: usize = 5;
/// The most warnings per second, so that a flood of datagrams does not fill the log.
const WARNING_LIMIT: u32 = 10;
/// The pause between two searches for partial files: after an interruption, and otherwise.
const TRIM_SOON: Duration = Duration::from_millis(500);
const TRIM_INTERVAL: Duration = Duration::from_secs(60 * 60);
/// Transfers write fewer bytes between two checks of the disk.
const WRITE_AHEAD: u64 = 256 << 20;

/// The counters at `/metrics`.
pub(crate) const COUNTERS: [Metric<Handle>; 5] = [
    ("ensemble.transfer.stored", "Files that were stored", |it| it.view().stored),
    ("ensemble.transfer.sent", "Files that were sent", |it| it.view().sent),
    ("ensemble.transfer.failed", "Transfers that failed", |it| it.view().failed),
    ("ensemble.transfer.refused", "Requests that were refused", |it| it.view().refused),
    ("ensemble.transfer.dropped", "Datagrams that made no sense", |it| it.view().dropped),
];

#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    /// Transfers at once.
    pub(crate) sessions: usize,
    /// Bytes of a file.
    pub(crate) size: u64,
    /// Bytes per second of a transfer.
    pub(crate) rate: Option<u64>,
    /// Bytes of the disk that stay free.
    pub(crate) reserve: u64,
    pub(crate) resume: ResumeLimit,
}

/// The state that observers see.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub(crate) struct View {
    /// The UDP port.
    pub(crate) port: u16,
    /// The most transfers at once.
    limit: usize,
    /// Transfers since the start.
    started: u64,
    stored: u64,
    sent: u64,
    failed: u64,
    /// Requests that started no transfer.
    refused: u64,
    /// Datagrams that were malformed, had another key, or belonged to no transfer.
    dropped: u64,
    /// Those that go on, and the last ones that have ended.
    transfers: Vec<TransferView>,
    recent: VecDeque<TransferView>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
struct TransferView {
    id: String,
    name: String,
    peer: String,
    /// Whether the server receives the file.
    arrives: bool,
    /// `running`, `done`, or why it failed.
    state: String,
    #[serde(flatten)]
    progress: protocol::View,
}

/// Shows and stops a server that runs in another thread.
#[derive(Clone, Debug)]
pub(crate) struct Handle {
    view: Arc<Mutex<View>>,
    is_stopped: Arc<AtomicBool>,
    waker: Waker,
}

impl Handle {
    pub(crate) fn view(&self) -> View {
        self.view.lock().expect("no holder panics").clone()
    }

    /// Ends all transfers at once. Their clients continue them when the server is back.
    pub(crate) fn stop(&self) {
        self.is_stopped.store(true, Ordering::Relaxed);
        self.waker.wake();
    }
}

pub(crate) struct Server {
    endpoint: Endpoint,
    folder: Folder,
    limits: Limits,
    events: Events,
    view: View,
    shown_at: Duration,
    unknown: (u64, Duration),
    /// The second in which warnings were last logged, and their number.
    warnings: (u64, u32),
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
        folder: &Path,
        limits: Limits,
        events: Events,
    ) -> anyhow::Result<Self> {
        let port = socket.local_addr()?.port();
        let path = folder.display();
        let folder = Folder::open(folder)
            .with_context(|| format!("{path}: cannot keep files here; set TRANSFER_DIRECTORY"))?;
        let endpoint = Endpoint::new(socket, key, Side::Server)?;
        let view = View { port, limit: limits.sessions, ..View::default() };
        let handle = Handle {
            view: Arc::new(Mutex::new(view.clone())),
            is_stopped: Arc::default(),
            waker: endpoint.waker.clone(),
        };
        Ok(Self {
            endpoint,
            folder,
            limits,
            events,
            view,
            shown_at: Duration::ZERO,
            unknown: (0, Duration::ZERO),
            warnings: (0, 0),
            kept_bytes: 0,
            trim_at: Duration::ZERO,
            listing: None,
            handle,
        })
    }

    pub(crate) fn handle(&self) -> Handle {
        self.handle.clone()
    }

    /// Serves until it is stopped.
    pub(crate) fn run(mut self) -> anyhow::Result<()> {
        let mut is_shown = false;
        while !self.handle.is_stopped.load(Ordering::Relaxed) {
            let is_idle = is_shown && self.endpoint.ends.is_empty();
            let patience = if is_idle { TRIM_SOON } else { VIEW_INTERVAL };
            self.endpoint.turn(patience).context("using the UDP socket")?;
            for (number, notification) in std::mem::take(&mut self.endpoint.shared.notifications) {
                self.handle_notice(number, notification);
            }
            for (peer, start) in std::mem::take(&mut self.endpoint.dropped) {
                let reason = match wire::sealed_id(&start) {
                    Some(_) => "it is repeated, or sealed with another TRANSFER_KEY".to_owned(),
                    None => format!("`{}` is not like `s | 0 | NAME | SIZE`", shown(&start)),
                };
                self.count_dropped(peer, &reason);
            }
            for stranger in std::mem::take(&mut self.endpoint.strangers) {
                self.admit(stranger);
            }
            self.admit_listing();
            is_shown = self.shown_at + VIEW_INTERVAL <= self.endpoint.now();
            if is_shown {
                self.guard_disk();
                self.show();
            }
        }
        Ok(())
    }

    fn count_dropped(&mut self, peer: SocketAddr, reason: &str) {
        self.view.dropped += 1;
        self.warn(&format!("dropped a datagram from {peer}: {reason}"));
    }

    fn warn(&mut self, warning: &str) {
        let second = self.endpoint.now().as_secs();
        let count = if self.warnings.0 == second { self.warnings.1 } else { 0 };
        if count < WARNING_LIMIT {
            self.warnings = (second, count + 1);
            self.events.tell(warning);
        }
    }

    /// A name for observers. They need no key, so a server with a key shows them none.
    fn label(&self, name: &str) -> String {
        match name {
            "" => "the list of files".to_owned(),
            _ if self.endpoint.shared.key.is_some() => "a file".to_owned(),
            _ => shown(name.as_bytes()),
        }
    }

    /// Limits what is kept for `--resume`, and keeps the reserve of the disk. Nothing is promised
    /// to a transfer in advance, or one client could claim the whole disk without sending a byte.
    fn guard_disk(&mut self) {
        if self.trim_at <= self.endpoint.now() {
            self.trim(self.limits.resume);
        }
        let missing = |(number, end): (&u64, &End)| {
            let is_arriving = end.is_confirmed && matches!(end.content, Content::Partial(_));
            let view = is_arriving.then(|| end.transfer.view())?;
            Some((view.size - view.done, *number))
        };
        let Some((most @ 1.., number)) = self.endpoint.ends.iter().filter_map(missing).max() else {
            return;
        };
        let Ok(free) = self.folder.free() else { return };
        if self.kept_bytes > 0 && free < self.limits.reserve.saturating_add(most.min(WRITE_AHEAD)) {
            self.trim(ResumeLimit { files: 0, bytes: 0 });
        } else if free < self.limits.reserve {
            let reason = "the disk of the server is full, except for TRANSFER_RESERVE_MIB";
            self.endpoint.request(number, Request::Fail(reason.to_owned()));
        }
    }

    fn trim(&mut self, limit: ResumeLimit) {
        self.trim_at = self.endpoint.now() + TRIM_INTERVAL;
        self.kept_bytes = trim(&self.folder, limit).unwrap_or_else(|error| {
            self.warn(&format!("cannot delete the files of interrupted transfers: {error}"));
            0
        });
    }

    /// Forgets a transfer. It has failed unless it is done.
    fn remove(&mut self, number: u64) {
        let Some(end) = self.endpoint.ends.remove(&number) else { return };
        self.view.failed += u64::from(!end.is_done);
        let is_kept = matches!(&end.content, Content::Partial(partial) if partial.is_kept());
        if is_kept || self.kept_bytes > 0 {
            self.trim_at = self.trim_at.min(self.endpoint.now() + TRIM_SOON);
        }
    }

    fn handle_notice(&mut self, number: u64, notification: Notification) {
        let Some(end) = self.endpoint.ends.get_mut(&number) else { return };
        let failure = match notification {
            Notification::Store => return self.endpoint.store(number),
            Notification::Closed => return self.remove(number),
            Notification::Discard => return end.discard(),
            Notification::Found(_) | Notification::ChangePort => return,
            Notification::Done => {
                end.is_done = true;
                None
            }
            Notification::Failed(reason) => Some(shown(reason.as_bytes())),
        };
        let end = &self.endpoint.ends[&number];
        let is_list = matches!(end.content, Content::List(..));
        let state = failure.clone().unwrap_or_else(|| "done".to_owned());
        let view = TransferView { state, ..self.transfer_view(number, end) };
        let (name, peer) = (&view.name, &view.peer);
        match failure {
            None if view.arrives => {
                self.view.stored += 1;
                self.events.tell(&format!("stored {name} from {peer}"));
            }
            None => {
                self.view.sent += 1;
                self.events.tell(&format!("sent {name} to {peer}"));
            }
            Some(reason) => {
                self.warn(&format!("failed {name} with {peer}: {reason}"));
                self.remove(number);
            }
        }
        if !is_list {
            self.view.recent.push_front(view);
            self.view.recent.truncate(RECENT_LIMIT);
        }
        self.publish();
    }

    fn show(&mut self) {
        self.shown_at = self.endpoint.now();
        for end in self.endpoint.ends.values_mut() {
            end.progress_at(self.shown_at);
        }
        self.publish();
    }

    fn publish(&mut self) {
        let ends = self.endpoint.ends.iter().filter(|(_, end)| !end.is_done);
        self.view.transfers = ends.map(|(number, end)| self.transfer_view(*number, end)).collect();
        self.view.clone_into(&mut self.handle.view.lock().expect("no holder panics"));
    }

    fn transfer_view(&self, number: u64, end: &End) -> TransferView {
        TransferView {
            // Not the session itself, with which an observer could join the transfer.
            id: blake3::hash(&number.to_le_bytes()).to_hex()[..16].to_owned(),
            name: self.label(&end.name),
            peer: end.peer.address.to_string(),
            arrives: !matches!(end.content, Content::Source(_) | Content::List(..)),
            state: "running".to_owned(),
            progress: end.transfer.view(),
        }
    }
}
