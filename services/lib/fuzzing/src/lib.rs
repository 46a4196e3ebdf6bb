//! Fuzz targets: functions that feed arbitrary bytes to a parser and pass the result to the code
//! that uses it. `scripts/fuzz` searches for inputs that make a target panic, hang or run out of
//! memory, and `cargo test` replays the inputs in `fuzz/inputs`.

mod peers;

use chassis::server::fuzz_gzip;
use fault_test::{CheckOptions, ModelName, check_file};

pub use self::peers::Scenario;

/// Separates the messages or frames of an input. Unlike a length prefix, it survives insertions.
const SEPARATOR: &[u8] = b"\n--\n";

/// An entry point for the fuzzer.
#[derive(Debug)]
pub struct FuzzTarget {
    /// The name that `scripts/fuzz` takes, which also names the target's directory in
    /// `fuzz/inputs`.
    pub name: &'static str,
    /// Processes an input. Returns `None` if the parser rejects it.
    pub run: fn(&[u8]) -> Option<()>,
    /// Generates valid inputs, in addition to the stored ones.
    pub seeds: fn() -> Vec<Vec<u8>>,
}

impl FuzzTarget {
    /// A target that has only stored seeds.
    pub const fn new(name: &'static str, run: fn(&[u8]) -> Option<()>) -> Self {
        Self { name, run, seeds: Vec::new }
    }
}

/// Splits an input at each line `--`.
pub fn parts(mut input: &[u8]) -> Vec<&[u8]> {
    let mut parts = Vec::new();
    while let Some(end) = input.windows(SEPARATOR.len()).position(|window| window == SEPARATOR) {
        parts.push(&input[..end]);
        input = &input[end + SEPARATOR.len()..];
    }
    parts.push(input);
    parts
}

/// The targets that belong to no system.
pub const FUZZ_TARGETS: &[FuzzTarget] =
    &[FuzzTarget::new("grpc-gzip", fuzz_gzip), FuzzTarget::new("history", history)];

/// Reads a history, and checks it against each model.
fn history(input: &[u8]) -> Option<()> {
    use ModelName::*;
    let text = str::from_utf8(input).ok()?;
    let linearizable = [CasRegister, Mutex, Kv, Store];
    let others = [RwRegister, ListAppend, Set, SetFull, Counter, PnCounter, UniqueIds, Kafka, Echo];
    let models = linearizable.into_iter().chain(others);
    let accepting = models.filter(|model| check_file(text, &CheckOptions::new(*model)).is_ok());
    (accepting.count() > 0).then_some(())
}
