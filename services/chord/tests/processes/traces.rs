//! Traces of lookups.

use std::collections::BTreeSet;
use std::time::Duration;

use chassis::telemetry::{Span, decode_trace};
use chord::client::Target;
use chord_protocol::Mode;
use testing::collector::{Collector, ReceivedSpan, children_named};

use crate::ring::{LEASE_MS, TestRing};

const REGISTER: &str = "ensemble.chord.v1.RegistryService/Register";
const NODES: usize = 7;

/// The span of a caller, with the ids of its trace and of the span.
fn caller(number: u8) -> (Span, String, String) {
    let bytes = [&[number; 24][..], &[1]].concat();
    let span = Span::from_trace(decode_trace(&bytes).expect("a trace"));
    (span, format!("{number:02x}").repeat(16), format!("{number:02x}").repeat(8))
}

/// Finds an id whose lookup visits at least three nodes. Returns it with the ids of those nodes.
async fn find_distant_id(ring: &TestRing) -> (u64, Vec<String>) {
    let client = ring.client(1);
    for id in (1..64u64).map(|number| number << 58) {
        let path = client.locate(Target::Id(id), Some(Mode::Iterative)).await.unwrap().path;
        if path.len() >= 3 {
            return (id, path.iter().map(|hop| hop.peer.id.to_string()).collect());
        }
    }
    panic!("no lookup visits three nodes");
}

/// Looks up an id, and waits for this many spans. Returns the span of the first node, and all
/// spans.
async fn locate_and_collect(
    ring: &TestRing,
    collector: &Collector,
    (id, mode): (u64, Mode),
    number: u8,
    count: usize,
) -> (ReceivedSpan, Vec<ReceivedSpan>) {
    let (span, trace, root) = caller(number);
    let client = ring.client(1);
    span.scope(client.locate(Target::Id(id), Some(mode))).await.unwrap();
    let enough = |spans: &[ReceivedSpan]| (spans.len() >= count).then_some(());
    let (_, spans) = collector.until(&trace, enough).await;
    let name = "ensemble.chord.v1.NodeService/Locate";
    let [entry_span] = children_named(&spans, &root, name)[..] else { panic!("{spans:#?}") };
    (entry_span.clone(), spans)
}

#[tokio::test]
async fn lookup_has_a_span_at_every_node() {
    let collector = Collector::start();
    let url = collector.url();
    let variables = [("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", &*url)];
    let mut ring = TestRing::with_registry(64, &variables).await;
    ring.grow(NODES).await;
    let (id, path) = find_distant_id(&ring).await;

    let lookup = (id, Mode::Iterative);
    let (entry_span, spans) = locate_and_collect(&ring, &collector, lookup, 7, path.len()).await;
    assert_eq!(entry_span.node(), path[0]);
    let steps = children_named(&spans, &entry_span.id, "chord next hop");
    let steps: BTreeSet<_> = steps.iter().map(|step| step.node()).collect();
    let last = path.len() - 1;
    assert_eq!(steps, path[1..last].iter().map(|id| &**id).collect(), "{spans:#?}");
    let [end] = children_named(&spans, &entry_span.id, "chord execute")[..] else {
        panic!("{spans:#?}")
    };
    assert_eq!(end.node(), path[last]);

    let lookup = (id, Mode::Recursive);
    let (entry_span, spans) = locate_and_collect(&ring, &collector, lookup, 8, path.len()).await;
    let mut parent = entry_span.id;
    for node in &path[1..] {
        let [hop] = children_named(&spans, &parent, "chord route")[..] else {
            panic!("{spans:#?}")
        };
        assert_eq!(hop.node(), node);
        parent.clone_from(&hop.id);
    }

    // Each node renews its registration three times meanwhile, without a trace.
    tokio::time::sleep(Duration::from_millis(LEASE_MS)).await;
    let count = collector.spans().iter().filter(|span| span.name == REGISTER).count();
    // A node may have tried more than once to register.
    assert!((NODES..3 * NODES).contains(&count), "{count} registrations are traced");
}
