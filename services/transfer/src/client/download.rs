//! Receives files and directories. For each page of a directory, the client compares the hashes
//! with its own files, and fetches the page again with the bytes of those that differ. A large file
//! is a transfer of its own.

use std::collections::BTreeSet;
use std::ops::Range;
use std::path::Path;

use anyhow::{Context as _, ensure};
use chassis::escape;
use transfer_protocol::{Action, Attributes, Page, ServerHello, View};

use super::{Client, OnProgress, Summary, check, receive_list};
use crate::bundle::{Line, unpack};
use crate::content::Content;
use crate::files::{Kind, RootDirectory};
use crate::partial::{self, Overwrite, Partial, ResumeLimit, Target, trim};
use crate::tree::{Item, is_before, join};

/// The limit on the interrupted transfers that are kept in a user's directory.
const RESUME_LIMIT: ResumeLimit = ResumeLimit { files: 16, bytes: 64 << 30 };

/// The options of [`Client::get`].
#[derive(Clone, Copy, Debug, Default)]
pub struct GetOptions {
    /// Continues an earlier transfer.
    pub resume: bool,
    /// Replaces a local file whose contents differ.
    pub force: bool,
}

/// The state of a running [`Client::get`].
struct Download<'a> {
    client: &'a Client,
    root: RootDirectory,
    /// The name of the file or directory at the server, and here.
    name: &'a str,
    local: &'a str,
    options: GetOptions,
    on_progress: OnProgress<'a>,
    summary: Summary,
}

impl Client {
    /// Receives a file or a directory into a directory, under the last part of its name. A file
    /// that is already there with the same hash isn't sent.
    ///
    /// # Errors
    ///
    /// The server does not respond or has no such file, the file changes meanwhile or cannot be
    /// written, or a different one is already there.
    pub fn get(
        &self,
        name: &str,
        into: &Path,
        options: GetOptions,
        on_progress: OnProgress<'_>,
    ) -> anyhow::Result<Summary> {
        check(name)?;
        let root = RootDirectory::open(into)
            .with_context(|| format!("using {} as a directory", into.display()))?;
        let local = name.rsplit('/').next().unwrap_or(name);
        let summary = Summary::default();
        let mut download =
            Download { client: self, root, name, local, options, on_progress, summary };
        let received = download.receive();
        // Errors are ignored, because a directory that cannot be listed can still receive files.
        let _ = trim(&download.root, RESUME_LIMIT);
        received.map(|()| download.summary)
    }
}

impl Download<'_> {
    fn receive(&mut self) -> anyhow::Result<()> {
        let Some(top) = self.receive_file("")? else { return Ok(()) };
        let is_new = self.root.find(self.local)?.1.is_none();
        let mut next = Some(String::new());
        while let Some(from) = next {
            next = self.receive_page(&top, &from, is_new)?;
            ensure!(next.as_ref().is_none_or(|next| is_before(&from, next)), "the pages repeat");
        }
        Ok(())
    }

    fn target(&self, name: &str, size: u64, attributes: Attributes) -> Target {
        Target {
            root: self.root.clone(),
            name: join(self.local, name),
            size,
            attributes: Some(attributes),
            overwrite: if self.options.force { Overwrite::Forced } else { Overwrite::Never },
            size_limit: u64::MAX,
        }
    }

    /// Reports the progress of the whole download, given that of the running transfer.
    fn report(&mut self, view: &View) -> bool {
        let size = self.summary.bytes.saturating_add(view.size);
        let done = self.summary.bytes + view.done;
        let resumed_from = self.summary.resumed_bytes + view.resumed_from;
        (self.on_progress)(&View { size, done, resumed_from, ..view.clone() })
    }

    /// Receives one entry in a transfer of its own. If it is a directory, returns it instead.
    fn receive_file(&mut self, name: &str) -> anyhow::Result<Option<Target>> {
        let Self { client, options, .. } = *self;
        let wanted = self.target(name, 0, Attributes::default());
        let mut found = None;
        let open_destination = &mut |server_hello: &ServerHello| {
            let ServerHello { size, attributes, .. } = *server_hello;
            let target = Target { size, attributes: Some(attributes), ..wanted.clone() };
            let is_restarted = found.replace(target.clone()).is_some();
            if attributes.is_directory {
                return receive_list(server_hello);
            }
            let mut partial = Partial::new(target)?;
            let resumed = if options.resume || is_restarted { partial.resume() } else { 0 };
            // After a restart, the comparison may just have failed.
            let progress = if resumed == 0 && !is_restarted { partial.compare() } else { resumed };
            let free = partial.target.root.free()?;
            ensure!(
                size - progress <= free,
                "the file has {size} bytes, but the disk only has room for {free}"
            );
            Ok((Content::Partial(partial), progress))
        };
        ensure!(self.report(&View::default()), "interrupted");
        let action = Action::Get { name: join(self.name, name), page: None };
        let connection =
            client.run(action, Content::None, &mut |view| self.report(view), open_destination)?;
        let target = found.context("the server did not send a file")?;
        if target.is_directory() {
            return Ok(Some(target));
        }
        self.summary.add(&Summary::of_file(&connection));
        Ok(None)
    }

    /// Receives the page that begins at a name, and returns the name at which the next one begins.
    fn receive_page(
        &mut self,
        top: &Target,
        from: &str,
        is_new: bool,
    ) -> anyhow::Result<Option<String>> {
        let (mut bundle, mut lines) =
            self.fetch(from, if is_new { 0..usize::MAX } else { 0..0 })?;
        let mut unchanged = BTreeSet::new();
        let mut wanted = Vec::new();
        for (position, line) in lines.iter().enumerate() {
            match line {
                Line::Listed(item, Some(hash)) if self.has(item, hash) => {
                    _ = unchanged.insert(item.name.clone())
                }
                Line::Listed(_, Some(_)) => wanted.push(position),
                Line::Listed(_, None) | Line::Enclosed(_) | Line::Next(_) => (),
            }
        }
        if let (Some(first), Some(last)) = (wanted.first(), wanted.last()) {
            (bundle, lines) = self.fetch(from, *first..last + 1)?;
        }
        unpack(bundle.as_slice(), top).with_context(|| self.name.to_owned())?;
        let mut directories = Vec::new();
        let mut has_single_files = false;
        let mut next = None;
        for line in lines {
            match &line {
                Line::Next(name) => next = Some(name.clone()),
                Line::Enclosed(item) => {
                    self.summary.count(item.size, unchanged.contains(&item.name))
                }
                Line::Listed(item, _) => match item.kind {
                    Kind::File if unchanged.contains(&item.name) => {
                        self.summary.count(item.size, true)
                    }
                    Kind::File => {
                        // These names come from the server, so they are not trusted.
                        check(&join(self.name, &item.name))?;
                        let directory = self.receive_file(&item.name)?;
                        ensure!(directory.is_none(), "{} has become a directory", item.name);
                        has_single_files = true;
                    }
                    Kind::Directory => line.write(&[], &mut directories)?,
                    Kind::Other => {
                        self.summary.skipped.push(escape(join(self.name, &item.name).as_bytes()))
                    }
                },
            }
        }
        // Those files have changed the times of their directories.
        if has_single_files {
            unpack(directories.as_slice(), top).with_context(|| self.name.to_owned())?;
        }
        Ok(next)
    }

    fn fetch(
        &mut self,
        from: &str,
        contents: Range<usize>,
    ) -> anyhow::Result<(Vec<u8>, Vec<Line>)> {
        let Self { client, name, .. } = *self;
        ensure!(self.report(&View::default()), "interrupted");
        let page = Page { from: from.to_owned(), contents };
        let (bundle, lines) = client.page(name, page, &mut |view| self.report(view))?;
        ensure!(!lines.is_empty(), "{name} was deleted while it was sent");
        Ok((bundle, lines))
    }

    /// Whether the local file is what the server would send.
    fn has(&self, item: &Item, hash: &str) -> bool {
        let file = self.target(&item.name, item.size, item.attributes).open_existing();
        let own = file.and_then(|file| partial::hash(&file, item.size).ok());
        own.is_some_and(|own| own.to_hex().as_str() == hash)
    }
}
