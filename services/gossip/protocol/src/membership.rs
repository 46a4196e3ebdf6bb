//! Membership by SWIM (Das, Gupta and Motivala, 2002), which the crate `foca` implements.
//!
//! Each node probes one member at a time, directly and then through others. A member that does not
//! answer is suspected, and is declared down unless it objects in time. A node that was declared
//! down by mistake, for example while it was paused, returns with a new identity.
//!
//! A node that has lost all others is probably cut off itself. It starts over, or it would spread
//! that they are dead when it returns.

use std::collections::BTreeMap;
use std::iter;
use std::num::{NonZeroU8, NonZeroUsize};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use foca::{Foca, Identity, Member, NoCustomBroadcast, PostcardCodec, Runtime as _, State};
use protocol::{NodeId, Outbox};
use rand10::SeedableRng as _;
use rand10::rngs::StdRng;
use rand10::seq::IteratorRandom as _;
use serde::{Deserialize, Serialize};

use crate::{Gossip, Message, Notification, TICK, Timer};

/// How long a probed member may take before others are asked to probe it too.
const ROUND_TRIP: Duration = Duration::from_millis(100);
/// How long a suspected member has to object.
const SUSPICION: Duration = Duration::from_secs(1);
/// Between two messages with news about members, while there are any.
const NEWS: Duration = Duration::from_millis(50);
/// How many members that are down are looked for at once.
const ANNOUNCEMENTS: usize = 3;
/// A member that has been down for so long is forgotten.
const FORGET: Duration = Duration::from_secs(60 * 60);

/// The identity of a process. If two have the same node id, the greater `renewal` and then the
/// later `start` wins.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberId {
    /// The node.
    pub node: NodeId,
    /// Where others reach it.
    pub address: Arc<str>,
    /// When the process started, in milliseconds since 1970.
    pub start: u64,
    /// How often it was declared down by mistake.
    pub renewal: u32,
}

impl Identity for MemberId {
    type Addr = NodeId;

    fn addr(&self) -> NodeId {
        self.node
    }

    fn renew(&self) -> Option<Self> {
        Some(Self { renewal: self.renewal.checked_add(1)?, ..self.clone() })
    }

    fn win_addr_conflict(&self, other: &Self) -> bool {
        (self.renewal, self.start) > (other.renewal, other.start)
    }
}

type Swim = Foca<MemberId, PostcardCodec, StdRng, NoCustomBroadcast>;

pub(crate) struct Membership {
    swim: Swim,
    /// Where others may be, whether SWIM knows them or not.
    seeds: BTreeMap<NodeId, MemberId>,
    state: DriverState,
    /// Whether [`Timer::News`] is armed.
    has_news: bool,
}

fn new_swim(me: MemberId, seed: u64) -> Swim {
    let config = foca::Config {
        probe_period: TICK,
        probe_rtt: ROUND_TRIP,
        num_indirect_probes: const { NonZeroUsize::new(3).expect("not zero") },
        max_transmissions: const { NonZeroU8::new(30).expect("not zero") },
        suspect_to_down_after: SUSPICION,
        remove_down_after: Some(FORGET),
        max_packet_size: const { NonZeroUsize::new(32 << 10).expect("not zero") },
        notify_down_members: true,
        // An idle node wakes up as rarely as possible: see `find_members` and `send_news`.
        periodic_announce: None,
        periodic_announce_to_down_members: None,
        periodic_gossip: None,
    };
    Foca::new(me, config, StdRng::seed_from_u64(seed), PostcardCodec)
}

#[derive(Default)]
struct DriverState {
    /// The timers of `foca` have no usable order, so they are numbered.
    timers: BTreeMap<u64, foca::Timer<MemberId>>,
    last_timer: u64,
    /// `foca` ignores timers with another token than the latest.
    token: foca::TimerToken,
    addresses: BTreeMap<NodeId, Arc<str>>,
    has_lost_all: bool,
}

/// Performs the effects of `foca`.
struct Runtime<'a>(&'a mut Outbox<Gossip>, &'a mut DriverState);

impl Runtime<'_> {
    /// Reports the address of a node before the first message to it.
    fn learn_address(&mut self, id: &MemberId) {
        if self.1.addresses.get(&id.node) != Some(&id.address) {
            self.1.addresses.insert(id.node, id.address.clone());
            self.0.notify(Notification::Address(id.node, id.address.clone()));
        }
    }
}

impl foca::Runtime<MemberId> for Runtime<'_> {
    fn notify(&mut self, notification: foca::Notification<'_, MemberId>) {
        match notification {
            foca::Notification::MemberUp(id) => {
                self.learn_address(id);
                self.0.notify(Notification::Up(id.node));
            }
            foca::Notification::MemberDown(id) => self.0.notify(Notification::Down(id.node)),
            foca::Notification::Rename(_, id) => self.learn_address(id),
            // The first contact: compare at once what both know.
            foca::Notification::Active => {
                self.0.arm(Timer::Compare, Duration::ZERO);
                // Together with the probes, so that an idle node wakes up once for both.
                self.0.arm(Timer::Tick, TICK);
            }
            foca::Notification::Idle => self.1.has_lost_all = true,
            foca::Notification::Defunct | foca::Notification::Rejoin(_) => (),
        }
    }

    fn send_to(&mut self, to: MemberId, data: &[u8]) {
        self.learn_address(&to);
        self.0.send(to.node, Message::Membership { packet: Bytes::copy_from_slice(data) });
    }

    fn submit_after(&mut self, timer: foca::Timer<MemberId>, after: Duration) {
        if let foca::Timer::ProbeRandomMember(token) = timer {
            self.1.token = token;
        }
        self.1.last_timer += 1;
        self.1.timers.insert(self.1.last_timer, timer);
        self.0.arm(Timer::Membership(self.1.last_timer), after);
    }
}

impl Membership {
    pub(crate) fn new(me: MemberId, seeds: BTreeMap<NodeId, Arc<str>>, seed: u64) -> Self {
        let others = seeds.into_iter().filter(|(node, _)| *node != me.node);
        let seeds = others.map(|(node, address)| {
            // An announcement needs no more of the identity.
            (node, MemberId { node, address, start: 0, renewal: 0 })
        });
        let (seeds, swim) = (seeds.collect(), new_swim(me, seed));
        Self { swim, seeds, state: DriverState::default(), has_news: false }
    }

    pub(crate) fn me(&self) -> &MemberId {
        self.swim.identity()
    }

    /// The number of members that are not known to be down, with this node.
    pub(crate) fn len(&self) -> usize {
        self.swim.num_members() + 1
    }

    /// The members that are not known to be down, without this node.
    pub(crate) fn active(&self) -> impl Iterator<Item = NodeId> {
        self.swim.iter_members().map(|member| member.id().node)
    }

    pub(crate) fn is_active(&self, node: NodeId) -> bool {
        self.active().any(|active| active == node)
    }

    /// All known members with their state, without this node.
    pub(crate) fn all(&self) -> impl Iterator<Item = (&MemberId, State)> {
        let is_known = |node| self.swim.iter_membership_state().any(|it| it.id().node == node);
        let seeds = self.seeds.values().filter(move |id| !is_known(id.node));
        let members = self.swim.iter_membership_state().map(|it| (it.id(), it.state()));
        let others = members.filter(|(id, _)| id.node != self.me().node);
        others.chain(seeds.map(|id| (id, State::Down)))
    }

    /// Takes these members for alive without asking them.
    pub(crate) fn assume(&mut self, members: &[MemberId], out: &mut Outbox<Gossip>) {
        let others = members.iter().filter(|member| member.node != self.me().node).cloned();
        let others = others.map(Member::alive).collect::<Vec<_>>();
        self.run(out, |swim, runtime| swim.apply_many(others.into_iter(), false, runtime));
    }

    /// Announces this node to some members that are down, so that they find each other when they
    /// are started and when a network heals.
    pub(crate) fn find_members(&mut self, random: &mut StdRng, out: &mut Outbox<Gossip>) {
        let down = self.all().filter(|(_, state)| *state == State::Down);
        let targets = down.map(|(id, _)| id.clone()).sample(random, ANNOUNCEMENTS);
        self.run(out, |swim, runtime| {
            // After a change of identity, foca 2.0.0 stops probing until it gets an update. This
            // empty update resumes the probes, because restarted nodes send no update.
            swim.apply_many(iter::empty(), false, &mut *runtime)?;
            targets.into_iter().try_for_each(|id| swim.announce(id, &mut *runtime))
        });
    }

    /// Tells suspected members, because news about them may not have reached them.
    pub(crate) fn warn_suspects(&self, out: &mut Outbox<Gossip>) {
        for member in self.swim.iter_members().filter(|it| it.state() == State::Suspect) {
            let (member, incarnation) = (member.id().clone(), member.incarnation());
            out.send(member.node, Message::Suspicion { member, incarnation });
        }
    }

    /// Objects to a suspicion.
    pub(crate) fn object(&mut self, id: MemberId, incarnation: u16, out: &mut Outbox<Gossip>) {
        if id == *self.me() {
            let suspicion = Member::new(id, incarnation, State::Suspect);
            self.run(out, |swim, runtime| swim.apply_many(iter::once(suspicion), true, runtime));
        }
    }

    pub(crate) fn receive(&mut self, packet: &[u8], out: &mut Outbox<Gossip>) {
        self.run(out, |swim, runtime| swim.handle_data(packet, runtime));
    }

    pub(crate) fn send_news(&mut self, out: &mut Outbox<Gossip>) {
        self.has_news = false;
        self.run(out, |swim, runtime| swim.gossip(runtime));
    }

    pub(crate) fn time_out(&mut self, number: u64, out: &mut Outbox<Gossip>) {
        let Some(timer) = self.state.timers.remove(&number) else { return };
        // foca 2.0.0 tells a member that it is down even if it has objected in time.
        if let foca::Timer::ChangeSuspectToDown { member_id, incarnation, .. } = &timer
            && !self
                .swim
                .iter_members()
                .any(|member| member.id() == member_id && member.incarnation() == *incarnation)
        {
            return;
        }
        self.run(out, |swim, runtime| swim.handle_timer(timer, runtime));
    }

    /// Suspects a member whose connection broke, without waiting for the next probe.
    pub(crate) fn suspect(&mut self, node: NodeId, out: &mut Outbox<Gossip>) {
        let mut members = self.swim.iter_members();
        let is_alive = |it: &&Member<MemberId>| it.id().node == node && it.state() == State::Alive;
        let Some(member) = members.find(is_alive) else { return };
        let (member_id, incarnation) = (member.id().clone(), member.incarnation());
        drop(members);
        let suspect = Member::new(member_id.clone(), incarnation, State::Suspect);
        let token = self.state.token;
        let timer = foca::Timer::ChangeSuspectToDown { member_id, incarnation, token };
        self.run(out, |swim, runtime| {
            runtime.submit_after(timer, SUSPICION);
            swim.apply_many(iter::once(suspect), true, runtime)
        });
    }

    fn run(
        &mut self,
        out: &mut Outbox<Gossip>,
        action: impl FnOnce(&mut Swim, &mut Runtime<'_>) -> Result<(), foca::Error>,
    ) {
        // An error means that a packet is malformed or outdated: as good as lost.
        let _ = action(&mut self.swim, &mut Runtime(out, &mut self.state));
        if std::mem::take(&mut self.state.has_lost_all) {
            let lost = self.all().map(|(id, _)| (id.node, id.clone())).collect::<Vec<_>>();
            self.seeds.extend(lost);
            self.state.timers.clear();
            self.swim = new_swim(self.me().clone(), self.state.last_timer);
        }
        if !self.has_news && self.swim.updates_backlog() > 0 {
            self.has_news = true;
            out.arm(Timer::News, NEWS);
        }
    }
}
