//! Reports how full the disk with this process's data is, so that an alert can name the process.

use std::path::{Path, PathBuf};
use std::sync::{Mutex, Once};
use std::thread;
use std::time::Duration;

use opentelemetry::metrics::Meter;

use super::{names, observe};
use crate::base::platform::{DiskSpace, disk_space};

const INTERVAL: Duration = Duration::from_secs(1);

static LATEST: Mutex<Option<DiskSpace>> = Mutex::new(None);

/// Starts to report on the disk that holds this directory. A process has one such directory, so
/// only the first call counts.
pub fn report_disk_space(directory: &Path) {
    static STARTED: Once = Once::new();
    // The parent of a bare file name is empty.
    let directory = Path::new(".").join(directory);
    // On its own thread, because a network file system can block the call for a long time.
    STARTED.call_once(|| drop(thread::Builder::new().spawn(|| measure_periodically(directory))));
}

#[expect(clippy::disallowed_methods, reason = "this thread has no runtime, and waits for nothing")]
fn measure_periodically(directory: PathBuf) {
    loop {
        let space = disk_space(&directory).ok();
        *LATEST.lock().expect("not poisoned") = space;
        thread::sleep(INTERVAL);
    }
}

pub(super) fn export(meter: &Meter) {
    let export = |name, description, bytes: fn(DiskSpace) -> u64| {
        observe(meter, name, description, move |gauge| {
            if let Some(space) = *LATEST.lock().expect("not poisoned") {
                gauge.observe(bytes(space) as f64, &[]);
            }
        });
    };
    export(names::DISK_FREE, "Free space on the disk that holds the data.", |space| space.free);
    export(names::DISK_SIZE, "The size of the disk that holds the data.", |space| space.size);
}
