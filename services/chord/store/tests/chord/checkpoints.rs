//! How much a node's records grow before a checkpoint makes them obsolete.

use chord_protocol::{Action, Config, Id, Mode};
use chord_store::{Change, Chord, Request};
use protocol::{Effect, Input, Outbox, Protocol as _, RequestId};
use rand::SeedableRng as _;
use rand::rngs::StdRng;

use crate::{ms, operation, peer};

/// No maintenance round runs, and each sync has to share the disk with one large write.
#[test]
fn records_stay_within_five_times_the_store_when_large_writes_follow_many_small_ones() {
    let config = Config { checkpoint_bytes: 0, ..Config::new(peer(1), 16) };
    let mut node = Chord::new(config, Vec::new(), StdRng::seed_from_u64(0));
    let mut out = Outbox::default();
    node.step(ms(0), Input::Start, &mut out);
    let mut on_disk = 0;
    // The bytes since the last checkpoint began.
    let mut recent = 0;
    for number in 0..10_100 {
        let (id, size) = if number < 10_000 { (number, 1) } else { (0, 200_000) };
        let save = operation(Id(id), "key", Action::Overwrite(vec![0; size].into()));
        let save = Request::Execute(RequestId(number), save, Mode::Iterative, ms(5_000));
        node.step(ms(0), Input::Request(save), &mut out);
        let mut writes = 0;
        for effect in out.drain() {
            writes += usize::from(matches!(effect, Effect::Write(_)));
            let (Effect::Write(record) | Effect::Persist(record)) = effect else { continue };
            for change in record {
                match change {
                    Change::Item(item) => {
                        on_disk += item.bytes() + 64;
                        recent += item.bytes() + 64;
                    }
                    Change::BeginCheckpoint => recent = 0,
                    Change::EndCheckpoint => on_disk = recent,
                    Change::State(..) | Change::Clear(_) => (),
                }
            }
        }
        assert!(on_disk < 5 * 900_000, "{on_disk} bytes after {number} writes");
        node.step(ms(0), Input::Synced(writes), &mut out);
    }
    assert_eq!(node.view().totals.completed, 10_100);
    assert_eq!(node.view().bytes / 100_000, 8);
}
