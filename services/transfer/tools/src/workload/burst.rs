//! The overload fault: more uploads than the server has sessions. A session's memory doesn't grow
//! with its file, so the large files only need to keep all windows full for a while.

use fault_test::{Burst, Client, Failure, Reply, Wave, at_once};
use tokio::task::spawn_blocking;

use super::{User, is_full};

pub(super) static BURST: Burst = Burst {
    waves: &[
        Wave {
            count: 400,
            what: "uploads of 1 KiB",
            send: |client, count| Box::pin(send(client, count, 1 << 10)),
        },
        Wave {
            count: 100,
            what: "uploads of 8 MiB",
            send: |client, count| Box::pin(send(client, count, 8 << 20)),
        },
    ],
    memory_mib: 256,
};

/// All uploads replace one file, so that they don't fill the disk. The server verifies their hash.
async fn send(client: Client, count: usize, bytes: u64) -> Result<Vec<Reply>, Failure> {
    let mut user = User::new(client).await?;
    user.transfer.rate_limit = None;
    let request = |_| {
        let transfer = user.transfer.clone();
        let name = user.name(0);
        let upload = spawn_blocking(move || transfer.put_generated(bytes, &name, &mut |_| true));
        async {
            match upload.await.expect("an upload does not panic") {
                Ok(_) => Reply::Served,
                Err(error) if is_full(&error) => Reply::Rejected,
                Err(error) => Reply::Wrong(format!("{error:#}")),
            }
        }
    };
    Ok(at_once(count, request).await)
}
