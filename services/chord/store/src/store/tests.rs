//! Compares the store with a model, a plain map, and reconciles pairs of stores.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use chord_protocol::{
    Content, Fingerprint, ITEMS_BYTES, Id, IdSpace, Interval, Item, Key, PAGE_KEYS, Timestamp,
    Version, WriteId,
};
use protocol::RequestId;
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};

use super::{PAGE_BYTES, Store, hash};

const TOMBSTONE_TTL: Duration = Duration::from_secs(100);
const NOW: Duration = Duration::from_secs(1_000);
const CIRCLE: Interval = Interval { after: Id(0), to: Id(0) };
const NEXT_TERM: Timestamp = Timestamp { term: 2, counter: 0 };

/// The expected content: the version, and the value or the time at which the tombstone expires.
type Model = BTreeMap<(Id, Key), (Version, State)>;
type State = Result<Vec<u8>, Duration>;

fn version(counter: u64, origin: u64) -> Version {
    let time = Timestamp { term: 1, counter };
    Version { time, write: WriteId { origin: Id(origin), request_id: RequestId(7) } }
}

fn item(id: u64, key: &str, counter: u64, value: usize) -> Item {
    let content = Content::Value(vec![b'.'; value].into());
    Item { id: Id(id), key: key.to_owned().into(), version: version(counter, 1), content }
}

fn removal(id: u64, key: &str, counter: u64, age: Duration) -> Item {
    let content = Content::Tombstone(age);
    Item { content, ..item(id, key, counter, 0) }
}

fn store_with(id_space: IdSpace, items: impl IntoIterator<Item = Item>) -> Store {
    let mut store = Store::new(id_space);
    for item in items {
        assert!(store.merge(item, NOW, TOMBSTONE_TTL));
    }
    store
}

fn sum<'a>(versions: impl Iterator<Item = (&'a (Id, Key), Version)>) -> Fingerprint {
    versions.fold(Fingerprint::default(), |sum, ((id, key), version)| Fingerprint {
        count: sum.count + 1,
        hash: sum.hash ^ hash(*id, key, version),
    })
}

fn apply_random_operation(
    store: &mut Store,
    model: &mut Model,
    now: Duration,
    random: &mut StdRng,
) {
    let last = store.id_space.last().0;
    let offset = random.random_range(0..=last.min(40));
    let byte = random.random_range(0..3_u8);
    let id = Id(last - offset);
    let key = Key::from(vec![byte]);
    let item_key = (id, key.clone());
    if random.random_bool(0.1) {
        store.delete(&item_key);
        model.remove(&item_key);
        return;
    }
    let version = version(random.random_range(1..5), random.random_range(1..3));
    let age = Duration::from_secs(random.random_range(0..120));
    let value = vec![b'.'; random.random_range(0..20)];
    let (content, state) = if random.random_bool(0.7) {
        (Content::Value(value.clone().into()), Ok(value))
    } else {
        (Content::Tombstone(age), Err(now + TOMBSTONE_TTL.saturating_sub(age)))
    };
    let newer = model.get(&item_key).is_none_or(|(known, _)| *known < version);
    let merged = store.merge(Item { id, key, version, content }, now, TOMBSTONE_TTL);
    assert_eq!(merged, newer);
    if merged {
        model.insert(item_key, (version, state));
    }
}

fn assert_same(store: &Store, model: &Model, now: Duration) {
    for (item_key, (version, state)) in model {
        let value = state.as_ref().ok().map(Vec::as_slice);
        let known = store.get(item_key.0, &item_key.1);
        assert_eq!(
            known.map(|(version, value)| (version, value.map(|value| &**value))),
            Some((*version, value))
        );
        let item_sent = store.item(item_key, now, TOMBSTONE_TTL).expect("the key is stored");
        match (item_sent.content, state) {
            (Content::Value(sent), Ok(value)) => assert_eq!(*sent, **value),
            (Content::Tombstone(age), Err(until)) => assert_eq!(now + TOMBSTONE_TTL, *until + age),
            _ => panic!("one holds a value, the other was removed"),
        }
    }
    let size = |(item_key, (_, state)): (&(Id, Key), &(Version, State))| {
        item_key.1.len() + state.as_ref().map_or(0, Vec::len) + 64
    };
    assert_eq!(store.bytes(), model.iter().map(size).sum::<usize>() as u64);
    assert_eq!(store.items.len(), model.len());
    assert_eq!(
        store.all_values(),
        model.values().filter(|(_, state)| state.is_ok()).count() as u64
    );
}

#[test]
fn random_operations_match_a_model() {
    for seed in 0..60 {
        let mut random = StdRng::seed_from_u64(seed);
        let id_space = IdSpace::new([3, 10, 11, 64][seed as usize % 4]);
        let mut store = Store::new(id_space);
        let mut model = Model::new();
        let mut now = NOW;
        for _ in 0..200 {
            apply_random_operation(&mut store, &mut model, now, &mut random);
            if random.random_bool(0.1) {
                now += Duration::from_secs(random.random_range(0..40));
                store.expire(now, CIRCLE, NEXT_TERM);
                model.retain(|_, (_, state)| state.as_ref().err().is_none_or(|until| now < *until));
            }
            assert_same(&store, &model, now);
        }
    }
}

#[test]
fn fingerprint_of_an_interval_is_the_sum_of_its_items() {
    for (bits, seed) in [(3, 1), (6, 2), (12, 3)] {
        let id_space = IdSpace::new(bits);
        let mut random = StdRng::seed_from_u64(seed);
        let mut store = Store::new(id_space);
        let mut model = Model::new();
        for _ in 0..150 {
            apply_random_operation(&mut store, &mut model, NOW, &mut random);
        }
        let ends = (0..=id_space.last().0.min(20)).chain(id_space.last().0.saturating_sub(45)..);
        let ends =
            ends.take_while(|end| *end <= id_space.last().0).map(Id).collect::<BTreeSet<_>>();
        for (after, to) in ends.iter().flat_map(|after| ends.iter().map(move |to| (*after, *to))) {
            let interval = Interval::new(after, to);
            let inside = || model.iter().filter(|((id, _), _)| interval.contains(*id, id_space));
            let whole = sum(inside().map(|(item_key, (version, _))| (item_key, *version)));
            assert_eq!(store.fingerprint(interval), whole, "{interval:?}");
            let values = inside().filter(|(_, (_, state))| state.is_ok()).count();
            assert_eq!(store.values(interval), values as u64, "{interval:?}");
            for (bucket, fingerprint) in store.fingerprints(interval) {
                let (begin, end) = store.bucket_range(bucket);
                let in_bucket = inside().filter(|((id, _), _)| begin <= *id && *id <= end);
                assert_eq!(
                    fingerprint,
                    sum(in_bucket.map(|(item_key, (version, _))| (item_key, *version)))
                );
            }
            assert_eq!(store.has_items(interval), inside().count() > 0, "{interval:?}");
        }
    }
}

/// Reconciles two stores as anti-entropy does between two nodes. Returns the number of messages.
fn reconcile(ours: &mut Store, theirs: &mut Store, interval: Interval) -> u32 {
    let mut messages = 1;
    while ours.fingerprint(interval) != theirs.fingerprint(interval) {
        let left = ours.fingerprints(interval).into_iter().collect::<BTreeMap<_, _>>();
        let right = theirs.fingerprints(interval).into_iter().collect::<BTreeMap<_, _>>();
        let buckets =
            left.keys().chain(right.keys()).filter(|bucket| left.get(bucket) != right.get(bucket));
        let mut ranges = VecDeque::from(ours.cover(interval, &buckets.copied().collect()));
        let mut after = None;
        while let Some((first, last)) = ranges.front().copied() {
            let page = ours.page(first, last, after.clone());
            assert!(page.versions.len() <= PAGE_KEYS);
            let (missing_keys, newer_items, more) = theirs.reconcile(&page, NOW, TOMBSTONE_TTL);
            let (items, all) = ours.items(&missing_keys, NOW, TOMBSTONE_TTL);
            messages += 1 + u32::from(!items.is_empty());
            for (items, to) in [(newer_items, &mut *ours), (items, &mut *theirs)] {
                let sent = items.iter().map(Item::bytes).sum::<usize>();
                assert!(items.len() <= 1 || sent <= ITEMS_BYTES && items.len() <= PAGE_KEYS);
                for item in items {
                    to.merge(item, NOW, TOMBSTONE_TTL);
                }
            }
            if more || !all {
                continue;
            }
            after = page.up_to;
            if after.is_none() {
                ranges.pop_front();
            }
        }
        messages += 1;
        assert!(messages < 5_000, "the comparison must end");
    }
    messages
}

fn diverged_stores(count: u64, value: usize, width: u64, seed: u64) -> (Store, Store) {
    let id_space = IdSpace::new(64);
    let mut random = StdRng::seed_from_u64(seed);
    let mut ours = Store::new(id_space);
    let mut theirs = Store::new(id_space);
    for number in 0..count {
        let id = random.random::<u64>() % width;
        let key = format!("key-{number}");
        for store in [&mut ours, &mut theirs] {
            let counter = random.random_range(0..3);
            if counter == 2 && random.random_bool(0.2) {
                store.merge(removal(id, &key, 3, Duration::ZERO), NOW, TOMBSTONE_TTL);
            } else if 0 < counter {
                store.merge(item(id, &key, counter, value), NOW, TOMBSTONE_TTL);
            }
        }
    }
    (ours, theirs)
}

#[test]
fn different_stores_converge_in_few_messages() {
    let sizes = [(0, 0), (1, 10), (40, 100), (3_000, 3), (700, 10_000), (9, 700_000), (5, 1 << 20)];
    for (seed, (count, value)) in (0..).zip(sizes) {
        // All items have one id, are in one bucket, in a few, or spread over the circle.
        for width in [1, 1 << 10, 1 << 57, u64::MAX] {
            let (mut ours, mut theirs) = diverged_stores(count, value, width, seed);
            let messages = reconcile(&mut ours, &mut theirs, CIRCLE);
            assert_eq!(ours.items.len(), theirs.items.len());
            for (item_key, stored) in &ours.items {
                assert_eq!(theirs.items[item_key].version, stored.version);
            }
            let bytes = count * (value as u64 + 10);
            let limit = 8 + 4 * count / PAGE_KEYS as u64 + 5 * bytes / ITEMS_BYTES as u64;
            assert!(u64::from(messages) <= limit, "{messages} for {count} of {value} in {width}");
            let messages = reconcile(&mut theirs, &mut ours, CIRCLE);
            assert_eq!(messages, 1, "the stores are equal in both directions");
        }
    }
}

#[test]
fn reconciliation_is_limited_to_the_interval() {
    let id_space = IdSpace::new(4);
    let mut ours = store_with(id_space, (0..16).map(|id| item(id, "ours", 1, 1)));
    let mut theirs = store_with(id_space, (0..16).map(|id| item(id, "theirs", 1, 1)));
    reconcile(&mut ours, &mut theirs, Interval::new(Id(13), Id(2)));
    let both = |store: &Store, key: &'static [u8]| {
        (0..16).filter(|id| store.get(Id(*id), &key.into()).is_some()).collect::<Vec<_>>()
    };
    assert_eq!(both(&ours, b"theirs"), [0, 1, 2, 14, 15]);
    assert_eq!(both(&theirs, b"ours"), [0, 1, 2, 14, 15]);
}

#[test]
fn pages_are_limited_in_keys_and_bytes() {
    let id_space = IdSpace::new(64);
    let pages = |store: &Store| {
        let mut sizes = Vec::new();
        let mut after = None;
        loop {
            let page = store.page(Id(0), id_space.last(), after);
            sizes.push(page.versions.len());
            after = page.up_to;
            if after.is_none() {
                return sizes;
            }
        }
    };
    let short = |count| store_with(id_space, (0..count).map(|at| item(at, "k", 1, 1)));
    assert_eq!(pages(&short(0)), [0]);
    assert_eq!(pages(&short(512)), [512]);
    assert_eq!(pages(&short(513)), [512, 1]);
    let long = "k".repeat(PAGE_BYTES / 4);
    assert_eq!(pages(&store_with(id_space, (0..9).map(|at| item(at, &long, 1, 1)))), [4, 4, 1]);
    let longer = "k".repeat(PAGE_BYTES + 1);
    assert_eq!(pages(&store_with(id_space, (0..2).map(|at| item(at, &longer, 1, 1)))), [1, 1]);
}

#[test]
fn tombstone_expires_at_the_same_time_on_all_replicas() {
    let id_space = IdSpace::new(8);
    let mut first = store_with(id_space, [removal(1, "k", 2, Duration::from_secs(30))]);
    let item_key = (Id(1), Key::from(b"k".as_slice()));
    let later = NOW + Duration::from_secs(50);
    let item_sent =
        first.item(&item_key, later, TOMBSTONE_TTL).expect("the tombstone has not expired");
    assert!(item_sent.content == Content::Tombstone(Duration::from_secs(80)));
    let mut second = store_with(id_space, [item(1, "k", 1, 1)]);
    assert!(second.merge(item_sent, later, TOMBSTONE_TTL));
    for store in [&mut first, &mut second] {
        store.expire(NOW + Duration::from_secs(69), CIRCLE, NEXT_TERM);
        // A replica may still lack it.
        store.expire(NOW + Duration::from_secs(70), CIRCLE, version(2, 1).time);
        store.expire(NOW + Duration::from_secs(70), Interval::new(Id(1), Id(0)), NEXT_TERM);
        assert_eq!(store.get(item_key.0, &item_key.1), Some((version(2, 1), None)));
        store.expire(NOW + Duration::from_secs(70), CIRCLE, NEXT_TERM);
        assert_eq!(store.get(item_key.0, &item_key.1), None);
        assert_eq!((store.bytes(), store.tombstones.len()), (0, 0));
    }
}
