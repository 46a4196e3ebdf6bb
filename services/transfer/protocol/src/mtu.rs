//! Path MTU discovery by the sender (RFC 8899). It needs no ICMP, which firewalls often drop.
//!
//! The sender begins with datagrams that almost every path carries. A probe is one longer packet of
//! the file: if it is acknowledged, all packets become that long. When several timeouts follow each
//! other, the path may have become a black hole for long datagrams, so the sender returns to short
//! ones and searches again.

use std::time::Duration;

use crate::ranges::Ranges;

/// The first size of datagrams (`BASE_PLPMTU`), in bytes after the UDP header.
pub(crate) const BASE: u64 = 1_200;
/// It passes IPv4 links with an MTU of 576.
const MIN: u64 = 512;
/// The sizes to probe, in this order. The first three fill a packet of Ethernet, of WireGuard and
/// of the smallest IPv6 link.
const SIZES: [u64; 6] = [1_452, 1_372, 1_232, BASE, 960, MIN];
/// So many lost probes rule a size out, and so many timeouts mean a black hole (`MAX_PROBES`).
const MAX_PROBES: u32 = 3;
/// The pause between two searches (`PMTU_RAISE_TIMER`).
const RAISE_INTERVAL: Duration = Duration::from_secs(30);
/// A probe needs so many packets after it, because their acknowledgements reveal its loss.
const FOLLOWERS: u64 = 8;

#[derive(Debug)]
pub(crate) struct Path {
    /// The bytes of a datagram that are not those of the file.
    overhead: u64,
    /// The size of datagrams (`PLPMTU`).
    size: u64,
    /// The index of the size to probe, and how many of its probes were lost.
    candidate: usize,
    lost_probes: u32,
    /// The packet number of the probe in flight.
    probe: Option<u64>,
    search_at: Duration,
    /// Timeouts since a packet was last acknowledged.
    timeouts: u32,
}

impl Path {
    pub(crate) fn new(overhead: u64) -> Self {
        Self {
            overhead: overhead.min(MIN / 2),
            size: BASE,
            candidate: 0,
            lost_probes: 0,
            probe: None,
            search_at: Duration::ZERO,
            timeouts: 0,
        }
    }

    pub(crate) fn size(&self) -> u64 {
        self.size
    }

    /// The bytes of the file in a packet that is no probe.
    pub(crate) fn length(&self) -> u64 {
        self.size - self.overhead
    }

    /// The bytes of the file in the packet with this number. It becomes a probe if one is due.
    pub(crate) fn next_length(&mut self, now: Duration, number: u64, pending: &Ranges) -> u64 {
        let size = SIZES[self.candidate];
        let is_due = self.size < size && self.probe.is_none() && self.search_at <= now;
        if is_due && FOLLOWERS * size <= pending.first_length() {
            self.probe = Some(number);
            return size - self.overhead;
        }
        self.length()
    }

    pub(crate) fn on_ack(&mut self, now: Duration, number: u64) {
        self.timeouts = 0;
        if self.probe == Some(number) {
            self.size = SIZES[self.candidate];
            self.search_again(now + RAISE_INTERVAL);
        }
    }

    pub(crate) fn on_loss(&mut self, now: Duration, number: u64) {
        if self.probe.take_if(|probe| *probe == number).is_none() {
            return;
        }
        self.lost_probes += 1;
        if self.lost_probes == MAX_PROBES {
            (self.candidate, self.lost_probes) = (self.candidate + 1, 0);
            if SIZES[self.candidate] <= self.size {
                self.search_again(now + RAISE_INTERVAL);
            }
        }
    }

    /// Detects a black hole (section 4.3). A peer that only paused costs one round trip with
    /// shorter datagrams.
    pub(crate) fn on_timeout(&mut self, now: Duration) {
        self.timeouts += 1;
        if self.timeouts.is_multiple_of(MAX_PROBES) {
            self.size = if self.size > BASE { BASE } else { MIN };
            self.search_again(now);
        }
    }

    fn search_again(&mut self, at: Duration) {
        (self.candidate, self.lost_probes, self.probe, self.search_at) = (0, 0, None, at);
    }
}
