//! Parses the line protocol's requests and computes their responses.

use std::borrow::Cow;
use std::time::Duration;

use anyhow::bail;
use num_bigint::BigUint;
use num_prime::PrimalityTestConfig;
use num_prime::nt_funcs::{factorize64, is_prime, is_prime64};

/// The maximum number of digits. Testing such a number takes about 100 ms.
pub(crate) const MAX_DIGITS: usize = 1000;
/// The longest test that a request can simulate with `sleep=MS`.
const MAX_SLEEP_MS: u64 = 5000;

/// Splits `7 sleep=800` into the request and the time for which it simulates a long test.
pub(crate) fn split_sleep(line: &str) -> Option<(&str, Duration)> {
    let (request, last) = line.rsplit_once(' ')?;
    let ms = last.strip_prefix("sleep=")?.trim().parse().ok().filter(|&ms| ms <= MAX_SLEEP_MS)?;
    Some((request, Duration::from_millis(ms)))
}

/// The name of this protocol in spans and metrics.
pub(crate) const PROTOCOL: &str = "tcp";
/// The response of an overloaded server.
pub(crate) const BUSY: &str = "error: all workers are busy; retry later, or raise PRIMES_WORKERS";

/// Returns the name of a line's request in spans and metrics.
pub(crate) fn method(line: &str) -> &'static str {
    if line.trim_start().starts_with("explain ") { "Explain" } else { "IsPrime" }
}

/// A line that a client sends.
#[derive(Debug, PartialEq)]
pub enum Request {
    /// `15492781`
    IsPrime(u64),
    /// A number of more than 64 bits.
    IsLargePrime(BigUint),
    /// `explain 15492781`
    Explain(u64),
}

impl Request {
    /// Parses a line. Returns the reason if it is not a valid request.
    pub fn parse(line: &str) -> anyhow::Result<Self> {
        let line = line.trim();
        let explained = line.strip_prefix("explain ");
        let digits = explained.unwrap_or(line);
        if digits.len() > MAX_DIGITS {
            bail!("the number is too long; send at most {MAX_DIGITS} digits");
        }
        if digits.is_empty() || !digits.bytes().all(|digit| digit.is_ascii_digit()) {
            bail!("{line:?} is not a whole number; send digits such as 15492781");
        }
        match (digits.parse(), explained) {
            (Ok(number), None) => Ok(Self::IsPrime(number)),
            (Ok(number), Some(_)) => Ok(Self::Explain(number)),
            (Err(_), None) => Ok(Self::IsLargePrime(digits.parse().expect("only digits"))),
            (Err(_), Some(_)) => {
                bail!("the number is too large to explain; the limit is {}", u64::MAX)
            }
        }
    }

    /// Returns true if the response takes only microseconds, and so needs no worker thread.
    pub(crate) fn is_cheap(&self) -> bool {
        matches!(self, Self::IsPrime(_))
    }

    /// Computes the response, which does not repeat the number.
    pub(crate) fn response(&self) -> Cow<'static, str> {
        match self {
            Self::IsPrime(number) if is_prime64(*number) => "is prime".into(),
            // A probabilistic test, because an exact one is too slow. No counterexample is known.
            Self::IsLargePrime(number)
                if is_prime(number, Some(PrimalityTestConfig::strict())).probably() =>
            {
                "is probably prime".into()
            }
            Self::IsPrime(_) | Self::IsLargePrime(_) => "is not prime".into(),
            Self::Explain(0 | 1) => "is not prime: the smallest prime is 2".into(),
            Self::Explain(number) => match factorize64(*number).first_key_value() {
                Some((factor, _)) if factor < number => {
                    format!("is not prime: its smallest factor is {factor}").into()
                }
                // A composite number always has a factor that is at most its square root.
                _ => format!("is prime: no number from 2 to {} divides it", number.isqrt()).into(),
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn response(line: &str) -> String {
        Request::parse(line)
            .map_or_else(|error| error.to_string(), |request| request.response().into_owned())
    }

    #[test]
    fn numbers_of_64_bits_are_tested_exactly() {
        for prime in ["2", "3", "15492781", " 7\r", "18446744073709551557"] {
            assert_eq!(response(prime), "is prime", "{prime}");
        }
        for composite in ["0", "1", "561", "15492783", "3215031751", "3825123056546413051"] {
            assert_eq!(response(composite), "is not prime", "{composite}");
        }
        assert_eq!(response(&u64::MAX.to_string()), "is not prime");
    }

    #[test]
    fn larger_primes_are_marked_as_probable() {
        let mersenne = |exponent: usize| (BigUint::from(1_u8) << exponent) - 1_u8;
        let product = mersenne(521) * mersenne(607);
        assert_eq!(response(&mersenne(2203).to_string()), "is probably prime");
        assert_eq!(response(&product.to_string()), "is not prime");
        assert_eq!(response(&mersenne(127).pow(2).to_string()), "is not prime");
    }

    #[test]
    fn explanations_name_a_factor_or_the_numbers_that_were_tried() {
        assert_eq!(response("explain 15492803"), "is prime: no number from 2 to 3936 divides it");
        assert_eq!(response("explain 91"), "is not prime: its smallest factor is 7");
        assert_eq!(response("explain 1"), "is not prime: the smallest prime is 2");
    }

    #[test]
    fn other_lines_are_rejected_with_the_reason() {
        let reason = "is not a whole number; send digits such as 15492781";
        for line in ["", "abc", "-7", "+7", "1 2", "7.0", "explain", "explain x"] {
            assert_eq!(response(line), format!("{line:?} {reason}"));
        }
        let too_long = "1".repeat(MAX_DIGITS + 1);
        assert_eq!(response(&too_long), "the number is too long; send at most 1000 digits");
        let too_large = "explain 18446744073709551616";
        let error = "the number is too large to explain; the limit is 18446744073709551615";
        assert_eq!(response(too_large), error);
    }
}
