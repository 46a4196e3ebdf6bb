//! Finds and starts the program under test, and explains why if it cannot be started.

use std::env::consts::EXE_EXTENSION;
use std::ffi::OsString;
use std::fs::File;
use std::io::{self, ErrorKind, Read as _};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context as _, Error, Result, anyhow, bail, ensure};
use shim::{ProcessGroup, RUNS_SCRIPTS};
use tokio::process::Child;

use crate::directory::WorkingDirectory;
use crate::mistake::excerpt;
use crate::runtimes::{BUILD_GO, Runtimes, START_VARIABLE, is_plain_go_binary};

const HEAD_BYTES: u64 = 512;
const WEBASSEMBLY_MAGIC: &[u8] = b"\0asm";

pub(crate) struct Program {
    /// As the user wrote it.
    name: String,
    /// The words before the program's name, if the system cannot run it on its own.
    interpreter: Vec<OsString>,
    bin: PathBuf,
    /// Whether `bin` is a path, rather than the name of a program in `PATH`.
    is_file: bool,
    arguments: Vec<OsString>,
    /// The `#!` line of a script.
    first_line: Option<String>,
    is_webassembly: bool,
    /// `None` in real time.
    runtimes: Option<Runtimes>,
}

impl Program {
    /// Finds a file, or else a program in `PATH`.
    pub(crate) fn find(
        bin: &Path,
        arguments: &[OsString],
        runtimes: Option<Runtimes>,
    ) -> Result<Self> {
        let candidates = [bin.to_owned(), bin.with_extension(EXE_EXTENSION)];
        let candidates = &candidates[..if EXE_EXTENSION.is_empty() { 1 } else { 2 }];
        let file = candidates.iter().find(|path| path.exists());
        let mut program = Self {
            name: bin.display().to_string(),
            interpreter: Vec::new(),
            bin: file.map_or(bin, PathBuf::as_path).to_owned(),
            is_file: file.is_some(),
            arguments: arguments.to_vec(),
            first_line: None,
            is_webassembly: false,
            runtimes,
        };
        if let Some(path) = file {
            program.inspect(path)?;
        }
        Ok(program)
    }

    /// Whether one of the runtimes simulates the program, as far as its first bytes tell.
    pub(crate) fn has_runtime(&self) -> bool {
        let interpreter = self.first_line.as_ref().or((!self.is_file).then_some(&self.name));
        self.is_webassembly
            || interpreter.is_some_and(|name| name.contains("python") || name.contains("node"))
    }

    fn inspect(&mut self, path: &Path) -> Result<()> {
        let name = &self.name;
        ensure!(path.is_file(), "{name} is not a file; pass your node's executable to --bin");
        let mut head = Vec::new();
        let read = File::open(path).and_then(|file| file.take(HEAD_BYTES).read_to_end(&mut head));
        read.with_context(|| format!("cannot read {name}"))?;
        let text = String::from_utf8_lossy(&head);
        let line = text.split('\n').next().unwrap_or_default();
        let extension = path.extension().unwrap_or_default().to_string_lossy();
        if let Some(interpreter) = line.strip_prefix("#!") {
            ensure!(
                !RUNS_SCRIPTS || !line.ends_with('\r'),
                "the nodes cannot start because the first line of {name} ends with a carriage \
                 return:\n    {}\nSave the file with Unix line endings (LF).",
                excerpt(line)
            );
            if !RUNS_SCRIPTS {
                self.interpreter = interpreter_on_windows(interpreter);
            }
            self.first_line = Some(excerpt(line));
        } else if head.starts_with(WEBASSEMBLY_MAGIC) {
            let Some(runtimes) = &self.runtimes else {
                bail!(
                    "{name} is a WebAssembly module, which runs only with --simulate. For a test \
                     in real time, build a native binary, as with `go build`."
                );
            };
            self.interpreter = runtimes.wasi_host().into();
            self.is_webassembly = true;
        } else if self.runtimes.is_some() && is_plain_go_binary(path)? {
            bail!(
                "{name} is a native Go binary, which cannot be simulated. In its package's \
                 directory, build it as WebAssembly:\n    {BUILD_GO}\nThen test it with --bin \
                 node.wasm. That needs Go 1.21 or later, and Node.js."
            );
        } else if input::read(head.as_slice(), HEAD_BYTES).is_ok_and(|text| text.starts_with("#!"))
        {
            bail!(
                "the nodes cannot start because {name} begins with a byte order mark. Save it as \
                 UTF-8 without one (\"without BOM\"), and with Unix line endings (LF)."
            );
        } else if !head.contains(&0) && !matches!(&*extension, "bat" | "cmd") {
            let remedy = match &*extension {
                "py" => "Make `#!/usr/bin/env python3` its first line",
                "js" | "mjs" | "cjs" => "Make `#!/usr/bin/env node` its first line",
                "rb" => "Make `#!/usr/bin/env ruby` its first line",
                "go" | "rs" | "c" | "cpp" | "java" => "Compile it and pass the binary to --bin",
                _ => "Name its interpreter in the first line, such as `#!/usr/bin/env python3`",
            };
            bail!(
                "the nodes cannot start because {name} does not begin with `#!`:\n    {}\n\
                 {remedy}.",
                excerpt(&line.replace('\u{feff}', "<byte order mark>"))
            );
        }
        Ok(())
    }

    /// Starts the process of a node. `now_us` is the virtual time of a simulation.
    pub(crate) fn spawn(
        &self,
        node: &str,
        directory: &WorkingDirectory,
        seed: u32,
        now_us: u64,
    ) -> Result<(Child, ProcessGroup)> {
        let bin = if self.is_file { directory.locate(&self.bin)? } else { self.bin.clone() };
        let words = [&self.interpreter[..], &[bin.into()], &self.arguments].concat();
        let mut command = Command::new(&words[0]);
        command.args(&words[1..]);
        command.current_dir(&directory.path).env("PWD", &directory.path);
        command.env("ENSEMBLE_NODE_SEED", seed.to_string()).env_remove(START_VARIABLE);
        if let Some(runtimes) = &self.runtimes {
            command.env(START_VARIABLE, now_us.to_string());
            if !self.is_webassembly {
                runtimes.preload(&mut command).context("choose an --output with a simpler path")?;
            }
        }
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        ProcessGroup::spawn(command).map_err(|error| self.explain(node, &error))
    }

    fn explain(&self, node: &str, error: &io::Error) -> Error {
        let name = &self.name;
        let reason = match (&self.first_line, error.kind()) {
            (_, ErrorKind::NotFound) if self.is_webassembly => format!(
                "{name} is simulated in Node.js, but there is no program `node`. Install Node.js \
                 18 or later."
            ),
            (_, ErrorKind::PermissionDenied) => {
                format!("{name} is not executable. Run `chmod +x {name}`.")
            }
            (Some(line), ErrorKind::NotFound) => format!(
                "the interpreter for {name} does not exist:\n    {line}\nInstall it, or correct \
                 this line."
            ),
            (None, ErrorKind::NotFound) => format!(
                "there is no program {name}. Build it first and pass its path to --bin, with any \
                 arguments as separate words after it."
            ),
            _ => format!("{name} cannot be run: {error}. Check that it runs in your shell."),
        };
        anyhow!("{node} cannot start because {reason}")
    }
}

/// The words of a `#!` line without `env` and without a directory, which Windows does not have.
fn interpreter_on_windows(line: &str) -> Vec<OsString> {
    let words = line.split_whitespace().map(|word| word.rsplit('/').next().unwrap_or(word));
    let words = words.skip_while(|word| matches!(*word, "env" | "-S"));
    // Python's installer creates no `python3`.
    words.map(|word| if word == "python3" { "python" } else { word }.into()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn interpreter_on_windows_is_found_by_its_name() {
        assert_eq!(interpreter_on_windows("/usr/bin/env -S python3 -u\r"), ["python", "-u"]);
        assert_eq!(interpreter_on_windows(" /usr/local/bin/node"), ["node"]);
    }
}
