//! The golden scripts: three nodes, l1 to l3, and their clients. The traces hide timers, the first
//! `Join` messages, announcements, and the receipt of messages.
//!
//! | command | effect |
//! |---|---|
//! | `request n1 lock 7` | a client requests the lock, with the request id 7 |
//! | `request n1 try 7` | … and does not wait |
//! | `request n1 unlock 8 1001000000003` | releases the lock with this fencing token |
//! | `request n1 renew 8 1001000000003` | extends the lease by 5 s |
//! | `request n1 leave 9` | the node stops |
//! | `everything` | shows what is hidden from now on |

use std::error::Error;
use std::time::Duration;

use goldenscript::ArgumentConsumer;
use protocol::{NodeId, RequestId};
use simulator::Simulator;
use simulator::script::Scenario;
use tokenring_protocol::{Config, FencingToken, Lock, Request, TokenRing};

use crate::ms;
use crate::simulation::ring;

#[derive(Default)]
pub(crate) struct Script {
    shows_everything: bool,
}

impl Scenario for Script {
    type Protocol = TokenRing;

    fn create(me: NodeId, records: Vec<u64>, _: u64) -> TokenRing {
        let (heartbeat, token_timeout, grace) = (ms(500), ms(2_000), ms(300));
        TokenRing::new(Config { me, ring: ring(3), heartbeat, token_timeout, grace }, &records)
    }

    fn request(&mut self, words: &mut ArgumentConsumer<'_>) -> Result<Request, Box<dyn Error>> {
        let verb = words.next_pos().ok_or("missing verb")?;
        let request_id = RequestId(words.next_pos().ok_or("missing request id")?.parse()?);
        match verb {
            "leave" => Ok(Request::Leave(request_id)),
            "lock" | "try" => {
                let (lease, is_try) = (Duration::from_secs(5), verb == "try");
                Ok(Request::Lock(request_id, Lock { label: "script".into(), lease, is_try }))
            }
            "renew" | "unlock" => {
                let fencing_token =
                    FencingToken(words.next_pos().ok_or("missing fencing token")?.parse()?);
                Ok(match verb {
                    "renew" => Request::Renew(request_id, fencing_token),
                    _ => Request::Unlock(request_id, fencing_token),
                })
            }
            verb => Err(format!("unknown request: {verb}").into()),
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
        let hidden = [
            "Announce(",
            "recovered_round: 0",
            "arm ",
            "< start",
            "< timeout Heartbeat",
            "Ring(",
            "< from ",
        ];
        let is_shown =
            |line: &&str| self.shows_everything || !hidden.iter().any(|word| line.contains(word));
        trace.lines().filter(is_shown).map(|line| format!("{line}\n")).collect()
    }
}
