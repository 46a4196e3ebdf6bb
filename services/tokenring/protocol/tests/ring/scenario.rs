//! The golden scripts: three nodes, l1 to l3, and their clients. The traces hide timers, probes,
//! announcements, the messages about leases, and the receipt of messages.
//!
//! | command | effect |
//! |---|---|
//! | `ring` | starts all nodes, and hides how they create the token, which is then at n1 |
//! | `request n1 lock 7` | a client requests the lock, with the request id 7 |
//! | `request n1 try 7` | … and does not wait |
//! | `request n1 unlock 8` | releases the latest lock |
//! | `request n1 renew 8` | extends its lease |
//! | `request n1 leave 9` | the node stops |
//! | `start n4` | a further node starts, and joins |
//! | `only persist Removed` | shows only the lines with one of these words from now on |
//! | `everything` | shows what is hidden from now on |

use std::error::Error;
use std::time::Duration;

use goldenscript::ArgumentConsumer;
use protocol::{NodeId, RequestId};
use simulator::golden::Scenario;
use simulator::{Simulator, Step};
use tokenring_protocol::{FencingToken, Lock, Notification, Record, Request, TokenRing};

use crate::ms;
use crate::simulation::config;

#[derive(Default)]
pub(crate) struct Script {
    shows_everything: bool,
    only: Vec<String>,
    /// The fencing token of the latest lock.
    latest: FencingToken,
}

impl Scenario for Script {
    type Protocol = TokenRing;

    fn create(me: NodeId, records: Vec<Record>, seed: u64) -> TokenRing {
        TokenRing::new(config(me, 3, ms(500), ms(4_500)), &records, seed)
    }

    fn request(&mut self, words: &mut ArgumentConsumer<'_>) -> Result<Request, Box<dyn Error>> {
        let verb = words.next_pos().ok_or("missing verb")?;
        let request_id = RequestId(words.next_pos().ok_or("missing request id")?.parse()?);
        match verb {
            "leave" => Ok(Request::Leave(request_id)),
            "lock" | "try" => {
                let lease = Duration::from_secs(5);
                let is_try = verb == "try";
                Ok(Request::Lock(request_id, Lock { label: "script".into(), lease, is_try }))
            }
            "renew" => Ok(Request::Renew(request_id, self.latest)),
            "unlock" => Ok(Request::Unlock(request_id, self.latest)),
            verb => Err(format!("unknown request: {verb}").into()),
        }
    }

    fn command(
        &mut self,
        simulator: &mut Simulator<TokenRing>,
        name: &str,
        words: &mut ArgumentConsumer<'_>,
    ) -> Result<bool, Box<dyn Error>> {
        self.shows_everything |= name == "everything";
        if name == "only" {
            self.only = std::iter::from_fn(|| words.next_pos().map(str::to_owned)).collect();
        }
        if name == "ring" {
            (1..=3).for_each(|node| simulator.start(NodeId(node)));
            simulator.run_until(ms(500), |_, _| ());
            simulator.take_trace();
        }
        Ok(["everything", "only", "ring"].contains(&name))
    }

    fn on_step(&mut self, _: &mut Simulator<TokenRing>, step: Step<TokenRing>) {
        for notification in step.notifications {
            if let Notification::Response(_, Ok(grant)) = notification {
                self.latest = grant.fencing_token;
            }
        }
    }

    fn format_trace(&mut self, trace: String) -> String {
        let hidden = [
            "Announce(",
            "Ack(",
            "LeaseRequest(",
            "Probe",
            "arm ",
            "< start",
            "< timeout Heartbeat",
            "< from ",
        ];
        let is_shown =
            |line: &&str| self.shows_everything || !hidden.iter().any(|word| line.contains(word));
        let is_chosen =
            |line: &&str| self.only.is_empty() || self.only.iter().any(|word| line.contains(word));
        trace.lines().filter(is_shown).filter(is_chosen).map(|line| format!("{line}\n")).collect()
    }
}
