//! Admission control: decides whether a request starts a transfer, and which transfer is evicted
//! when the server is full, so that no client can lock the others out.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufWriter, ErrorKind, Write as _};
use std::net::{IpAddr, SocketAddr};
use std::sync::mpsc::{self, TryRecvError};
use std::thread;
use std::time::Duration;

use chassis::server::UserCheck;
use chassis::telemetry::{RequestRate, ServedRequest, Span};
use transfer_protocol::{Action, Attributes, ClientHello, Message, ServerHello, Transfer, compat};

use super::Server;
use crate::bundle::write_page;
use crate::connection::Connection;
use crate::content::Content;
use crate::endpoint::{Incoming, PEER};
use crate::files::{attributes, list, open_regular};
use crate::partial::{Overwrite, Partial, Target};
use crate::source::Source;
use crate::wire;

/// The minimum time between two stateless resets for one connection id.
const RESET_INTERVAL: Duration = Duration::from_millis(20);
/// A transfer without progress for this long may be evicted.
const STALL_TIMEOUT: Duration = Duration::from_secs(5);

/// A directory listing in progress. Another thread reads the directory, because a large one would
/// block all transfers.
pub(super) struct Listing {
    incoming: Incoming,
    attributes: Attributes,
    result: mpsc::Receiver<io::Result<(File, u64)>>,
}

/// Why a transfer is evicted when the server is full. Later variants are evicted first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Eviction {
    /// Its host has at least two more transfers than the requesting host.
    Unfair,
    Stalled,
    /// Its address is not validated, and may be spoofed.
    Unvalidated,
    Done,
}

impl Server {
    /// Starts a transfer, or rejects the request.
    pub(super) fn admit(&mut self, incoming: Incoming) {
        let peer = incoming.peer.address;
        let started = match &incoming.packet.message {
            Message::ClientHello(_) | Message::Compat(compat::Message::Start { .. })
                if !incoming.is_authenticated =>
            {
                let reason = "this server needs a key; set TRANSFER_KEY to match the server's";
                Err(io::Error::other(reason))
            }
            Message::ClientHello(_) | Message::Compat(compat::Message::Start { .. })
                if !self.users.admits_datagram(peer, self.address) =>
            {
                Err(io::Error::other(UserCheck::REFUSAL))
            }
            Message::ClientHello(client_hello) => self.on_client_hello(&incoming, client_hello),
            Message::Compat(start @ compat::Message::Start { .. }) => {
                self.start_compat(&incoming, start)
            }
            Message::Compat(message) => {
                let reason = format!("`{}` arrived without a start message", message.header());
                return self.count_dropped(peer, &reason);
            }
            // A transfer from before a restart, or a ping.
            Message::SendFrom(_) | Message::Data { .. } | Message::Fin { .. } => {
                let now = self.endpoint.now();
                let id = incoming.packet.id;
                if self.last_reset_id != id || self.last_reset_at + RESET_INTERVAL <= now {
                    self.last_reset_id = id;
                    self.last_reset_at = now;
                    self.endpoint.respond(&incoming, Message::StatelessReset);
                }
                return;
            }
            Message::ServerHello(_)
            | Message::Ack { .. }
            | Message::Progress(_)
            | Message::Stored
            | Message::ConnectionClose(_)
            | Message::Interrupted
            | Message::StatelessReset => return,
        };
        if let Err(error) = started {
            self.reject(&incoming, &error);
        }
    }

    /// Starts to measure the request in the first message of a client.
    fn measure(&self, incoming: &Incoming) -> ServedRequest {
        let method = if let Message::ClientHello(client_hello) = &incoming.packet.message {
            wire::method(&client_hello.action)
        } else {
            // A legacy client can only upload.
            "Put"
        };
        let parent = incoming.traceparent.as_deref().map(Span::from_text);
        self.requests.start(method).traced(parent.unwrap_or_default(), &RequestRate::default())
    }

    fn reject(&mut self, incoming: &Incoming, error: &io::Error) {
        self.view.rejected += 1;
        #[expect(clippy::wildcard_enum_match_arm, reason = "there are dozens of kinds")]
        let status = match error.kind() {
            _ if !incoming.is_authenticated => "UNAUTHENTICATED",
            ErrorKind::NotFound => "NOT_FOUND",
            ErrorKind::ResourceBusy => "UNAVAILABLE",
            ErrorKind::FileTooLarge => "RESOURCE_EXHAUSTED",
            // Our own checks of the request return `Other`, which the operating system never does.
            ErrorKind::Other | ErrorKind::InvalidFilename => "INVALID_ARGUMENT",
            _ => "INTERNAL",
        };
        let reason = self.public_reason(&error.to_string());
        self.measure(incoming).fail(status, &reason);
        let message = &incoming.packet.message;
        let peer = incoming.peer.address;
        self.warn(&format!("rejected {} for {peer}: {reason}", self.label(name(message))));
        // A legacy client may mistake any response for an acknowledgement.
        if !matches!(message, Message::Compat(_)) {
            self.endpoint.respond(incoming, Message::ConnectionClose(error.to_string()));
        }
    }

    fn on_client_hello(
        &mut self,
        incoming: &Incoming,
        client_hello: &ClientHello,
    ) -> io::Result<()> {
        match &client_hello.action {
            &Action::Put { ref name, size, attributes, resume, compare } => {
                let mut partial = self.new_partial(name, size, Some(attributes))?;
                let (replaced, resumed) = if resume {
                    (self.take_over(incoming.peer.address, &partial.target), partial.resume())
                } else {
                    (Vec::new(), 0)
                };
                let from = if resumed == 0 && compare { partial.compare() } else { resumed };
                // A bundle and its files are on the disk together.
                self.check_room(size - from + if attributes.is_directory { size } else { 0 })?;
                let content = Content::Partial(partial);
                self.accept(incoming, content, size, attributes, from)?.replaced_clients = replaced;
                if resumed > 0 {
                    let name = self.label(name);
                    let percent = 100.0 * from as f64 / size as f64;
                    self.warn(&format!("resumes {name}: {percent:.0} % of it is already on disk"));
                }
            }
            Action::Get { name, page: Some(page) } => {
                let (path, found) = self.root.find(name)?;
                // Without such a directory, the page is empty.
                let attributes = found.as_ref().map(attributes).unwrap_or_default();
                let page = page.clone();
                self.start_listing(incoming, attributes, move |file| {
                    if attributes.is_directory { write_page(&path, &page, file) } else { Ok(()) }
                });
            }
            Action::Get { name, page: None } => match self.root.find(name)? {
                (_, None) => {
                    let reason = "no such file; run `ensemble transfer list` to see the files";
                    return Err(io::Error::new(ErrorKind::NotFound, reason));
                }
                (path, Some(found)) if found.is_dir() => {
                    self.start_listing(incoming, attributes(&found), move |file| {
                        Ok(serde_json::to_writer(file, &list(&path)?)?)
                    });
                }
                (path, Some(_)) => {
                    let source = Source::new(open_regular(&path)?)?;
                    let size = source.size();
                    let attributes = attributes(&source.metadata);
                    self.accept(incoming, Content::Source(source), size, attributes, 0)?;
                }
            },
        }
        Ok(())
    }

    /// Accepts a `ClientHello`.
    fn accept(
        &mut self,
        incoming: &Incoming,
        content: Content,
        size: u64,
        attributes: Attributes,
        from: u64,
    ) -> io::Result<&mut Connection> {
        let Message::ClientHello(client_hello) = &incoming.packet.message else {
            unreachable!("only a ClientHello is accepted");
        };
        let connection_id = chassis::seed();
        let rate_limit = client_hello.rate_limit.into_iter().chain(self.limits.rate).min();
        let server_hello = ServerHello { connection_id, size, attributes, from, rate_limit };
        let transfer = Transfer::server(PEER, incoming.packet.id, client_hello, server_hello);
        self.start(connection_id, incoming, transfer, content)
    }

    fn start_compat(&mut self, incoming: &Incoming, start: &compat::Message) -> io::Result<()> {
        let compat::Message::Start { name, size, .. } = start else { return Ok(()) };
        let mut connections = self.endpoint.connections.iter();
        match connections.find(|(_, connection)| connection.peer.address == incoming.peer.address) {
            // The client sends both a `ClientHello` and a start message to a slow server.
            Some((_, connection)) if !connection.transfer.is_stop_and_wait() => return Ok(()),
            Some((&older, _)) => self.remove(older),
            None => (),
        }
        let content = Content::Partial(self.new_partial(name, *size, None)?);
        self.check_room(*size)?;
        let transfer = Transfer::compat_server(PEER, start.clone(), self.limits.rate);
        self.start(chassis::seed(), incoming, transfer.expect("a start message"), content).map(drop)
    }

    fn start(
        &mut self,
        local_id: u64,
        incoming: &Incoming,
        transfer: Transfer,
        content: Content,
    ) -> io::Result<&mut Connection> {
        self.make_room(incoming.peer.address.ip())?;
        self.view.started += 1;
        let request = self.measure(incoming);
        let _entered = request.span().entered();
        self.measurements.insert(local_id, request);
        let name = name(&incoming.packet.message).to_owned();
        let peer = incoming.peer.address;
        chassis::log_limited!(
            INFO,
            "transfers",
            "began a transfer of {} for {peer}",
            self.label(&name)
        );
        let mut connection = Connection::new(local_id, incoming.peer, name, transfer, content);
        // This first sample tells older handshakes from newer ones.
        connection.progress_at(self.endpoint.now());
        Ok(self.endpoint.start(connection))
    }

    /// Evicts another transfer if the server is full.
    fn make_room(&mut self, host: IpAddr) -> io::Result<()> {
        let now = self.endpoint.now();
        let limit = self.limits.sessions;
        if self.endpoint.connections.len() < limit {
            return Ok(());
        }
        let mut counts = BTreeMap::from([(host, 0)]);
        let mut handshakes = Vec::new();
        for (local_id, connection) in &mut self.endpoint.connections {
            *counts.entry(connection.peer.address.ip()).or_default() += 1;
            if !connection.is_address_validated {
                handshakes.push((connection.progress_at(now), *local_id));
            }
        }
        // The older half of the handshakes may finish. An evicted client tries again, so the
        // clients of a burst would otherwise evict each other forever.
        handshakes.sort_unstable();
        let newer = handshakes.split_off(handshakes.len().div_ceil(2));
        let rank = |(local_id, connection): (&u64, &mut Connection)| {
            let count = counts[&connection.peer.address.ip()];
            let progress_at = connection.progress_at(now);
            let reason = match connection {
                Connection { is_done: true, .. } => Eviction::Done,
                _ if newer.binary_search(&(progress_at, *local_id)).is_ok() => {
                    Eviction::Unvalidated
                }
                _ if progress_at + STALL_TIMEOUT <= now => Eviction::Stalled,
                _ if count >= counts[&host] + 2 => Eviction::Unfair,
                _ => return None,
            };
            Some((reason, count, Reverse(progress_at), *local_id))
        };
        let Some((.., local_id)) = self.endpoint.connections.iter_mut().filter_map(rank).max()
        else {
            let reason = format!("the server is full (TRANSFER_SESSIONS={limit}); try again later");
            return Err(io::Error::new(ErrorKind::ResourceBusy, reason));
        };
        self.remove(local_id);
        Ok(())
    }

    fn new_partial(
        &self,
        name: &str,
        size: u64,
        attributes: Option<Attributes>,
    ) -> io::Result<Partial> {
        let root = self.root.clone();
        let name = name.to_owned();
        let overwrite = Overwrite::Regular;
        let size_limit = self.limits.size;
        Partial::new(Target { root, name, size, attributes, overwrite, size_limit })
    }

    /// Files kept for `--resume` count as free space, because the server can delete them.
    fn check_room(&self, size: u64) -> io::Result<()> {
        let room = (self.root.free()? + self.kept_bytes).saturating_sub(self.limits.reserve);
        if room < size {
            let reason = format!(
                "the upload needs {size} bytes, but the server's disk only has room for {room}"
            );
            return Err(io::Error::new(ErrorKind::FileTooLarge, reason));
        }
        Ok(())
    }

    /// When a client resumes a file, removes older transfers of it, which that client has probably
    /// abandoned, and returns their clients. A replaced client that is still running repeats its
    /// handshake from the same address. We don't let it take the file back while its replacement is
    /// making progress, or the two would take turns forever.
    fn take_over(&mut self, client: SocketAddr, target: &Target) -> Vec<SocketAddr> {
        let now = self.endpoint.now();
        let mut older = Vec::new();
        let mut replaced = Vec::new();
        for (local_id, connection) in &mut self.endpoint.connections {
            if matches!(&connection.content, Content::Partial(other)
                if other.target.name == target.name && other.target.attributes == target.attributes)
            {
                if connection.replaced_clients.contains(&client)
                    && connection.is_address_validated
                    && now < connection.progress_at(now) + Duration::from_secs(1)
                {
                    return Vec::new();
                }
                older.push(*local_id);
                replaced.insert(0, connection.peer.address);
                replaced.extend(&connection.replaced_clients);
            }
        }
        older.into_iter().for_each(|local_id| self.remove(local_id));
        replaced.retain(|address| *address != client);
        replaced.truncate(self.limits.sessions);
        replaced
    }

    /// Reads one directory at a time. Other clients retransmit their `ClientHello`.
    fn start_listing(
        &mut self,
        incoming: &Incoming,
        attributes: Attributes,
        fill: impl FnOnce(&mut BufWriter<File>) -> io::Result<()> + Send + 'static,
    ) {
        if self.listing.is_some() {
            return;
        }
        let (sender, result) = mpsc::sync_channel(1);
        let root = self.root.clone();
        let waker = self.endpoint.waker.clone();
        let write = move || {
            let mut file = BufWriter::new(tempfile::tempfile_in(&root.0)?);
            fill(&mut file).and_then(|()| file.flush())?;
            let (file, _) = file.into_parts();
            file.metadata().map(|metadata| (file, metadata.len()))
        };
        thread::spawn(move || {
            // Fails only when the server has gone.
            let _ = sender.send(write());
            waker.wake();
        });
        self.listing = Some(Listing { incoming: incoming.clone(), attributes, result });
    }

    /// Starts to send the list of a directory, once it is written.
    pub(super) fn admit_listing(&mut self) {
        let Some(listing) = self.listing.take() else { return };
        let Listing { incoming, attributes, result } = &listing;
        let started = match result.try_recv() {
            Err(TryRecvError::Empty) => return self.listing = Some(listing),
            Err(TryRecvError::Disconnected) => return,
            Ok(written) => written.and_then(|(file, size)| {
                self.accept(incoming, Content::List(file, size), size, *attributes, 0).map(drop)
            }),
        };
        if let Err(error) = started {
            self.reject(incoming, &error);
        }
    }
}

/// The name of the file in the first message of a client.
fn name(message: &Message) -> &str {
    if let Message::ClientHello(ClientHello { action, .. }) = message {
        let (Action::Put { name, .. } | Action::Get { name, .. }) = action;
        return name;
    }
    if let Message::Compat(compat::Message::Start { name, .. }) = message { name } else { "" }
}
