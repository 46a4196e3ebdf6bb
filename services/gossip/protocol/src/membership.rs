//! The `swim` addition. With a fixed list of peers, a node keeps sending to members that have died,
//! and never learns of a member that has joined through another node. The lesson `swim` shows this
//! failure.
//!
//! SWIM (Das, Gupta and Motivala, 2002) keeps the list up to date. We use the `foca` crate's
//! implementation. In each protocol period a node pings one member, first directly and then through
//! other members (ping-req, section 3.1). A member that sends no ack is suspected, and is declared
//! down unless it refutes the suspicion in time (section 4.2). A node that was declared down by
//! mistake, for example while it was paused, rejoins with a new identity.
//!
//! A node that sees all others as down is probably partitioned itself. When the partition heals,
//! the node would wrongly tell the group that those members have failed. To prevent this, it resets
//! its SWIM state.

use std::collections::{BTreeMap, BTreeSet};
use std::iter;
use std::num::{NonZeroU8, NonZeroUsize};
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf as _, Bytes};
use foca::{
    Codec as _, Foca, Header, Identity, Member, NoCustomBroadcast, PostcardCodec, Runtime as _,
    State,
};
use protocol::{LinkReport, NodeId, Outbox};
use rand10::SeedableRng as _;
use rand10::rngs::StdRng;
use rand10::seq::IteratorRandom as _;

use crate::slow_members::extra_time;
use crate::{Gossip, MemberId, Message, Notification, PROTOCOL_PERIOD, Timer};

/// The time to wait for an ack before other members get a ping-req.
const PING_TIMEOUT: Duration = Duration::from_millis(100);
/// How long a suspected member has to refute the suspicion.
const SUSPICION_TIMEOUT: Duration = Duration::from_secs(1);
/// The interval between messages with membership updates, while any are pending.
const DISSEMINATION_INTERVAL: Duration = Duration::from_millis(50);
/// The number of down members that receive an announcement per protocol period.
const ANNOUNCEMENTS: usize = 3;
/// A member that has been down for this long is removed from the list.
const REMOVE_DOWN_AFTER: Duration = Duration::from_secs(60 * 60);

impl Identity for MemberId {
    type Addr = NodeId;

    fn addr(&self) -> NodeId {
        self.node
    }

    fn renew(&self) -> Option<Self> {
        Some(Self { rejoins: self.rejoins.checked_add(1)?, ..self.clone() })
    }

    fn win_addr_conflict(&self, other: &Self) -> bool {
        (self.rejoins, self.started_ms) > (other.rejoins, other.started_ms)
    }
}

/// The content of a [`Message::Membership`], for observers.
#[derive(Debug)]
pub struct SwimPacket {
    /// The sender with its incarnation number, the receiver, and the kind of message.
    pub header: Header<MemberId>,
    /// The membership updates that travel with it (section 4.1).
    pub updates: Vec<Member<MemberId>>,
}

impl SwimPacket {
    /// Returns `None` if the packet is malformed.
    pub fn decode(mut packet: &[u8]) -> Option<Self> {
        let header = PostcardCodec.decode_header(&mut packet).ok()?;
        let count = packet.try_get_u16().unwrap_or(0);
        let updates = (0..count).map(|_| PostcardCodec.decode_member(&mut packet).ok());
        Some(Self { header, updates: updates.collect::<Option<_>>()? })
    }
}

type Swim = Foca<MemberId, PostcardCodec, StdRng, NoCustomBroadcast>;

pub(crate) struct Membership {
    swim: Swim,
    /// The seed nodes: members to contact, whether SWIM knows them or not.
    seeds: BTreeMap<NodeId, MemberId>,
    state: DriverState,
    /// Whether [`Timer::Disseminate`] is armed.
    is_disseminating: bool,
    /// The distant members for which [`Timer::AckTimeout`] is armed.
    pub(crate) awaited: BTreeSet<NodeId>,
}

fn new_swim(me: MemberId, seed: u64) -> Swim {
    let config = foca::Config {
        probe_period: PROTOCOL_PERIOD,
        probe_rtt: PING_TIMEOUT,
        num_indirect_probes: const { NonZeroUsize::new(3).expect("not zero") },
        max_transmissions: const { NonZeroU8::new(30).expect("not zero") },
        suspect_to_down_after: SUSPICION_TIMEOUT,
        remove_down_after: Some(REMOVE_DOWN_AFTER),
        max_packet_size: const { NonZeroUsize::new(32 << 10).expect("not zero") },
        notify_down_members: true,
        // An idle node wakes up as rarely as possible: see `announce` and `disseminate`.
        periodic_announce: None,
        periodic_announce_to_down_members: None,
        periodic_gossip: None,
    };
    Foca::new(me, config, StdRng::seed_from_u64(seed), PostcardCodec)
}

#[derive(Default)]
struct DriverState {
    /// `foca`'s timers have no usable order, so we number them.
    timers: BTreeMap<u64, foca::Timer<MemberId>>,
    last_timer: u64,
    /// The suspicion timers that have been extended for a slow link.
    extended: BTreeSet<u64>,
    /// `foca` ignores timers whose token is not the latest.
    token: foca::TimerToken,
    addresses: BTreeMap<NodeId, Arc<str>>,
    is_isolated: bool,
}

/// Performs the effects of `foca`.
struct Runtime<'a> {
    out: &'a mut Outbox<Gossip>,
    state: &'a mut DriverState,
}

impl Runtime<'_> {
    /// Reports the address of a node before the first message to it.
    fn learn_address(&mut self, id: &MemberId) {
        if self.state.addresses.get(&id.node) != Some(&id.address) {
            self.state.addresses.insert(id.node, id.address.clone());
            self.out.notify(Notification::Address(id.node, id.address.clone()));
        }
    }
}

impl foca::Runtime<MemberId> for Runtime<'_> {
    fn notify(&mut self, notification: foca::Notification<'_, MemberId>) {
        match notification {
            foca::Notification::MemberUp(id) => {
                self.learn_address(id);
                self.out.notify(Notification::Up(id.node));
            }
            foca::Notification::MemberDown(id) => self.out.notify(Notification::Down(id.node)),
            foca::Notification::Rename(_, id) => self.learn_address(id),
            // This is the first contact with the group, so anti-entropy starts at once.
            foca::Notification::Active => {
                self.out.arm(Timer::AntiEntropy, Duration::ZERO);
                // Aligned with SWIM's probes, so that an idle node wakes up once for both.
                self.out.arm(Timer::Period, PROTOCOL_PERIOD);
            }
            foca::Notification::Idle => self.state.is_isolated = true,
            foca::Notification::Defunct | foca::Notification::Rejoin(_) => (),
        }
    }

    fn send_to(&mut self, to: MemberId, data: &[u8]) {
        self.learn_address(&to);
        self.out.send(to.node, Message::Membership { packet: Bytes::copy_from_slice(data) });
    }

    fn submit_after(&mut self, timer: foca::Timer<MemberId>, after: Duration) {
        if let foca::Timer::ProbeRandomMember(token) = timer {
            self.state.token = token;
        }
        self.state.last_timer += 1;
        self.state.timers.insert(self.state.last_timer, timer);
        self.out.arm(Timer::Membership(self.state.last_timer), after);
    }
}

impl Membership {
    pub(crate) fn new(me: MemberId, seeds: Vec<MemberId>, seed: u64) -> Self {
        let seeds = seeds.into_iter().map(|id| (id.node, id)).collect();
        let swim = new_swim(me, seed);
        let state = DriverState::default();
        Self { swim, seeds, state, is_disseminating: false, awaited: BTreeSet::new() }
    }

    pub(crate) fn me(&self) -> &MemberId {
        self.swim.identity()
    }

    /// The number of members that are not known to be down, including this node.
    pub(crate) fn len(&self) -> usize {
        self.swim.num_members() + 1
    }

    /// The members that are not known to be down, excluding this node.
    pub(crate) fn active(&self) -> impl Iterator<Item = NodeId> {
        self.swim.iter_members().map(|member| member.id().node)
    }

    /// All known members with their state, excluding this node.
    pub(crate) fn all(&self) -> impl Iterator<Item = (&MemberId, State)> {
        let is_known =
            |node| self.swim.iter_membership_state().any(|member| member.id().node == node);
        let seeds = self.seeds.values().filter(move |id| !is_known(id.node));
        let members = self.swim.iter_membership_state().map(|member| (member.id(), member.state()));
        let others = members.filter(|(id, _)| id.node != self.me().node);
        others.chain(seeds.map(|id| (id, State::Down)))
    }

    /// Adds these members as alive without a join.
    pub(crate) fn add_alive(&mut self, members: &[MemberId], out: &mut Outbox<Gossip>) {
        let others = members.iter().filter(|member| member.node != self.me().node).cloned();
        let others = others.map(Member::alive).collect::<Vec<_>>();
        self.run(out, |swim, runtime| swim.apply_many(others.into_iter(), false, runtime));
    }

    /// Starts probing the members from [`Self::add_alive`], which ran before timers could be armed.
    pub(crate) fn start(&self, out: &mut Outbox<Gossip>) {
        for number in self.state.timers.keys() {
            out.arm(Timer::Membership(*number), PROTOCOL_PERIOD);
        }
    }

    /// Announces this node to some members that are down, so that they find each other when they
    /// are started and when a partition heals.
    pub(crate) fn announce(&mut self, random: &mut StdRng, out: &mut Outbox<Gossip>) {
        let down = self.all().filter(|(_, state)| *state == State::Down);
        let targets = down.map(|(id, _)| id.clone()).sample(random, ANNOUNCEMENTS);
        self.run(out, |swim, runtime| {
            // After a change of identity, foca 2.0.0 stops probing until it gets an update. This
            // empty update resumes the probes, because restarted nodes send no update.
            swim.apply_many(iter::empty(), false, &mut *runtime)?;
            targets.into_iter().try_for_each(|id| swim.announce(id, &mut *runtime))
        });
    }

    /// Tells each suspected member directly, because dissemination may not reach it in time.
    pub(crate) fn notify_suspects(&self, out: &mut Outbox<Gossip>) {
        for member in self.swim.iter_members().filter(|member| member.state() == State::Suspect) {
            let incarnation = member.incarnation();
            let member = member.id().clone();
            out.send(member.node, Message::Suspect { member, incarnation });
        }
    }

    /// Refutes a suspicion of this node.
    pub(crate) fn refute(&mut self, id: MemberId, incarnation: u16, out: &mut Outbox<Gossip>) {
        if id == *self.me() {
            let suspicion = Member::new(id, incarnation, State::Suspect);
            self.run(out, |swim, runtime| swim.apply_many(iter::once(suspicion), true, runtime));
        }
    }

    /// Passes a packet to `foca`, which acks a ping, pings the target of a ping-req, and forwards
    /// that ack (section 3.1). It also applies the updates in the packet, and refutes a suspicion
    /// of this node with a higher incarnation number (section 4.2).
    pub(crate) fn receive(&mut self, from: NodeId, packet: &[u8], out: &mut Outbox<Gossip>) {
        self.check_for_ack(from, packet, out); // slow_members.rs
        self.run(out, |swim, runtime| swim.handle_data(packet, runtime));
    }

    /// Sends the pending membership updates to some random members.
    pub(crate) fn disseminate(&mut self, out: &mut Outbox<Gossip>) {
        self.is_disseminating = false;
        self.run(out, |swim, runtime| swim.gossip(runtime));
    }

    /// Passes an expired timer to `foca`. At the start of a period it pings one member, and after
    /// [`PING_TIMEOUT`] without an ack it sends ping-reqs (section 3.1). If the period ends without
    /// an ack, it suspects the member, and after [`SUSPICION_TIMEOUT`] declares it down (section
    /// 4.2).
    pub(crate) fn on_timeout(&mut self, number: u64, links: &LinkReport, out: &mut Outbox<Gossip>) {
        let was_extended = self.state.extended.remove(&number);
        let Some(timer) = self.state.timers.remove(&number) else { return };
        // foca 2.0.0 notifies a member that it is down even if it has refuted the suspicion in
        // time.
        if let foca::Timer::ChangeSuspectToDown { member_id, incarnation, .. } = &timer
            && !self
                .swim
                .iter_members()
                .any(|member| member.id() == member_id && member.incarnation() == *incarnation)
        {
            return;
        }
        // A distant member gets more time, both to refute and to ack: see `slow_members.rs`.
        if let foca::Timer::ChangeSuspectToDown { member_id, .. } = &timer
            && let extra = links.margin + extra_time(links, member_id.node).unwrap_or_default()
            && !was_extended
            && !extra.is_zero()
        {
            self.state.extended.insert(number);
            self.state.timers.insert(number, timer);
            return out.arm(Timer::Membership(number), extra);
        }
        if let foca::Timer::SendIndirectProbe { probed_id, .. } = &timer
            && let Some(extra) = extra_time(links, probed_id.node)
            && self.find_alive(probed_id.node).is_some()
        {
            // If foca never gets this timer, it drops the probe without suspecting the member.
            return self.await_ack(probed_id.node, extra, out);
        }
        self.run(out, |swim, runtime| swim.handle_timer(timer, runtime));
    }

    /// Restarts the suspicion of a member, because its refutation may be queued behind bulk data.
    pub(crate) fn on_transferring(&mut self, node: NodeId, out: &mut Outbox<Gossip>) {
        for (number, timer) in &self.state.timers {
            if let foca::Timer::ChangeSuspectToDown { member_id, .. } = timer
                && member_id.node == node
            {
                self.state.extended.remove(number);
                out.arm(Timer::Membership(*number), SUSPICION_TIMEOUT);
            }
        }
    }

    fn find_alive(&self, node: NodeId) -> Option<&Member<MemberId>> {
        let member = self.swim.iter_members().find(|member| member.id().node == node);
        member.filter(|member| member.state() == State::Alive)
    }

    /// Suspects a member without waiting for the next probe, for example when its connection broke.
    pub(crate) fn suspect(&mut self, node: NodeId, out: &mut Outbox<Gossip>) {
        let Some(member) = self.find_alive(node) else { return };
        let member_id = member.id().clone();
        let incarnation = member.incarnation();
        let suspect = Member::new(member_id.clone(), incarnation, State::Suspect);
        let token = self.state.token;
        let timer = foca::Timer::ChangeSuspectToDown { member_id, incarnation, token };
        self.run(out, |swim, runtime| {
            runtime.submit_after(timer, SUSPICION_TIMEOUT);
            swim.apply_many(iter::once(suspect), true, runtime)
        });
    }

    fn run(
        &mut self,
        out: &mut Outbox<Gossip>,
        action: impl FnOnce(&mut Swim, &mut Runtime<'_>) -> Result<(), foca::Error>,
    ) {
        // An error means that a packet is malformed or outdated. It is treated as lost.
        let _ = action(&mut self.swim, &mut Runtime { out, state: &mut self.state });
        if std::mem::take(&mut self.state.is_isolated) {
            let lost = self.all().map(|(id, _)| (id.node, id.clone())).collect::<Vec<_>>();
            self.seeds.extend(lost);
            self.state.timers.clear();
            self.swim = new_swim(self.me().clone(), self.state.last_timer);
        }
        if !self.is_disseminating && self.swim.updates_backlog() > 0 {
            self.is_disseminating = true;
            out.arm(Timer::Disseminate, DISSEMINATION_INTERVAL);
        }
    }
}
