//! Limits the memory that large responses use.
//!
//! A response shares its values with the store until the response is encoded. The encoded response
//! is a copy that stays in memory until the client has read it. Without a limit, a few reads of all
//! keys would need several times the quota.

use std::sync::Arc;
use std::time::Duration;

use chassis::LargeResponse;
use tokio::sync::Semaphore;
use tokio::time::timeout;
use tonic::{Code, Status};

use crate::service::error::status_with_reason;

/// Responses smaller than this many bytes don't wait for the budget. The chassis limits them.
pub(super) const LARGE_BYTES: usize = 2 << 20;
const MIN_BUDGET_MIB: u64 = 64;
/// How long a response waits for clients to read the earlier ones.
const WAIT_LIMIT: Duration = Duration::from_secs(60);

/// A request extension that says how many times more memory the response needs than protobuf would.
#[derive(Clone, Copy, Debug)]
pub(super) struct EncodingCost(pub(super) usize);

/// The memory for all large responses of a node.
pub(in crate::service) struct ResponseBudget {
    total_mib: usize,
    free_mib: Arc<Semaphore>,
}

impl ResponseBudget {
    /// Has room for one read of a full store, with the overhead of its encoding.
    pub(in crate::service) fn new(quota_bytes: u64) -> Self {
        let total_mib = ((quota_bytes >> 20) * 5 / 4).clamp(MIN_BUDGET_MIB, u32::MAX.into());
        let total_mib = total_mib as usize;
        Self { total_mib, free_mib: Arc::new(Semaphore::new(total_mib)) }
    }

    /// Waits until this much memory is free.
    pub(super) async fn reserve(&self, bytes: usize) -> Result<LargeResponse, Status> {
        let mib = bytes >> 20;
        let total = self.total_mib;
        let error = |reason: String| {
            let message =
                format!("the response needs {mib} MiB, {reason}; read fewer keys at once");
            status_with_reason(Code::ResourceExhausted, "RESPONSE_TOO_LARGE", message, [])
        };
        if mib > total {
            return Err(error(format!("but RAFT_STORE_MIB allows only {total} MiB")));
        }
        let permit = timeout(WAIT_LIMIT, self.free_mib.clone().acquire_many_owned(mib as u32));
        let permit = permit.await.map_err(|_| error("but other responses hold it".to_owned()))?;
        Ok(LargeResponse(Arc::new(permit.expect("the semaphore is never closed"))))
    }
}
