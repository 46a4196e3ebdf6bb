//! The workers: each connects to the broker and answers requests of one kind.

use std::convert::Infallible;
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use chassis::Shutdown;
use num_bigint::BigInt;
use num_integer::Integer as _;
use num_prime::PrimalityTestConfig;
use serde::Serialize;
use tokio::sync::watch;

use crate::zmtp::{Connection, error_of, split_envelope};

/// The most digits of a number, so that no answer takes long.
pub(crate) const DIGITS_LIMIT: usize = 1000;
const FIRST_PAUSE: Duration = Duration::from_millis(100);
const LONGEST_PAUSE: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub(crate) struct Skill {
    /// The first word of its requests.
    pub(crate) kind: &'static str,
    /// Answers the rest of a request. `None` if it is malformed.
    pub(crate) answer: fn(&str) -> Option<String>,
    pub(crate) usage: &'static str,
}

pub(crate) static IS_PRIME: Skill = Skill {
    kind: "isprime",
    answer: |text| {
        let [number] = numbers(text)?;
        let config = Some(PrimalityTestConfig::strict());
        let is_prime = |number| num_prime::nt_funcs::is_prime(&number, config).probably();
        let is = if number.to_biguint().is_some_and(is_prime) { "is" } else { "is not" };
        Some(format!("{number} {is} prime"))
    },
    usage: "isprime N",
};

pub(crate) static GCD: Skill = Skill {
    kind: "gcd",
    answer: |text| {
        let [a, b] = numbers(text)?;
        Some(format!("gcd for {a} {b} is {}", a.gcd(&b)))
    },
    usage: "gcd A B",
};

fn numbers<const N: usize>(text: &str) -> Option<[BigInt; N]> {
    let words = text.split_whitespace().take(N + 1).map(|word| match word.len() {
        0..=DIGITS_LIMIT => word.parse().ok(),
        _ => None,
    });
    words.collect::<Option<Vec<_>>>()?.try_into().ok()
}

impl Skill {
    /// Answers a line. Errors begin with `error: `.
    pub(crate) fn answer(&self, line: &str) -> String {
        if line.is_empty() {
            // The broker asks which requests this worker can answer.
            return self.kind.to_owned();
        }
        let rest = line.strip_prefix(self.kind).unwrap_or_default();
        (self.answer)(rest).unwrap_or_else(|| format!("error: {}", self.remedy()))
    }

    /// Says what a request must look like.
    pub(crate) fn remedy(&self) -> String {
        format!("send `{}` with whole numbers of at most 1,000 digits", self.usage)
    }
}

/// Where a worker connects.
#[derive(Debug)]
pub(crate) enum Server {
    /// The service port of our broker.
    Service(String),
    /// The sockets `worker_inputs` and `worker_outputs` of any server of the lab.
    Lab { inputs: String, outputs: String },
}

/// What observers see.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub(crate) struct View {
    /// Whether the broker sends requests.
    is_connected: bool,
    /// Requests since the start.
    answered: u64,
}

/// A worker. Clones share everything.
#[derive(Clone, Debug)]
pub(crate) struct Worker {
    skill: &'static Skill,
    view: Arc<Mutex<View>>,
    /// Follows `is_connected` of the view.
    pub(crate) is_ready: watch::Sender<bool>,
}

impl Worker {
    pub(crate) fn new(skill: &'static Skill) -> Self {
        Self { skill, view: Arc::default(), is_ready: watch::Sender::default() }
    }

    pub(crate) fn view(&self) -> View {
        *self.view.lock().expect("no holder panics")
    }

    fn change(&self, change: impl FnOnce(&mut View)) {
        change(&mut self.view.lock().expect("no holder panics"));
    }

    fn set_connected(&self, is_connected: bool) {
        self.change(|view| view.is_connected = is_connected);
        self.is_ready.send_replace(is_connected);
    }

    /// Answers the requests of a server until shutdown. Connects again when the connection is lost.
    pub(crate) async fn run(&self, server: &Server, mut shutdown: Shutdown) {
        let working = async {
            let mut pause = FIRST_PAUSE;
            loop {
                let Err(reason) = match server {
                    Server::Service(address) => self.serve(address).await,
                    Server::Lab { inputs, outputs } => self.serve_lab(inputs, outputs).await,
                };
                if self.view().is_connected {
                    pause = FIRST_PAUSE;
                }
                self.set_connected(false);
                tracing::warn!(?server, %reason, "no connection to the broker: trying again");
                tokio::time::sleep(pause).await;
                pause = (2 * pause).min(LONGEST_PAUSE);
            }
        };
        tokio::select! {
            () = working => (),
            () = shutdown.requested() => (),
        }
    }

    async fn serve(&self, address: &str) -> io::Result<Infallible> {
        let mut broker = Connection::open(address, "REP").await?;
        self.set_connected(true);
        loop {
            let (envelope, request) = split_envelope(broker.receive().await?, false);
            broker.send(&envelope, &self.answer(request).await?).await?;
        }
    }

    async fn serve_lab(&self, inputs: &str, outputs: &str) -> io::Result<Infallible> {
        let mut outputs = Connection::open(outputs, "PUB").await?;
        let mut inputs = Connection::open(inputs, "SUB").await?;
        inputs.subscribe(self.skill.kind).await?;
        self.set_connected(true);
        loop {
            let request = tokio::select! {
                request = inputs.receive() => request?,
                // Only subscriptions arrive here, and the error when the connection ends.
                subscription = outputs.receive() => subscription.map(|_| Vec::new())?,
            };
            if request.is_empty() {
                continue;
            }
            let answer = self.answer(request).await?;
            // The workers of the lab ignore malformed lines.
            if error_of(&answer).is_none() {
                outputs.send(&[], &answer).await?;
            }
        }
    }

    /// Answers a request, whose frames are words of one line.
    async fn answer(&self, request: Vec<Bytes>) -> io::Result<[Bytes; 1]> {
        let (skill, line) = (self.skill, request.join(&b' '));
        // On another thread, so that the health of this process can be checked meanwhile.
        let answering =
            tokio::task::spawn_blocking(move || skill.answer(&String::from_utf8_lossy(&line)));
        let answer = answering.await?;
        self.change(|view| view.answered += 1);
        Ok([answer.into()])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn answers_have_the_words_of_the_lab() {
        for (line, answer) in [
            ("isprime 15492781", "15492781 is prime"),
            ("isprime 15492810", "15492810 is not prime"),
            ("isprime -7", "-7 is not prime"),
            ("isprime 170141183460469231731687303715884105727", "is prime"),
        ] {
            assert!(IS_PRIME.answer(line).ends_with(answer), "{line}");
        }
        assert_eq!(GCD.answer("gcd 12 -18"), "gcd for 12 -18 is 6");
    }

    #[test]
    fn malformed_requests_are_answered_with_the_usage() {
        let error = "error: send `gcd A B` with whole numbers of at most 1,000 digits";
        let too_long = format!("gcd 1 {}", "1".repeat(DIGITS_LIMIT + 1));
        for line in ["gcd", "gcd 1", "gcd 1 2 3", "gcd a b", &too_long] {
            assert_eq!(GCD.answer(line), error, "{line}");
        }
    }
}
