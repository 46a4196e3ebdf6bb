//! The fuzz target: what a peer sends to a socket.

use fuzzing::FuzzTarget;

/// The fuzz targets of the broker.
pub(crate) const FUZZ_TARGETS: &[FuzzTarget] = &[FuzzTarget::new("zmtp", broker::fuzz_decoder)];
