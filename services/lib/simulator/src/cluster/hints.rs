//! Does for the simulated nodes what the driver does for a real one: it runs their link monitors,
//! and gives their protocols hints.
//!
//! Signals cross the same faulty network as messages, but they bypass its queues. They have their
//! own event queue and random numbers, so they appear in no trace and shift no other choice.

use std::collections::BTreeMap;
use std::time::Duration;

use protocol::links::{LinkMonitor, Output, Signal};
use protocol::{LinkReport, NodeId, Protocol};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{Rng as _, SeedableRng as _};

use super::member::Arrival;
use super::{Event, Simulator};

pub(super) struct Monitors {
    is_on: bool,
    random: StdRng,
    serial: u64,
    /// Future events by time and serial number, with the nodes at which they happen.
    events: BTreeMap<(Duration, u64), (NodeId, LinkEvent)>,
    nodes: BTreeMap<NodeId, Node>,
}

/// A running node.
struct Node {
    monitor: LinkMonitor,
    /// The key of its next tick in the event queue.
    tick: Option<(Duration, u64)>,
    /// The events since it was paused.
    waiting: Vec<LinkEvent>,
}

#[derive(Clone, Copy)]
enum LinkEvent {
    Tick,
    Signal(NodeId, Signal),
    /// A piece of a message from this peer, with the time on the peer's clock when it was queued.
    Piece(NodeId, Duration),
}

impl Monitors {
    pub(super) fn new(seed: u64, is_on: bool) -> Self {
        let random = StdRng::seed_from_u64(seed.rotate_left(32) ^ 1);
        Self { is_on, random, serial: 0, events: BTreeMap::new(), nodes: BTreeMap::new() }
    }

    pub(super) fn next_time(&self) -> Option<Duration> {
        self.events.keys().next().map(|(at, _)| *at)
    }

    /// Closes the connections of a node that has crashed, with all signals in them.
    pub(super) fn stop(&mut self, node: NodeId) {
        let is_from_node = |event: &LinkEvent| match event {
            LinkEvent::Tick => false,
            LinkEvent::Signal(from, _) | LinkEvent::Piece(from, _) => *from == node,
        };
        self.nodes.remove(&node);
        self.events.retain(|_, (to, event)| *to != node && !is_from_node(event));
        for peer in self.nodes.values_mut() {
            peer.monitor.close(node);
            peer.waiting.retain(|event| !is_from_node(event));
        }
    }

    fn schedule(&mut self, at: Duration, node: NodeId, event: LinkEvent) -> (Duration, u64) {
        self.serial += 1;
        self.events.insert((at, self.serial), (node, event));
        (at, self.serial)
    }

    fn schedule_tick(&mut self, at: Duration, node: NodeId) {
        let scheduled = self.nodes[&node].tick;
        if scheduled.is_none_or(|(scheduled, _)| at < scheduled) {
            scheduled.and_then(|key| self.events.remove(&key));
            self.node(node).tick = Some(self.schedule(at, node, LinkEvent::Tick));
        }
    }

    fn node(&mut self, node: NodeId) -> &mut Node {
        self.nodes.get_mut(&node).expect("a crash removes the node's events")
    }

    fn chance(&mut self, probability: f64) -> bool {
        0.0 < probability && self.random.random_bool(probability)
    }

    /// Draws a report that has nothing to do with the links.
    fn false_report(&mut self, peers: &[NodeId]) -> LinkReport {
        let random = &mut self.random;
        let mut delay = || Duration::from_millis(random.random_range(0..2_000));
        let margin = delay();
        let round_trips = peers.iter().map(|peer| (*peer, delay())).collect();
        let mut some = || peers.iter().copied().filter(|_| random.random_ratio(1, 3)).collect();
        LinkReport {
            margin,
            slow: some(),
            closer: some(),
            round_trips,
            needs_sync: margin.is_zero(),
        }
    }
}

impl<P: Protocol> Simulator<P> {
    /// Keeps the nodes that start from now on from measuring their links, as in textbook mode.
    pub fn disable_link_monitors(&mut self) {
        self.monitors.is_on = false;
    }

    /// Returns what a running node last measured on its links.
    pub fn link_report(&self, node: NodeId) -> Option<&LinkReport> {
        Some(self.monitors.nodes.get(&node)?.monitor.report())
    }

    pub(super) fn start_monitor(&mut self, node: NodeId) {
        if self.monitors.is_on {
            let mut monitor = LinkMonitor::new(node, Duration::ZERO);
            monitor.set_members(self.incarnation(node).protocol.members());
            self.monitors.nodes.insert(node, Node { monitor, tick: None, waiting: Vec::new() });
            self.monitors.schedule_tick(self.now, node);
        }
    }

    /// Tells a node that it was paused, and lets its monitor catch up.
    pub(super) fn resume_monitor(&mut self, node: NodeId) {
        if P::USES_HINTS && !self.monitors.chance(self.profile.false_hint) {
            let paused_at = self.incarnation(node).paused_at;
            self.report_pause(node, paused_at);
        }
        let Some(Node { waiting, .. }) = self.monitors.nodes.get_mut(&node) else { return };
        for event in std::mem::take(waiting) {
            self.monitors.schedule(self.now, node, event);
        }
        self.monitors.schedule_tick(self.now, node);
    }

    /// Opens the link between two running nodes, unless it is open. A handshake needs both
    /// directions.
    pub(super) fn open_link(&mut self, one: NodeId, other: NodeId) {
        let is_closed = |node: &Node| !node.monitor.is_open(other);
        if self.monitors.nodes.get(&one).is_some_and(is_closed)
            && one != other
            && self.monitors.nodes.contains_key(&other)
            && !self.is_paused(other)
            && !self.is_partitioned(one, other)
            && !self.is_partitioned(other, one)
        {
            for (node, peer) in [(one, other), (other, one)] {
                let clock = self.clock(node);
                let monitor = &mut self.monitors.node(node).monitor;
                monitor.open(peer);
                monitor.ping(clock, peer);
            }
            self.perform_outputs(one);
            self.perform_outputs(other);
        }
    }

    pub(super) fn monitor_of(&mut self, node: NodeId) -> Option<&mut LinkMonitor> {
        self.monitors.nodes.get_mut(&node).map(|node| &mut node.monitor)
    }

    pub(super) fn schedule_piece(&mut self, arrives: Duration, from: NodeId, to: NodeId) {
        if self.monitors.nodes.contains_key(&from) && self.monitors.nodes.contains_key(&to) {
            let piece = LinkEvent::Piece(from, self.clock(from));
            self.monitors.schedule(arrives, to, piece);
        }
    }

    /// Lets the monitors run until the next event of a protocol, or at most until this time.
    pub(super) fn run_monitors(&mut self, until: Duration) {
        while let Some(at) = self.monitors.next_time()
            && at <= until
            && self.events.keys().next().is_none_or(|(next, _)| at < *next)
        {
            let (_, (node, event)) = self.monitors.events.pop_first().expect("there is an event");
            self.advance_to(at);
            self.handle_link_event(node, event);
        }
    }

    fn handle_link_event(&mut self, node: NodeId, event: LinkEvent) {
        let clock = self.clock(node);
        let is_paused = self.is_paused(node);
        let Node { monitor, tick, waiting } = self.monitors.node(node);
        match event {
            LinkEvent::Tick => {
                *tick = None;
                if is_paused {
                    return;
                }
                monitor.on_tick(clock);
            }
            LinkEvent::Signal(from, _) | LinkEvent::Piece(from, _)
                if self.partitions.contains(&(from, node)) => {}
            LinkEvent::Signal(..) | LinkEvent::Piece(..) if is_paused => {
                return waiting.push(event);
            }
            LinkEvent::Signal(from, signal) => monitor.on_signal(clock, from, signal),
            LinkEvent::Piece(from, sent_at) => monitor.on_piece(clock, from, sent_at),
        }
        if !is_paused {
            self.give_report(node);
            self.perform_outputs(node);
        }
    }

    fn give_report(&mut self, node: NodeId) {
        let member = self.members.get_mut(&node).and_then(|member| member.incarnation.as_mut());
        let protocol = &mut member.expect("a node with a monitor is up").protocol;
        let is_new = self.monitors.node(node).monitor.inform(protocol);
        if is_new && self.monitors.chance(self.profile.false_hint) {
            self.give_false_hint(node);
        }
    }

    fn perform_outputs(&mut self, node: NodeId) {
        let monitor = &mut self.monitors.node(node).monitor;
        let next_tick = monitor.next_tick();
        for output in monitor.take_outputs() {
            match output {
                Output::Send(to, signal) => self.send_signal(node, to, signal),
                Output::Connect(peer) => self.open_link(node, peer),
                Output::Transferring(peer) => self.arrive_now(node, Arrival::Transferring(peer)),
            }
        }
        let now = self.now;
        let clock = self.incarnation(node).clock;
        self.monitors
            .schedule_tick(clock.due(now, next_tick.saturating_sub(clock.read(now))), node);
    }

    fn send_signal(&mut self, from: NodeId, to: NodeId, signal: Signal) {
        if self.is_partitioned(from, to) || self.monitors.chance(self.loss(from, to)) {
            return;
        }
        let fixed = self.latencies.get(&(from, to)).copied();
        let latency = fixed.unwrap_or_else(|| self.profile.draw_latency(&mut self.monitors.random));
        let arrives = self.now + latency + self.extra_delay(from, to);
        self.monitors.schedule(arrives, to, LinkEvent::Signal(from, signal));
    }

    fn give_false_hint(&mut self, node: NodeId) {
        let mut peers = self.members();
        peers.retain(|peer| *peer != node);
        let Some(&peer) = peers.choose(&mut self.monitors.random) else { return };
        match self.monitors.random.random_range(0..4_u32) {
            0 => self.arrive_now(node, Arrival::Unreachable(peer)),
            1 => self.arrive_now(node, Arrival::Transferring(peer)),
            2 => {
                let last_step = self.incarnation(node).last_step;
                self.report_pause(node, last_step);
            }
            _ => {
                let report = self.monitors.false_report(&peers);
                self.incarnation(node).protocol.set_links(&report);
            }
        }
    }

    /// Tells a node that it has been suspended since this time, and postpones its timers.
    fn report_pause(&mut self, node: NodeId, since: Duration) {
        let now = self.now;
        let incarnation = self.incarnation(node);
        incarnation.last_step = now;
        incarnation.protocol.on_resume(incarnation.clock.read(now) - incarnation.clock.read(since));
        for (timer, (_, due)) in incarnation.timers.clone() {
            self.arm(node, timer, due.saturating_add(now - since).max(now));
        }
    }

    fn arrive_now(&mut self, node: NodeId, arrival: Arrival<P>) {
        self.schedule(self.now, Event::Arrive(node, arrival));
    }

    /// The time on the clock of a running node.
    fn clock(&self, node: NodeId) -> Duration {
        self.running(node).expect("a node with a monitor is up").clock.read(self.now)
    }
}
