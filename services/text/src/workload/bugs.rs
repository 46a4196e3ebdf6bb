//! The rules of the text service that `ensemble test text --bug NAME` breaks.

use fault_test::{InjectedBug, cut, respond_to_each, swap_responses};
use serde_json::{Value, json};

use super::{answer, request};

pub(super) static BUGS: &[InjectedBug] = &[
    InjectedBug {
        name: "reverse-code-points",
        about: "The server reverses code points, so that accents move to other letters",
        run: |seed| {
            respond_to_each(seed, request, |_, input| match (&input["text"], &input["delimiter"]) {
                (Value::String(text), Value::Null) => text.chars().rev().collect::<String>().into(),
                _ => answer(input),
            })
        },
    },
    InjectedBug {
        name: "swap-answers",
        about: "Two clients get each other's answers",
        run: |seed| swap_responses(seed, request, answer),
    },
    InjectedBug {
        name: "ignore-length",
        about: "The server answers before the whole text has arrived",
        run: |seed| {
            respond_to_each(seed, request, |random, input| {
                let mut input = input.clone();
                if let Some(text) = input["text"].as_str() {
                    input["text"] = json!(cut(random, text));
                }
                answer(&input)
            })
        },
    },
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn judge_finds_every_flaw_and_nothing_else() {
        fault_test::assert_finds_only_bugs(&crate::WORKLOAD, |seed| {
            respond_to_each(seed, request, |_, input| answer(input))
        });
    }
}
