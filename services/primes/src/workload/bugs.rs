//! The bugs that `ensemble test primes --bug NAME` injects, to show that the checker finds them.

use fault_test::{InjectedBug, respond_to_each, swap_responses, truncate_randomly};
use num_bigint::BigUint;
use serde_json::Value;

use super::{expected_response, line, random_request};

pub(super) static BUGS: &[InjectedBug] = &[
    InjectedBug {
        name: "ignore-newline",
        about: "The server responds before the whole line has arrived",
        run: |seed| {
            respond_to_each(seed, random_request, |random, input| {
                expected_response(truncate_randomly(random, line(input)))
            })
        },
    },
    InjectedBug {
        name: "swap-responses",
        about: "Two clients get each other's responses",
        run: |seed| swap_responses(seed, random_request, |input| expected_response(line(input))),
    },
    InjectedBug {
        name: "trust-fermat",
        about: "The server trusts a test that some composite numbers pass, such as 341",
        run: |seed| respond_to_each(seed, random_request, |_, input| fermat_test(line(input))),
    },
];

/// The Fermat test to base 2: if `n` is prime, then `2^n mod n` is 2.
fn fermat_test(line: &str) -> Value {
    let expected = expected_response(line);
    let two = BigUint::from(2_u8);
    let number = line.parse::<BigUint>().ok().filter(|number| *number > two);
    match number {
        Some(number) if expected == "is not prime" && two.modpow(&number, &number) == two => {
            "is prime".into()
        }
        Some(_) | None => expected,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checker_finds_every_injected_bug_and_nothing_else() {
        fault_test::assert_finds_only_bugs(&crate::WORKLOAD, |seed| {
            respond_to_each(seed, random_request, |_, input| expected_response(line(input)))
        });
    }
}
