//! How every store rejects data that this version can't read.
//!
//! Such data is often intact, and another version can still read it. These errors therefore never
//! call it damaged, and never advise deleting it. Only a wrong checksum or a missing file proves
//! damage.

use std::fmt::Display;

use anyhow::{anyhow, ensure};
use serde::Deserialize;
use serde::de::DeserializeOwned;

/// The format of a JSON file that has no `format` field.
pub const FIRST_FORMAT: u32 = 1;

/// Rejects data whose format is later than `newest`, which is the one that this version writes.
pub fn check_format(found: u32, newest: u32) -> anyhow::Result<()> {
    ensure!(
        found <= newest,
        "a newer version of Ensemble wrote it in format {found}, and this version reads formats up \
         to {newest}; the data is unchanged, so upgrade Ensemble"
    );
    Ok(())
}

/// The error for data that this version can't decode.
pub fn undecodable(reason: impl Display) -> anyhow::Error {
    anyhow!(
        "this version of Ensemble cannot decode it ({reason:#}); the data is unchanged, so keep it \
         and run the version that wrote it, or a newer one"
    )
}

/// Decodes a JSON object, unless its `format` field is later than `newest`. That field is read
/// first, because a later format may have changed all the others.
pub fn decode_json<T: DeserializeOwned>(bytes: &[u8], newest: u32) -> anyhow::Result<T> {
    #[derive(Deserialize)]
    struct Header {
        format: Option<u32>,
    }
    let Header { format } = serde_json::from_slice(bytes).map_err(undecodable)?;
    check_format(format.unwrap_or(FIRST_FORMAT), newest)?;
    serde_json::from_slice(bytes).map_err(undecodable)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, Deserialize)]
    struct Vote {
        term: u32,
    }

    #[test]
    fn json_is_decoded_unless_it_is_newer_or_has_another_shape() {
        let decode = |text: &str| decode_json::<Vote>(text.as_bytes(), 2);
        for text in [r#"{"term":7}"#, r#"{"term":7,"format":2}"#] {
            assert_eq!(decode(text).unwrap().term, 7);
        }
        for text in [r#"{"term":7,"format":3}"#, r#"{"term":"renamed","format":3}"#] {
            let error = decode(text).unwrap_err().to_string();
            assert!(
                error.starts_with("a newer version of Ensemble wrote it in format 3"),
                "{error}"
            );
        }
        for text in ["", "7", r#"{"term":"#, r#"{"round":7}"#] {
            let error = decode(text).unwrap_err().to_string();
            assert!(error.contains("cannot decode it") && error.contains("keep it"), "{error}");
        }
    }
}
