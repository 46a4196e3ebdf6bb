//! The commands of the golden scripts, in addition to the simulator's own.
//!
//! | command | what it does |
//! |---|---|
//! | `request n1 ann 1 hello` | Ann's first post, through n1 |
//! | `request n4 leave` | n4 leaves the group |
//! | `messages` | also prints the messages between nodes from here on |
//!
//! The group has three initial members. Heartbeats are hidden.

use std::error::Error;
use std::sync::atomic::{AtomicU64, Ordering};

use goldenscript::ArgumentConsumer;
use multicast_protocol::{Multicast, Post, Request};
use protocol::NodeId;
use simulator::Simulator;
use simulator::golden::Scenario;

use crate::simulation::config;

#[derive(Default)]
pub(crate) struct Script {
    shows_messages: bool,
}

impl Scenario for Script {
    type Protocol = Multicast;

    fn create(node: NodeId, _: Vec<()>, _: u64) -> Multicast {
        // Each start has a later incarnation than the one before.
        static STARTS: AtomicU64 = AtomicU64::new(1);
        Multicast::new(config(node, 3, STARTS.fetch_add(1, Ordering::Relaxed)))
    }

    fn request(&mut self, words: &mut ArgumentConsumer<'_>) -> Result<Request, Box<dyn Error>> {
        let mut word = || words.next_pos().map(str::to_owned).ok_or("write: ann 1 hello");
        let name = word()?;
        if name == "leave" {
            return Ok(Request::Leave);
        }
        let sequence = word()?.parse()?;
        let text = word()?;
        let author = name.bytes().map(u64::from).sum();
        Ok(Request::Send(Post { author, sequence, name, texts: vec![text] }))
    }

    fn command(
        &mut self,
        _: &mut Simulator<Multicast>,
        name: &str,
        _: &mut ArgumentConsumer<'_>,
    ) -> Result<bool, Box<dyn Error>> {
        self.shows_messages |= name == "messages";
        Ok(name == "messages")
    }

    fn format_trace(&mut self, trace: String) -> String {
        let is_message =
            |line: &str| ["Packet(", "View(", "Change("].iter().any(|m| line.contains(m));
        let lines = trace.lines().filter(|line| {
            let is_shown = if is_message(line) {
                self.shows_messages && line.contains("> to ")
            } else {
                line.contains("> notify") || line.contains(" ! ")
            };
            is_shown && !line.contains("Heartbeat(")
        });
        lines.map(|line| format!("{line}\n")).collect()
    }
}
