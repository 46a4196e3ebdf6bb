//! Puts an item of `map` into its command. A shell gets the item as an argument, so it never
//! parses it.

use command::Failure;
use tasks::task::Spec;

/// The item as one word, both inside and outside double quotes. Unlike `$1`, a variable keeps its
/// value in a function and after `shift`.
const WORD: &str = r#"${_item+"$_item"}"#;
const SHELLS: [&str; 7] = ["ash", "bash", "dash", "fish", "ksh", "sh", "zsh"];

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

/// Rejects a command in which the item could not stay text.
pub(super) fn check(Spec { cmd, argv, .. }: &Spec) -> Result<(), Failure> {
    let is_shell = |word: &&String| SHELLS.contains(&word.rsplit('/').next().unwrap_or(word));
    let is_script_flag = |word: &&String| word.starts_with('-') && word.ends_with('c');
    let shell = argv.iter().skip_while(|word| !is_shell(word));
    let inner_script = shell.skip_while(|word| !is_script_flag(word)).nth(1);
    if inner_script.is_some_and(|script| script.contains("{}")) {
        let remedy = "pass the line as the only argument, or use `sh -c 'echo \"$1\"' sh {}`";
        return Err(Failure::new("that shell would run the item as code").remedy(remedy).code(2));
    }
    if has_here_document(cmd) && !cmd.contains("$1") {
        let reason = "`map` doesn't replace {} in a command with a here-document";
        return Err(Failure::new(reason).remedy("use \"$1\" for the item").code(2));
    }
    Ok(())
}

/// Whether a shell line may contain a here-document, in which quotes follow other rules.
fn has_here_document(line: &str) -> bool {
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
