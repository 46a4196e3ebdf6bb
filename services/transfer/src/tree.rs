//! Walks a tree of files in the order of their names, a directory before its entries.

use std::fs;
use std::io::{self, ErrorKind};
use std::ops::ControlFlow;
use std::path::Path;

use serde::{Deserialize, Serialize};
use transfer_protocol::Attributes;

use crate::files::{Kind, attributes, describe, is_partial, open_regular};
use crate::source::Source;

/// A file up to this size travels in a bundle. A larger one is a transfer of its own.
pub(crate) const MAX_SMALL_FILE: u64 = 16 << 20;

/// A file or directory in a tree.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Item {
    /// Its name below the top directory, whose own name is empty.
    pub(crate) name: String,
    pub(crate) kind: Kind,
    pub(crate) size: u64,
    pub(crate) attributes: Attributes,
}

impl Item {
    pub(crate) fn is_small_file(&self) -> bool {
        self.kind == Kind::File && self.size <= MAX_SMALL_FILE
    }

    /// The name of the directory that contains it.
    pub(crate) fn parent(&self) -> &str {
        self.name.rsplit_once('/').map_or("", |(parent, _)| parent)
    }

    /// Reads a small file below `top`, and updates the item, because the file may have changed
    /// since it was listed. Returns `None` if the file has grown too large.
    pub(crate) fn read(&mut self, top: &Path) -> io::Result<Option<Vec<u8>>> {
        let source = Source::new(open_regular(&top.join(&self.name))?)?;
        let bytes = source.read_up_to(MAX_SMALL_FILE)?;
        self.size = bytes.as_ref().map_or(u64::MAX, |bytes| bytes.len() as u64);
        self.attributes = attributes(&source.metadata);
        Ok(bytes)
    }
}

/// Joins two names, either of which may be empty.
pub(crate) fn join(directory: &str, name: &str) -> String {
    let separator = if directory.is_empty() || name.is_empty() { "" } else { "/" };
    format!("{directory}{separator}{name}")
}

/// Whether a walk reaches one name before the other.
pub(crate) fn is_before(one: &str, other: &str) -> bool {
    one.split('/').lt(other.split('/'))
}

/// Adds a name to an error.
pub(crate) fn naming(name: &str) -> impl Fn(io::Error) -> io::Error {
    move |error| match name {
        "" => error,
        _ => io::Error::new(error.kind(), format!("{name}: {error}")),
    }
}

pub(crate) type Visit<'a> = &'a mut dyn FnMut(Item) -> io::Result<ControlFlow<()>>;

/// Visits the directories that lead to the name `from`, and everything from that name on.
pub(crate) fn walk(top: &Path, from: &str, visit: Visit<'_>) -> io::Result<()> {
    let attributes = attributes(&top.metadata()?);
    let item = Item { name: String::new(), kind: Kind::Directory, size: 0, attributes };
    descend(top, item, from, visit).map(drop)
}

fn descend(top: &Path, item: Item, from: &str, visit: Visit<'_>) -> io::Result<ControlFlow<()>> {
    let directory = (item.kind == Kind::Directory).then(|| item.name.clone());
    let flow = visit(item)?;
    let (Some(directory), ControlFlow::Continue(())) = (directory, flow) else { return Ok(flow) };
    let entries = fs::read_dir(top.join(&directory)).and_then(Iterator::collect);
    let mut entries: Vec<fs::DirEntry> = entries.map_err(naming(&directory))?;
    entries.sort_by_cached_key(|entry| entry.file_name().to_string_lossy().into_owned());
    for entry in entries {
        let last = entry.file_name().to_string_lossy().into_owned();
        let name = join(&directory, &last);
        let leads_to_from = from.strip_prefix(&name).is_some_and(|rest| rest.starts_with('/'));
        if is_partial(&last) || (is_before(&name, from) && !leads_to_from) {
            continue;
        }
        let metadata = match entry.metadata() {
            Err(error) if error.kind() == ErrorKind::NotFound => continue,
            metadata => metadata.map_err(naming(&name))?,
        };
        let (kind, size) = describe(&entry.file_name(), &metadata);
        let item = Item { name, kind, size, attributes: attributes(&metadata) };
        if descend(top, item, from, visit)?.is_break() {
            return Ok(ControlFlow::Break(()));
        }
    }
    Ok(ControlFlow::Continue(()))
}
