//! The scripts: three nodes, l1 to l3, and their callers. Hidden from the traces are timers, first
//! introductions, the news where the token is, and what is received, which was sent before.
//!
//! | command | effect |
//! |---|---|
//! | `request n1 lock 7` | a caller wants the lock, with the ticket 7 |
//! | `request n1 try 7` | … and does not wait |
//! | `request n1 unlock 8 1001000000003` | releases the lock with this number |
//! | `request n1 renew 8 1001000000003` | keeps the lock for another lease of 5 s |
//! | `request n1 leave 9` | the node stops |
//! | `everything` | shows what is hidden from now on |

use std::error::Error;
use std::time::Duration;

use goldenscript::ArgumentConsumer;
use protocol::{NodeId, RequestId};
use simulator::Simulator;
use simulator::script::Scenario;
use tokenring_protocol::{Config, Lock, Number, Request, TokenRing};

use crate::ms;
use crate::run::ring;

#[derive(Default)]
pub(crate) struct Scene {
    shows_everything: bool,
}

impl Scenario for Scene {
    type Protocol = TokenRing;

    fn make(me: NodeId, records: Vec<u64>, _: u64) -> TokenRing {
        let (beat, patience, grace) = (ms(500), ms(2_000), ms(300));
        TokenRing::new(Config { me, ring: ring(3), beat, patience, grace }, &records)
    }

    fn request(&mut self, words: &mut ArgumentConsumer<'_>) -> Result<Request, Box<dyn Error>> {
        let verb = words.next_pos().ok_or("what?")?;
        let request_id = RequestId(words.next_pos().ok_or("which ticket?")?.parse()?);
        match verb {
            "leave" => Ok(Request::Leave(request_id)),
            "lock" | "try" => {
                let (lease, is_try) = (Duration::from_secs(5), verb == "try");
                Ok(Request::Lock(request_id, Lock { label: "script".into(), lease, is_try }))
            }
            "renew" | "unlock" => {
                let number = Number(words.next_pos().ok_or("which lock?")?.parse()?);
                Ok(match verb {
                    "renew" => Request::Renew(request_id, number),
                    _ => Request::Unlock(request_id, number),
                })
            }
            verb => Err(format!("no caller can {verb}").into()),
        }
    }

    fn command(
        &mut self,
        _: &mut Simulator<TokenRing>,
        name: &str,
        _: &mut ArgumentConsumer<'_>,
    ) -> Result<bool, Box<dyn Error>> {
        self.shows_everything |= name == "everything";
        Ok(name == "everything")
    }

    fn format_trace(&mut self, trace: String) -> String {
        let hidden =
            ["Here(", "forgotten: 0", "arm ", "< start", "< timeout Beat", "Ring(", "< from "];
        let is_shown =
            |line: &&str| self.shows_everything || !hidden.iter().any(|word| line.contains(word));
        trace.lines().filter(is_shown).map(|line| format!("{line}\n")).collect()
    }
}
