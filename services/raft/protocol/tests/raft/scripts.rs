//! The commands of the golden scripts for Raft, in addition to the simulator's own.
//!
//! | command | what it does |
//! |---|---|
//! | `request n1 put 1 x=red` | puts a key through n1, with request id 1 |
//! | … `session=5/1` | as the first command of session 5 |
//! | `request n1 get 2 x`, `request n1 open 3` | reads a key, opens a session |
//! | `request n1 add 4 n4`, `learner 4 n4` | adds a voter, adds a learner |
//! | `request n1 promote 5 n4`, `remove 6 n4` | makes a member a voter, removes it |
//! | `request n1 transfer 7 n2` | transfers leadership to n2 |
//! | `request n1 compact 8` | takes a snapshot on n1 |
//! | `fill n1 40` | puts 40 values of 100 kB, without output |
//! | `logs n1 n2` | prints the terms of the entries in memory; `\|` follows the last applied |
//! | `everything`, `quiet` | prints all events from here on, or only results |
//!
//! Clusters start with three servers in `raft-three`, two in `raft-two`, five in `raft-five`.
//! Request ids created by servers are renamed `#p1`, `#p2` in order of appearance. By default a
//! message is shown when it is sent, not when it arrives or is lost; heartbeats and their responses
//! are hidden.

use std::collections::BTreeMap;
use std::error::Error;
use std::fmt::Write as _;

use goldenscript::ArgumentConsumer;
use protocol::{NodeId, Protocol as _, RequestId};
use raft_protocol::store::{Action, Command, Operation, Query, SessionId, SessionSequence};
use raft_protocol::{
    ConfChange, Config, Configuration, Index, MemberRole, Raft, Record, Request, Route,
};
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};
use simulator::Simulator;

use crate::simulation::initial_members;
use simulator::golden::Scenario;

/// The request ids of the command `fill`, which are never shown.
const FILL_REQUEST_IDS: u64 = 9_000_000;

type Outcome<T> = Result<T, Box<dyn Error>>;

/// A script for a cluster with this many initial members.
#[derive(Default)]
pub(crate) struct Script<const INITIAL_MEMBERS: u64> {
    detail: Detail,
    output: String,
    /// Request ids created by servers, in order of appearance.
    request_ids: Vec<String>,
    /// The last acknowledgement of each server.
    acknowledged: BTreeMap<String, String>,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Detail {
    #[default]
    Normal,
    Everything,
    Notifications,
}

impl<const INITIAL_MEMBERS: u64> Scenario for Script<INITIAL_MEMBERS> {
    type Protocol = Raft;

    fn create(me: NodeId, records: Vec<Record>, seed: u64) -> Raft {
        let is_initial = me.0 <= INITIAL_MEMBERS;
        let initial_members =
            if is_initial { initial_members(INITIAL_MEMBERS) } else { Configuration::default() };
        // With one entry per message, a script can let single entries arrive.
        let message_bytes = if INITIAL_MEMBERS == 5 { 1 } else { 1 << 20 };
        let config = Config { message_bytes, ..Config::new(me) };
        // The scripts depend on this: n3 becomes the first leader of three, and n5 of five.
        let mut random = StdRng::seed_from_u64(seed);
        let _ = random.random::<u32>();
        Raft::new(config, initial_members, records, random)
    }

    fn request(&mut self, words: &mut ArgumentConsumer<'_>) -> Outcome<Request> {
        let verb = words.next_pos().ok_or("missing request: write put, get or open")?.to_owned();
        let request_id = RequestId(words.next_pos().ok_or("missing request id")?.parse()?);
        let route = Route::Forward;
        let session_sequence = words.take_key("session").map(session_sequence).transpose()?;
        let conf_change = |change| Ok(Request::ConfChange(request_id, change, route));
        let mut word = || words.next_pos().map(str::to_owned).ok_or("missing argument");
        match verb.as_str() {
            "put" => {
                let (key, value) = words.next_key().ok_or("missing key and value: write x=red")?;
                let action = put(key, value.as_bytes());
                let command = Command { session_sequence, ..action.into() };
                Ok(Request::Propose(request_id, command, route))
            }
            "get" => Ok(Request::Read(request_id, Query::get(word()?.into_bytes()), route)),
            "open" => Ok(Request::Propose(request_id, Action::OpenSession.into(), route)),
            "add" | "learner" => {
                let id = node(&word()?)?;
                let is_learner = verb == "learner";
                let role = if is_learner { MemberRole::Learner } else { MemberRole::Joining };
                conf_change(ConfChange::Add(id, format!("host-{}:50071", id.0).into(), role))
            }
            "promote" => conf_change(ConfChange::Promote(node(&word()?)?)),
            "remove" => conf_change(ConfChange::Remove(node(&word()?)?)),
            "transfer" => conf_change(ConfChange::Transfer(Some(node(&word()?)?))),
            "compact" => Ok(Request::Compact(request_id)),
            verb => Err(format!("unknown request {verb}").into()),
        }
    }

    fn command(
        &mut self,
        simulator: &mut Simulator<Raft>,
        name: &str,
        words: &mut ArgumentConsumer<'_>,
    ) -> Outcome<bool> {
        match name {
            "everything" => self.detail = Detail::Everything,
            "quiet" => self.detail = Detail::Notifications,
            "fill" => {
                let leader = node(words.next_pos().ok_or("missing server: write n1")?)?;
                let count = words.next_pos().ok_or("missing count")?.parse::<u64>()?;
                for number in 0..count {
                    let action = put(&format!("large {number}"), &[b'.'; 100_000]);
                    let request_id = RequestId(FILL_REQUEST_IDS + number);
                    let request = Request::Propose(request_id, action.into(), Route::Redirect);
                    simulator.request(leader, request);
                }
            }
            "logs" => {
                while let Some(word) = words.next_pos() {
                    let line = simulator.node(node(word)?).map_or("down".into(), log);
                    writeln!(self.output, "{word} {line}")?;
                }
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    fn format_trace(&mut self, trace: String) -> String {
        let mut output = std::mem::take(&mut self.output);
        for line in trace.lines() {
            if self.shows(line) {
                output += &self.shorten_request_ids(line);
                output.push('\n');
            }
        }
        output
    }
}

impl<const INITIAL_MEMBERS: u64> Script<INITIAL_MEMBERS> {
    fn shows(&mut self, line: &str) -> bool {
        let has = |word: &str| line.contains(word);
        if has("100000 bytes") || has(&format!("(#{}", FILL_REQUEST_IDS / 1_000)) {
            return false;
        }
        match self.detail {
            Detail::Everything => return true,
            Detail::Notifications => {
                let shown = [
                    " request ",
                    "notify Response",
                    "notify Failed",
                    "notify Event",
                    "! crash",
                    "! restart",
                ];
                return shown.into_iter().any(has);
            }
            Detail::Normal => (),
        }
        if let Some((who, outcome)) =
            line.get(10..).and_then(|line| line.split_once(" AppendEntriesResponse "))
        {
            let outcome = outcome.split_once(" to ").map_or(outcome, |(_, matched)| matched);
            let last = self.acknowledged.insert(who.to_owned(), outcome.to_owned());
            if last.as_deref() == Some(outcome) {
                return false;
            }
        }
        let hidden = [
            "> arm ",
            "> disarm ",
            "< start",
            "< from ",
            "[] commit",
            "notify ConfigurationChanged",
        ];
        let hidden = hidden.into_iter().chain(["timeout Flush", "timeout Heart", "timeout Commit"]);
        let hidden = hidden.chain([
            "notify ConfigurationCommitted",
            "notify Changed",
            "notify StateReplaced",
            "! link to",
        ]);
        let mut hidden = hidden.chain(["! dropped (partition) to", "! dropped (node down) to"]);
        !hidden.any(has)
    }

    fn shorten_request_ids(&mut self, line: &str) -> String {
        let mut parts = line.split('#');
        let mut output = parts.next().unwrap_or_default().to_owned();
        for part in parts {
            let end = part.find(|c: char| !c.is_ascii_digit()).unwrap_or(part.len());
            let (request_id, rest) = part.split_at(end);
            if request_id.len() < 8 {
                output += &format!("#{request_id}{rest}");
                continue;
            }
            let known = self.request_ids.iter().position(|known| known == request_id);
            let index = known.unwrap_or_else(|| {
                self.request_ids.push(request_id.into());
                self.request_ids.len() - 1
            });
            output += &format!("#p{}{rest}", index + 1);
        }
        output
    }
}

fn node(word: &str) -> Outcome<NodeId> {
    let number = word.strip_prefix('n').and_then(|number| number.parse().ok());
    Ok(number.map(NodeId).ok_or_else(|| format!("unknown server {word}: write n1"))?)
}

fn put(key: &str, value: &[u8]) -> Action {
    Operation::put(key, value).into()
}

fn session_sequence(word: &str) -> Outcome<SessionSequence> {
    let (session, sequence) = word.split_once('/').ok_or("invalid session: write 5/1")?;
    let session = SessionId(session.parse()?);
    let sequence = sequence.parse()?;
    Ok(SessionSequence { session, sequence, acknowledged: 0 })
}

fn log(raft: &Raft) -> String {
    let view = raft.view();
    let mut line = format!("{} in {:?}:", view.role, view.term);
    if Index(1) < view.first {
        write!(line, " …i{}", view.first.previous()).expect("writing to a string succeeds");
    }
    for at in view.first.0..=view.last.0 {
        let entry = raft.entry(Index(at)).expect("it is in the log");
        let mark = if entry.index == view.applied { " |" } else { "" };
        write!(line, " {:?}{mark}", entry.term).expect("writing to a string succeeds");
    }
    line
}
