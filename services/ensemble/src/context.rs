//! What every command starts from: the cluster that the user selected, and the environment.

use std::path::{Path, PathBuf, absolute};

use anyhow::{Context as _, Result, ensure};
use chassis::Environment;
use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use command::is_of_system;

use crate::cluster::targets::ALL;
use crate::compose::dotenv;
use crate::compose::topology::Topology;
use crate::supervisor::directory::{self, StateDirectory};
use crate::supervisor::state::{Files, SystemConfig};
use crate::terminal::notify;
use crate::terminal::palette::Palette;

// Not a doc comment, which clap would show as the help.
// The options that select a cluster and its files. They may also follow a command.
#[derive(Debug, Default, Args)]
pub(crate) struct ClusterOptions {
    /// Use the cluster with this name instead of your default cluster [default: $ENSEMBLE_NAME]
    #[arg(long = "name", value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    pub(crate) cluster_name: Option<String>,
    /// Read the topology from this Docker Compose file [default: the built-in topology]
    #[arg(long = "file", short = 'f', value_name = "FILE")]
    pub(crate) compose_file: Option<PathBuf>,
    /// Read settings from a file of NAME=value lines; the environment takes precedence
    #[arg(long, value_name = "FILE")]
    pub(crate) env_file: Option<PathBuf>,
}

/// The options and settings that all commands share.
#[derive(Clone)]
pub(crate) struct Context {
    pub(crate) files: Files,
    /// The process environment, plus the variables from `--env-file` and the name from `--name`.
    pub(crate) environment: Environment,
    pub(crate) palette: Palette,
}

impl Context {
    /// If `is_for_cluster` is set, the files default to the ones the cluster was started with.
    pub(crate) fn new(options: ClusterOptions, is_for_cluster: bool) -> Result<Self> {
        let mut environment = Environment::of_process();
        if let Some(name) = options.cluster_name {
            environment.set(directory::NAME, name);
        }
        let mut files = Files {
            compose: options.compose_file.map(absolute).transpose().context("--file")?,
            variables: options.env_file.map(absolute).transpose().context("--env-file")?,
            config: None,
        };
        if let Some(file) = &files.variables {
            read_variables(file, &mut environment)?;
        }
        // Errors are ignored here, because the commands that need the cluster report them later.
        let running = || StateDirectory::of_user(&environment).ok()?.running().ok()?;
        if let Some(state) = is_for_cluster.then(running).flatten() {
            if files.compose.is_none() {
                files.compose = state.files.compose;
                files.config = state.files.config;
            }
            // A file that has been deleted since must not prevent `down`.
            if let (None, Some(file)) = (&files.variables, &state.files.variables)
                && let Err(error) = read_variables(file, &mut environment)
            {
                notify!("ignoring the cluster's --env-file: {error:#}");
            }
        }
        Ok(Self { files, palette: Palette::of_stdout(&environment), environment })
    }

    /// Returns a context in which `file`, if there is one, lists the processes of a system among
    /// `names`. No names stand for the default profiles.
    pub(crate) fn with_config(&self, file: Option<&Path>, names: &[String]) -> Result<Self> {
        let mut context = self.clone();
        let Some(file) = file else { return Ok(context) };
        ensure!(
            self.files.compose.is_none(),
            "--config cannot change the topology of --file; use only one of them"
        );
        let defaults = self.topology()?.default_profiles();
        let names = if names.is_empty() { &defaults } else { names };
        let is_selected = |system: &str| {
            names.iter().any(|name| name == ALL || name == "*" || is_of_system(name, system))
        };
        let selected = catalog::config_files().find(|(system, _)| is_selected(system));
        let (system, format) = selected.with_context(|| {
            let systems: Vec<_> = catalog::config_files().map(|(system, _)| system).collect();
            format!("--config applies only to {}; name it, or remove --config", systems.join(", "))
        })?;
        ensure!(
            self.environment.get(format.setting).is_none(),
            "{} would override --config; use only one of them",
            format.setting
        );
        let name = file.display().to_string();
        let text = read_config(file)?;
        for warning in (format.warnings)(&text) {
            notify!("warning: {name}: {warning}");
        }
        context.files.config = Some(SystemConfig { system: system.to_owned(), file: name, text });
        Ok(context)
    }

    /// Returns a context that has the `--config` file in the setting that the processes get it in.
    pub(crate) fn with_config_as_setting(&self) -> Self {
        let mut context = self.clone();
        if let Some(SystemConfig { system, text, .. }) = &self.files.config
            && let Some((_, format)) = catalog::config_files().find(|(name, _)| name == system)
        {
            context.environment.set(format.setting, text.clone());
        }
        context
    }

    pub(crate) fn directory(&self) -> Result<StateDirectory> {
        StateDirectory::of_user(&self.environment)
    }

    /// Returns the topology as written in its file.
    pub(crate) fn topology(&self) -> Result<Topology> {
        // Without a directory, the topology can still be printed.
        let directory =
            self.directory().map(|directory| directory.path().to_owned()).unwrap_or_default();
        let topology =
            Topology::load(self.files.compose.as_deref(), &directory, &self.environment)?;
        let Some(SystemConfig { system, file, text }) = &self.files.config else {
            return Ok(topology);
        };
        let format = catalog::config_files().find(|(name, _)| name == system);
        let (_, format) = format.with_context(|| format!("this build leaves out {system}"))?;
        topology.with_config(format, file, text)
    }

    /// Returns an environment that makes another `ensemble` process use the same cluster.
    pub(crate) fn environment_for_commands(&self) -> Environment {
        let mut environment = self.environment.clone();
        if let Ok(directory) = self.directory() {
            directory.select_in(&mut environment);
        }
        environment
    }

    /// Returns a hint about the user's other clusters, if any of them is running.
    pub(crate) fn other_clusters(&self) -> Option<String> {
        let names = self.directory().ok()?.others_running();
        let options: Vec<_> = names.iter().map(|name| format!("`--name {name}`")).collect();
        (!options.is_empty()).then(|| format!("for another cluster, add {}", options.join(" or ")))
    }

    pub(crate) fn nothing_runs_message(&self) -> String {
        let message = "the cluster is not running; start it with `ensemble up`";
        let message = self
            .directory()
            .map_or(message.to_owned(), |directory| directory.address_commands(message));
        self.other_clusters().map_or(message.clone(), |others| format!("{message}; {others}"))
    }
}

fn read_config(file: &Path) -> Result<String> {
    // With --detach, the supervisor reads the file too, and would find a pipe empty.
    ensure!(
        file.is_file() || !file.exists(),
        "--config needs a regular file, but got {}",
        file.display()
    );
    Ok(input::read_file(file)?)
}

/// Adds the variables in a file that are not set yet.
fn read_variables(file: &Path, environment: &mut Environment) -> Result<()> {
    let name = file.display();
    let text = input::read_file(file)?;
    let variables = dotenv::parse(&text, |name| environment.get(name).map(str::to_owned));
    for (variable, value) in variables.with_context(|| name.to_string())? {
        if environment.get(&variable).is_none() && !value.is_empty() {
            environment.set(&variable, value);
        }
    }
    Ok(())
}
