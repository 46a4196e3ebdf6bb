//! Tests registration, renewal, expiry and registry restarts.

use super::*;

const LEASE: Duration = Duration::from_secs(15);
const START: Duration = Duration::ZERO;
const NO_NODES: [u64; 0] = [];

fn table(bits: u32) -> NodeTable {
    NodeTable::new(IdSpace::new(bits), LEASE)
}

fn address(number: u64) -> String {
    format!("127.0.0.1:{}", 5000 + number)
}

/// Registers processes 1 to `count`, each with its own incarnation.
fn filled(bits: u32, count: u64) -> NodeTable {
    let mut table = table(bits);
    for number in 1..=count {
        table.register(&address(number), None, number, START).unwrap();
    }
    table
}

fn ids(peers: impl IntoIterator<Item = Peer>) -> Vec<u64> {
    peers.into_iter().map(|peer| peer.id.0).collect()
}

#[test]
fn ids_and_order_match_lab_5() {
    let table = filled(5, 6);
    assert_eq!(ids(table.nodes()), [24, 26, 2, 16, 31, 25]);
    let addresses = table.nodes().into_iter().map(|peer| peer.address.to_string());
    assert!(addresses.eq((1..=6).map(address)));
}

#[test]
fn fingers_are_distinct_successors_of_powers_of_two() {
    let table = filled(5, 6);
    let neighbors = |id| {
        let (predecessor, fingers) = table.neighbors(Id(id)).unwrap();
        (predecessor.id.0, ids(fingers))
    };
    // 24 + 1, 2, 4, 8, 16 are 25, 26, 28, 0 and 8.
    assert_eq!(neighbors(24), (16, vec![25, 26, 31, 2, 16]));
    // 2 + 1, 2, 4, 8, 16 are 3, 4, 6, 10 and 18.
    assert_eq!(neighbors(2), (31, vec![16, 24]));
    // 31 + 1, 2, 4, 8, 16 are 0, 1, 3, 7 and 15.
    assert_eq!(neighbors(31), (26, vec![2, 16]));
    assert_eq!(table.neighbors(Id(3)), None);
    let alone = filled(5, 1);
    let (predecessor, fingers) = alone.neighbors(Id(24)).unwrap();
    assert_eq!((predecessor.id, ids(fingers)), (Id(24), vec![24]));
    assert_eq!(self::table(5).neighbors(Id(24)), None);
    let two = filled(5, 2);
    let (predecessor, fingers) = two.neighbors(Id(24)).unwrap();
    assert_eq!((predecessor.id, ids(fingers)), (Id(26), vec![26, 24]));
}

#[test]
fn full_ring_rejects_nodes_until_one_leaves() {
    let mut table = filled(1, 2);
    assert_eq!(ids(table.nodes()), [1, 0]);
    assert_eq!(table.register(&address(3), None, 3, START), Err(RegistrationError::Full));
    assert!(table.deregister(Id(1)));
    assert!(!table.deregister(Id(1)));
    assert_eq!(table.register(&address(3), None, 3, START), Ok(Id(1)));
    assert_eq!(ids(table.nodes()), [0, 1]);
}

#[test]
fn all_ids_are_assigned_up_to_the_limit() {
    let mut table = filled(8, 256);
    let mut all = ids(table.nodes());
    all.sort_unstable();
    assert_eq!(all, (0..256).collect::<Vec<_>>());
    assert_eq!((table.expire(LEASE).len(), table.len()), (256, 0));
    assert_eq!(self::table(64).capacity(), NODES_LIMIT);
}

#[test]
fn registration_expires_without_renewal() {
    let second = Duration::from_secs(1);
    let mut table = filled(5, 2);
    let renewed = table.register(&address(1), Some(Id(24)), 1, LEASE - second);
    assert_eq!(renewed, Ok(Id(24)));
    assert_eq!(ids(table.expire(LEASE - second)), NO_NODES);
    assert_eq!(ids(table.expire(LEASE)), [26]);
    assert_eq!(ids(table.nodes()), [24]);
    assert_eq!(ids(table.expire(2 * LEASE - second)), [24]);
    // The node was only slow, and gets its id back.
    assert_eq!(table.register(&address(1), Some(Id(24)), 1, 3 * LEASE), Ok(Id(24)));
}

#[test]
fn restarted_process_keeps_its_id_and_replaces_the_old_one() {
    let mut table = filled(5, 3);
    assert_eq!(table.register(&address(1), None, 9, START), Ok(Id(24)));
    let renewed = table.register(&address(1), Some(Id(24)), 1, START);
    assert_eq!(renewed, Err(RegistrationError::AddressTaken(Id(24))));
    assert_eq!(table.register(&address(1), Some(Id(24)), 9, START), Ok(Id(24)));
    // A retry after a lost response.
    assert_eq!(table.register(&address(1), None, 9, START), Ok(Id(24)));
    // The node must renew with the id that it has.
    let other = table.register(&address(1), Some(Id(7)), 9, START);
    assert_eq!(other, Err(RegistrationError::AddressTaken(Id(24))));
    assert_eq!(ids(table.nodes()), [24, 26, 2]);
}

#[test]
fn nodes_keep_their_ids_after_the_registry_has_lost_its_disk() {
    let mut table = table(5);
    assert_eq!(table.register(&address(2), Some(Id(26)), 2, START), Ok(Id(26)));
    assert_eq!(
        table.register(&address(9), Some(Id(26)), 9, START),
        Err(RegistrationError::IdTaken)
    );
    assert_eq!(table.register(&address(3), None, 3, START), Ok(Id(24)));
    // The next id of the generator is 26, which is taken.
    assert_eq!(table.register(&address(4), None, 4, START), Ok(Id(2)));
    // The running node 24 registers after a new one has got its id.
    assert_eq!(table.register(&address(1), Some(Id(24)), 1, START), Ok(Id(24)));
    let new = table.register(&address(3), Some(Id(24)), 3, START);
    assert_eq!(new, Err(RegistrationError::IdTaken));
}

#[test]
fn id_of_a_silent_node_is_not_assigned_again() {
    let mut table = table(5);
    table.restore(Peer { id: Id(24), address: address(1).into() }, true);
    table.restore(Peer { id: Id(26), address: address(2).into() }, false);
    assert_eq!(ids(table.nodes()), [24]);
    let late = 100 * LEASE;
    assert_eq!(table.register(&address(3), None, 3, late), Ok(Id(2)));
    assert_eq!(table.register(&address(4), Some(Id(24)), 4, late), Err(RegistrationError::IdTaken));
    assert_eq!(table.register(&address(1), Some(Id(24)), 1, late), Ok(Id(24)));
    assert_eq!(table.register(&address(2), None, 2, late), Ok(Id(26)));
}

#[test]
fn registration_without_renewal_never_expires() {
    let mut table = table(5);
    assert_eq!(table.register(&address(1), None, NEVER_RENEWS, START), Ok(Id(24)));
    let twice = table.register(&address(1), None, NEVER_RENEWS, START);
    assert_eq!(twice, Err(RegistrationError::Registered(Id(24))));
    assert_eq!(ids(table.expire(1_000 * LEASE)), NO_NODES);
    // A client that never renews cannot replace a live process.
    table.register(&address(2), None, 2, START).unwrap();
    let plain = table.register(&address(2), None, NEVER_RENEWS, START);
    assert_eq!(plain, Err(RegistrationError::Registered(Id(26))));
    // A process that renews can replace such a client.
    assert_eq!(table.register(&address(1), None, 8, START), Ok(Id(24)));
    assert_eq!(ids(table.expire(LEASE)), [24, 26]);
}
