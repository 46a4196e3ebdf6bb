//! Starts a node as in the original spec (`docs/origin.md`): `machines.txt` lists all machines,
//! and the node prompts for its own name and for the machines to join.

use std::collections::BTreeSet;

use anyhow::Context as _;
use chassis::peers::{Peer, check_members, parse_nodes};
use prompt::{Prompt, find_machine};
use protocol::NodeId;

pub(crate) const FILE: &str = "machines.txt";

/// Returns the machines, or `None` if there is no such file.
pub(crate) fn read() -> anyhow::Result<Option<Vec<Peer>>> {
    let Some(text) = input::read_optional_file(FILE)? else { return Ok(None) };
    let mut machines = parse_nodes(&text).context(FILE)?;
    check_members(&machines, usize::MAX).context(FILE)?;
    number_by_name(&mut machines);
    Ok(Some(machines))
}

/// Gives machines ids that do not depend on their order: the numbers in names such as `l1` if each
/// name has a distinct number, otherwise the alphabetical positions.
fn number_by_name(machines: &mut [Peer]) {
    // Unlike `id_from_name`, this finds no number in a name such as `rack1-7`.
    let number = |machine: &Peer| {
        machine.name.trim_start_matches(|c: char| !c.is_ascii_digit()).parse().ok().map(NodeId)
    };
    let has_numbers =
        machines.iter().filter_map(number).collect::<BTreeSet<_>>().len() == machines.len();
    machines.sort_by(|one, other| one.name.cmp(&other.name));
    for (position, machine) in (1..).zip(machines) {
        machine.id = number(machine).filter(|_| has_numbers).unwrap_or(NodeId(position));
    }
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
    let count = count
        .with_context(|| format!("expected a number from 0 to {}, but got {input:?}", all.len()))?;
    let mut names = vec![me.to_owned()];
    for _ in 0..count {
        names.push(prompt.ask_machine("machine to join", all).await?);
    }
    Ok(names.join(","))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_do_not_depend_on_the_order() {
        for (text, ids) in [
            ("l7=a:1,l10=b:1", [10, 7]),
            (r#"{"bo": "a:1", "al": "b:1"}"#, [1, 2]),
            ("rack2-3=a:1,rack1-7=b:1", [1, 2]),
        ] {
            let mut machines = parse_nodes(text).unwrap();
            number_by_name(&mut machines);
            assert!(machines.iter().map(|machine| machine.id.0).eq(ids), "{machines:?}");
            assert_eq!(machines[0].address, "b:1");
        }
    }
}
