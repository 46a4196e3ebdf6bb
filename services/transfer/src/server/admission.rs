//! Decides whether a request starts a transfer, so that no client can keep the others out.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Write as _};
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::mpsc::{self, TryRecvError};
use std::thread;
use std::time::Duration;

use transfer_protocol::{Action, Attributes, Greeting, Message, Transfer, Welcome, document};

use super::Server;
use crate::end::{Content, End};
use crate::endpoint::{PEER, Stranger};
use crate::files::{attributes, list, open_regular};
use crate::partial::{Overwrite, Partial, Target};
use crate::source::Source;

/// The pause between two messages that a transfer is unknown.
const UNKNOWN_INTERVAL: Duration = Duration::from_millis(20);
/// A transfer without progress for so long gives way to another one.
const STALL_TIMEOUT: Duration = Duration::from_secs(5);

/// A directory that a thread reads, because a large one would stop all transfers.
pub(super) struct Listing {
    stranger: Stranger,
    attributes: Attributes,
    result: mpsc::Receiver<io::Result<(File, u64)>>,
}

/// Why a transfer gives way when the server is full. The last reason comes first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Eviction {
    /// Its host has at least two transfers more than the host that asks.
    Unfair,
    Stalled,
    /// Its greeting may have a forged address.
    Unconfirmed,
    Done,
}

impl Server {
    /// Starts a transfer, or says why not.
    pub(super) fn admit(&mut self, stranger: Stranger) {
        let peer = stranger.peer.address;
        let started = match &stranger.packet.message {
            Message::Greet(_) | Message::Document(document::Message::Start { .. })
                if !stranger.is_trusted =>
            {
                let reason = "this server needs a key: set TRANSFER_KEY to the same text as there";
                Err(io::Error::other(reason))
            }
            Message::Greet(greeting) => self.greet(&stranger, greeting),
            Message::Document(start @ document::Message::Start { .. }) => {
                self.start_document(&stranger, start)
            }
            Message::Document(message) => {
                let reason = format!("`{}` follows no start message", message.header());
                return self.count_dropped(peer, &reason);
            }
            // A transfer from before a restart, or a ping.
            Message::Begin(_) | Message::Data { .. } | Message::Whole { .. } => {
                let (now, id) = (self.endpoint.now(), stranger.packet.id);
                if self.unknown.0 != id || self.unknown.1 + UNKNOWN_INTERVAL <= now {
                    self.unknown = (id, now);
                    self.endpoint.answer(&stranger, Message::Unknown);
                }
                return;
            }
            Message::Welcome(_)
            | Message::Ack { .. }
            | Message::Progress(_)
            | Message::Stored
            | Message::Refused(_)
            | Message::Interrupted
            | Message::Unknown => return,
        };
        if let Err(error) = started {
            self.refuse(&stranger, &error);
        }
    }

    fn refuse(&mut self, stranger: &Stranger, error: &io::Error) {
        self.view.refused += 1;
        let (message, peer) = (&stranger.packet.message, stranger.peer.address);
        self.warn(&format!("refused {} for {peer}: {error}", self.label(name(message))));
        // A client of the document may take any answer for an acknowledgement.
        if !matches!(message, Message::Document(_)) {
            self.endpoint.answer(stranger, Message::Refused(error.to_string()));
        }
    }

    fn greet(&mut self, stranger: &Stranger, greeting: &Greeting) -> io::Result<()> {
        match &greeting.action {
            &Action::Put { ref name, size, attributes, resume } => {
                let mut partial = self.receive(name, size, Some(attributes))?;
                let has_taken_over = resume && self.take_over(stranger, &partial.target);
                let from = if resume { partial.resume() } else { 0 };
                self.check_room(size - from)?;
                let content = Content::Partial(partial);
                let end = self.welcome(stranger, content, size, attributes, from)?;
                end.has_taken_over = has_taken_over;
            }
            Action::Get { name } => match self.folder.find(name)? {
                (_, None) => {
                    let reason = "no such file; `ensemble transfer list` shows what there is";
                    return Err(io::Error::other(reason));
                }
                (path, Some(found)) if found.is_dir() => {
                    self.start_listing(stranger, path, attributes(&found));
                }
                (path, Some(_)) => {
                    let source = Source::new(open_regular(&path)?)?;
                    let (size, attributes) = (source.size(), attributes(&source.metadata));
                    self.welcome(stranger, Content::Source(source), size, attributes, 0)?;
                }
            },
        }
        Ok(())
    }

    /// Agrees to a greeting.
    fn welcome(
        &mut self,
        stranger: &Stranger,
        content: Content,
        size: u64,
        attributes: Attributes,
        from: u64,
    ) -> io::Result<&mut End> {
        let Message::Greet(greeting) = &stranger.packet.message else {
            unreachable!("only a greeting is welcomed");
        };
        let session = chassis::seed();
        let limit = greeting.limit.into_iter().chain(self.limits.rate).min();
        let welcome = Welcome { session, size, attributes, from, limit };
        let transfer = Transfer::server(PEER, stranger.packet.id, greeting, welcome);
        self.start(session, stranger, transfer, content)
    }

    fn start_document(&mut self, stranger: &Stranger, start: &document::Message) -> io::Result<()> {
        let document::Message::Start { name, size, .. } = start else { return Ok(()) };
        let mut ends = self.endpoint.ends.iter();
        match ends.find(|(_, end)| end.peer.address == stranger.peer.address) {
            // A client of ours sends both kinds of greeting to a server that is slow to answer.
            Some((_, end)) if !end.transfer.is_stop_and_wait() => return Ok(()),
            Some((&older, _)) => self.remove(older),
            None => (),
        }
        let content = Content::Partial(self.receive(name, *size, None)?);
        self.check_room(*size)?;
        let transfer = Transfer::document_server(PEER, start.clone(), self.limits.rate);
        self.start(chassis::seed(), stranger, transfer.expect("a start message"), content).map(drop)
    }

    fn start(
        &mut self,
        number: u64,
        stranger: &Stranger,
        transfer: Transfer,
        content: Content,
    ) -> io::Result<&mut End> {
        self.make_room(stranger.peer.address.ip())?;
        self.view.started += 1;
        let name = name(&stranger.packet.message).to_owned();
        self.endpoint.start(number, End::new(number, stranger.peer, name, transfer, content));
        Ok(self.endpoint.ends.get_mut(&number).expect("it was just added"))
    }

    /// Ends another transfer if the server is full.
    fn make_room(&mut self, host: IpAddr) -> io::Result<()> {
        let (now, limit) = (self.endpoint.now(), self.limits.sessions);
        if self.endpoint.ends.len() < limit {
            return Ok(());
        }
        let mut counts = BTreeMap::from([(host, 0)]);
        for end in self.endpoint.ends.values() {
            *counts.entry(end.peer.address.ip()).or_default() += 1;
        }
        let rank = |(number, end): (&u64, &mut End)| {
            let (count, progress_at) = (counts[&end.peer.address.ip()], end.progress_at(now));
            let reason = match end {
                End { is_done: true, .. } => Eviction::Done,
                End { is_confirmed: false, .. } => Eviction::Unconfirmed,
                _ if progress_at + STALL_TIMEOUT <= now => Eviction::Stalled,
                _ if count >= counts[&host] + 2 => Eviction::Unfair,
                _ => return None,
            };
            Some((reason, count, Reverse(progress_at), *number))
        };
        let Some((.., number)) = self.endpoint.ends.iter_mut().filter_map(rank).max() else {
            return Err(io::Error::other(format!(
                "{limit} transfers are running, which is the limit (TRANSFER_SESSIONS); try later"
            )));
        };
        self.remove(number);
        Ok(())
    }

    fn receive(
        &self,
        name: &str,
        size: u64,
        attributes: Option<Attributes>,
    ) -> io::Result<Partial> {
        let limit = self.limits.size;
        if size > limit {
            let reason = format!("{size} bytes; this server takes {limit} (TRANSFER_SIZE_MIB)");
            return Err(io::Error::other(reason));
        }
        let (folder, name, overwrite) = (self.folder.clone(), name.to_owned(), Overwrite::Regular);
        Partial::new(Target { folder, name, size, attributes, overwrite })
    }

    /// Files kept for `--resume` count as free space, because the server can delete them.
    fn check_room(&self, size: u64) -> io::Result<()> {
        let room = (self.folder.free()? + self.kept_bytes).saturating_sub(self.limits.reserve);
        if room < size {
            let reason = format!("{size} bytes; the disk of the server has room for {room}");
            return Err(io::Error::other(reason));
        }
        Ok(())
    }

    /// Ends older transfers of the file that a client resumes, because that client has probably
    /// left them. Two clients that both run take the file from each other only once.
    fn take_over(&mut self, stranger: &Stranger, target: &Target) -> bool {
        let now = self.endpoint.now();
        let older = self.endpoint.ends.iter_mut().filter_map(|(number, end)| {
            let is_same = matches!(&end.content, Content::Partial(Partial { target: other, .. })
                if (&other.name, other.attributes) == (&target.name, target.attributes));
            let is_protected = end.has_taken_over
                && end.is_confirmed
                && end.peer.address != stranger.peer.address
                && now < end.progress_at(now) + Duration::from_secs(1);
            (is_same && !is_protected).then_some(*number)
        });
        let older = older.collect::<Vec<_>>();
        older.iter().for_each(|number| self.remove(*number));
        !older.is_empty()
    }

    /// Reads one directory at a time. Other clients repeat their greetings.
    fn start_listing(&mut self, stranger: &Stranger, path: PathBuf, attributes: Attributes) {
        if self.listing.is_some() {
            return;
        }
        let (sender, result) = mpsc::sync_channel(1);
        let (folder, waker) = (self.folder.clone(), self.endpoint.waker.clone());
        let write = move || {
            let text = serde_json::to_vec(&list(&path)?)?;
            let mut file = tempfile::tempfile_in(&folder.0)?;
            file.write_all(&text).map(|()| (file, text.len() as u64))
        };
        thread::spawn(move || {
            // Fails only when the server has gone.
            let _ = sender.send(write());
            waker.wake();
        });
        self.listing = Some(Listing { stranger: stranger.clone(), attributes, result });
    }

    /// Starts to send the list of a directory, once it is written.
    pub(super) fn admit_listing(&mut self) {
        let Some(listing) = self.listing.take() else { return };
        let Listing { stranger, attributes, result } = &listing;
        let started = match result.try_recv() {
            Err(TryRecvError::Empty) => return self.listing = Some(listing),
            Err(TryRecvError::Disconnected) => return,
            Ok(written) => written.and_then(|(file, size)| {
                self.welcome(stranger, Content::List(file, size), size, *attributes, 0).map(drop)
            }),
        };
        if let Err(error) = started {
            self.refuse(stranger, &error);
        }
    }
}

/// The name of the file in the first message of a client.
fn name(message: &Message) -> &str {
    if let Message::Greet(Greeting { action, .. }) = message {
        let (Action::Put { name, .. } | Action::Get { name }) = action;
        return name;
    }
    if let Message::Document(document::Message::Start { name, .. }) = message { name } else { "" }
}
