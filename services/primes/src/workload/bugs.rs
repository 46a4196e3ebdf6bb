//! The rules of the primes server that `ensemble test primes --bug NAME` breaks.

use fault_test::{InjectedBug, cut, respond_to_each, swap_responses};
use num_bigint::BigUint;
use serde_json::Value;

use super::{answer, line, request};

pub(super) static BUGS: &[InjectedBug] = &[
    InjectedBug {
        name: "ignore-newline",
        about: "The server answers before the whole line has arrived",
        run: |seed| {
            respond_to_each(seed, request, |random, input| answer(cut(random, line(input))))
        },
    },
    InjectedBug {
        name: "swap-answers",
        about: "Two clients get each other's answers",
        run: |seed| swap_responses(seed, request, |input| answer(line(input))),
    },
    InjectedBug {
        name: "trust-fermat",
        about: "The server trusts a test that some composite numbers pass, such as 341",
        run: |seed| respond_to_each(seed, request, |_, input| test_by_fermat(line(input))),
    },
];

/// Fermat: 2 to the power of a prime leaves the remainder 2.
fn test_by_fermat(line: &str) -> Value {
    let right = answer(line);
    let two = BigUint::from(2_u8);
    let number = line.parse::<BigUint>().ok().filter(|number| *number > two);
    match number {
        Some(number) if right == "is not prime" && two.modpow(&number, &number) == two => {
            "is prime".into()
        }
        Some(_) | None => right,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn judge_finds_every_flaw_and_nothing_else() {
        fault_test::assert_finds_only_bugs(&crate::WORKLOAD, |seed| {
            respond_to_each(seed, request, |_, input| answer(line(input)))
        });
    }
}
