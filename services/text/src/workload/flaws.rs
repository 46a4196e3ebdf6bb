//! The rules of the text service that `ensemble prove text --flaw NAME` breaks.

use prove::{Flaw, answer_each, cut, swap_answers};
use serde_json::{Value, json};

use super::{answer, request};

pub(super) static FLAWS: &[Flaw] = &[
    Flaw {
        name: "reverse-code-points",
        about: "The server reverses code points, so that accents move to other letters",
        run: |seed| {
            answer_each(seed, request, |_, input| match (&input["text"], &input["delimiter"]) {
                (Value::String(text), Value::Null) => text.chars().rev().collect::<String>().into(),
                _ => answer(input),
            })
        },
    },
    Flaw {
        name: "swap-answers",
        about: "Two clients get each other's answers",
        run: |seed| swap_answers(seed, request, answer),
    },
    Flaw {
        name: "ignore-length",
        about: "The server answers before the whole text has arrived",
        run: |seed| {
            answer_each(seed, request, |random, input| {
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
        prove::assert_finds_only_flaws(&crate::WORKLOAD, |seed| {
            answer_each(seed, request, |_, input| answer(input))
        });
    }
}
