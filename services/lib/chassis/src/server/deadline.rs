//! Reads the deadline of a call from its `grpc-timeout` header.

use std::time::Duration;

use tonic::metadata::MetadataMap;

/// Longer values of `grpc-timeout` are reduced to this.
const DEADLINE_LIMIT: Duration = Duration::from_secs(24 * 60 * 60);

/// Reads the `grpc-timeout` of a call. Returns `None` if it is absent or malformed.
pub fn time_left(metadata: &MetadataMap) -> Option<Duration> {
    time_left_in_headers(metadata.as_ref())
}

pub(crate) fn time_left_in_headers(headers: &http::HeaderMap) -> Option<Duration> {
    let text = headers.get("grpc-timeout")?.to_str().ok()?;
    let (digits, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    let value: u64 = digits.parse().ok()?;
    let time = match unit {
        "H" => Duration::from_secs(value.saturating_mul(3600)),
        "M" => Duration::from_secs(value.saturating_mul(60)),
        "S" => Duration::from_secs(value),
        "m" => Duration::from_millis(value),
        "u" => Duration::from_micros(value),
        "n" => Duration::from_nanos(value),
        _ => return None,
    };
    Some(time.min(DEADLINE_LIMIT))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeout_is_parsed_in_every_unit() {
        for (text, expected) in [
            ("1H", Some(Duration::from_secs(3600))),
            ("2M", Some(Duration::from_secs(120))),
            ("3S", Some(Duration::from_secs(3))),
            ("4m", Some(Duration::from_millis(4))),
            ("5u", Some(Duration::from_micros(5))),
            ("6n", Some(Duration::from_nanos(6))),
            ("99999999H", Some(DEADLINE_LIMIT)),
            ("1", None),
            ("", None),
            ("-1S", None),
            ("ü", None),
        ] {
            let mut metadata = MetadataMap::new();
            metadata.insert("grpc-timeout", text.parse().unwrap_or("".parse().unwrap()));
            assert_eq!(time_left(&metadata), expected, "{text}");
        }
    }
}
