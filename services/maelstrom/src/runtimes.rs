//! Simulates programs that know nothing about the simulation.
//!
//! A *runtime* is a script in `runtimes/` that sits between a program and its interpreter. It
//! replaces the clock, the random numbers and standard input, and writes the step lines for the
//! program. Python and Node.js load theirs because of an environment variable, so that also works
//! if a shell script starts them. A WebAssembly module is started by its runtime.

use std::env;
use std::ffi::OsString;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::process::Command;

use fs_err as fs;

const PYTHON: (&str, &str) = ("sitecustomize.py", include_str!("../runtimes/sitecustomize.py"));
const JAVASCRIPT: (&str, &str) = ("preload.cjs", include_str!("../runtimes/preload.cjs"));
const WASI: (&str, &str) = ("wasi.cjs", include_str!("../runtimes/wasi.cjs"));

/// Tells a node that it is simulated, and at which virtual time it starts.
pub(crate) const START_VARIABLE: &str = "ENSEMBLE_NODE_START_US";
/// The command that builds a Go program for a simulation.
pub(crate) const BUILD_GO: &str = if shim::RUNS_SCRIPTS {
    "GOOS=wasip1 GOARCH=wasm go build -o node.wasm"
} else {
    r#"cmd /c "set GOOS=wasip1&& set GOARCH=wasm&& go build -o node.wasm""#
};
/// Go's linker marks a binary in one of these ways: with an ELF note, or with a string.
const GO_MARKS: [&[u8]; 2] = [b"\x04\0\0\0Go\0\0", b"\xff Go build ID: "];
/// The marks are within this many bytes from the start.
const GO_HEAD_BYTES: u64 = 32 << 10;

/// The runtimes on disk. They are removed when this is dropped.
pub(crate) struct Runtimes {
    directory: PathBuf,
}

impl Runtimes {
    /// Writes the runtimes below the directory of a run.
    pub(crate) fn install(run: &Path) -> io::Result<Self> {
        let directory = std::path::absolute(run.join("runtimes"))?;
        chassis::trust::create_directory(&directory, 0o755)?;
        for (name, text) in [PYTHON, JAVASCRIPT, WASI] {
            fs::write(directory.join(name), text)?;
        }
        Ok(Self { directory })
    }

    /// The words that run a WebAssembly module, if its path follows them.
    pub(crate) fn wasi_host(&self) -> [OsString; 2] {
        ["node".into(), self.directory.join(WASI.0).into()]
    }

    /// Makes Python and Node.js load their runtimes, beside what the user has them load.
    #[expect(clippy::disallowed_methods, reason = "these are the program's settings, not ours")]
    pub(crate) fn preload(&self, command: &mut Command) -> io::Result<()> {
        let inherited = env::var_os("PYTHONPATH");
        let paths = [self.directory.clone()].into_iter();
        let paths = env::join_paths(paths.chain(inherited.iter().flat_map(env::split_paths)));
        command.env("PYTHONPATH", paths.map_err(io::Error::other)?);
        // Otherwise Python iterates over a set of strings in a different order in each run.
        command.env("PYTHONHASHSEED", "0");

        // Node.js reads the quotes and backslashes in this variable as JSON does.
        let script = serde_json::to_string(&self.directory.join(JAVASCRIPT.0))?;
        let mut options = OsString::from(format!("--require {script} "));
        options.extend(env::var_os("NODE_OPTIONS"));
        command.env("NODE_OPTIONS", options);
        Ok(())
    }
}

impl Drop for Runtimes {
    fn drop(&mut self) {
        // The next test removes whatever remains.
        let _ = fs::remove_dir_all(&self.directory);
    }
}

/// Whether this is a native Go binary that doesn't implement the simulation protocol itself.
pub(crate) fn is_plain_go_binary(path: &Path) -> io::Result<bool> {
    let has = |bytes: &[u8], mark: &[u8]| bytes.windows(mark.len()).any(|window| window == mark);
    let mut head = Vec::new();
    fs::File::open(path)?.take(GO_HEAD_BYTES).read_to_end(&mut head)?;
    Ok(GO_MARKS.iter().any(|mark| has(&head, mark)) && !has(&fs::read(path)?, b"wake_us"))
}
