//! Sends and receives files and directories. Each entry in a directory is a separate transfer.
//!
//! A directory is created before its entries, so that the entries are never more widely readable
//! than at the source. The directory's modification time is set last, because adding an entry
//! changes that time.

use std::fs::File;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail, ensure};
use chassis::escape;
use transfer_protocol::{Action, Attributes, ServerHello, View};

use super::{Client, OnProgress, Summary, check, read_list, receive_list};
use crate::content::Content;
use crate::files::{Kind, RootDirectory, attributes, list, open_regular};
use crate::partial::{Overwrite, Partial, ResumeLimit, Target, trim};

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

/// One transfer of a directory that is sent, with its name at the server.
enum Step {
    File(PathBuf, String),
    Directory(Attributes, String),
}

/// The state of a running [`Client::get`].
struct Download<'a> {
    client: &'a Client,
    root: RootDirectory,
    options: GetOptions,
    on_progress: OnProgress<'a>,
    summary: Summary,
}

impl Client {
    /// Sends a file or a directory. Links inside a directory are not followed, but reported as
    /// skipped.
    ///
    /// # Errors
    ///
    /// As for [`Self::put`]. The files before the one that fails are stored.
    pub fn put_path(
        &self,
        path: &Path,
        name: &str,
        resume: bool,
        on_progress: OnProgress<'_>,
    ) -> anyhow::Result<Summary> {
        if !path.is_dir() {
            let file = File::open(path).with_context(|| path.display().to_string())?;
            return self.put(file, name, resume, on_progress);
        }
        ensure!(!self.is_textbook, super::NOT_IN_TEXTBOOK);
        // All steps are listed first, because the server's directory may lie inside this one.
        let mut steps = Vec::new();
        let mut total = Summary::default();
        walk(path, name, &mut steps, &mut total)?;
        let size = total.bytes;
        let mut sent = 0;
        for step in steps {
            let on_progress = &mut |view: &View| {
                let resumed_from = total.resumed_bytes + view.resumed_from;
                let done = size.min(sent + view.done);
                on_progress(&View { size, done, resumed_from, ..view.clone() })
            };
            ensure!(on_progress(&View::default()), "interrupted");
            match step {
                Step::File(path, name) => {
                    let file = open_regular(&path).with_context(|| path.display().to_string())?;
                    let summary = self.put(file, &name, resume, on_progress)?;
                    total.is_unverified |= summary.is_unverified;
                    total.resumed_bytes += summary.resumed_bytes;
                    sent += summary.bytes;
                }
                Step::Directory(attributes, name) => {
                    let action = Action::Put { name, size: 0, attributes, resume: false };
                    let open_destination =
                        &mut |_: &ServerHello| bail!("the server tried to send a file");
                    self.run(action, Content::Memory(Vec::new()), on_progress, open_destination)?;
                }
            }
        }
        Ok(Summary { bytes: sent, ..total })
    }

    /// Receives a file or a directory into a directory, under the last part of its name.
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
        let root = RootDirectory::open(into).with_context(|| into.display().to_string())?;
        let mut download =
            Download { client: self, root, options, on_progress, summary: Summary::default() };
        let received = download.receive(name, name.rsplit('/').next().unwrap_or(name));
        // Errors are ignored, because a directory that cannot be listed can still receive files.
        let _ = trim(&download.root, RESUME_LIMIT);
        received.map(|()| download.summary)
    }
}

/// Adds the steps that send a directory, and counts its files.
fn walk(path: &Path, name: &str, steps: &mut Vec<Step>, total: &mut Summary) -> anyhow::Result<()> {
    check(name)?;
    let context = || path.display().to_string();
    let attributes = attributes(&path.metadata().with_context(context)?);
    steps.push(Step::Directory(attributes, name.to_owned()));
    for entry in list(path).with_context(context)? {
        let path = path.join(&entry.name);
        let name = format!("{name}/{}", entry.name);
        match entry.kind {
            Kind::File => {
                check(&name)?;
                total.files += 1;
                total.bytes += entry.size;
                steps.push(Step::File(path, name));
            }
            Kind::Directory => walk(&path, &name, steps, total)?,
            Kind::Other => total.skipped.push(escape(name.as_bytes())),
        }
    }
    steps.push(Step::Directory(attributes, name.to_owned()));
    Ok(())
}

impl Download<'_> {
    /// Receives what the server has as `name`, and stores it as `local`.
    fn receive(&mut self, name: &str, local: &str) -> anyhow::Result<()> {
        let Self { client, root, options, on_progress, summary } = self;
        let overwrite = if options.force { Overwrite::Forced } else { Overwrite::Never };
        let mut found = None;
        let open_destination = &mut |server_hello: &ServerHello| {
            let root = root.clone();
            let name = local.to_owned();
            let size = server_hello.size;
            let attributes = Some(server_hello.attributes);
            let target = Target { root, name, size, attributes, overwrite };
            let is_restarted = found.replace(target.clone()).is_some();
            let mut partial = Partial::new(target)?;
            if server_hello.attributes.is_directory {
                return receive_list(server_hello);
            }
            let progress = if options.resume || is_restarted { partial.resume() } else { 0 };
            let free = partial.target.root.free()?;
            ensure!(
                size - progress <= free,
                "the file has {size} bytes, but the disk only has room for {free}"
            );
            Ok((Content::Partial(partial), progress))
        };
        let before = summary.bytes;
        let on_progress = &mut |view: &View| {
            let size = before.saturating_add(view.size);
            let done = before + view.done;
            let resumed_from = summary.resumed_bytes + view.resumed_from;
            on_progress(&View { size, done, resumed_from, ..view.clone() })
        };
        ensure!(on_progress(&View::default()), "interrupted");
        let action = Action::Get { name: name.to_owned() };
        let connection = client.run(action, Content::None, on_progress, open_destination)?;
        let target = found.context("the server did not send a file")?;
        if !target.attributes.is_some_and(|attributes| attributes.is_directory) {
            summary.files += 1;
            summary.bytes = before + target.size;
            summary.resumed_bytes += connection.transfer.view().resumed_from;
            return Ok(());
        }
        let entries = read_list(&connection.content)?;
        drop(connection);
        let create = || Partial::new(target.clone()).and_then(Partial::store);
        create().with_context(|| name.to_owned())?;
        for entry in entries {
            let name = format!("{name}/{}", entry.name);
            let local = format!("{local}/{}", entry.name);
            if entry.kind == Kind::Other {
                self.summary.skipped.push(escape(name.as_bytes()));
                continue;
            }
            // These names come from the server, so they are not trusted.
            check(&name)?;
            self.receive(&name, &local)?;
        }
        create().with_context(|| name.to_owned())
    }
}
