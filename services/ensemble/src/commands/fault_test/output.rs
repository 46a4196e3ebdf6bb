//! The directory in which a fault test writes its report, its history and its results.

use std::fs::{self, File};
use std::io::{ErrorKind, Read as _};
use std::path::{Path, PathBuf, absolute};

use anyhow::{Context as _, Result, ensure};
use chassis::trust::create_directory;
use fault_test::{History, TestRun};
use serde_json::json;

use crate::context::Context;
use crate::supervisor::directory::StateDirectory;

const REPORT: &str = "report.html";
const HISTORY: &str = "history.jsonl";
const RESULTS: &str = "results.json";

/// The output directory of a test.
pub(crate) struct Output {
    directory: PathBuf,
    /// The directory of the test within a state directory.
    own: PathBuf,
}

impl Output {
    /// Creates the directory that the user chose, or the default directory for the test `name`.
    ///
    /// # Errors
    ///
    /// The report would replace a file that is not from an earlier run.
    pub(crate) fn new(name: &str, chosen: Option<&Path>, context: &Context) -> Result<Self> {
        let chosen = chosen.map(absolute).transpose()?;
        // The processes run in a state directory, because nothing outside of one may be deleted.
        let state = match &chosen {
            Some(chosen) => StateDirectory::at(&chosen.join(".ensemble")),
            None => context.directory()?,
        };
        let own = state.path().join("test").join(name);
        let directory = chosen.unwrap_or_else(|| own.clone());
        if directory != own {
            check_replaceable(&directory.join(REPORT), fault_test::is_report)?;
            check_replaceable(&directory.join(RESULTS), |text| {
                text.starts_with("{\n  \"tested\":")
            })?;
        }
        let unwritable =
            || format!("cannot write to {}; choose another --output", directory.display());
        if directory == own {
            state.create()?;
        } else {
            create_directory(&directory, 0o755).with_context(unwritable)?;
        }
        create_directory(&own, 0o700).with_context(unwritable)?;
        Ok(Self { directory, own })
    }

    /// Removes the previous run's files, so that they can't be mistaken for the results of a run
    /// that dies before writing its own.
    ///
    /// # Errors
    ///
    /// The history would replace a file that is not from an earlier run.
    pub(crate) fn remove_previous_run(&self) -> Result<()> {
        if self.directory != self.own {
            check_replaceable(&self.directory.join(HISTORY), fault_test::is_history)?;
        }
        self.remove_report()?;
        self.remove_file(HISTORY)
    }

    /// Removes what [`Self::write_report`] has written in the previous run.
    pub(crate) fn remove_report(&self) -> Result<()> {
        self.remove_file(RESULTS)?;
        self.remove_file(REPORT)
    }

    fn remove_file(&self, name: &str) -> Result<()> {
        let path = self.directory.join(name);
        match fs::remove_file(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            result => result.with_context(|| format!("cannot remove {}", path.display())),
        }
    }

    /// The output of a related run, in a subdirectory that the caller creates.
    pub(crate) fn below(&self, path: &str) -> Self {
        let directory = self.directory.join(path);
        Self { own: directory.clone(), directory }
    }

    /// Returns the report's path.
    pub(crate) fn report(&self) -> PathBuf {
        self.directory.join(REPORT)
    }

    /// The directory for the processes under test.
    pub(super) fn cluster(&self) -> PathBuf {
        self.own.join("cluster")
    }

    pub(crate) fn write_history(&self, history: &History) -> Result<()> {
        self.write_file(HISTORY, fault_test::json_lines(history)).map(drop)
    }

    /// Writes the results and the report, and returns the path of the report.
    pub(crate) fn write_report(
        &self,
        tested: &str,
        about: &str,
        command: String,
        test_run: &TestRun,
    ) -> Result<PathBuf> {
        let results = json!({
            "tested": tested,
            "command": command,
            "verdict": test_run.verdict(),
            "inconclusive_reasons": test_run.inconclusive_reasons(),
            "stop_reason": test_run.stop_reason,
            "figures": test_run.figures,
            "outages": test_run.outages(),
            "not_checked": test_run.not_checked,
            "guarantees": test_run.results,
            "faults": test_run.history.faults,
        });
        self.write_file(RESULTS, format!("{results:#}\n"))?;
        self.write_file(REPORT, fault_test::html(tested, about, command, test_run))
    }

    fn write_file(&self, name: &str, text: String) -> Result<PathBuf> {
        let path = self.directory.join(name);
        fs::write(&path, text).with_context(|| format!("cannot write {}", path.display()))?;
        Ok(path)
    }
}

/// Fails if the file exists, unless its beginning shows that an earlier run wrote it.
fn check_replaceable(path: &Path, is_from_a_run: fn(&str) -> bool) -> Result<()> {
    let Ok(metadata) = fs::symlink_metadata(path) else { return Ok(()) };
    let mut beginning = Vec::new();
    if metadata.is_file() {
        let read = File::open(path).and_then(|file| file.take(1 << 20).read_to_end(&mut beginning));
        read.with_context(|| format!("cannot read {}", path.display()))?;
    }
    ensure!(
        metadata.is_file() && is_from_a_run(&String::from_utf8_lossy(&beginning)),
        "{} exists and is not from an earlier run; move it, or choose another --output",
        path.display()
    );
    Ok(())
}
