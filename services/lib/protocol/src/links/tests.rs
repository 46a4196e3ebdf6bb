use super::*;

const ME: NodeId = NodeId(1);

fn ms(milliseconds: u64) -> Duration {
    Duration::from_millis(milliseconds)
}

/// Node 1, whose peers are numbered from 2 and have clocks that are an hour ahead.
struct Node {
    monitor: LinkMonitor,
    now: Duration,
}

/// A peer's round trip to node 1 and its majority round trip in milliseconds, unless it is silent.
type Peer = Option<(u64, u64)>;

const NEAR: Peer = Some((1, 1));
const FAR: Peer = Some((400, 400));
const AHEAD: Duration = Duration::from_secs(3_600);

impl Node {
    fn new(peers: u64, extra_margin: Duration) -> Self {
        let mut monitor = LinkMonitor::new(ME, extra_margin);
        monitor.set_members((1..=peers + 1).map(NodeId));
        (2..=peers + 1).for_each(|peer| monitor.open(NodeId(peer)));
        Self { monitor, now: AHEAD / 2 }
    }

    /// Exchanges pings for a while, and returns the margin in milliseconds and the slow peers.
    fn run(&mut self, seconds: u64, peers: &[Peer]) -> (u128, Vec<u64>) {
        for _ in 0..2 * seconds {
            self.now += PING_INTERVAL;
            for (id, peer) in (2..).zip(peers) {
                let Some((round_trip, majority)) = *peer else { continue };
                let majority_round_trip = Some(ms(majority));
                let ping = Signal::Ping { sent_at: self.now + AHEAD, majority_round_trip };
                self.monitor.on_signal(self.now, NodeId(id), ping);
                self.monitor.on_signal(
                    self.now,
                    NodeId(id),
                    Signal::Pong(self.now - ms(round_trip)),
                );
            }
            self.monitor.on_tick(self.now);
        }
        let report = self.monitor.report();
        (report.margin.as_millis(), report.slow.iter().map(|peer| peer.0).collect())
    }

    /// Receives a piece from node 2, and returns for how many milliseconds the hints then continue.
    fn hints_after_piece(&mut self, waited: Duration) -> u128 {
        let arrival = self.now;
        self.monitor.on_piece(arrival, NodeId(2), arrival + AHEAD - waited);
        loop {
            self.monitor.on_tick(self.now);
            if !self.monitor.take_outputs().contains(&Output::Transferring(NodeId(2))) {
                return (self.now - arrival).as_millis();
            }
            self.now += HINT_INTERVAL;
        }
    }
}

#[test]
fn distant_peer_is_left_behind_until_a_majority_needs_it() {
    let mut node = Node::new(2, Duration::ZERO);
    assert_eq!(node.run(3, &[NEAR, FAR]), (0, vec![]));
    assert_eq!(node.run(3, &[NEAR, FAR]), (0, vec![3]));
    assert_eq!(node.run(3, &[None, FAR]), (1_400, vec![]));
    assert_eq!(node.run(1, &[NEAR, FAR]), (0, vec![3]));
}

#[test]
fn everyone_waits_when_everyone_is_far_away() {
    let mut node = Node::new(4, Duration::ZERO);
    assert_eq!(node.run(20, &[FAR; 4]), (1_400, vec![]));
    assert!(node.monitor.report().closer.is_empty());
}

#[test]
fn node_that_is_far_from_everyone_knows_that_it_is_slow() {
    let mut node = Node::new(2, Duration::ZERO);
    assert_eq!(node.run(6, &[Some((400, 1)), Some((400, 350))]), (1_400, vec![]));
    assert_eq!(node.monitor.report().closer, [NodeId(2)].into());
}

#[test]
fn one_long_link_does_not_make_its_peer_slow() {
    assert_eq!(Node::new(2, Duration::ZERO).run(20, &[NEAR, Some((400, 1))]), (0, vec![]));
}

#[test]
fn slow_peer_returns_only_after_it_has_been_fast_for_a_while() {
    let mut node = Node::new(2, Duration::ZERO);
    node.run(6, &[NEAR, FAR]);
    assert_eq!(node.run(30, &[NEAR, Some((220, 220))]).1, [3]);
    assert_eq!(node.run(8, &[NEAR, NEAR]).1, [3]);
    assert_eq!(node.run(2, &[NEAR, FAR]).1, [3]);
    assert_eq!(node.run(8, &[NEAR, NEAR]).1, [3]);
    assert!(node.run(4, &[NEAR, NEAR]).1.is_empty());
}

#[test]
fn slow_node_stays_out_as_long_as_its_peers_keep_it_out_unless_they_need_it() {
    let distant = Some((400, 1));
    for (later, seconds_out) in [([NEAR, NEAR], 11), ([FAR, None], 3)] {
        let mut node = Node::new(2, Duration::ZERO);
        node.run(6, &[distant, distant]);
        let is_out = |_: &u64| {
            let is_out = !node.monitor.report().closer.is_empty();
            node.run(1, &later);
            is_out
        };
        assert_eq!((1..20).take_while(is_out).last(), Some(seconds_out), "{later:?}");
    }
}

#[test]
fn slow_node_stays_out_between_the_bursts_of_a_very_long_link_but_not_for_good() {
    let distant = Some((7_000, 1));
    let mut node = Node::new(2, Duration::ZERO);
    node.run(6, &[distant, distant]);
    node.run(7, &[None, None]);
    assert_eq!(node.monitor.report().closer.len(), 2);
    node.run(10, &[distant, None]);
    assert_eq!(node.monitor.report().closer, [NodeId(2)].into());
}

#[test]
fn repeated_lapses_make_a_node_slow_but_one_long_lapse_does_not() {
    for (lapses, seconds, is_slow) in [(1, 30, false), (6, 2, true)] {
        let mut node = Node::new(2, Duration::ZERO);
        node.run(2, &[NEAR, NEAR]);
        for _ in 0..lapses {
            node.run(seconds, &[None, None]);
            node.run(1, &[NEAR, NEAR]);
        }
        let (margin, _) = node.run(5, &[NEAR, NEAR]);
        assert_eq!((margin, !node.monitor.report().closer.is_empty()), (0, is_slow));
    }
}

#[test]
fn node_that_keeps_stopping_is_slow_even_if_its_pongs_are_lost() {
    for (pauses, is_slow) in [(1, false), (6, true)] {
        let mut node = Node::new(2, Duration::ZERO);
        node.run(2, &[NEAR, NEAR]);
        for _ in 0..pauses {
            node.now += ms(30_000 / pauses);
            let ping = Signal::Ping { sent_at: node.now, majority_round_trip: Some(ms(1)) };
            node.monitor.on_signal(node.now, NodeId(2), ping);
            node.monitor.on_tick(node.now);
        }
        assert_eq!(!node.monitor.report().closer.is_empty(), is_slow);
    }
}

#[test]
fn silent_peer_is_left_out_of_the_report_but_not_because_of_one_pause() {
    let mut node = Node::new(1, Duration::ZERO);
    node.run(2, &[NEAR]);
    let is_reported = [(); 5].map(|()| {
        node.now += ms(20_000);
        node.monitor.on_tick(node.now);
        !node.monitor.report().round_trips.is_empty()
    });
    assert_eq!(is_reported, [true, true, true, false, false]);
}

#[test]
fn extra_margin_keeps_a_distant_peer() {
    assert_eq!(Node::new(2, ms(500)).run(20, &[NEAR, FAR]), (500, vec![]));
}

#[test]
fn late_pongs_after_a_pause_do_not_lengthen_a_link() {
    let mut node = Node::new(1, Duration::ZERO);
    node.run(2, &[NEAR]);
    node.run(5, &[None]);
    for late in (1..=10).rev() {
        node.monitor.on_signal(node.now, NodeId(2), Signal::Pong(node.now - ms(500 * late)));
    }
    node.monitor.on_tick(node.now + PING_INTERVAL);
    assert_eq!(node.monitor.report().round_trips[&NodeId(2)], ms(1));
}

#[test]
fn hints_last_in_proportion_to_the_wait_in_the_queue() {
    let mut node = Node::new(1, Duration::ZERO);
    node.run(2, &[NEAR]);
    let hints = [10, 100, 5_000].map(|waited| node.hints_after_piece(ms(waited)));
    assert_eq!(hints, [0, 400, 1_000]);
}

#[test]
fn forged_signals_cause_a_limited_delay() {
    let mut node = Node::new(1, Duration::ZERO);
    let forged = Signal::Ping { sent_at: Duration::MAX, majority_round_trip: Some(Duration::MAX) };
    for signal in [forged, Signal::Pong(Duration::ZERO), Signal::Progress(Duration::MAX)] {
        node.monitor.on_signal(node.now, NodeId(2), signal);
    }
    assert_eq!(node.hints_after_piece(Duration::ZERO), 1_000);
    assert_eq!(node.monitor.report().margin, MARGIN_LIMIT);
}

#[test]
fn node_that_relapses_stays_out_for_longer_until_it_is_forgiven() {
    let mut node = Node::new(2, Duration::ZERO);
    let mut seconds_out_after = |healthy_seconds| {
        node.run(healthy_seconds, &[NEAR, NEAR]);
        assert_eq!(node.run(6, &[NEAR, FAR]).1, [3]);
        (1..).find(|_| node.run(1, &[NEAR, NEAR]).1.is_empty()).expect("it returns")
    };
    assert_eq!([1, 5, 5, 100].map(&mut seconds_out_after), [10, 20, 40, 10]);
}

#[test]
fn disk_makes_a_node_slow_only_if_every_sync_is_slow_and_requests_wait_for_it() {
    for (syncs_per_request, syncs, is_slow) in
        [(1, [800, 800, 800], true), (1, [800, 5, 800], false), (0, [800, 800, 800], false)]
    {
        let mut node = Node::new(2, Duration::ZERO);
        node.monitor.syncs_per_request = syncs_per_request;
        syncs.into_iter().for_each(|sync| node.monitor.on_sync(ms(sync)));
        node.run(6, &[NEAR, NEAR]);
        let report = node.monitor.report();
        assert_eq!((!report.closer.is_empty(), report.needs_sync), (is_slow, is_slow), "{syncs:?}");
    }
}

#[test]
fn sync_that_never_ends_makes_a_node_slow_but_a_long_one_does_not() {
    let mut node = Node::new(2, Duration::ZERO);
    node.monitor.syncs_per_request = 1;
    for (seconds, is_slow) in [(3, false), (3, false), (6, true)] {
        node.monitor.begin_sync();
        node.run(seconds, &[NEAR, NEAR]);
        assert_eq!(!node.monitor.report().closer.is_empty(), is_slow, "after {seconds} s");
        node.monitor.on_sync(Duration::from_secs(seconds));
        node.monitor.on_sync(ms(5));
        node.run(1, &[NEAR, NEAR]);
    }
}
