//! Keeps messages short. With the names of all their fields, the responses to 64 requests would
//! exceed TCP's initial window, and would take an extra round trip on a link that has been idle.
//!
//! These functions write a struct as a tuple, and serde reads either form. The structs can't gain
//! fields without a new version of the protocol.

use std::time::Duration;

use serde::{Serialize as _, Serializer};

use crate::work::{Part, Visit};

pub(crate) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

pub(crate) fn duration<S: Serializer>(time: &Duration, to: S) -> Result<S::Ok, S::Error> {
    pair(*time).serialize(to)
}

pub(crate) fn part<S: Serializer>(part: &Part, to: S) -> Result<S::Ok, S::Error> {
    (part.offset, part.total, &part.bytes).serialize(to)
}

pub(crate) fn visits<S: Serializer>(visits: &[Visit], to: S) -> Result<S::Ok, S::Error> {
    to.collect_seq(visits.iter().map(|Visit { process, parent, queued, total, part }| {
        let part = part.map(|range| (range.offset, range.length));
        (process, parent, pair(*queued), pair(*total), part)
    }))
}

fn pair(time: Duration) -> (u64, u32) {
    (time.as_secs(), time.subsec_nanos())
}
