//! Starts a node as in the course document (`docs/origin.md`): `machines.txt` lists all machines,
//! and the node prompts for its own name and for the machines to join.

use std::{fs, io};

use anyhow::{Context as _, bail};
use chassis::peers::Peer;
use chassis::process::compat::{Prompt, find_machine, number_by_name, parse_machines};

pub(crate) const FILE: &str = "machines.txt";

/// Returns the machines, or `None` if there is no such file.
pub(crate) fn read() -> anyhow::Result<Option<Vec<Peer>>> {
    let text = match fs::read_to_string(FILE) {
        Ok(text) => text,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => bail!("{FILE}: {error}; repair or remove it"),
    };
    let mut machines = parse_machines(&text).context(FILE)?;
    number_by_name(&mut machines);
    Ok(Some(machines))
}

/// Returns the machines with these names, or all of them.
pub(crate) fn select<'a>(all: &'a [Peer], names: Option<&str>) -> anyhow::Result<Vec<&'a Peer>> {
    let Some(names) = names else { return Ok(all.iter().collect()) };
    names.split(',').map(|name| find_machine(all, name.trim())).collect()
}

/// Prompts for the machines that the node `me` joins. Returns their names as a list, with `me`.
pub(crate) async fn prompt_for_peers(
    prompt: &mut Prompt,
    all: &[Peer],
    me: &str,
) -> anyhow::Result<String> {
    let input = prompt.ask("how many machines to join").await?;
    let count = input.parse().ok().filter(|count| *count <= all.len());
    let count = count.with_context(|| format!("{input:?}: type 0 to {}", all.len()))?;
    let mut names = vec![me.to_owned()];
    for _ in 0..count {
        names.push(prompt.ask_machine("machine to join", all).await?);
    }
    Ok(names.join(","))
}
