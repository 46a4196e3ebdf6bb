//! `ensemble certs`: creates a certificate authority and a certificate for each service.

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Context as _, Result};

use crate::cluster::certificates::{
    ADMIN, Authority, CLIENT, DEFAULT_DAYS, StagedFiles, check_replaceable, create_directory,
    names_of,
};
use crate::context::Context;
use crate::terminal::wrap::print_line;

/// Create a certificate authority (CA) and a certificate for every service
///
/// Writes ca.crt and ca.key, plus one directory each for every service, for clients (`client`) and
/// for administrators (`admin`). Each directory holds tls.crt, tls.key and ca.crt, and can be used
/// as ENSEMBLE_TLS_DIR. Its name is the certificate's common name, which a service may use for
/// authorization. If a CA already exists, it is reused.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  ensemble certs && ensemble up --tls
  ensemble certs --out /etc/ensemble gateway.example.org 10.0.0.7
  ensemble certs --days 30          issue new certificates from the same CA")]
pub(crate) struct Arguments {
    /// Additional host names or IP addresses to include in the certificates
    #[arg(value_name = "HOST")]
    hosts: Vec<String>,
    /// The output directory [default: the one that `ensemble up --tls` reads]
    #[arg(long, value_name = "DIRECTORY")]
    out: Option<PathBuf>,
    /// How many days the certificates stay valid
    #[arg(long, default_value_t = DEFAULT_DAYS,
        value_parser = clap::value_parser!(u64).range(1..=3650))]
    days: u64,
    /// Replace the CA, which invalidates the certificates it has issued
    #[arg(long)]
    force: bool,
}

pub(crate) fn run(arguments: &Arguments, context: &Context) -> Result<ExitCode> {
    let topology = context.topology()?;
    let out = match &arguments.out {
        Some(out) => out.clone(),
        None => {
            let directory = context.directory()?;
            directory.create()?;
            directory.certs()
        }
    };
    create_directory(&out)?;
    let existed = out.join("ca.crt").exists() && !arguments.force;
    let existing = existed.then(|| Authority::read(&out)).transpose()?;
    let mut services: Vec<&str> = topology.role_services().collect();
    services.extend([CLIENT, ADMIN]);
    if !arguments.force {
        check_replaceable(&out, &services, existing.as_ref())?;
    }
    let mut files = StagedFiles::default();
    let authority = existing.map_or_else(|| Authority::create(&out, &mut files), Ok)?;
    for service in &services {
        let names = names_of(service, &topology, &arguments.hosts);
        let issued = authority.issue(&out.join(service), names, arguments.days, &mut files);
        issued.with_context(|| format!("cannot issue a certificate for {service}"))?;
    }
    files.commit()?;
    let count = services.len();
    let days = arguments.days;
    let out = out.display();
    let signer = if existed { "the existing authority" } else { "a new authority" };
    print_line(format!("{count} certificates for {days} days, signed by {signer}, in {out}"))?;
    let option =
        if arguments.out.is_some() { format!("--certs {out}") } else { "--tls".to_owned() };
    print_line(format!("use them with `ensemble up {option}`, and keep {out}/ca.key private"))?;
    Ok(ExitCode::SUCCESS)
}
