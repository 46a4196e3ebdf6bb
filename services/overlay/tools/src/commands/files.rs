//! `ensemble overlay lint` and `graph`, which work on a configuration file.

use std::fs;
use std::io::{self, ErrorKind, Write as _};
use std::path::{Path, PathBuf};

use chassis::platform::no_follow;
use clap::Args;
use command::{Failure, Session};
use overlay::config::Config;
use overlay::lint::lint;
use serde_json::json;

use crate::graph::graph;

/// Check a configuration file for mistakes; exit with 1 if there are any
#[derive(Debug, Args)]
pub(super) struct Lint {
    /// The configuration file [default: the built-in two-host configuration]
    file: Option<PathBuf>,
}

/// Draw a configuration file as SVG
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  ensemble overlay graph > overlay.svg
  ensemble overlay graph two_hosts_config.json --out overlay.svg")]
pub(super) struct Graph {
    /// The configuration file [default: the built-in two-host configuration]
    file: Option<PathBuf>,
    /// Where to write the picture [default: standard output]
    #[arg(long, short, value_name = "FILE")]
    out: Option<PathBuf>,
    /// Replace that file if it exists
    #[arg(long, requires = "out")]
    force: bool,
}

/// Reads a configuration file, and prints its warnings.
async fn read(file: Option<&Path>, session: &Session) -> Result<Config, Failure> {
    let config = Config::read(file)?;
    for warning in &config.warnings {
        session.progress(format!("warning: {warning}")).await;
    }
    Ok(config)
}

impl Lint {
    pub(super) async fn run(&self, session: &Session) -> Result<(), Failure> {
        let config = read(self.file.as_deref(), session).await?;
        let problems = lint(&config);
        let count = config.processes.len();
        let text = if problems.is_empty() {
            format!("{count} processes, no problems")
        } else {
            problems.join("\n")
        };
        session.respond(text, json!({ "processes": count, "problems": problems })).await;
        if problems.is_empty() { Ok(()) } else { Err(Failure::silent(1)) }
    }
}

impl Graph {
    fn create(&self, path: &Path) -> io::Result<fs::File> {
        let resolved = chassis::trust::resolve_file(path)?;
        // In a shared directory, another user could still add a link with this name.
        no_follow(&mut fs::File::options())
            .write(true)
            .create(true)
            .truncate(true)
            .create_new(!self.force)
            .open(resolved)
    }

    pub(super) async fn run(&self, session: &Session) -> Result<(), Failure> {
        let svg = graph(&read(self.file.as_deref(), session).await?);
        let Some(path) = &self.out else {
            session.respond(svg.trim_end(), json!({ "svg": svg })).await;
            return Ok(());
        };
        let file = self.create(path);
        let name = path.display().to_string();
        file.and_then(|mut file| file.write_all(svg.as_bytes())).map_err(|error| {
            let exists = error.kind() == ErrorKind::AlreadyExists;
            let remedy = if exists { "replace it with --force" } else { "" };
            Failure::new(format!("cannot write {name}: {error}")).remedy(remedy)
        })?;
        session.data(json!({ "file": name })).await;
        Ok(())
    }
}
