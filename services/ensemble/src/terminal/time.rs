//! Formats times and durations.

use std::time::Duration;

use jiff::Timestamp;

/// Formats milliseconds since 1970 as RFC 3339, in UTC.
pub(crate) fn rfc3339(unix_ms: u64) -> String {
    let time = Timestamp::from_millisecond(unix_ms.cast_signed()).unwrap_or_default();
    format!("{time:.3}")
}

/// Formats a duration, such as `340 ms`, `12 s`, `3 min`, `5 h` or `2 d`.
pub(crate) fn short(duration: Duration) -> String {
    let seconds = duration.as_secs();
    match seconds {
        0 => format!("{} ms", duration.as_millis()),
        1..120 => format!("{seconds} s"),
        120..7_200 => format!("{} min", seconds / 60),
        7_200..172_800 => format!("{} h", seconds / 3_600),
        _ => format!("{} d", seconds / 86_400),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_have_milliseconds() {
        assert_eq!(rfc3339(1_735_689_599_000), "2024-12-31T23:59:59.000Z");
    }

    #[test]
    fn durations_are_formatted() {
        for (seconds, expected) in [(0.34, "340 ms"), (12.9, "12 s"), (180.0, "3 min")] {
            assert_eq!(short(Duration::from_secs_f64(seconds)), expected);
        }
        assert_eq!(short(Duration::from_secs(5 * 3600)), "5 h");
        assert_eq!(short(Duration::from_secs(72 * 3600)), "3 d");
    }
}
