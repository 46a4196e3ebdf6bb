//! Reads the machines file, which lists the initial members' names and addresses in ring order.

use anyhow::Context as _;
use chassis::client::channel::check_address;
use chassis::peers::{Peer, check_members, id_from_name, parse_nodes};
use protocol::NodeId;
use tokenring_protocol::MAX_NODE_ID;

/// Whether the setting is the name of a file, and not the list itself.
pub(crate) fn is_file(machines: &str) -> bool {
    !machines.contains('=')
}

/// Reads a file such as `{"l1": "host:port", …}`, or the same as a list, `l1=host:port,…`. The
/// first machine is node 1.
pub(crate) fn read(machines: &str) -> anyhow::Result<Vec<Peer>> {
    let text = if is_file(machines) {
        input::read_optional_file(machines)?.with_context(|| {
            format!(
                "cannot read {machines}; create a file such as {{\"l1\": \"host:port\"}}, or set \
                 TOKENRING_MACHINES"
            )
        })?
    } else {
        machines.to_owned()
    };
    let source = || if is_file(machines) { machines } else { "TOKENRING_MACHINES" }.to_owned();
    let ring = parse_nodes(&text).with_context(source)?;
    check_members(&ring, MAX_NODE_ID as usize).with_context(source)?;
    Ok(ring)
}

/// Returns a node that is not one of the machines. The number at the end of its name is its place
/// after them.
pub(crate) fn added(machines: &[Peer], name: &str, address: &str) -> anyhow::Result<Peer> {
    let first = machines.len() as u64 + 1;
    let limit = MAX_NODE_ID + 1 - first;
    let NodeId(number) = id_from_name(name).ok().filter(|id| id.0 < limit).with_context(|| {
        format!("TOKENRING_ID must end with an unused number below {limit} to join, but is {name}")
    })?;
    check_address(address).context("TOKENRING_ADDRESS")?;
    Ok(Peer { id: NodeId(first + number), name: name.to_owned(), address: address.to_owned() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_and_list_describe_the_same_ring() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, r#"{"l2": "10.0.0.2:1", "l1": "10.0.0.1:1"}"#).unwrap();
        let ring = read(file.path().to_str().unwrap()).unwrap();
        assert_eq!(ring, read("l2=10.0.0.2:1, l1=10.0.0.1:1").unwrap());
        assert_eq!(
            (ring[0].id.0, &*ring[0].name),
            (1, "l2"),
            "the order of the file is that of the ring"
        );
    }

    #[test]
    fn invalid_machines_are_rejected_with_the_reason() {
        for (machines, reason) in [
            ("l1=a:1,l1=b:1", "node l1 is listed twice"),
            ("l1=a:1,l2=a:1", "nodes l1 and l2 have the same address a:1"),
            ("l1=a:1,l2", "'l2' is not a valid node; expected NAME=HOST:PORT"),
            ("l1=a", "node l1 has the invalid address 'a'"),
            ("no-such-file", "cannot read no-such-file"),
        ] {
            let error = format!("{:#}", read(machines).unwrap_err());
            assert!(error.contains(reason), "{error}");
        }
    }

    #[test]
    fn joining_node_has_a_single_address() {
        assert!(added(&[], "l7", "a:1").is_ok());
        assert!(added(&[], "l7", "a:1,l8=b:1").is_err());
    }
}
