//! Matches the answers of the lab's workers with requests, without any I/O.
//!
//! Messages on the lab's sockets carry no request id. But the lab's two answers repeat their
//! question: `7 is prime` can only answer `isprime 7`. This lets the broker return such an answer
//! to a client of the service port, and publish one answer when several workers give it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;

use crate::queue::RequestId;
use crate::worker::{DIGITS_LIMIT, GCD, IS_PRIME};

/// Answers are matched for this long after the last time that their question was asked.
const RETENTION: Duration = Duration::from_secs(60);
/// Above this many questions, the answered ones are forgotten early.
const QUESTIONS_LIMIT: usize = 20_000;

/// `isprime N` or `gcd A B`, with single spaces and without leading zeros.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Question(String);

impl Question {
    /// Parses a request. `None` if it is not one of the lab's two.
    pub(crate) fn of_request(frames: &[Bytes]) -> Option<Self> {
        match words(frames)?[..] {
            ["isprime", number] => Self::new(IS_PRIME.kind, &[number]),
            ["gcd", a, b] => Self::new(GCD.kind, &[a, b]),
            _ => None,
        }
    }

    /// Returns the question that an answer repeats.
    pub(crate) fn of_answer(frames: &[Bytes]) -> Option<Self> {
        match words(frames)?[..] {
            [number, "is", "prime"] | [number, "is", "not", "prime"] => {
                Self::new(IS_PRIME.kind, &[number])
            }
            ["gcd", "for", a, b, "is", _] => Self::new(GCD.kind, &[a, b]),
            _ => None,
        }
    }

    fn new(kind: &str, numbers: &[&str]) -> Option<Self> {
        let mut line = kind.to_owned();
        for number in numbers {
            let digits = number.strip_prefix(['-', '+']).unwrap_or(number);
            let is_number = digits.bytes().all(|byte| byte.is_ascii_digit());
            if !is_number || digits.is_empty() || number.len() > DIGITS_LIMIT {
                return None;
            }
            match digits.trim_start_matches('0') {
                "" => line += " 0",
                digits if number.starts_with('-') => line.extend([" -", digits]),
                digits => line.extend([" ", digits]),
            }
        }
        Some(Self(line))
    }

    /// The request in the form that every worker of the lab can parse.
    pub(crate) fn frames(&self) -> Vec<Bytes> {
        vec![self.0.clone().into()]
    }
}

/// The first words of a message of one frame: one more than the longest answer has.
fn words(frames: &[Bytes]) -> Option<Vec<&str>> {
    let [line] = frames else { return None };
    Some(str::from_utf8(line).ok()?.split_ascii_whitespace().take(7).collect())
}

/// What an answer of a lab worker is for.
#[derive(Debug, PartialEq)]
pub(crate) enum Match {
    /// A request in the queue.
    Request(RequestId),
    /// All clients of the lab.
    Publish,
    /// Another worker was faster.
    Duplicate,
}

#[derive(Debug, Default)]
struct Entry {
    requests: BTreeSet<RequestId>,
    /// Unanswered lines of the lab's clients that are not in the queue.
    lines: usize,
    asked: Duration,
}

/// The questions that were sent to the lab's workers.
#[derive(Debug, Default)]
pub(crate) struct Lab(BTreeMap<Question, Entry>);

impl Lab {
    /// Records a question, with its id if it is in the queue. Returns false if that id is known.
    pub(crate) fn ask(&mut self, now: Duration, question: Question, id: Option<RequestId>) -> bool {
        let entry = self.0.entry(question).or_default();
        entry.asked = now;
        entry.lines += usize::from(id.is_none());
        id.is_none_or(|id| entry.requests.insert(id))
    }

    /// Matches an answer. `is_open` says whether a request of the queue still needs one.
    pub(crate) fn answer(
        &mut self,
        frames: &[Bytes],
        is_open: impl Fn(RequestId) -> bool,
    ) -> Match {
        let entry = Question::of_answer(frames).and_then(|question| self.0.get_mut(&question));
        let Some(entry) = entry else { return Match::Publish };
        while let Some(id) = entry.requests.pop_first() {
            if is_open(id) {
                return Match::Request(id);
            }
        }
        if entry.lines == 0 {
            return Match::Duplicate;
        }
        entry.lines -= 1;
        Match::Publish
    }

    /// Forgets old questions. Their answers are then published like any other message.
    pub(crate) fn expire(&mut self, now: Duration) {
        let is_full = self.0.len() > QUESTIONS_LIMIT;
        self.0.retain(|_, entry| {
            let is_answered = entry.requests.is_empty() && entry.lines == 0;
            now < entry.asked + RETENTION && !(is_full && is_answered)
        });
        if self.0.len() > QUESTIONS_LIMIT {
            self.0.clear();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn question(line: &'static str) -> Option<Question> {
        Question::of_request(&[line.into()])
    }

    #[test]
    fn answers_repeat_their_question() {
        for (request, answer) in [
            ("isprime 007", "7 is prime"),
            ("isprime -8\n", "-8 is not prime"),
            ("gcd  +12 0", "gcd for 12 0 is 12"),
        ] {
            assert!(question(request).is_some(), "{request}");
            assert_eq!(question(request), Question::of_answer(&[answer.into()]));
        }
        for malformed in ["", "isprime", "isprime -", "isprime 7 8", "gcd a b", "hello"] {
            assert_eq!(question(malformed), None);
        }
    }

    #[test]
    fn each_request_gets_one_answer_however_many_workers_give_it() {
        let (mut lab, seven) = (Lab::default(), question("isprime 7").unwrap());
        for id in [Some(1), Some(2), None] {
            assert!(lab.ask(Duration::ZERO, seven.clone(), id));
        }
        let answer = |lab: &mut Lab, text: &'static str| lab.answer(&[text.into()], |id| id == 2);
        assert_eq!(answer(&mut lab, "8 is not prime"), Match::Publish);
        for expected in [Match::Request(2), Match::Publish, Match::Duplicate] {
            assert_eq!(answer(&mut lab, "7 is prime"), expected);
        }
        lab.expire(RETENTION);
        assert_eq!(answer(&mut lab, "7 is prime"), Match::Publish);
    }
}
