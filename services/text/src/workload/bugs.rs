//! The bugs that `ensemble test text --bug NAME` injects, to show that the checker finds them.

use fault_test::{InjectedBug, respond_to_each, swap_responses, truncate_randomly};
use serde_json::{Value, json};

use super::{expected_response, random_request};

pub(super) static BUGS: &[InjectedBug] = &[
    InjectedBug {
        name: "reverse-code-points",
        about: "The server reverses code points, so that accents move to other letters",
        run: |seed| {
            respond_to_each(seed, random_request, |_, input| {
                match (&input["text"], &input["delimiter"]) {
                    (Value::String(text), Value::Null) => {
                        text.chars().rev().collect::<String>().into()
                    }
                    _ => expected_response(input),
                }
            })
        },
    },
    InjectedBug {
        name: "swap-responses",
        about: "Two clients get each other's responses",
        run: |seed| swap_responses(seed, random_request, expected_response),
    },
    InjectedBug {
        name: "ignore-length",
        about: "The server responds before the whole text has arrived",
        run: |seed| {
            respond_to_each(seed, random_request, |random, input| {
                let mut input = input.clone();
                if let Some(text) = input["text"].as_str() {
                    input["text"] = json!(truncate_randomly(random, text));
                }
                expected_response(&input)
            })
        },
    },
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checker_finds_every_injected_bug_and_nothing_else() {
        fault_test::assert_finds_only_bugs(&crate::WORKLOAD, |seed| {
            respond_to_each(seed, random_request, |_, input| expected_response(input))
        });
    }
}
