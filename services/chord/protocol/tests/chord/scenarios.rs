//! Commands of the golden scripts, in addition to those that all scripts have.
//!
//! | command | what it does |
//! |---|---|
//! | `request n24 save 1 Kazan@22 text` | saves a key with the id 22, as request id 1 |
//! | `request n24 find 2 Kazan@22` | finds a key; also `remove` and `overwrite` |
//! | `request n24 forget 8` | gives up the votes of n8 |
//! | `request n24 list 1 K 2` | lists 2 keys that begin with K; `after=Kazan@22` continues |
//! | … `mode=recursive` | nodes forward the lookup |
//! | `request n24 locate 3 7` | finds the node that is responsible for an id |
//! | `request n24 leave` | makes n24 leave |
//! | `ring` | prints the neighbours and the interval of each node |
//! | `fingers n24` | prints its fingers |
//! | `replicas Kazan@22` | prints the nodes that store a key |
//! | `quiet`, `events`, `results`, `lookups`, `votes`, `counts` | selects the output |
//! | `lookups n24` | … of this node only |
//!
//! Ids have 5 bits, and r is 2: a group has three nodes, and a write needs two of them. n24 starts
//! the ring, and the other nodes join through it. n0 and n29 know only each other. n1 has little
//! memory. Long request ids are numbered in the order in which they appear: `#p1`.

use std::error::Error;
use std::fmt::Write as _;
use std::time::Duration;

use chord_protocol::{Action, Chord, Config, Id, Key, Mode, Request};
use goldenscript::ArgumentConsumer;
use protocol::{NodeId, Protocol as _, RequestId};
use rand::SeedableRng as _;
use rand::rngs::StdRng;
use simulator::Simulator;
use simulator::golden::Scenario;

use crate::{ms, operation, peer};

type ScriptResult<T> = Result<T, Box<dyn Error>>;

const BITS: u32 = 5;
/// Has space for one short key.
const SMALL_NODE: NodeId = NodeId(1);
const TIMEOUT: Duration = ms(3_000);

#[derive(Default)]
pub(crate) struct ChordScript {
    /// The last command that selected the output.
    shown: String,
    /// The only node whose messages are printed.
    only: Option<String>,
    output: String,
    /// Long request ids, in the order in which they appeared.
    request_ids: Vec<String>,
}

impl Scenario for ChordScript {
    type Protocol = Chord;

    fn create(me: NodeId, _: Vec<chord_protocol::Record>, seed: u64) -> Chord {
        let config = Config::new(peer(me.0), BITS);
        let bytes_limit = if me == SMALL_NODE { 100 } else { config.bytes_limit };
        let create_after = Some(ms(1_000));
        let config = Config { replicas: 2, create_after, bytes_limit, ..config };
        let contacts = match me.0 {
            0 | 29 => vec![peer(0), peer(29)],
            _ => vec![peer(24)],
        };
        Chord::new(config, contacts, StdRng::seed_from_u64(seed))
    }

    fn request(&mut self, words: &mut ArgumentConsumer<'_>) -> ScriptResult<Request> {
        let verb = words.next_pos().ok_or("missing operation")?.to_owned();
        if verb == "leave" {
            return Ok(Request::Leave);
        }
        if verb == "forget" {
            let id = words.next_pos().ok_or("missing id")?;
            return Ok(Request::Forget(vec![Id(id.parse()?)]));
        }
        let request_id = RequestId(words.next_pos().ok_or("missing request id")?.parse()?);
        let mode = match words.take_key("mode") {
            None | Some("iterative") => Mode::Iterative,
            Some("recursive") => Mode::Recursive,
            Some(mode) => return Err(format!("unknown lookup mode {mode}").into()),
        };
        let what = words.next_pos().ok_or("missing key or id")?.to_owned();
        let (id, key) = match verb.as_str() {
            "locate" => (Id(what.parse()?), Key::default()),
            "list" => words.take_key("after").map_or(Ok((Id(0), Key::default())), read_key)?,
            _ => read_key(&what)?,
        };
        let action = match verb.as_str() {
            "locate" => Action::Locate,
            "find" => Action::Find,
            "remove" => Action::Remove,
            "overwrite" => {
                Action::Overwrite(words.next_pos().ok_or("missing value")?.to_owned().into())
            }
            "save" => Action::Save(words.next_pos().ok_or("missing value")?.to_owned().into()),
            "list" => {
                let limit = words.next_pos().ok_or("missing limit")?.parse()?;
                Action::List { prefix: what.into(), limit }
            }
            verb => return Err(format!("unknown operation {verb}").into()),
        };
        Ok(Request::Execute(request_id, operation(id, key, action), mode, TIMEOUT))
    }

    fn command(
        &mut self,
        simulator: &mut Simulator<Chord>,
        name: &str,
        words: &mut ArgumentConsumer<'_>,
    ) -> ScriptResult<bool> {
        match name {
            "quiet" | "results" | "votes" | "events" | "lookups" | "counts" => {
                self.shown = name.to_owned();
                self.only = words.next_pos().map(str::to_owned);
            }
            "ring" => {
                for (_, node) in simulator.nodes() {
                    let me = node.me();
                    let before = node.predecessor();
                    let before = before.map_or("none".into(), |peer| format!("{peer:?}"));
                    let phase = node.view().phase;
                    let after = node.successors();
                    let ready = node.ready().map_or("nothing".into(), |ready| format!("{ready:?}"));
                    let line =
                        format!("{me:?} {phase}: predecessor {before}, successors {after:?}");
                    writeln!(self.output, "{line}, serves {ready}")?;
                }
            }
            "fingers" => {
                let id = words
                    .next_pos()
                    .and_then(|word| word.strip_prefix('n'))
                    .ok_or("missing node")?;
                let node = simulator.node(NodeId(id.parse()?)).ok_or("it is down")?;
                let fingers = (0..BITS).map(|index| node.finger(index));
                writeln!(self.output, "n{id} {:?}", fingers.flatten().collect::<Vec<_>>())?;
            }
            "replicas" => {
                let (id, key) = read_key(words.next_pos().ok_or("missing key")?)?;
                let holders = simulator.nodes().filter(|(_, node)| node.value(id, &key).is_some());
                let holders = holders.map(|(_, node)| node.me()).collect::<Vec<_>>();
                writeln!(self.output, "{}@{id} on {holders:?}", key.escape_ascii())?;
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    fn format_trace(&mut self, trace: String) -> String {
        let mut text = std::mem::take(&mut self.output);
        for line in trace.lines() {
            if self.is_shown(line) {
                text += &shorten_request_ids(line, &mut self.request_ids);
                text.push('\n');
            }
        }
        text
    }
}

impl ChordScript {
    fn is_shown(&self, line: &str) -> bool {
        let has = |words: &[&str]| words.iter().any(|word| line.contains(word));
        let node = |node: &String| has(&[&format!(" {node} "), &format!("start {node}")]);
        let is_noise =
            has(&["dropped (node down) to", "dropped (partition) to", " link to ", "< from "]);
        if is_noise || !self.only.as_ref().is_none_or(node) {
            return false;
        }
        let events = [" notify ", " request ", " ! ", "Leave(", "Replicate(", "Reconciled"];
        let lookups = ["NextHop(", "Execute(", "Executed(", "Completed(", "Route(", "Routed("];
        match self.shown.as_str() {
            "quiet" => false,
            // Includes the lookups that nodes make for themselves.
            "lookups" => has(&events) || has(&lookups),
            "results" => has(&["Completed(", " request ", " ! "]),
            "votes" => has(&["Vote(", "Compare(", "Elected"]),
            "counts" => has(&["MemberCount", "Counted", "OffRing"]),
            _ => has(&events),
        }
    }
}

fn read_key(word: &str) -> ScriptResult<(Id, Key)> {
    let (key, id) = word.split_once('@').ok_or("a key is Kazan@22")?;
    Ok((Id(id.parse()?), key.to_owned().into()))
}

fn shorten_request_ids(line: &str, request_ids: &mut Vec<String>) -> String {
    let mut parts = line.split('#');
    let mut text = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let end = part.find(|after: char| !after.is_ascii_digit()).unwrap_or(part.len());
        let (request_id, rest) = part.split_at(end);
        if request_id.len() <= 6 {
            write!(text, "#{request_id}{rest}").expect("writing to a string cannot fail");
            continue;
        }
        let index = request_ids.iter().position(|known| known == request_id).unwrap_or_else(|| {
            request_ids.push(request_id.to_owned());
            request_ids.len() - 1
        });
        write!(text, "#p{}{rest}", index + 1).expect("writing to a string cannot fail");
    }
    text
}
