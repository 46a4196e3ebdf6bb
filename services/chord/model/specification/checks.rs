//! Explores every state of the specification in a few small configurations, and shows that each
//! rule is needed. `README.md` describes the results.

use std::sync::Arc;

use stateright::{Checker as _, HasDiscoveries, Model, Property};

use crate::rules::Rule;
use crate::set::Set;
use crate::state::{Election, Item, Request, State};
use crate::voting::Voting;

const GUARANTEES: [&str; 3] = ["one owner", "fresh reads", "durable writes"];

/// The bounds of a search.
#[derive(Clone, Debug)]
struct Search {
    voting: Voting,
    /// The search begins when the first election has been won, and each id has a value. The ring
    /// may then suggest each of the others at any time.
    elections: Vec<Election>,
    budget: Budget,
    /// Whether the writes remove keys, whose tombstones may then expire.
    removes: bool,
    /// Whether the nodes that lose their disks stay down, so that the operator can forget them.
    forgets: bool,
}

/// The number of writes that remain, and the nodes that can still crash or lose their disks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Budget {
    writes: u32,
    crashes: Set,
    lost_disks: Set,
}

#[derive(Clone, Debug, PartialEq)]
enum Action {
    Campaign(Election),
    /// A response arrives at once or never. A late one would add no behavior, because a candidate
    /// can always wait before it acts on what it knows.
    Deliver {
        from: Election,
        request: Request,
        to: usize,
        responds: bool,
    },
    WaitForLeases(usize),
    Advance {
        node: usize,
        forgets: bool,
    },
    Read {
        node: usize,
        id: usize,
    },
    Write {
        node: usize,
        id: usize,
    },
    ExpireTombstone {
        node: usize,
        id: usize,
    },
    Crash {
        node: usize,
        loses_disk: bool,
    },
}

impl Model for Search {
    type State = (State, Budget);
    type Action = Action;

    fn init_states(&self) -> Vec<Self::State> {
        let first @ Election { candidate: node, ids, .. } = self.elections[0];
        let nodes = self.elections.iter().fold(Set::default(), |all, next| all | next.group);
        let mut state = State::new(nodes.len(), ids.len(), node, first.copies);
        let voting = Voting { without: None, ..self.voting };
        let deliver_all = |state: &mut State| {
            for (from, request) in state.network.clone().iter() {
                for to in first.group.iter() {
                    deliver(voting, state, *from, request, to, true);
                }
            }
        };
        voting.campaign(&mut state, first);
        deliver_all(&mut state);
        while voting.advance(&mut state, node, false).is_some() {
            deliver_all(&mut state);
        }
        for id in ids.iter() {
            let item = Item { term: first.term, counter: 0, is_tombstone: false };
            voting.write(&mut state, node, id, item).expect("the first election has been won");
        }
        deliver_all(&mut state);
        Arc::make_mut(&mut state.network)
            .retain(|(_, request)| matches!(request, Request::Commit(_)));
        vec![(state, self.budget)]
    }

    fn actions(&self, (state, budget): &Self::State, actions: &mut Vec<Action>) {
        actions.extend(self.elections[1..].iter().copied().map(Action::Campaign));
        for node in
            (0..state.nodes.len()).filter(|node| !self.forgets || !state.lost.contains(*node))
        {
            self.add_deliveries(state, node, actions);
            for (nodes, loses_disk) in [(budget.crashes, false), (budget.lost_disks, true)] {
                actions.extend(nodes.contains(node).then_some(Action::Crash { node, loses_disk }));
            }
            let Some(candidate) = &state.nodes[node].candidate else { continue };
            actions.push(Action::WaitForLeases(node));
            actions.push(Action::Advance { node, forgets: false });
            actions.extend(self.forgets.then_some(Action::Advance { node, forgets: true }));
            for id in candidate.election.ids.iter() {
                actions.push(Action::Read { node, id });
                actions.push(Action::Write { node, id });
                actions.push(Action::ExpireTombstone { node, id });
            }
        }
    }

    fn next_state(&self, before: &Self::State, action: Action) -> Option<Self::State> {
        let voting = self.voting;
        let (mut state, mut budget) = before.clone();
        match action {
            Action::Campaign(election) => voting.campaign(&mut state, election)?,
            Action::Deliver { from, request, to, responds } => {
                deliver(voting, &mut state, from, &request, to, responds);
            }
            Action::WaitForLeases(node) => voting.wait_for_leases(&mut state, node)?,
            Action::Advance { node, forgets } => voting.advance(&mut state, node, forgets)?,
            Action::Read { node, id } => {
                state.latest[id] = state.latest[id].max(voting.read(&state.nodes[node], id)?);
            }
            Action::Write { node, id } => {
                budget.writes = budget.writes.checked_sub(1)?;
                let term = state.nodes[node].candidate.as_ref()?.election.term;
                let counter = self.budget.writes - budget.writes;
                let item = Item { term, counter, is_tombstone: self.removes };
                voting.write(&mut state, node, id, item)?;
            }
            Action::ExpireTombstone { node, id } => {
                voting.expire_tombstone(&mut state, node, id)?
            }
            Action::Crash { node, loses_disk } => {
                let left = if loses_disk { &mut budget.lost_disks } else { &mut budget.crashes };
                left.remove(node);
                voting.crash(&mut state, node, loses_disk);
            }
        }
        Some((state, budget)).filter(|after| after != before)
    }

    /// Once a loss has been reported, nothing is guaranteed.
    fn within_boundary(&self, (state, _): &Self::State) -> bool {
        state.reported.is_empty()
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let [one_owner, fresh_reads, durable_writes] = GUARANTEES;
        vec![
            Property::always(one_owner, |it: &Self, now| it.holds(Voting::has_one_owner, now)),
            Property::always(fresh_reads, |it: &Self, now| it.holds(Voting::has_fresh_reads, now)),
            Property::always(durable_writes, |it: &Self, now| it.holds(Voting::is_durable, now)),
            Property::sometimes(
                "the last election is won",
                |search: &Self, (state, _): &(State, _)| {
                    let last = search.elections[search.elections.len() - 1];
                    let node = &state.nodes[last.node()];
                    let is_candidate =
                        node.candidate.as_ref().is_some_and(|it| it.election == last);
                    is_candidate && search.voting.served(node) == last.ids
                },
            ),
        ]
    }
}

fn deliver(
    voting: Voting,
    state: &mut State,
    from: Election,
    request: &Request,
    to: usize,
    responds: bool,
) {
    if let Some(response) = voting.vote(&mut state.nodes[to], from, request).filter(|_| responds) {
        voting.receive(state, from, to, response);
    }
}

impl Search {
    /// Each election is a term, the ids, and the new group, which begins with its candidate.
    fn new(copies: usize, elections: &[(u32, &[usize], &[usize])]) -> Self {
        let election = |&(term, ids, group): &(u32, &[usize], &[usize])| Election {
            term,
            candidate: group[0],
            ids: Set::of(ids.iter().copied()),
            group: Set::of(group.iter().copied()),
            copies,
        };
        Self {
            voting: Voting { copies, without: None },
            elections: elections.iter().map(election).collect(),
            budget: Budget::default(),
            removes: false,
            forgets: false,
        }
    }

    fn with(self, writes: u32, crashes: &[usize], lost_disks: &[usize]) -> Self {
        let [crashes, lost_disks] = [crashes, lost_disks].map(|it| Set::of(it.iter().copied()));
        Self { budget: Budget { writes, crashes, lost_disks }, ..self }
    }

    /// Makes one of the elections that of an interim group, with fewer than r copies.
    fn with_interim(mut self, election: usize, copies: usize) -> Self {
        self.elections[election].copies = copies;
        self
    }

    fn holds(&self, guarantee: fn(Voting, &State, usize) -> bool, now: &(State, Budget)) -> bool {
        let (state, _) = now;
        (0..state.latest.len()).all(|id| guarantee(self.voting, state, id))
    }

    fn add_deliveries(&self, state: &State, to: usize, actions: &mut Vec<Action>) {
        for (from, request) in state.network.iter() {
            // With a single id, a release is the same as a commit whose lease has expired.
            if matches!(request, Request::Release(..)) && from.ids.len() == 1 {
                continue;
            }
            // Most requests have no effect, which is cheaper to see on one node than on all.
            let mut voter = state.nodes[to].clone();
            let response = self.voting.vote(&mut voter, *from, request);
            let is_awaited = response.is_some() && state.nodes[from.node()].candidate.is_some();
            for (responds, has_effect) in [(false, voter != state.nodes[to]), (true, is_awaited)] {
                if has_effect {
                    let request = request.clone();
                    actions.push(Action::Deliver { from: *from, request, to, responds });
                }
            }
        }
    }

    /// Checks that no state breaks a guarantee, and that one does without each of these rules.
    fn check(self, name: &str, needed: &[Rule]) {
        let explore = |without| {
            let search = Self { voting: Voting { without, ..self.voting }, ..self.clone() };
            search.checker().finish_when(HasDiscoveries::AnyFailures).spawn_bfs().join()
        };
        let all = explore(None);
        GUARANTEES.into_iter().for_each(|guarantee| all.assert_no_discovery(guarantee));
        // A search in which nothing happens would pass too. A counterexample rules that out.
        if needed.is_empty() {
            all.assert_properties();
        }
        for rule in needed {
            let mut found = explore(Some(*rule)).discoveries();
            let broken = GUARANTEES.into_iter().find_map(|it| Some((it, found.remove(it)?)));
            let (guarantee, run) = broken.unwrap_or_else(|| panic!("{rule:?} is not needed"));
            println!("Without {rule:?}, this run breaks '{guarantee}':");
            run.into_actions().iter().for_each(|action| println!("    {action:?}"));
        }
        let states = all.unique_state_count();
        let row =
            include_str!("README.md").lines().find(|row| row.starts_with(&format!("| {name} ")));
        let row = row.unwrap_or_default().replace(',', "");
        assert!(row.ends_with(&format!("| {states} |")), "README.md must say: {name}, {states}");
    }
}

#[test]
fn group_is_replaced_twice() {
    Search::new(2, &[(2, &[0], &[0, 1, 2]), (3, &[0], &[1, 2, 3]), (4, &[0], &[2, 3, 0])])
        .with(1, &[2], &[])
        .check("Replace", &[]);
}

#[test]
fn group_of_the_default_size_is_replaced() {
    Search::new(3, &[(2, &[0], &[0, 1, 2, 3, 4]), (3, &[0], &[1, 2, 3, 4, 5])])
        .with(1, &[], &[])
        .check("Default size", &[]);
}

#[test]
fn interval_is_split_and_merged_again() {
    Search::new(2, &[(2, &[0, 1], &[0, 1, 2]), (3, &[0], &[3, 0, 1]), (4, &[0, 1], &[1, 2, 0])])
        .with(1, &[], &[])
        .check("Split", &[]);
}

#[test]
fn two_candidates_choose_the_same_term() {
    let needed = [
        Rule::OnePromisePerTerm,
        Rule::WaitForLease,
        Rule::OwnPromiseEndsTerm,
        Rule::LeaseNeedsPromise,
        Rule::LeaseNeedsQuorum,
        Rule::RestartAssumesLease,
        Rule::WriteNeedsPromise,
        Rule::WriteNeedsQuorum,
        Rule::ReadWaitsForWrite,
    ];
    Search::new(2, &[(2, &[0], &[0, 1, 2]), (3, &[0], &[1, 2]), (3, &[0], &[2, 0])])
        .with(2, &[0, 1, 2], &[])
        .check("Same term", &needed);
}

#[test]
fn two_candidates_choose_disjoint_groups() {
    Search::new(2, &[(2, &[0], &[0, 1, 2]), (3, &[0], &[1, 3]), (4, &[0], &[2, 0])])
        .check("Disjoint", &[Rule::MajorityOfOldGroup, Rule::Accept, Rule::AcceptNeedsPromise]);
}

#[test]
fn candidate_takes_over_an_unfinished_election() {
    let elections: [(_, &[_], &[_]); _] =
        [(2, &[0], &[0, 1, 2]), (3, &[0], &[1, 3]), (4, &[0], &[3, 1]), (5, &[0], &[2, 0])];
    Search::new(2, &elections).check("Unfinished", &[Rule::AcceptKeepsOldGroups]);
}

#[test]
fn lone_nodes_try_to_take_over() {
    Search::new(2, &[(2, &[0], &[0, 1]), (3, &[0], &[2]), (4, &[0], &[1])])
        .with(1, &[], &[1])
        .check("Alone", &[Rule::KnownOldGroup, Rule::MinimumGroupSize]);
}

#[test]
fn disks_are_lost_during_an_election() {
    let needed = [
        Rule::Fetch,
        Rule::Copy,
        Rule::DiscardOnlyOnce,
        Rule::NewDiskIsNewVoter,
        Rule::ResponseFromSameVoter,
    ];
    Search::new(2, &[(2, &[0], &[0, 1, 2]), (3, &[0], &[1, 3])])
        .with(1, &[], &[1, 2])
        .check("Lost disks", &needed);
}

#[test]
fn former_voter_returns_after_a_removal() {
    let needed = [Rule::Discard, Rule::TombstoneWaitsForGroup, Rule::DeletionVoidsPromise];
    let search = Search::new(2, &[(2, &[0], &[0, 1, 2]), (3, &[0], &[0, 1]), (4, &[0], &[0, 2])]);
    Search { removes: true, ..search }.with(1, &[], &[0]).check("Return", &needed);
}

#[test]
fn operator_forgets_voters_that_have_replaced_their_group() {
    let search = Search::new(3, &[(2, &[0], &[0, 1, 2]), (3, &[0], &[1, 2, 3]), (4, &[0], &[0])]);
    Search { forgets: true, ..search }
        .with(1, &[], &[1, 2])
        .check("Forget a majority", &[Rule::MissingMajorityIsReported]);
}

#[test]
fn operator_forgets_one_of_two_voters() {
    let search = Search::new(2, &[(2, &[0], &[0, 1]), (3, &[0], &[1, 2]), (4, &[0], &[0])]);
    Search { forgets: true, ..search }.with(1, &[0], &[1, 2]).check("Forget one of two", &[]);
}

#[test]
fn group_of_two_grows_through_an_interim_group() {
    Search::new(3, &[(2, &[0], &[0, 1]), (3, &[0], &[0, 1, 2, 3]), (4, &[0], &[2, 3, 1])])
        .with_interim(1, 2)
        .with(1, &[], &[0])
        .check("Grow", &[]);
}

#[test]
fn operator_forgets_a_lone_node_whose_second_is_catching_up() {
    let search = Search::new(2, &[(2, &[0], &[0, 1]), (3, &[0], &[1, 0]), (4, &[0], &[1])]);
    Search { forgets: true, ..search.with_interim(0, 1) }
        .with(2, &[0, 1], &[0])
        .check("Forget the first", &[Rule::MissingQuorumIsReported]);
}
