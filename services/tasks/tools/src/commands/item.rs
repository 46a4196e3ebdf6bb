//! Puts an item of `map` into its command. A shell gets the item as an argument, so it never
//! parses it.

use tasks::task::Spec;

/// The item as one word, both inside and outside double quotes. Unlike `$1`, a variable keeps its
/// value in a function and after `shift`.
const WORD: &str = r#"${_item+"$_item"}"#;

/// The command for an item.
pub(super) fn arguments(template: &Spec, item: &str) -> Vec<String> {
    if template.argv.is_empty() {
        return ["sh", "-c", &script(&template.cmd), "sh", item].map(String::from).into();
    }
    let mut words: Vec<_> = template.argv.iter().map(|word| word.replace("{}", item)).collect();
    if !template.argv.iter().any(|word| word.contains("{}")) {
        words.push(item.to_owned());
    }
    words
}

/// Whether a shell line may contain a here-document, in which quotes follow other rules.
pub(super) fn has_here_document(line: &str) -> bool {
    line.split_once("<<").is_some_and(|(_, rest)| rest.trim_end().contains('\n'))
}

/// Replaces each `{}` with the item, or appends the item if the line doesn't use it at all.
fn script(line: &str) -> String {
    if has_here_document(line) {
        return line.to_owned();
    }
    let mut script = String::from("_item=$1; ");
    // The quotes, parentheses and comment that are open. Quotes start over in a substitution.
    let mut open = Vec::new();
    let mut uses_item = false;
    // Where the last command ends, which is before its comment.
    let mut end = script.len();
    let mut characters = line.chars();
    while let Some(character) = characters.next() {
        let inner = open.last().copied();
        let rest = characters.as_str();
        if character == '{' && rest.starts_with('}') {
            characters.next();
            uses_item |= inner != Some('#');
            script += &if inner == Some('\'') { format!("'{WORD}'") } else { WORD.to_owned() };
            continue;
        }
        let begins_word = script.ends_with([' ', '\t', '\n', ';']);
        script.push(character);
        match (inner, character) {
            (Some('\''), '\'') | (Some('"'), '"') | (Some('`'), '`') => _ = open.pop(),
            (Some('('), ')') | (Some('#'), '\n') => _ = open.pop(),
            (Some('\'' | '#'), _) => (),
            (_, '\\') => script.extend(characters.next()),
            (_, '$') => uses_item |= rest.trim_start_matches('{').starts_with(['1', '@', '*']),
            (Some('"'), '(') if script.ends_with("$(") => open.push(character),
            (_, '`') => open.push(character),
            (Some('"'), _) => (),
            (_, '"' | '\'' | '(') => open.push(character),
            (_, '#') if begins_word => open.push(character),
            (_, _) => (),
        }
        if open.last() != Some(&'#') && !character.is_whitespace() {
            end = script.len();
        }
    }
    if !uses_item {
        script.insert_str(end, &format!(" {WORD}"));
    }
    script
}
