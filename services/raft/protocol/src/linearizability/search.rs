//! Searches for an order of one key's operations that explains every response.
//!
//! This is Lowe's variant of Wing and Gong's search ("Testing for linearizability", 2017): take any
//! operation that may be next, remember each combination of taken operations and key state, and
//! backtrack when nothing fits. Versions reduce the choices:
//!
//! - The reported versions, in order, form a timeline that every explanation follows. Each belongs
//!   to a completed mutation, or to an unknown one that must have happened.
//! - A read that matches the current state can be taken at once. If there is none, so can the
//!   mutation with the next version of the timeline. Neither excludes a solution.
//!
//! The remaining choice is which unknown mutation comes next: the writer of a reported version that
//! has no known writer, or of a version that no response reports. Mutations that no later response
//! distinguishes count as one choice. A path is dropped if another one reached the same state with
//! fewer unknown mutations.

use std::collections::BTreeMap;

use super::{Operation, OperationKind, Outcome};
use crate::store::{Condition, Item, StoreResponse, Value};

/// The maximum number of choices, because showing that no order exists could take forever.
const CHOICES_LIMIT: usize = 100_000;

/// The furthest point of a failed search, as indexes into the history.
#[derive(Clone, Debug, Default)]
pub(super) struct DeadEnd {
    pub(super) gave_up: bool,
    pub(super) taken: Vec<usize>,
    /// The value and version of the key at that point, as far as known.
    pub(super) state: Option<(Value, Option<u64>)>,
    /// Later reads that observe this state, so that it must not change before them.
    pub(super) awaited: Vec<usize>,
    /// Operations that are possible next but contradict the state, in the order of their responses.
    pub(super) waiting: Vec<usize>,
}

/// Returns the number of unknown operations that must have happened.
pub(super) fn explain(operations: &[Operation], numbers: &[usize]) -> Result<usize, DeadEnd> {
    Search::new(operations, numbers).run()
}

struct CompletedOperation<'a> {
    number: usize,
    invoked: u64,
    completed: u64,
    kind: &'a OperationKind,
    observation: Observation<'a>,
}

/// The information in a response about its key.
#[derive(Clone, Copy)]
pub(super) enum Observation<'a> {
    /// The key was changed. Contains its previous version.
    Changed(Option<u64>),
    Seen(Option<&'a Item>),
    Invalid,
}

struct UnknownOperation<'a> {
    number: usize,
    invoked: u64,
    kind: &'a OperationKind,
}

/// A version that appears in a response.
#[derive(Default)]
struct Slot<'a> {
    version: u64,
    /// The completed mutation with this version, as an index into `known`.
    writer: Option<usize>,
    value: Option<&'a Value>,
    readers: Vec<usize>,
    /// Whether a response implies that the key was absent before.
    is_creation: bool,
}

struct Search<'a> {
    /// Completed operations, in the order of their invocations.
    known: Vec<CompletedOperation<'a>>,
    /// Indexes into `known`, in the order of the responses.
    responses: Vec<usize>,
    unknown: Vec<UnknownOperation<'a>>,
    timeline: Vec<Slot<'a>>,
    /// For each value, the slots that an unknown mutation must have written.
    wanted: BTreeMap<&'a Value, Vec<usize>>,
    /// For each creation version in a response, the last slot with it.
    last_slot_by_creation: BTreeMap<u64, usize>,
}

/// A prefix of an order of the operations.
#[derive(Clone)]
struct Path<'a> {
    used: Vec<bool>,
    /// How many of `known` were invoked before the first unexplained response.
    invoked_count: usize,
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
    fn is_done(&self, index: usize) -> bool {
        index < self.invoked_count && self.active.binary_search(&index).is_err()
    }
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct State<'a> {
    value: &'a Value,
    /// None if its version appears in no response.
    slot: Option<usize>,
    /// None if no later response contains it.
    created: Option<u64>,
}

/// The part of a path that determines how it can continue, besides the unknown mutations.
type CacheKey<'a> = (usize, Vec<usize>, usize, Option<State<'a>>);

/// An unknown mutation that may be next, and whether its version was reported.
#[derive(Clone, Copy)]
struct Choice {
    unknown: usize,
    is_reported: bool,
}

impl<'a> Search<'a> {
    fn new(operations: &'a [Operation], numbers: &[usize]) -> Self {
        let (mut known, mut unknown) = (Vec::new(), Vec::new());
        for number in numbers.iter().copied() {
            let Operation { kind, invoked, outcome, .. } = &operations[number];
            let invoked = invoked.order;
            match outcome {
                Outcome::Completed(completed, response) => {
                    let observation = observe(kind, response);
                    let completed = completed.order;
                    known.push((
                        CompletedOperation { number, invoked, completed, kind, observation },
                        response,
                    ));
                }
                Outcome::Unknown if *kind != OperationKind::Get => {
                    unknown.push(UnknownOperation { number, invoked, kind });
                }
                Outcome::Unknown | Outcome::Rejected => (),
            }
        }
        let timeline = timeline(&known);
        let known = known.into_iter().map(|(operation, _)| operation).collect::<Vec<_>>();
        let mut responses = (0..known.len()).collect::<Vec<_>>();
        responses.sort_by_key(|index| known[*index].completed);
        let mut wanted: BTreeMap<_, Vec<_>> = BTreeMap::new();
        let mut last_slot_by_creation = BTreeMap::new();
        for (index, slot) in timeline.iter().enumerate() {
            if let (None, Some(value)) = (slot.writer, slot.value) {
                wanted.entry(value).or_default().push(index);
            }
            for reader in &slot.readers {
                if let Observation::Seen(Some(item)) = known[*reader].observation {
                    last_slot_by_creation.insert(item.created.0, index);
                }
            }
        }
        Self { known, responses, unknown, timeline, wanted, last_slot_by_creation }
    }

    fn run(&self) -> Result<usize, DeadEnd> {
        let mut path = Path {
            used: vec![false; self.unknown.len()],
            invoked_count: 0,
            active: Vec::new(),
            explained: 0,
            next: 0,
            floor: 0,
            state: None,
            taken: 0,
        };
        let mut taken = Vec::new();
        let mut dead_end = DeadEnd::default();
        let mut furthest = None;
        let mut untried: Vec<(Path<'_>, Choice)> = Vec::new();
        let mut seen: BTreeMap<CacheKey<'_>, Vec<(u64, Vec<bool>)>> = BTreeMap::new();
        let mut choices_made = 0;
        loop {
            let Some(deadline) = self.take_matching_reads(&mut path, &mut taken) else {
                return Ok(path.used.iter().filter(|used| **used).count());
            };
            if self.take_next_of_timeline(&mut path, &mut taken) {
                continue;
            }
            if furthest.is_none_or(|furthest| furthest < path.taken) {
                furthest = Some(path.taken);
                dead_end = self.dead_end(&path, &taken);
            }
            let choices = self.choices(&path, deadline);
            let key = (path.invoked_count, path.active.clone(), path.next, path.state);
            let before = seen.entry(key).or_default();
            let is_dominated = before.iter().any(|(floor, used)| {
                *floor <= path.floor
                    && used.iter().zip(&path.used).all(|(earlier, current)| earlier <= current)
            });
            if !is_dominated {
                before.push((path.floor, path.used.clone()));
                untried.extend(choices.into_iter().map(|choice| (path.clone(), choice)));
            }
            let Some((from, choice)) = untried.pop() else {
                return Err(dead_end);
            };
            choices_made += 1;
            if choices_made == CHOICES_LIMIT {
                return Err(DeadEnd { gave_up: true, ..dead_end });
            }
            path = from;
            taken.truncate(path.taken);
            self.choose(&mut path, choice, &mut taken);
        }
    }

    /// Takes every matching read. Returns the deadline for the next operation, none at the end.
    fn take_matching_reads(&self, path: &mut Path<'a>, taken: &mut Vec<usize>) -> Option<u64> {
        loop {
            while self.responses.get(path.explained).is_some_and(|index| path.is_done(*index)) {
                path.explained += 1;
            }
            let deadline = self.known[*self.responses.get(path.explained)?].completed;
            while self
                .known
                .get(path.invoked_count)
                .is_some_and(|operation| operation.invoked < deadline)
            {
                path.active.push(path.invoked_count);
                path.invoked_count += 1;
            }
            let fitting = |index: &usize| self.fits_read(*index, path.state);
            let (reads, rest): (Vec<_>, Vec<_>) = path.active.iter().partition(|at| fitting(at));
            if reads.is_empty() {
                return Some(deadline);
            }
            path.active = rest;
            path.taken += reads.len();
            taken.extend(reads.into_iter().map(|index| self.known[index].number));
        }
    }

    fn fits_read(&self, index: usize, state: Option<State<'a>>) -> bool {
        let CompletedOperation { kind, observation: Observation::Seen(item), .. } =
            &self.known[index]
        else {
            return false;
        };
        let is_consistent = kind.condition().is_none_or(|condition| !condition.holds(*item));
        let matches_state = match (item, state) {
            (None, None) => true,
            (Some(item), Some(state)) => {
                self.version(state) == Some(item.version.0)
                    && state.created == Some(item.created.0)
                    && *state.value == item.value
            }
            (None, Some(_)) | (Some(_), None) => false,
        };
        is_consistent && matches_state
    }

    fn version(&self, state: State<'a>) -> Option<u64> {
        state.slot.map(|slot| self.timeline[slot].version)
    }

    /// Takes the mutation with the next version of the timeline, if it completed and fits.
    fn take_next_of_timeline(&self, path: &mut Path<'a>, taken: &mut Vec<usize>) -> bool {
        let Some(slot) = self.timeline.get(path.next) else { return false };
        let Some(index) = slot.writer.filter(|index| *index < path.invoked_count) else {
            return false;
        };
        let CompletedOperation {
            number, kind, observation: Observation::Changed(previous), ..
        } = self.known[index]
        else {
            return false;
        };
        let fits = path.floor < slot.version
            && path.state.map(|state| self.version(state)) == previous.map(Some)
            && self.holds(kind, path)
            && !self.is_awaited(path);
        if fits {
            path.active.retain(|active| *active != index);
            path.taken += 1;
            taken.push(number);
            self.reach_next(path, kind);
        }
        fits
    }

    fn reach_next(&self, path: &mut Path<'a>, kind: &'a OperationKind) {
        let version = self.timeline[path.next].version;
        let created = path.state.map_or(Some(version), |state| state.created);
        let is_seen = |created: &u64| {
            self.last_slot_by_creation.get(created).is_some_and(|last| path.next <= *last)
        };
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
            self.timeline[slot].readers.iter().any(|index| !path.is_done(*index))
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
        let writer = slot.and_then(|slot| slot.writer).map(|index| &self.known[index].observation);
        // The response with the next version names its predecessor, so nothing can be between them.
        if self.is_awaited(path) || matches!(writer, Some(Observation::Changed(Some(_)))) {
            return Vec::new();
        }
        let mut seen_classes = Vec::new();
        // The last one is tried first, so mutations that may be needed later come earlier.
        let (mut unreported, mut wanted, mut unwanted) = (Vec::new(), Vec::new(), Vec::new());
        for (unknown, UnknownOperation { invoked, kind, .. }) in self.unknown.iter().enumerate() {
            if path.used[unknown] || deadline < *invoked || !self.holds(kind, path) {
                continue;
            }
            let is_wanted = self.is_wanted(unknown, path);
            // One of several equivalent mutations is enough.
            let class = match kind {
                OperationKind::Put(value, condition) => {
                    (Some(value).filter(|_| is_wanted), condition, true)
                }
                OperationKind::Delete(condition) => (None, condition, false),
                OperationKind::Get => continue,
            };
            if seen_classes.contains(&class) {
                continue;
            }
            seen_classes.push(class);
            if slot.is_some() && writer.is_none() && self.can_write_next(unknown, path) {
                let group = if is_wanted { &mut wanted } else { &mut unwanted };
                group.push(Choice { unknown, is_reported: true });
            }
            if self.is_free(lowest_version(kind, path), path) && self.is_useful(unknown, path) {
                unreported.push(Choice { unknown, is_reported: false });
            }
        }
        [unreported, wanted, unwanted].concat()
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

    /// Whether an unknown mutation can have the next version, and no later slot depends on it.
    fn can_write_next(&self, unknown: usize, path: &Path<'a>) -> bool {
        let OperationKind::Put(value, _) = self.unknown[unknown].kind else { return false };
        let slot = &self.timeline[path.next];
        path.floor < slot.version
            && !(slot.is_creation && path.state.is_some())
            && slot.value.map_or_else(|| self.is_spare(value, path), |seen| seen == value)
    }

    /// Whether more unknown mutations write this value than later slots need.
    fn is_spare(&self, value: &Value, path: &Path<'a>) -> bool {
        let wanted = self.wanted_later(value, path);
        let unused = self.unknown.iter().zip(&path.used).filter(|(unknown, used)| {
            !**used && matches!(unknown.kind, OperationKind::Put(other, _) if other == value)
        });
        wanted == 0 || wanted < unused.count()
    }

    /// Whether an unreported version of this mutation could explain anything.
    fn is_useful(&self, unknown: usize, path: &Path<'a>) -> bool {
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
        self.unknown.iter().enumerate().any(|(other, operation)| {
            let Some(condition) = operation.kind.condition() else { return false };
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
        Choice { unknown, is_reported }: Choice,
        taken: &mut Vec<usize>,
    ) {
        let UnknownOperation { number, kind, .. } = self.unknown[unknown];
        path.used[unknown] = true;
        path.taken += 1;
        taken.push(number);
        if is_reported {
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

    fn dead_end(&self, path: &Path<'a>, taken: &[usize]) -> DeadEnd {
        let mut waiting = path.active.clone();
        waiting.sort_by_key(|index| self.known[*index].completed);
        let number = |index: usize| self.known[index].number;
        let slot = path.state.and_then(|state| state.slot);
        let readers = slot.map_or(&[][..], |slot| &self.timeline[slot].readers);
        let awaited = readers.iter().copied().filter(|index| path.invoked_count <= *index);
        DeadEnd {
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

pub(super) fn observe<'a>(kind: &OperationKind, response: &'a StoreResponse) -> Observation<'a> {
    match (kind, response) {
        (OperationKind::Put(..), StoreResponse::Put { previous, .. })
        | (OperationKind::Delete(_), StoreResponse::Deleted { previous, .. }) => {
            Observation::Changed(previous.map(|version| version.0))
        }
        (
            OperationKind::Put(..) | OperationKind::Delete(_),
            StoreResponse::ConditionFailed(item),
        )
        | (OperationKind::Get, StoreResponse::Item(item)) => Observation::Seen(item.as_ref()),
        _ => Observation::Invalid,
    }
}

fn timeline<'a>(known: &[(CompletedOperation<'a>, &'a StoreResponse)]) -> Vec<Slot<'a>> {
    let mut slots: BTreeMap<u64, Slot<'_>> = BTreeMap::new();
    for (index, (operation, response)) in known.iter().enumerate() {
        match operation.observation {
            Observation::Changed(previous) => {
                if let Some(version) = super::version_of(response) {
                    slots.entry(version).or_default().writer = Some(index);
                }
                if let Some(previous) = previous {
                    let slot = slots.entry(previous).or_default();
                    if let Some(Condition::Value(expected)) = operation.kind.condition() {
                        slot.value = slot.value.or(Some(expected));
                    }
                }
            }
            Observation::Seen(Some(item)) => {
                slots.entry(item.created.0).or_default().is_creation = true;
                let slot = slots.entry(item.version.0).or_default();
                slot.value = slot.value.or(Some(&item.value));
                slot.readers.push(index);
            }
            Observation::Seen(None) | Observation::Invalid => (),
        }
    }
    slots.into_iter().map(|(version, slot)| Slot { version, ..slot }).collect()
}
