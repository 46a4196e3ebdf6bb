//! Access control. A master runs any command that a client sends, so it requires a bearer token.
//! The exception is a master that listens only on loopback, where the chassis admits only clients
//! that run as its own user. If a token is set, even that master requires it. Workers and readers
//! can have separate, limited tokens.

use std::collections::BTreeSet;
use std::io::{ErrorKind, Write as _};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use anyhow::{Context as _, bail, ensure};
use chassis::Environment;
use chassis::advice::{self, Runtime};
use chassis::platform::lists_connections;
use subtle::ConstantTimeEq as _;
use tempfile::NamedTempFile;

/// The port that the original spec's worker connects to (`docs/origin.md`).
const LEGACY_PORT: &str = ":50051";

/// Where a process finds the token.
#[derive(Clone, Debug)]
pub enum TokenSource {
    /// There is no token.
    None,
    /// A setting contains the token itself.
    Text(String),
    /// The token is in this file.
    File(PathBuf),
}

impl TokenSource {
    /// Creates a source from the values of two settings, such as `TASKS_TOKEN` and its `_FILE`.
    pub(crate) fn new(token: Option<String>, file: Option<String>) -> Self {
        match (token, file) {
            (Some(token), _) => Self::Text(token),
            (None, Some(file)) => Self::File(file.into()),
            (None, None) => Self::None,
        }
    }

    /// Creates a source from a function that looks up settings by name.
    pub fn from_settings(setting: impl Fn(&str) -> Option<String>) -> Self {
        Self::new(setting("TASKS_TOKEN"), setting("TASKS_TOKEN_FILE"))
    }

    /// Returns the token. A missing or empty file is an error, never "no token".
    pub fn read(&self) -> anyhow::Result<Option<String>> {
        let file = match self {
            Self::None => return Ok(None),
            Self::Text(token) => return Ok(Some(token.clone())),
            Self::File(file) => file,
        };
        let setting = format!("the token file {}", file.display());
        let text = input::read_optional_file(file)?
            .with_context(|| format!("cannot read {setting}, which a master creates at startup"))?;
        ensure!(!text.trim().is_empty(), "{setting} is empty; write a token into it, or delete it");
        ensure!(!text.trim().contains('\n'), "{setting} must have only one line, the token");
        Ok(Some(text.trim().to_owned()))
    }

    /// Like [`Self::read`], but creates a missing file with a random token.
    pub(crate) fn read_or_generate(&self) -> anyhow::Result<Option<String>> {
        if let Self::File(file) = self
            && !file.exists()
        {
            let creating = || format!("cannot create the token file {}", file.display());
            generate(file).with_context(creating)?;
        }
        self.read()
    }
}

/// Writes a token that only this user can read. If two masters do so at once, the first one wins.
fn generate(file: &Path) -> std::io::Result<()> {
    let file = &chassis::trust::resolve_file(file)?;
    let directory = file.parent().unwrap_or(file);
    let mut temporary = NamedTempFile::new_in(directory)?;
    writeln!(temporary, "{}", chassis::secret())?;
    temporary.as_file().sync_all()?;
    match temporary.persist_noclobber(file) {
        Err(failed) if failed.error.kind() != ErrorKind::AlreadyExists => Err(failed.error),
        // Clients keep the token, so a power loss must not lead to a new one.
        Ok(_) | Err(_) => chassis::disk::Directory::open(directory)?.sync(),
    }
}

/// The permission that a request needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Right {
    /// Reading tasks, their output, workers and schedules.
    Read,
    /// Changing them, and so running commands.
    Submit,
    /// Taking tasks, and reporting their results.
    Work,
}

/// Why a request is rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Denial {
    Unauthenticated(&'static str),
    /// The token is valid, but lacks the right.
    Forbidden(&'static str),
}

/// The tokens of a master.
#[derive(Debug, Default)]
pub(crate) struct Access {
    /// Allows everything except what the `worker` token is for.
    pub(crate) submit: Option<String>,
    pub(crate) worker: Option<String>,
    pub(crate) read: Option<String>,
}

impl Access {
    /// Fails if an address is reachable from other machines and a token is missing or too short.
    pub(crate) fn validate(&self, addresses: &[SocketAddr]) -> anyhow::Result<()> {
        let public = addresses.iter().find(|address| !address.ip().is_loopback());
        if let (Some(address), None) = (public, &self.submit) {
            bail!("anyone who can reach {address} could run commands; set TASKS_TOKEN");
        }
        let names = ["TASKS_TOKEN", "TASKS_WORKER_TOKEN", "TASKS_READ_TOKEN"];
        let mut seen = BTreeSet::new();
        for (name, token) in names.into_iter().zip([&self.submit, &self.worker, &self.read]) {
            let Some(token) = token else { continue };
            let length = token.len();
            ensure!(self.has_token(), "{name} protects nothing without TASKS_TOKEN; set that too");
            ensure!(
                public.is_none() || length >= 8,
                "{name} must have at least 8 characters, but has {length}"
            );
            ensure!(seen.insert(token), "{name} must differ from the other tokens");
        }
        Ok(())
    }

    /// Checks an `Authorization: Bearer TOKEN` header.
    pub(crate) fn check(&self, header: Option<&str>, right: Right) -> Result<(), Denial> {
        if !self.has_token() {
            return Ok(());
        }
        let given = header.and_then(|header| header.strip_prefix("Bearer "));
        let given = given.ok_or_else(|| Denial::Unauthenticated(&MISSING_TOKEN))?;
        // Compares in constant time, so that timing does not reveal how much of a guess is correct.
        let [submits, works, reads] = [&self.submit, &self.worker, &self.read].map(|token| {
            token.as_ref().is_some_and(|token| given.as_bytes().ct_eq(token.as_bytes()).into())
        });
        let (is_allowed, reason) = match right {
            Right::Read => (submits || reads, "the worker token can only be used by workers"),
            Right::Submit => (submits, "this token does not allow changes; use TASKS_TOKEN"),
            Right::Work => (
                works || (submits && self.worker.is_none()),
                "this token is not valid for workers; check TASKS_WORKER_TOKEN",
            ),
        };
        match (is_allowed, submits || works || reads) {
            (true, _) => Ok(()),
            (false, true) => Err(Denial::Forbidden(reason)),
            (false, false) => Err(Denial::Unauthenticated(
                "this token is not valid for this master; check TASKS_TOKEN",
            )),
        }
    }

    /// Whether there is a token.
    pub(crate) fn has_token(&self) -> bool {
        self.submit.is_some()
    }
}

/// Returns the warning for a master that every local user can use.
pub(crate) fn warning(settings: &Environment) -> Option<&'static str> {
    let has_token = settings.get("TASKS_TOKEN").or(settings.get("TASKS_TOKEN_FILE")).is_some();
    let has_tls = settings.get("ENSEMBLE_TLS_DIR").is_some()
        && settings.get("ENSEMBLE_TLS_OPTIONAL") != Some("on");
    let is_for_owner = settings.get("ENSEMBLE_OTHER_USERS") != Some("on") && lists_connections();
    (!has_token && !has_tls && !is_for_owner).then_some(
        "Every local user of this machine can run commands as you; set TASKS_TOKEN to prevent it",
    )
}

/// The error for a request without a token, with the command that fetches the token.
static MISSING_TOKEN: LazyLock<String> = LazyLock::new(|| {
    let required = "this master requires the header `Authorization: Bearer $TASKS_TOKEN`, which \
                    `ensemble` sends if that variable is set";
    match advice::runtime() {
        Runtime::ByHand { .. } | Runtime::Supervisor { .. } => required.to_owned(),
        Runtime::Compose { project } => format!(
            "{required}; get it with `export TASKS_TOKEN=$(docker compose -p {project} cp \
             tasks-master:/secrets/token - | tar -xOf -)`"
        ),
        Runtime::Kubernetes => format!(
            "{required}; get it with `export TASKS_TOKEN=$(kubectl get secret tasks --output \
             'jsonpath={{.data.token}}' | base64 --decode)` in the master's namespace"
        ),
    }
});

/// Returns the messages that `ensemble up` prints after it has started a role with these settings.
pub fn warnings(role: &str, settings: &Environment) -> Vec<&'static str> {
    if role != "task-master" {
        return Vec::new();
    }
    let uses_other_port =
        settings.get("TASKS_ADDRESS").is_some_and(|address| !address.ends_with(LEGACY_PORT));
    let hint = uses_other_port.then_some(
        "A legacy Go worker connects to port 50051, so to use one, run `ensemble down` and then \
         `ensemble role task-master`",
    );
    warning(settings).into_iter().chain(hint).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_is_always_checked_and_is_required_beyond_loopback() {
        let access = |token: Option<&str>, address: &str| {
            let access = Access { submit: token.map(str::to_owned), ..Access::default() };
            access.validate(&[address.parse().unwrap()]).map(|()| access)
        };
        assert!(access(None, "10.0.0.1:1").is_err());
        assert!(access(Some("short"), "10.0.0.1:1").is_err());
        assert!(access(None, "127.0.0.1:1").unwrap().check(None, Right::Submit).is_ok());
        for address in ["10.0.0.1:1", "[::1]:1"] {
            let access = access(Some("12345678"), address).unwrap();
            assert!(access.check(Some("Bearer 12345678"), Right::Work).is_ok());
            for wrong in [None, Some("12345678"), Some("Bearer 12345679"), Some("Bearer 1")] {
                assert!(access.check(wrong, Right::Read).is_err(), "{wrong:?}");
            }
        }
    }

    #[test]
    fn each_token_has_only_its_own_rights() {
        let [submit, worker, read] = ["s", "w", "r"].map(|token| Some(token.to_owned()));
        assert!(Access { read: read.clone(), ..Access::default() }.validate(&[]).is_err());
        let access = Access { submit, worker, read };
        for (token, expected) in
            [("s", [true, true, false]), ("w", [false, false, true]), ("r", [true, false, false])]
        {
            let allows = |right| access.check(Some(&format!("Bearer {token}")), right).is_ok();
            assert_eq!([Right::Read, Right::Submit, Right::Work].map(allows), expected, "{token}");
        }
    }

    #[test]
    fn token_file_is_generated_once_and_never_means_no_token() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("token");
        let source = TokenSource::File(file.clone());
        source.read().unwrap_err();
        let token = source.read_or_generate().unwrap().unwrap();
        generate(&file).unwrap();
        assert_eq!((token.len(), source.read().unwrap()), (32, Some(token)));
        std::fs::write(&file, "\n").unwrap();
        source.read_or_generate().unwrap_err();
    }
}
