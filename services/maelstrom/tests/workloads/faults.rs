//! Checks that each fault does what it says, affects only its own nodes, and ends when healed.

use std::collections::{BTreeMap, BTreeSet};

use fault_test::{Fault, FaultKind, Operation, Outcome, Verdict};
use maelstrom::host::Effect;
use maelstrom::message::Address;
use serde_json::json;

use crate::machines::{echo, set, unique_ids};
use crate::node::{Message, Node, Outbox, Program};
use crate::replication::{gossip, local, primary};
use crate::simulation::{Run, simulate};

const SEED: u64 = 1;
/// The first fault of each kind ends within the time limit.
const FLAGS: &str = "-w echo --node-count 5 --time-limit 10 --nemesis-interval 2 --rate 20";

/// Serves echo, and sends a heartbeat to each peer at each tick.
struct Heartbeats;

impl Program for Heartbeats {
    fn receive(&mut self, message: Message, out: &mut Outbox) {
        if message.kind() == "echo" {
            out.respond(&message, json!({ "echo": message.body["echo"] }));
        }
    }

    fn tick(&mut self, out: &mut Outbox) {
        out.peers().iter().for_each(|peer| out.send(peer, &json!({ "type": "heartbeat" })));
    }
}

/// A message between two nodes, and the delay of each of its deliveries.
struct Transmission {
    link: (usize, usize),
    delays_us: Vec<u64>,
}

fn first_fault(run: &Run, kind: FaultKind) -> &Fault {
    run.result.faults().find(|fault| fault.kind == kind).expect("the fault takes effect")
}

/// Returns the run, the nodes of its first fault of this kind, and the messages that were sent
/// during it. The messages between the faults must arrive once and without delay.
fn observe(nemesis: &str, kind: FaultKind) -> (Run, Vec<usize>, Vec<Transmission>) {
    let run = simulate(&format!("{FLAGS} --nemesis {nemesis}"), || Node::new(Heartbeats), SEED);
    assert_eq!(run.result.verdict(), Verdict::Passed, "{}", crate::describe(&run.result));
    let fault = first_fault(&run, kind);
    let mut messages = BTreeMap::new();
    for (at_us, effect) in &run.effects {
        if let Effect::Sent(envelope) = effect
            && let (Address::Node(from), Address::Node(to)) = (envelope.from, envelope.to)
        {
            let transmission = Transmission { link: (from, to), delays_us: Vec::new() };
            messages.insert(envelope.id, (*at_us, transmission));
        } else if let Effect::Delivered(envelope) = effect
            && let Some((sent_us, transmission)) = messages.get_mut(&envelope.id)
        {
            transmission.delays_us.push(at_us - *sent_us);
        }
    }
    let is_during =
        |(sent_us, _): &(u64, _)| fault.began_us < *sent_us && *sent_us < fault.ended_us;
    let (during, mut others): (Vec<_>, Vec<_>) = messages.into_values().partition(is_during);
    // Messages for a restarted node wait until it has handled `init`.
    let end_us = |fault: &Fault| {
        if fault.kind.kills_process() { fault.recovered_us } else { fault.ended_us }
    };
    others.retain(|(at_us, _)| {
        run.result.faults().all(|fault| !(fault.began_us..=end_us(fault)).contains(at_us))
    });
    assert!(others.iter().any(|(sent_us, _)| fault.ended_us < *sent_us), "the fault never ends");
    assert!(others.iter().all(|(_, message)| message.delays_us == [0]));
    let hit = fault.nodes.iter().map(|node| node[1..].parse().expect("an index")).collect();
    (run, hit, during.into_iter().map(|(_, message)| message).collect())
}

fn links(is_included: impl Fn(usize, usize) -> bool) -> BTreeSet<(usize, usize)> {
    let all = (0..5).flat_map(|from| (0..5).map(move |to| (from, to)));
    all.filter(|&(from, to)| from != to && is_included(from, to)).collect()
}

/// The links that deliver nothing. All others must deliver everything.
fn blocked_links(messages: &[Transmission]) -> BTreeSet<(usize, usize)> {
    let dropped = messages.iter().filter(|message| message.delays_us.is_empty());
    let blocked: BTreeSet<_> = dropped.map(|message| message.link).collect();
    assert!(messages.iter().all(|sent| blocked.contains(&sent.link) == sent.delays_us.is_empty()));
    blocked
}

/// The fraction of the messages of the fault's nodes whose delays fulfil the condition. All other
/// messages must be unaffected.
fn affected_fraction(nemesis: &str, kind: FaultKind, is_affected: fn(&[u64]) -> bool) -> f64 {
    let (_, hit, messages) = observe(nemesis, kind);
    let is_hit = |sent: &&Transmission| hit.contains(&sent.link.0) || hit.contains(&sent.link.1);
    let (hit, others): (Vec<_>, _) = messages.iter().partition(is_hit);
    assert!(others.iter().all(|message| message.delays_us == [0]));
    hit.iter().filter(|message| is_affected(&message.delays_us)).count() as f64 / hit.len() as f64
}

#[test]
fn partition_blocks_both_directions() {
    let (_, hit, messages) = observe("partition", FaultKind::Partition);
    assert!((1..=2).contains(&hit.len()));
    let expected = links(|from, to| hit.contains(&from) != hit.contains(&to));
    assert_eq!(blocked_links(&messages), expected);
}

#[test]
fn one_way_partition_blocks_one_direction() {
    let (_, hit, messages) = observe("one-way-partition", FaultKind::OneWayPartition);
    let outgoing = links(|from, to| hit.contains(&from) && !hit.contains(&to));
    let incoming = links(|from, to| !hit.contains(&from) && hit.contains(&to));
    assert!([outgoing, incoming].contains(&blocked_links(&messages)));
}

#[test]
fn bridge_reaches_both_sides() {
    let (_, hit, messages) = observe("bridge", FaultKind::Bridge);
    let blocked = blocked_links(&messages);
    let is_bridge = |node: &usize| blocked.iter().all(|(from, _)| from != node);
    let [bridge] = (0..5).filter(is_bridge).collect::<Vec<_>>()[..] else { panic!("{blocked:?}") };
    let crosses = |from, to| hit.contains(&from) != hit.contains(&to);
    assert_eq!(blocked, links(|from, to| crosses(from, to) && from != bridge && to != bridge));
}

#[test]
fn delay_is_up_to_200_ms() {
    let late = affected_fraction("delay", FaultKind::Delay, |delays| {
        matches!(delays, [100_000..=200_000])
    });
    assert!((0.35..0.65).contains(&late), "{late}");
}

#[test]
fn loss_drops_30_percent() {
    let lost = affected_fraction("loss", FaultKind::Loss, <[u64]>::is_empty);
    assert!((0.2..0.4).contains(&lost), "{lost}");
}

#[test]
fn duplication_delivers_30_percent_twice() {
    let twice =
        affected_fraction("duplication", FaultKind::Duplication, |delays| delays.len() == 2);
    assert!((0.2..0.4).contains(&twice), "{twice}");
}

#[test]
fn network_fault_reorders_repeats_and_drops_messages_differently_for_each_seed() {
    let mut descriptions = BTreeSet::new();
    for seed in 0..4 {
        let flags = format!("--simulate {FLAGS} --nemesis network");
        let run = simulate(&flags, || Node::new(Heartbeats), seed);
        let noise = run.result.faults().next().expect("the noise is the first fault");
        descriptions.insert(noise.description.clone());
        let mut received = BTreeMap::<_, Vec<_>>::new();
        let mut causes = BTreeSet::new();
        for (at_us, effect) in &run.effects {
            if let Effect::Delivered(envelope) = effect
                && let (Address::Node(from), Address::Node(to)) = (envelope.from, envelope.to)
            {
                assert!(envelope.sent_us <= noise.ended_us || envelope.sent_us == *at_us);
                received.entry((from, to)).or_default().push(envelope.id);
            } else if let Effect::Dropped(_, cause) = effect {
                causes.insert(*cause);
            }
        }
        assert!(received.values().any(|ids| !ids.is_sorted()));
        assert!(received.values().any(|ids| BTreeSet::from_iter(ids).len() < ids.len()));
        assert_eq!(causes, ["the noisy network", "the partition"].into());
    }
    assert!(1 < descriptions.len());
}

/// Passes each request and each rumor on to all peers, however often it has seen it.
struct Flood;

impl Program for Flood {
    fn receive(&mut self, message: Message, out: &mut Outbox) {
        Heartbeats.receive(message, out);
        out.peers().iter().for_each(|peer| out.send(peer, &json!({ "type": "rumor" })));
    }
}

#[test]
fn message_storm_is_stopped_but_steady_traffic_is_not() {
    // With two nodes, the rumors circulate without multiplying.
    for options in ["--node-count 3 --latency 100", "--node-count 2"] {
        let flags = format!("--simulate -w echo --rate 50 {options}");
        let run = simulate(&flags, || Node::new(Flood), SEED).result;
        assert!(crate::describe(&run).contains("raise --message-limit"), "{options}");
    }
    let flags = "--simulate -w echo --node-count 2 --time-limit 1 --rate 50";
    let run = simulate(&format!("{flags} --message-limit 1000000"), || Node::new(Flood), SEED);
    assert_eq!(run.result.verdict(), Verdict::Passed, "{}", crate::describe(&run.result));
}

/// Repeats its first response instead of answering its second request.
#[derive(Default)]
struct Repeater {
    requests: Vec<Message>,
}

impl Program for Repeater {
    fn receive(&mut self, message: Message, out: &mut Outbox) {
        self.requests.push(message);
        let index = if self.requests.len() == 2 { 0 } else { self.requests.len() - 1 };
        Heartbeats.receive(self.requests[index].clone(), out);
    }
}

#[test]
fn repeated_first_response_is_no_mistake_on_a_faulty_network() {
    let flags = "--simulate -w echo --node-count 2 --time-limit 20 --nemesis duplication";
    let run = simulate(flags, || Node::new(Repeater::default()), SEED).result;
    assert_eq!(run.verdict(), Verdict::Passed, "{}", crate::describe(&run));
}

#[test]
fn paused_node_is_silent_and_responds_afterwards() {
    let (run, hit, messages) = observe("pause", FaultKind::Pause);
    let senders: BTreeSet<_> = messages.iter().map(|message| message.link.0).collect();
    assert_eq!(senders, (0..5).filter(|node| !hit.contains(node)).collect());
    let fault = first_fault(&run, FaultKind::Pause);
    let operations = &run.result.history.operations;
    assert!(operations.iter().all(|operation| operation.response().is_some()));
    let is_late = |call: &&Operation| call.began_us + 500_000 < call.ended_us;
    let late = operations.iter().find(is_late).expect("a request meets the pause");
    assert!((fault.ended_us..fault.ended_us + 100_000).contains(&late.ended_us));
}

#[test]
fn killed_node_is_down_until_it_restarts() {
    let (run, hit, messages) = observe("kill", FaultKind::Kill);
    let expected = links(|from, to| !hit.contains(&from) && hit.contains(&to));
    assert_eq!(blocked_links(&messages), expected);
    let fault = first_fault(&run, FaultKind::Kill);
    let operations = &run.result.history.operations;
    let outcomes = |from_us, to_us| {
        let operations = operations.iter().filter(|call| call.input["node"] == fault.nodes[0]);
        let operations = operations.filter(|call| (from_us..to_us).contains(&call.began_us));
        operations.map(|call| matches!(call.outcome, Outcome::Failed(_))).collect::<BTreeSet<_>>()
    };
    assert_eq!(outcomes(fault.began_us + 1, fault.ended_us), [true].into());
}

#[test]
fn killed_node_forgets_its_state() {
    let flags = format!("{FLAGS} -w unique-ids --nemesis-interval 1 --nemesis kill");
    crate::assert_fails("unique-ids/no-duplicates", &flags, || local(unique_ids));
}

#[test]
fn partition_drops_a_request_that_is_forwarded_with_the_src_of_the_client() {
    let flags = format!("{FLAGS} --node-count 2 --time-limit 4 --nemesis partition");
    let run = simulate(&flags, || primary(echo), SEED);
    let dropped = run.effects.iter().filter_map(|(_, effect)| {
        let Effect::Dropped(envelope, cause) = effect else { return None };
        Some((envelope.src, envelope.from, *cause))
    });
    let expected = (Address::Client(1), Address::Node(1), "the partition");
    assert!(dropped.collect::<Vec<_>>().contains(&expected));
    let mut unanswered =
        run.result.history.operations.iter().filter(|call| call.response().is_none());
    assert!(unanswered.all(|operation| operation.client == 1));
}

#[test]
fn faults_last_as_long_as_those_of_maelstrom() {
    let flags = "-w echo --node-count 3 --time-limit 20 --nemesis";
    for (nemesis, kind) in [("partition", FaultKind::Partition), ("kill", FaultKind::KillAll)] {
        let run = simulate(&format!("{flags} {nemesis}"), || local(echo), SEED);
        let fault = first_fault(&run, kind);
        assert!(10_000_000 <= fault.ended_us - fault.began_us, "{fault:?}");
    }
}

/// Serves echo until a peer has been silent for a second. Then the nodes with `dies` give up.
struct Fragile {
    dies: fn(&str) -> bool,
    silent_ticks: BTreeMap<String, u64>,
    is_dead: bool,
}

impl Program for Fragile {
    fn receive(&mut self, message: Message, out: &mut Outbox) {
        match message.kind() {
            "echo" if self.is_dead => out.respond(&message, json!({ "type": "error", "code": 11 })),
            "echo" => Heartbeats.receive(message, out),
            _ => _ = self.silent_ticks.insert(message.src, 0),
        }
    }

    fn tick(&mut self, out: &mut Outbox) {
        Heartbeats.tick(out);
        for ticks in self.silent_ticks.values_mut() {
            *ticks += 1;
            self.is_dead |= 10 < *ticks && (self.dies)(&out.id);
        }
    }
}

#[test]
fn nodes_that_stay_dead_after_a_partition_fail() {
    let run = |dies| {
        let node = || Node::new(Fragile { dies, silent_ticks: BTreeMap::new(), is_dead: false });
        let flags = format!("{FLAGS} --node-count 3 --nemesis partition --convergence-timeout 1");
        simulate(&flags, node, SEED).result
    };
    let all = run(|_| true);
    assert!(crate::describe(&all).contains("test/recovery: no echo has succeeded since"));
    assert!(all.outages().iter().any(|outage| 5_000_000 < outage.longest_us));
    let one = crate::describe(&run(|node| node == "n1"));
    assert!(one.contains("test/recovery: n1 has served clients before"), "{one}");
}

#[test]
fn same_seed_gives_the_same_history() {
    let flags = "-w broadcast --node-count 3 --time-limit 5 --rate 10 --latency 10 \
        --latency-dist exponential --nemesis partition,bridge,delay,loss,duplication,pause";
    let history = |seed| simulate(flags, || gossip(set), seed).result.history;
    let [first, again, other] = [1, 1, 2].map(|seed| fault_test::json_lines(&history(seed)));
    assert_eq!(first, again);
    assert_ne!(first, other);
}
