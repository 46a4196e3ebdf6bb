//! Sends and receives a file, or a directory as one transfer for each of its entries.
//!
//! A directory is created before its entries, so that they are never more readable than at the
//! source. It gets its modification time after them, because each of them changes that time.

use std::fs::File;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, anyhow, bail, ensure};
use command::bytes::shown;
use transfer_protocol::{Action, Attributes, View, Welcome};

use super::{Client, Summary, Watch, read_list, receive_list};
use crate::end::Content;
use crate::files::{Folder, Kind, attributes, check_name, list, open_regular};
use crate::partial::{Overwrite, Partial, ResumeLimit, Target, trim};

/// A user's directory keeps so much of interrupted transfers.
const RESUME_LIMIT: ResumeLimit = ResumeLimit { files: 16, bytes: 64 << 30 };

/// The options of [`Client::get`].
#[derive(Clone, Copy, Debug, Default)]
pub struct GetOptions {
    /// Continues an earlier transfer.
    pub resume: bool,
    /// Replaces a local file that has other bytes.
    pub force: bool,
}

/// One transfer of a directory that is sent, with its name at the server.
enum Step {
    File(PathBuf, String),
    Directory(Attributes, String),
}

/// A [`Client::get`] that is running.
struct Download<'a> {
    client: &'a Client,
    folder: Folder,
    options: GetOptions,
    watch: Watch<'a>,
    summary: Summary,
}

impl Client {
    /// Sends what is at a path. Links inside a directory are not followed, but reported as skipped.
    ///
    /// # Errors
    ///
    /// As for [`Self::put`]. The files before the one that fails are stored.
    pub fn put_path(
        &self,
        path: &Path,
        name: &str,
        resume: bool,
        watch: Watch<'_>,
    ) -> anyhow::Result<Summary> {
        if !path.is_dir() {
            let file = File::open(path).with_context(|| path.display().to_string())?;
            return self.put(file, name, resume, watch);
        }
        // All steps first, because the server's directory may lie in this one.
        let (mut steps, mut all) = (Vec::new(), Summary::default());
        walk(path, name, &mut steps, &mut all)?;
        let (size, mut sent) = (all.bytes, 0);
        for step in steps {
            let watch = &mut |view: &View| {
                watch(&View { size, done: size.min(sent + view.done), ..view.clone() })
            };
            ensure!(watch(&View::default()), "interrupted");
            match step {
                Step::File(path, name) => {
                    let file = open_regular(&path).with_context(|| path.display().to_string())?;
                    let summary = self.put(file, &name, resume, watch)?;
                    all.is_unverified |= summary.is_unverified;
                    sent += summary.bytes;
                }
                Step::Directory(attributes, name) => {
                    let action = Action::Put { name, size: 0, attributes, resume: false };
                    let receive = &mut |_: &Welcome| bail!("the server sends a file");
                    self.run(action, Content::List(tempfile::tempfile()?, 0), watch, receive)?;
                }
            }
        }
        Ok(Summary { bytes: sent, ..all })
    }

    /// Receives a file or a directory into a directory, under the last part of its name.
    ///
    /// # Errors
    ///
    /// The server does not answer or has no such file, the file changes meanwhile or cannot be
    /// written, or a different one is already there.
    pub fn get(
        &self,
        name: &str,
        into: &Path,
        options: GetOptions,
        watch: Watch<'_>,
    ) -> anyhow::Result<Summary> {
        check(name)?;
        let folder = Folder::open(into).with_context(|| into.display().to_string())?;
        let mut download =
            Download { client: self, folder, options, watch, summary: Summary::default() };
        let received = download.receive(name, name.rsplit('/').next().unwrap_or(name));
        // A directory that cannot be listed can still receive files.
        let _ = trim(&download.folder, RESUME_LIMIT);
        received.map(|()| download.summary)
    }
}

fn check(name: &str) -> anyhow::Result<()> {
    check_name(name).map_err(|reason| anyhow!("`{}`: {reason}", shown(name.as_bytes())))
}

/// Adds the steps that send a directory, and counts its files.
fn walk(path: &Path, name: &str, steps: &mut Vec<Step>, all: &mut Summary) -> anyhow::Result<()> {
    check(name)?;
    let context = || path.display().to_string();
    let attributes = attributes(&path.metadata().with_context(context)?);
    steps.push(Step::Directory(attributes, name.to_owned()));
    for entry in list(path).with_context(context)? {
        let (path, name) = (path.join(&entry.name), format!("{name}/{}", entry.name));
        match entry.kind {
            Kind::File => {
                check(&name)?;
                (all.files, all.bytes) = (all.files + 1, all.bytes + entry.size);
                steps.push(Step::File(path, name));
            }
            Kind::Directory => walk(&path, &name, steps, all)?,
            Kind::Other => all.skipped.push(shown(name.as_bytes())),
        }
    }
    steps.push(Step::Directory(attributes, name.to_owned()));
    Ok(())
}

impl Download<'_> {
    /// Receives what the server has as `name`, and stores it as `local`.
    fn receive(&mut self, name: &str, local: &str) -> anyhow::Result<()> {
        let Self { client, folder, options, watch, summary } = self;
        let overwrite = if options.force { Overwrite::Forced } else { Overwrite::Never };
        let mut found = None;
        let receive = &mut |welcome: &Welcome| {
            let (folder, name, size) = (folder.clone(), local.to_owned(), welcome.size);
            let attributes = Some(welcome.attributes);
            let target = Target { folder, name, size, attributes, overwrite };
            let is_repeated = found.replace(target.clone()).is_some();
            let mut partial = Partial::new(target)?;
            if welcome.attributes.is_directory {
                return receive_list(welcome);
            }
            let progress = if options.resume || is_repeated { partial.resume() } else { 0 };
            let free = partial.target.folder.free()?;
            ensure!(size - progress <= free, "{size} bytes; the disk has room for {free}");
            Ok((Content::Partial(partial), progress))
        };
        let before = summary.bytes;
        let watch = &mut |view: &View| {
            let (size, done) = (before.saturating_add(view.size), before + view.done);
            watch(&View { size, done, ..view.clone() })
        };
        ensure!(watch(&View::default()), "interrupted");
        let end =
            client.run(Action::Get { name: name.to_owned() }, Content::None, watch, receive)?;
        let target = found.context("the server sent no file")?;
        if !target.attributes.is_some_and(|attributes| attributes.is_directory) {
            (summary.files, summary.bytes) = (summary.files + 1, before + target.size);
            return Ok(());
        }
        let entries = read_list(&end.content)?;
        drop(end);
        let create = || Partial::new(target.clone()).and_then(Partial::store);
        create().with_context(|| name.to_owned())?;
        for entry in entries {
            let (name, local) =
                (format!("{name}/{}", entry.name), format!("{local}/{}", entry.name));
            if entry.kind == Kind::Other {
                self.summary.skipped.push(shown(name.as_bytes()));
                continue;
            }
            // The server chooses these names.
            check(&name)?;
            self.receive(&name, &local)?;
        }
        create().with_context(|| name.to_owned())
    }
}
