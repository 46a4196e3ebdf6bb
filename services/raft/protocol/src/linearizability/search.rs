//! Searches for an order of one key's operations that explains every answer.
//!
//! This is Lowe's variant of Wing and Gong's search (Testing for linearizability, 2017): take any
//! operation that may be next, remember each combination of taken operations and key state, and
//! backtrack when nothing fits. Versions reduce the choices:
//!
//! - The reported versions, in order, form a timeline that every explanation follows. Each belongs
//!   to an answered mutation, or to an unknown one that must have happened.
//! - A read that matches the current state can be taken at once. If there is none, so can the
//!   mutation with the next version of the timeline. Neither excludes a solution.
//!
//! The remaining choice is which unknown mutation produced a version without an owner or an
//! unreported version. Mutations that no later answer distinguishes count as one choice. A path is
//! dropped if another one reached the same state with fewer of them.

use std::collections::BTreeMap;

use super::{Operation, OperationKind, Outcome};
use crate::store::{Answer, Condition, Item, Value};

/// The maximum number of choices, because proving that no order exists could take forever.
const CHOICES_LIMIT: usize = 100_000;

/// The furthest point of a failed search, as operation numbers.
#[derive(Clone, Debug, Default)]
pub(super) struct Stuck {
    pub(super) gave_up: bool,
    pub(super) taken: Vec<usize>,
    /// The value and version of the key at that point, as far as known.
    pub(super) state: Option<(Value, Option<u64>)>,
    /// Later reads that observe this state, so that it must not change before them.
    pub(super) awaited: Vec<usize>,
    /// Operations that are possible next but contradict the state, in the order of their answers.
    pub(super) waiting: Vec<usize>,
}

/// Returns the number of unknown operations that must have happened.
pub(super) fn explain(operations: &[Operation], numbers: &[usize]) -> Result<usize, Stuck> {
    Search::new(operations, numbers).run()
}

struct Known<'a> {
    number: usize,
    called: u64,
    answered: u64,
    kind: &'a OperationKind,
    observed: Observed<'a>,
}

/// The information in an answer about its key.
#[derive(Clone, Copy)]
pub(super) enum Observed<'a> {
    /// The key was changed. Contains its previous version.
    Changed(Option<u64>),
    Seen(Option<&'a Item>),
    Invalid,
}

struct Unknown<'a> {
    number: usize,
    called: u64,
    kind: &'a OperationKind,
}

/// A version that appears in an answer.
#[derive(Default)]
struct Slot<'a> {
    version: u64,
    /// The answered mutation with this version, as an index into `known`.
    owner: Option<usize>,
    value: Option<&'a Value>,
    readers: Vec<usize>,
    /// Whether an answer implies that the key was absent before.
    is_birth: bool,
}

struct Search<'a> {
    /// Answered operations, in the order of their calls.
    known: Vec<Known<'a>>,
    /// Indexes into `known`, in the order of the answers.
    answers: Vec<usize>,
    unknown: Vec<Unknown<'a>>,
    timeline: Vec<Slot<'a>>,
    /// For each value, the slots that an unknown mutation must have written.
    wanted: BTreeMap<&'a Value, Vec<usize>>,
    /// For each creation version in an answer, the last slot with it.
    lives: BTreeMap<u64, usize>,
}

/// A partial order of the operations.
#[derive(Clone)]
struct Path<'a> {
    used: Vec<bool>,
    /// How many of `known` were called before the first unexplained answer.
    callable: usize,
    /// Those of them that are not taken yet, in order.
    active: Vec<usize>,
    explained: usize,
    next: usize,
    /// The latest version in use.
    floor: u64,
    state: Option<State<'a>>,
    taken: usize,
}

impl Path<'_> {
    fn is_done(&self, place: usize) -> bool {
        place < self.callable && self.active.binary_search(&place).is_err()
    }
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct State<'a> {
    value: &'a Value,
    /// None if its version appears in no answer.
    slot: Option<usize>,
    /// None if no later answer contains it.
    created: Option<u64>,
}

/// The part of a path that determines how it can continue, besides the unknown mutations.
type Place<'a> = (usize, Vec<usize>, usize, Option<State<'a>>);

/// An unknown mutation that may be next, and whether its version was reported.
#[derive(Clone, Copy)]
struct Choice {
    unknown: usize,
    observed: bool,
}

impl<'a> Search<'a> {
    fn new(operations: &'a [Operation], numbers: &[usize]) -> Self {
        let (mut known, mut unknown) = (Vec::new(), Vec::new());
        for number in numbers.iter().copied() {
            let Operation { kind, called, outcome, .. } = &operations[number];
            let called = called.place;
            match outcome {
                Outcome::Answered(answered, answer) => {
                    let observed = observation(kind, answer);
                    let answered = answered.place;
                    known.push((Known { number, called, answered, kind, observed }, answer));
                }
                Outcome::Unknown if *kind != OperationKind::Get => {
                    unknown.push(Unknown { number, called, kind });
                }
                Outcome::Unknown | Outcome::Nothing => (),
            }
        }
        let timeline = timeline(&known);
        let known = known.into_iter().map(|(known, _)| known).collect::<Vec<_>>();
        let mut answers = (0..known.len()).collect::<Vec<_>>();
        answers.sort_by_key(|place| known[*place].answered);
        let mut wanted: BTreeMap<_, Vec<_>> = BTreeMap::new();
        let mut lives = BTreeMap::new();
        for (place, slot) in timeline.iter().enumerate() {
            if let (None, Some(value)) = (slot.owner, slot.value) {
                wanted.entry(value).or_default().push(place);
            }
            for reader in &slot.readers {
                if let Observed::Seen(Some(item)) = known[*reader].observed {
                    lives.insert(item.created.0, place);
                }
            }
        }
        Self { known, answers, unknown, timeline, wanted, lives }
    }

    fn run(&self) -> Result<usize, Stuck> {
        let mut path = Path {
            used: vec![false; self.unknown.len()],
            callable: 0,
            active: Vec::new(),
            explained: 0,
            next: 0,
            floor: 0,
            state: None,
            taken: 0,
        };
        let mut taken = Vec::new();
        let mut stuck = Stuck::default();
        let mut furthest = None;
        let mut untried: Vec<(Path<'_>, Choice)> = Vec::new();
        let mut seen: BTreeMap<Place<'_>, Vec<(u64, Vec<bool>)>> = BTreeMap::new();
        let mut choices_made = 0;
        loop {
            let Some(deadline) = self.settle(&mut path, &mut taken) else {
                return Ok(path.used.iter().filter(|used| **used).count());
            };
            if self.take_next_of_timeline(&mut path, &mut taken) {
                continue;
            }
            if furthest.is_none_or(|furthest| furthest < path.taken) {
                furthest = Some(path.taken);
                stuck = self.stuck(&path, &taken);
            }
            let choices = self.choices(&path, deadline);
            let place = (path.callable, path.active.clone(), path.next, path.state);
            let before = seen.entry(place).or_default();
            let is_hopeless = before.iter().any(|(floor, used)| {
                *floor <= path.floor
                    && used.iter().zip(&path.used).all(|(before, here)| before <= here)
            });
            if !is_hopeless {
                before.push((path.floor, path.used.clone()));
                untried.extend(choices.into_iter().map(|choice| (path.clone(), choice)));
            }
            let Some((from, choice)) = untried.pop() else {
                return Err(stuck);
            };
            choices_made += 1;
            if choices_made == CHOICES_LIMIT {
                return Err(Stuck { gave_up: true, ..stuck });
            }
            path = from;
            taken.truncate(path.taken);
            self.choose(&mut path, choice, &mut taken);
        }
    }

    /// Takes every matching read. Returns the deadline for the next operation, none at the end.
    fn settle(&self, path: &mut Path<'a>, taken: &mut Vec<usize>) -> Option<u64> {
        loop {
            while self.answers.get(path.explained).is_some_and(|place| path.is_done(*place)) {
                path.explained += 1;
            }
            let deadline = self.known[*self.answers.get(path.explained)?].answered;
            while self.known.get(path.callable).is_some_and(|known| known.called < deadline) {
                path.active.push(path.callable);
                path.callable += 1;
            }
            let fitting = |place: &usize| self.fits_read(*place, path.state);
            let (reads, rest): (Vec<_>, Vec<_>) = path.active.iter().partition(|at| fitting(at));
            if reads.is_empty() {
                return Some(deadline);
            }
            path.active = rest;
            path.taken += reads.len();
            taken.extend(reads.into_iter().map(|place| self.known[place].number));
        }
    }

    fn fits_read(&self, place: usize, state: Option<State<'a>>) -> bool {
        let Known { kind, observed: Observed::Seen(item), .. } = &self.known[place] else {
            return false;
        };
        let believable = kind.condition().is_none_or(|condition| !condition.holds(*item));
        let same = match (item, state) {
            (None, None) => true,
            (Some(item), Some(state)) => {
                self.version(state) == Some(item.version.0)
                    && state.created == Some(item.created.0)
                    && *state.value == item.value
            }
            (None, Some(_)) | (Some(_), None) => false,
        };
        believable && same
    }

    fn version(&self, state: State<'a>) -> Option<u64> {
        state.slot.map(|slot| self.timeline[slot].version)
    }

    /// Takes the mutation with the next version of the timeline, if it was answered and fits.
    fn take_next_of_timeline(&self, path: &mut Path<'a>, taken: &mut Vec<usize>) -> bool {
        let Some(slot) = self.timeline.get(path.next) else { return false };
        let Some(place) = slot.owner.filter(|place| *place < path.callable) else { return false };
        let Known { number, kind, observed: Observed::Changed(previous), .. } = self.known[place]
        else {
            return false;
        };
        let fits = path.floor < slot.version
            && path.state.map(|state| self.version(state)) == previous.map(Some)
            && self.holds(kind, path)
            && !self.is_awaited(path);
        if fits {
            path.active.retain(|active| *active != place);
            path.taken += 1;
            taken.push(number);
            self.reach_next(path, kind);
        }
        fits
    }

    fn reach_next(&self, path: &mut Path<'a>, kind: &'a OperationKind) {
        let version = self.timeline[path.next].version;
        let created = path.state.map_or(Some(version), |state| state.created);
        let is_seen =
            |created: &u64| self.lives.get(created).is_some_and(|last| path.next <= *last);
        let created = created.filter(is_seen);
        path.state = match kind {
            OperationKind::Put(value, _) => Some(State { value, slot: Some(path.next), created }),
            OperationKind::Delete(_) | OperationKind::Get => None,
        };
        path.floor = version;
        path.next += 1;
    }

    /// Whether an unexplained read still needs the current state.
    fn is_awaited(&self, path: &Path<'a>) -> bool {
        let slot = path.state.and_then(|state| state.slot);
        slot.is_some_and(|slot| {
            self.timeline[slot].readers.iter().any(|place| !path.is_done(*place))
        })
    }

    fn holds(&self, kind: &OperationKind, path: &Path<'a>) -> bool {
        let Some(condition) = kind.condition() else { return false };
        match (condition, path.state) {
            (Condition::Always, _) | (Condition::Absent, None) => true,
            (Condition::Absent, Some(_)) | (Condition::Value(_) | Condition::Version(_), None) => {
                false
            }
            (Condition::Value(value), Some(state)) => value == state.value,
            // The condition may match an unreported version by chance.
            (Condition::Version(version), Some(state)) => self
                .version(state)
                .map_or(path.floor <= version.0 && self.is_free(version.0, path), |known| {
                    known == version.0
                }),
        }
    }

    /// Whether a version is lower than the next one of the timeline.
    fn is_free(&self, version: u64, path: &Path<'a>) -> bool {
        self.timeline.get(path.next).is_none_or(|slot| version < slot.version)
    }

    /// The unknown mutations that may be next, the most promising last.
    fn choices(&self, path: &Path<'a>, deadline: u64) -> Vec<Choice> {
        let slot = self.timeline.get(path.next);
        let owner = slot.and_then(|slot| slot.owner).map(|place| &self.known[place].observed);
        // The answer with the next version names its predecessor, so nothing can be between them.
        if self.is_awaited(path) || matches!(owner, Some(Observed::Changed(Some(_)))) {
            return Vec::new();
        }
        let mut alike = Vec::new();
        // The last one is tried first, so mutations that may be needed later come earlier.
        let (mut silent, mut wanted, mut unwanted) = (Vec::new(), Vec::new(), Vec::new());
        for (unknown, Unknown { called, kind, .. }) in self.unknown.iter().enumerate() {
            if path.used[unknown] || deadline < *called || !self.holds(kind, path) {
                continue;
            }
            let is_wanted = self.is_wanted(unknown, path);
            // One of several equivalent mutations is enough.
            let sort = match kind {
                OperationKind::Put(value, condition) => {
                    (Some(value).filter(|_| is_wanted), condition, true)
                }
                OperationKind::Delete(condition) => (None, condition, false),
                OperationKind::Get => continue,
            };
            if alike.contains(&sort) {
                continue;
            }
            alike.push(sort);
            if slot.is_some() && owner.is_none() && self.can_own_next(unknown, path) {
                let observed = if is_wanted { &mut wanted } else { &mut unwanted };
                observed.push(Choice { unknown, observed: true });
            }
            if self.is_free(lowest_version(kind, path), path) && self.is_of_use(unknown, path) {
                silent.push(Choice { unknown, observed: false });
            }
        }
        [silent, wanted, unwanted].concat()
    }

    /// Whether a later slot or another unknown mutation may need the value of this one.
    fn is_wanted(&self, unknown: usize, path: &Path<'a>) -> bool {
        let OperationKind::Put(value, _) = self.unknown[unknown].kind else { return false };
        0 < self.wanted_later(value, path) || self.is_condition_of_another(unknown, path)
    }

    /// The number of later slots that an unknown mutation must fill with this value.
    fn wanted_later(&self, value: &Value, path: &Path<'a>) -> usize {
        let slots = self.wanted.get(value).map_or(&[][..], Vec::as_slice);
        slots.len() - slots.partition_point(|slot| *slot < path.next)
    }

    /// Whether an unknown mutation can have the next version and leaves enough for later slots.
    fn can_own_next(&self, unknown: usize, path: &Path<'a>) -> bool {
        let OperationKind::Put(value, _) = self.unknown[unknown].kind else { return false };
        let slot = &self.timeline[path.next];
        path.floor < slot.version
            && !(slot.is_birth && path.state.is_some())
            && slot.value.map_or_else(|| self.is_spare(value, path), |seen| seen == value)
    }

    /// Whether more unknown mutations write this value than later slots need.
    fn is_spare(&self, value: &Value, path: &Path<'a>) -> bool {
        let wanted = self.wanted_later(value, path);
        let left = self.unknown.iter().zip(&path.used).filter(|(unknown, used)| {
            !**used && matches!(unknown.kind, OperationKind::Put(other, _) if other == value)
        });
        wanted == 0 || wanted < left.count()
    }

    /// Whether an unreported version of this mutation could explain anything.
    fn is_of_use(&self, unknown: usize, path: &Path<'a>) -> bool {
        match self.unknown[unknown].kind {
            OperationKind::Delete(_) => path.state.is_some(),
            OperationKind::Put(value, _) => {
                self.is_condition_of_another(unknown, path) && self.is_spare(value, path)
            }
            OperationKind::Get => false,
        }
    }

    /// Whether another unknown mutation may depend on the value or version of this one.
    fn is_condition_of_another(&self, unknown: usize, path: &Path<'a>) -> bool {
        let OperationKind::Put(value, _) = self.unknown[unknown].kind else { return false };
        self.unknown.iter().enumerate().any(|(other, needy)| {
            let Some(condition) = needy.kind.condition() else { return false };
            other != unknown
                && !path.used[other]
                && match condition {
                    Condition::Value(wanted) => wanted == value,
                    Condition::Version(version) => {
                        path.floor < version.0 && self.is_free(version.0, path)
                    }
                    Condition::Always | Condition::Absent => false,
                }
        })
    }

    fn choose(
        &self,
        path: &mut Path<'a>,
        Choice { unknown, observed }: Choice,
        taken: &mut Vec<usize>,
    ) {
        let Unknown { number, kind, .. } = self.unknown[unknown];
        path.used[unknown] = true;
        path.taken += 1;
        taken.push(number);
        if observed {
            return self.reach_next(path, kind);
        }
        path.floor = lowest_version(kind, path);
        path.state = match kind {
            OperationKind::Put(value, _) => {
                let created = path.state.and_then(|state| state.created);
                Some(State { value, slot: None, created })
            }
            OperationKind::Delete(_) | OperationKind::Get => None,
        };
    }

    fn stuck(&self, path: &Path<'a>, taken: &[usize]) -> Stuck {
        let mut waiting = path.active.clone();
        waiting.sort_by_key(|place| self.known[*place].answered);
        let number = |place: usize| self.known[place].number;
        let slot = path.state.and_then(|state| state.slot);
        let readers = slot.map_or(&[][..], |slot| &self.timeline[slot].readers);
        let awaited = readers.iter().copied().filter(|place| path.callable <= *place);
        Stuck {
            gave_up: false,
            taken: taken.to_vec(),
            state: path.state.map(|state| (state.value.clone(), self.version(state))),
            awaited: awaited.map(number).collect(),
            waiting: waiting.into_iter().map(number).collect(),
        }
    }
}

/// The lowest possible version of a mutation with an unreported version.
fn lowest_version(kind: &OperationKind, path: &Path<'_>) -> u64 {
    if let Some(Condition::Version(guessed)) = kind.condition() {
        return path.floor.max(guessed.0) + 1;
    }
    path.floor + 1
}

pub(super) fn observation<'a>(kind: &OperationKind, answer: &'a Answer) -> Observed<'a> {
    match (kind, answer) {
        (OperationKind::Put(..), Answer::Put { previous, .. })
        | (OperationKind::Delete(_), Answer::Deleted { previous, .. }) => {
            Observed::Changed(previous.map(|version| version.0))
        }
        (OperationKind::Put(..) | OperationKind::Delete(_), Answer::Unmet(item))
        | (OperationKind::Get, Answer::Item(item)) => Observed::Seen(item.as_ref()),
        _ => Observed::Invalid,
    }
}

fn timeline<'a>(known: &[(Known<'a>, &'a Answer)]) -> Vec<Slot<'a>> {
    let mut slots: BTreeMap<u64, Slot<'_>> = BTreeMap::new();
    for (place, (known, answer)) in known.iter().enumerate() {
        match known.observed {
            Observed::Changed(previous) => {
                if let Some(version) = super::version_of(answer) {
                    slots.entry(version).or_default().owner = Some(place);
                }
                if let Some(previous) = previous {
                    let slot = slots.entry(previous).or_default();
                    if let Some(Condition::Value(had)) = known.kind.condition() {
                        slot.value = slot.value.or(Some(had));
                    }
                }
            }
            Observed::Seen(Some(item)) => {
                slots.entry(item.created.0).or_default().is_birth = true;
                let slot = slots.entry(item.version.0).or_default();
                slot.value = slot.value.or(Some(&item.value));
                slot.readers.push(place);
            }
            Observed::Seen(None) | Observed::Invalid => (),
        }
    }
    slots.into_iter().map(|(version, slot)| Slot { version, ..slot }).collect()
}
