//! A bundle carries many small files and directories in one transfer, so that they share its round
//! trips, its window and the syncs of the disk. Each entry is a line of JSON, which the file's
//! bytes may follow.
//!
//! A *page* is a bundle in which a server describes a part of a tree. It has the hash of every
//! small file, so the client can tell which ones differ from its own.

use std::collections::BTreeSet;
use std::io::{self, BufRead, Read as _, Write};
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::thread;
use std::time::{Duration, Instant};

use chassis::disk::sync_directory;
use serde::{Deserialize, Serialize};
use transfer_protocol::Page;

use crate::files::Kind;
use crate::partial::{Partial, Target};
use crate::tree::{Item, is_before, join, naming, walk};

/// A bundle ends once it has this many bytes.
pub(crate) const FULL_BUNDLE: u64 = 64 << 20;
/// The largest bundle that a receiver accepts.
pub(crate) const MAX_BUNDLE: u64 = 2 * FULL_BUNDLE;
/// A page also ends after this many entries or this long, because its client is waiting.
const PAGE_ENTRIES: usize = 16_384;
const PAGE_TIME: Duration = Duration::from_millis(500);
/// The longest line of JSON.
const MAX_LINE: u64 = 16 << 10;
/// How many files are synced at once. A file system commits concurrent syncs together.
const CONCURRENT_SYNCS: usize = 32;

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Line {
    /// An entry without its bytes, and the hash if it is a small file that could be read.
    Listed(Item, Option<String>),
    /// A file whose bytes follow.
    Enclosed(Item),
    /// The name at which the next page begins.
    Next(String),
}

impl Line {
    pub(crate) fn write(&self, bytes: &[u8], bundle: &mut impl Write) -> io::Result<()> {
        serde_json::to_writer(&mut *bundle, self)?;
        bundle.write_all(b"\n")?;
        bundle.write_all(bytes)
    }

    /// Reads the next line. The caller must then read the bytes of an enclosed file.
    pub(crate) fn read(bundle: &mut impl BufRead) -> io::Result<Option<Self>> {
        let mut line = Vec::new();
        bundle.take(MAX_LINE).read_until(b'\n', &mut line)?;
        Ok(if line.is_empty() { None } else { Some(serde_json::from_slice(&line)?) })
    }
}

pub(crate) fn hash(bytes: &[u8]) -> String {
    blake3::hash(bytes).to_hex().to_string()
}

/// Writes a page of the tree below `top`.
pub(crate) fn write_page(top: &Path, page: &Page, bundle: &mut impl Write) -> io::Result<()> {
    let started = Instant::now();
    let mut position = 0;
    let mut size = 0;
    // Set once the page has advanced. Every page lists its directories again, so the time that
    // this took must not leave a large directory with one file per page.
    let mut end = None::<Instant>;
    walk(top, &page.from, &mut |mut item| {
        let is_full = PAGE_ENTRIES <= position || FULL_BUNDLE <= size;
        if end.is_some_and(|end| is_full || end <= Instant::now()) {
            return Line::Next(item.name).write(&[], bundle).map(ControlFlow::Break);
        }
        if !is_before(&item.name, &page.from) {
            end.get_or_insert_with(|| Instant::now() + PAGE_TIME.max(started.elapsed()));
        }
        // A client that wants an unreadable file asks for it alone, and gets the error then.
        let bytes = item.is_small_file().then(|| item.read(top).ok()).flatten().flatten();
        size += bytes.as_ref().map_or(0, Vec::len) as u64;
        match bytes {
            Some(bytes) if page.contents.contains(&position) => {
                Line::Enclosed(item).write(&bytes, bundle)?;
            }
            bytes => Line::Listed(item, bytes.as_deref().map(hash)).write(&[], bundle)?,
        }
        position += 1;
        Ok(ControlFlow::Continue(()))
    })
}

/// A bundle that several threads store.
struct Unpacking<'a, R> {
    bundle: R,
    top: &'a Target,
    directories: Vec<Target>,
    /// The directory of the last file. Checking it again would cost as much as writing a file.
    parent: Option<String>,
    has_failed: bool,
}

impl<R: BufRead> Unpacking<'_, R> {
    /// Creates the directories up to the next enclosed file, and writes it under its hidden name.
    fn next_file(&mut self) -> io::Result<Option<(String, Partial)>> {
        while !self.has_failed {
            match Line::read(&mut self.bundle)? {
                None => break,
                Some(Line::Enclosed(item)) => {
                    let partial = self.write(&item).map_err(naming(&item.name))?;
                    return Ok(Some((item.name, partial)));
                }
                Some(Line::Listed(item, _)) if item.kind == Kind::Directory => {
                    let directory = self.target(&item, true);
                    directory.make_directory().map_err(naming(&item.name))?;
                    self.directories.push(directory);
                }
                Some(Line::Listed(..) | Line::Next(_)) => (),
            }
        }
        Ok(None)
    }

    fn write(&mut self, item: &Item) -> io::Result<Partial> {
        let mut partial = Partial::new(self.target(item, false))?;
        if self.parent.as_deref() != Some(item.parent()) {
            partial.target.create_parent()?;
            self.parent = Some(item.parent().to_owned());
        }
        if io::copy(&mut (&mut self.bundle).take(item.size), &mut partial.file()?)? < item.size {
            return Err(io::Error::other("the bundle ends inside this file"));
        }
        Ok(partial)
    }

    fn target(&self, item: &Item, is_directory: bool) -> Target {
        let attributes = Some(transfer_protocol::Attributes { is_directory, ..item.attributes });
        let name = join(&self.top.name, &item.name);
        Target { name, size: item.size, attributes, ..self.top.clone() }
    }
}

/// Stores the directories and enclosed files of a bundle below `top`, and makes them durable. After
/// an error, some of the files are stored.
pub(crate) fn unpack(bundle: impl BufRead + Send, top: &Target) -> io::Result<()> {
    let shared = Mutex::new(Unpacking {
        bundle,
        top,
        directories: Vec::new(),
        parent: None,
        has_failed: false,
    });
    let lock = || shared.lock().expect("not poisoned");
    let next_file = || lock().next_file();
    let store_files = || -> io::Result<BTreeSet<PathBuf>> {
        let mut changed = BTreeSet::new();
        while let Some((name, partial)) = next_file()? {
            changed.extend(partial.rename().map_err(naming(&name))?);
        }
        Ok(changed)
    };
    let work = || store_files().inspect_err(|_| lock().has_failed = true);
    let mut changed = BTreeSet::new();
    thread::scope(|scope| -> io::Result<()> {
        for thread in [(); CONCURRENT_SYNCS].map(|()| scope.spawn(work)) {
            changed.extend(thread.join().expect("it does not panic")?);
        }
        Ok(())
    })?;
    // Adding an entry has changed the modification time of its directory.
    for directory in &lock().directories {
        changed.insert(directory.make_directory()?);
    }
    changed.iter().try_for_each(|directory| sync_directory(directory))
}
