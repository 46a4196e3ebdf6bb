//! Sends a directory. The client compares the server's pages with its own files, sends the small
//! files that differ in bundles, and then each large file as a transfer of its own.
//!
//! A directory is created before its entries, so that the entries are never more widely readable
//! than at the source. It is sent again after them, because adding an entry changes its time.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::ops::ControlFlow;
use std::path::Path;

use anyhow::{Context as _, ensure};
use chassis::escape;
use transfer_protocol::{Action, Page, View};

use super::{Client, OnProgress, Summary, check, refuse};
use crate::bundle::{FULL_BUNDLE, Line, hash};
use crate::content::Content;
use crate::files::{Kind, open_regular};
use crate::tree::{Item, is_before, join, walk};

/// The state of a directory that is being sent.
struct Upload<'a> {
    client: &'a Client,
    top: &'a Path,
    name: &'a str,
    resume: bool,
    on_progress: OnProgress<'a>,
    /// The size of all files, and the files that are sent or in the next bundle.
    total_bytes: u64,
    summary: Summary,
    directories: BTreeMap<String, Item>,
    /// The server's entries in its latest page, with their hashes, and where the next page begins.
    page: BTreeMap<String, (Item, Option<String>)>,
    next_page: Option<String>,
    /// The next bundle, the size of its files, and the directories that it changes.
    bundle: Vec<u8>,
    bundled_bytes: u64,
    changed: BTreeSet<String>,
}

impl Client {
    /// Sends a file or a directory, except for files that the server has with the same hash, mode
    /// and time. Links inside a directory are not followed, but reported as skipped.
    ///
    /// # Errors
    ///
    /// As for [`Self::put`]. Some files of a directory may then be stored.
    pub fn put_path(
        &self,
        path: &Path,
        name: &str,
        resume: bool,
        on_progress: OnProgress<'_>,
    ) -> anyhow::Result<Summary> {
        if !path.is_dir() {
            let file = File::open(path).with_context(|| format!("opening {}", path.display()))?;
            return self.put(file, name, resume, on_progress);
        }
        ensure!(!self.is_textbook, super::NOT_IN_TEXTBOOK);
        // Everything is listed first, because the server's directory may lie inside this one.
        let mut items = Vec::new();
        let listed = walk(path, "", &mut |item| {
            items.push(item);
            Ok(ControlFlow::Continue(()))
        });
        listed.with_context(|| format!("listing {}", path.display()))?;
        let skipped = items.extract_if(.., |item| item.kind == Kind::Other);
        let skipped = skipped.map(|item| escape(join(name, &item.name).as_bytes())).collect();
        items.iter().try_for_each(|item| check(&join(name, &item.name)))?;
        let upload = Upload {
            client: self,
            top: path,
            name,
            resume,
            on_progress,
            total_bytes: items.iter().map(|item| item.size).sum(),
            summary: Summary { skipped, ..Summary::default() },
            directories: BTreeMap::new(),
            page: BTreeMap::new(),
            next_page: Some(String::new()),
            bundle: Vec::new(),
            bundled_bytes: 0,
            changed: BTreeSet::new(),
        };
        upload.send(items)
    }
}

impl Upload<'_> {
    fn send(mut self, items: Vec<Item>) -> anyhow::Result<Summary> {
        let mut large = Vec::new();
        for mut item in items {
            ensure!(self.report(&View::default()), "interrupted");
            if item.kind == Kind::Directory {
                self.add_directory(item)?;
            } else if !(item.is_small_file() && self.add_file(&mut item)?) {
                large.push(item);
            }
            if FULL_BUNDLE <= self.bundle.len() as u64 {
                self.send_bundle()?;
            }
        }
        self.send_bundle()?;
        for item in large {
            let path = self.top.join(&item.name);
            let file =
                open_regular(&path).with_context(|| format!("opening {}", path.display()))?;
            let Self { client, name, resume, .. } = self;
            let sent =
                client.put(file, &join(name, &item.name), resume, &mut |view| self.report(view))?;
            self.summary.add(&sent);
            if sent.unchanged == 0 {
                self.changed.insert(item.parent().to_owned());
            }
        }
        self.send_bundle().map(|()| self.summary)
    }

    /// Reports the progress of the whole directory, given that of the running transfer.
    fn report(&mut self, view: &View) -> bool {
        let size = self.total_bytes;
        let done = size.min(self.summary.bytes - self.bundled_bytes + view.done);
        let resumed_from = self.summary.resumed_bytes + view.resumed_from;
        (self.on_progress)(&View { size, done, resumed_from, ..view.clone() })
    }

    /// Returns what the server has under a name, and fetches the page for it if necessary.
    fn at_server(&mut self, name: &str) -> anyhow::Result<Option<&(Item, Option<String>)>> {
        if self.next_page.take_if(|next| !is_before(name, next)).is_some() {
            let page = Page { from: name.to_owned(), contents: 0..0 };
            let Self { client, name: top, .. } = *self;
            let (_, lines) = client.page(top, page, &mut |_| self.report(&View::default()))?;
            self.page.clear();
            for line in lines {
                match line {
                    Line::Listed(item, hash) => {
                        _ = self.page.insert(item.name.clone(), (item, hash))
                    }
                    Line::Next(name) => self.next_page = Some(name),
                    Line::Enclosed(_) => (),
                }
            }
        }
        Ok(self.page.get(name))
    }

    fn add_directory(&mut self, item: Item) -> anyhow::Result<()> {
        // A server never makes a directory more readable, nor takes a permission from its owner.
        let is_unchanged = self.at_server(&item.name)?.is_some_and(|(other, _)| {
            other.kind == Kind::Directory
                && other.attributes.modified_ns == item.attributes.modified_ns
                && other.attributes.mode & !(item.attributes.mode | 0o700) == 0
        });
        if !is_unchanged {
            Line::Listed(item.clone(), None).write(&[], &mut self.bundle)?;
            self.changed.insert(item.parent().to_owned());
        }
        self.directories.insert(item.name.clone(), item);
        Ok(())
    }

    /// Adds a small file to the bundle if it differs. Returns false if it has grown too large.
    fn add_file(&mut self, item: &mut Item) -> anyhow::Result<bool> {
        let read = item.read(self.top);
        let context = || format!("reading {}", self.top.join(&item.name).display());
        let Some(bytes) = read.with_context(context)? else { return Ok(false) };
        let is_unchanged = self.at_server(&item.name)?.is_some_and(|(other, other_hash)| {
            other.attributes == item.attributes && *other_hash == Some(hash(&bytes))
        });
        self.summary.count(item.size, is_unchanged);
        if !is_unchanged {
            Line::Enclosed(item.clone()).write(&bytes, &mut self.bundle)?;
            self.bundled_bytes += item.size;
            self.changed.insert(item.parent().to_owned());
        }
        Ok(true)
    }

    fn send_bundle(&mut self) -> anyhow::Result<()> {
        if self.changed.is_empty() {
            return Ok(());
        }
        let mut bundle = std::mem::take(&mut self.bundle);
        for name in std::mem::take(&mut self.changed) {
            Line::Listed(self.directories[&name].clone(), None).write(&[], &mut bundle)?;
        }
        let Self { client, name, resume, .. } = *self;
        let name = name.to_owned();
        let size = bundle.len() as u64;
        let attributes = self.directories[""].attributes;
        let action = Action::Put { name, size, attributes, resume, compare: false };
        let content = Content::Memory(bundle);
        let sent = client.run(action, content, &mut |view| self.report(view), &mut refuse)?;
        self.summary.resumed_bytes += sent.transfer.view().resumed_from.min(self.bundled_bytes);
        self.bundled_bytes = 0;
        Ok(())
    }
}
