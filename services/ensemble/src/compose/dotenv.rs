//! Parses `.env` files like `docker compose`: `NAME=value` lines, `#` comments, literal single
//! quotes, double quotes with escapes, and `${…}` outside single quotes.

use std::collections::BTreeMap;

use anyhow::{Context, Result, bail};

use crate::compose::interpolate::Interpolation;
use crate::compose::security::is_secret;

/// Returns the variables in the text. Values can use variables from earlier lines and from `outer`,
/// which takes precedence.
pub(crate) fn parse(
    text: &str,
    outer: impl Fn(&str) -> Option<String>,
) -> Result<BTreeMap<String, String>> {
    let mut variables = BTreeMap::new();
    for (number, line) in input::lines(text) {
        let lookup = |name: &str| outer(name).or_else(|| variables.get(name).cloned());
        let (name, value) = assignment(line, &lookup).with_context(|| format!("line {number}"))?;
        variables.insert(name, value);
    }
    Ok(variables)
}

fn assignment(line: &str, lookup: &dyn Fn(&str) -> Option<String>) -> Result<(String, String)> {
    let line = line.strip_prefix("export ").unwrap_or(line);
    let (name, value) = line.split_once('=').context("expected an assignment like NAME=value")?;
    let name = name.trim();
    let value = value.trim();
    if name.is_empty() || !name.chars().all(|c| c.is_ascii_alphanumeric() || "_.-".contains(c)) {
        bail!("`{name}` is not a valid variable name");
    }
    let mut interpolation = Interpolation::new(lookup);
    let value = if let Some(rest) = value.strip_prefix('\'') {
        let end = rest.find('\'').context("the closing single quote is missing")?;
        rest[..end].to_owned()
    } else if let Some(rest) = value.strip_prefix('"') {
        interpolation.text(&unescape(rest)?)?
    } else {
        // White space must precede a comment.
        let end = value.find(" #").or_else(|| value.find("\t#")).unwrap_or(value.len());
        interpolation.text(value[..end].trim_end())?
    };
    // An empty secret means no protection, and a `$` in a random one is easily overlooked.
    if is_secret(name)
        && let Some(unset) = interpolation.uses.iter().find(|used| used.value.is_empty())
    {
        let unset = &unset.variable;
        bail!("{name} refers to ${unset}, which is not set; use single quotes for a literal `$`");
    }
    Ok((name.to_owned(), value))
}

/// Returns the text before the closing double quote.
fn unescape(text: &str) -> Result<String> {
    let mut result = String::new();
    let mut characters = text.chars();
    while let Some(c) = characters.next() {
        match c {
            '"' => return Ok(result),
            '\\' => match characters.next() {
                Some('n') => result.push('\n'),
                Some('r') => result.push('\r'),
                Some('t') => result.push('\t'),
                Some('$') => result.push_str("$$"),
                Some(other) => result.push(other),
                None => break,
            },
            other => result.push(other),
        }
    }
    bail!("the closing double quote is missing")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_parsed_like_docker_compose() {
        let text = "# comment\n\nCOMPOSE_PROFILES=overlay\nexport A = 1 # one\nB='${A} $'\n\
                    C=\"x\\t${A}\\$ \\\"y\\\"\" # z\nD=${A}${OUT:-no}${NONE:-none}\nE=\nF=a#b\r\n";
        let outer = |name: &str| (name == "OUT").then(|| "outer".to_owned());
        let variables = parse(text, outer).expect("well formed");
        let expected = [
            ("A", "1"),
            ("B", "${A} $"),
            ("C", "x\t1$ \"y\""),
            ("COMPOSE_PROFILES", "overlay"),
            ("D", "1outernone"),
            ("E", ""),
            ("F", "a#b"),
        ];
        let pairs: Vec<_> =
            variables.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
        assert_eq!(pairs, expected);
    }

    #[test]
    fn invalid_lines_are_reported_by_number() {
        for (text, expected) in [
            ("A=1\nB\n", "line 2: expected an assignment like NAME=value"),
            ("A='1", "line 1: the closing single quote is missing"),
            ("A=\"1", "line 1: the closing double quote is missing"),
            ("A B=1", "line 1: `A B` is not a valid variable name"),
            ("A=${B", "line 1: `${B`: the closing brace is missing"),
        ] {
            let error = parse(text, |_| None).expect_err(text);
            assert_eq!(format!("{error:#}"), expected);
        }
    }
}
