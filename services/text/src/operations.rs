//! What the service computes.

pub(crate) use num_prime::nt_funcs::is_prime64 as is_prime;
use unicode_segmentation::UnicodeSegmentation as _;

/// The text in reverse order, by the characters that a reader sees: `e` with an accent stays one.
pub(crate) fn reverse(text: &str) -> String {
    text.graphemes(true).rev().collect()
}

/// The parts between delimiters. An empty delimiter splits at white space and leaves out empty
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
    fn characters_of_several_code_points_stay_whole() {
        assert_eq!(reverse("noe\u{301}l 👩‍👩‍👧🇩🇪"), "🇩🇪👩‍👩‍👧 le\u{301}on");
        assert_eq!(reverse("a\r\nb"), "b\r\na");
    }

    #[test]
    fn only_a_delimiter_makes_empty_parts() {
        assert_eq!(split("a,,b,", ","), ["a", "", "b", ""]);
        assert_eq!(split("  a\t b\n", ""), ["a", "b"]);
        assert_eq!(split("", ","), [""]);
    }
}
