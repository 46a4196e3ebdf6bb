//! The operations of the service, as pure functions.

pub(crate) use num_prime::nt_funcs::is_prime64 as is_prime;
use unicode_segmentation::UnicodeSegmentation as _;

/// The maximum size of a text or a delimiter, in bytes of UTF-8.
pub const MAX_TEXT_BYTES: usize = 1 << 20;

/// Reverses a text by grapheme clusters, so that an accent stays on its letter.
pub(crate) fn reverse(text: &str) -> String {
    text.graphemes(true).rev().collect()
}

/// Splits a text at each delimiter. An empty delimiter splits at white space, and returns no empty
/// parts.
pub(crate) fn split(text: &str, delimiter: &str) -> Vec<String> {
    match delimiter {
        "" => text.split_whitespace().map(str::to_owned).collect(),
        delimiter => text.split(delimiter).map(str::to_owned).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reverse_keeps_grapheme_clusters_whole() {
        assert_eq!(reverse("noe\u{301}l 👩‍👩‍👧🇩🇪"), "🇩🇪👩‍👩‍👧 le\u{301}on");
        assert_eq!(reverse("a\r\nb"), "b\r\na");
    }

    #[test]
    fn split_returns_empty_parts_only_with_a_delimiter() {
        assert_eq!(split("a,,b,", ","), ["a", "", "b", ""]);
        assert_eq!(split("  a\t b\n", ""), ["a", "b"]);
        assert_eq!(split("", ","), [""]);
    }
}
