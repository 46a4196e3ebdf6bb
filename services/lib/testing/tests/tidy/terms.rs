//! Finds home-made words for things that have a standard term. `docs/glossary.md` has the terms.

/// Words to avoid, and what to write instead. They match in any case, also as a plural and inside
/// an identifier.
const REPLACED: [(&str, &str); 31] = [
    ("ballot", "hard state or vote"),
    ("bereft", "lost its leader"),
    ("diary", "event log"),
    ("fencing number", "fencing token"),
    ("fickle", "harsh"),
    ("flaw", "injected bug"),
    ("folder", "directory"),
    ("founder", "initial member"),
    ("guardian", "shim"),
    ("heir", "transfer target or successor"),
    ("its word", "passed"),
    ("judge", "check"),
    ("judged", "checked"),
    ("judgement", "check result"),
    ("liar", "byzantine node"),
    ("mend", "heal"),
    ("mended", "healed"),
    ("old client", "legacy client"),
    ("original lab", "the course document"),
    ("patience", "timeout or deadline"),
    ("processor time", "CPU time"),
    ("proof", "fault test"),
    ("refusal", "error or rejection"),
    ("storm", "simulation"),
    ("stormy", "harsh"),
    ("story", "counterexample"),
    ("stranger", "unknown peer"),
    ("the lab", "the course document"),
    ("ticket", "request id"),
    ("vocabulary", "messages or types"),
    ("wish", "request or mode"),
];

/// Splits prose and identifiers into lower-case words, each between two spaces.
fn words(line: &str) -> String {
    let (mut words, mut previous) = (" ".to_owned(), ' ');
    for c in line.chars() {
        let starts_word = c.is_uppercase() && previous.is_lowercase();
        if (starts_word || !c.is_alphabetic()) && !words.ends_with(' ') {
            words.push(' ');
        }
        if c.is_alphabetic() {
            words.extend(c.to_lowercase());
        }
        previous = c;
    }
    words + " "
}

/// Describes each use of a replaced word in a file.
pub(crate) fn violations(path: &str, text: &str) -> Vec<String> {
    let mut found = Vec::new();
    for (at, line) in text.lines().enumerate() {
        let words = words(line);
        for (word, term) in REPLACED.iter().filter(|(word, _)| words.contains(word)) {
            if words.contains(&format!(" {word} ")) || words.contains(&format!(" {word}s ")) {
                found.push(format!("{path}:{}: instead of \"{word}\", write {term}", at + 1));
            }
        }
    }
    found
}

#[test]
fn replaced_words_are_found_in_prose_and_identifiers() {
    for line in ["// Two flaws.", "struct KnownFlaw;", "const ALL_FLAWS", "a fencing_number"] {
        assert_eq!(violations("x", line).len(), 1, "{line}");
    }
    for line in ["history", "their", "the label", "recommend"] {
        assert_eq!(violations("x", line), [""; 0], "{line}");
    }
}
