//! Issues certificates for mutual TLS from the cluster's own certificate authority.

use std::collections::BTreeSet;
use std::fs::{self, OpenOptions};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use anyhow::{Context as _, Result, bail, ensure};
use chassis::disk::sync_directory;
use chassis::platform::{OpenOptionsExt as _, replace_file};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose,
};
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject;

use crate::compose::plan::Plan;
use crate::compose::topology::Topology;

/// The name of the certificate for clients.
pub(crate) const CLIENT: &str = "client";
/// The name of the admin certificate, which is also allowed to change a cluster's membership.
pub(crate) const ADMIN: &str = "admin";

/// The issuer name in every certificate.
const AUTHORITY: &str = "Ensemble authority";
const AUTHORITY_DAYS: u64 = 3650;
pub(crate) const DEFAULT_DAYS: u64 = 825;
/// Allows for a machine whose clock is behind.
const CLOCK_TOLERANCE: Duration = Duration::from_secs(3600);
const DAY: Duration = Duration::from_secs(24 * 3600);

/// Issues any missing service certificates, if the directory contains the CA's key. Nodes that were
/// added by scaling up did not exist when `ensemble certs` ran.
pub(crate) fn issue_missing(directory: &Path, topology: &Topology, plan: &Plan) -> Result<()> {
    let services = plan.units.iter().map(|unit| &unit.service);
    for service in services.filter(|service| !directory.join(service).exists()) {
        // The preflight checks will report the missing certificate.
        let Ok(authority) = Authority::read(directory) else { break };
        let names = names_of(service, topology, &[]);
        let mut files = StagedFiles::default();
        let issued = authority.issue(&directory.join(service), names, DEFAULT_DAYS, &mut files);
        issued
            .and_then(|()| files.commit())
            .with_context(|| format!("cannot issue a certificate for {service}"))?;
    }
    Ok(())
}

/// Returns the names and addresses in the certificate of a service.
pub(crate) fn names_of(service: &str, topology: &Topology, hosts: &[String]) -> Vec<String> {
    let mut names = topology.names_of(service);
    names.extend(["localhost", "127.0.0.1", "::1"].map(str::to_owned));
    names.extend_from_slice(hosts);
    names.sort();
    names.dedup();
    names
}

/// Returns the certificate directory for commands, preferring the admin's over the client's.
pub(crate) fn for_commands(certs: &Path) -> PathBuf {
    let admin = certs.join(ADMIN);
    if admin.exists() { admin } else { certs.join(CLIENT) }
}

/// Fails if a key or a certificate that is not from this authority would be replaced.
pub(crate) fn check_replaceable(
    out: &Path,
    services: &[&str],
    authority: Option<&Authority>,
) -> Result<()> {
    let is_same_issuer = |directory: &PathBuf| {
        let issuer = fs::read_to_string(directory.join("ca.crt"));
        authority.is_some_and(|authority| issuer.is_ok_and(|pem| pem == authority.pem))
    };
    let directories =
        services.iter().map(|service| out.join(service)).filter(|path| !is_same_issuer(path));
    let files =
        directories.flat_map(|path| ["ca.crt", "tls.key", "tls.crt"].map(|name| path.join(name)));
    // A first run that was killed between two renames has left a key that nothing depends on.
    let was_interrupted = staged_path(&out.join("ca.crt")).exists();
    let mut files =
        files.chain((authority.is_none() && !was_interrupted).then(|| out.join("ca.key")));
    match files.find(|file| fs::symlink_metadata(file).is_ok()) {
        Some(file) => bail!(
            "{} exists and belongs to another authority; choose another directory with \
             --out, or replace it with --force",
            file.display()
        ),
        None => Ok(()),
    }
}

pub(crate) struct Authority {
    pem: String,
    issuer: Issuer<'static, KeyPair>,
}

impl Authority {
    /// Creates a new authority and stages its files.
    pub(crate) fn create(out: &Path, files: &mut StagedFiles) -> Result<Self> {
        let key = KeyPair::generate()?;
        let mut params = authority_params()?;
        set_validity(&mut params, AUTHORITY_DAYS);
        let pem = params.self_signed(&key)?.pem();
        files.add(&out.join("ca.key"), &key.serialize_pem(), PRIVATE)?;
        files.add(&out.join("ca.crt"), &pem, PUBLIC)?;
        Ok(Self { pem, issuer: Issuer::new(params, key) })
    }

    pub(crate) fn read(out: &Path) -> Result<Self> {
        let read = |name: &str| input::read_file(out.join(name));
        let pem = read("ca.crt")?;
        let key = read("ca.key")?;
        let key = KeyPair::from_pem(&key).with_context(|| format!("{}/ca.key", out.display()))?;
        let der = CertificateDer::from_pem_slice(pem.as_bytes())
            .with_context(|| format!("{}/ca.crt", out.display()))?;
        // The name must match because certificates contain the name of their issuer.
        let remedy = "choose another directory with --out, or replace it with --force";
        let contains = |part: &[u8]| der.windows(part.len()).any(|window| window == part);
        let file = out.join("ca.crt");
        let file = file.display();
        ensure!(contains(AUTHORITY.as_bytes()), "{file} was not created by ensemble; {remedy}");
        ensure!(contains(key.public_key_raw()), "ca.key does not belong to {file}; {remedy}");
        Ok(Self { pem, issuer: Issuer::new(authority_params()?, key) })
    }

    pub(crate) fn issue(
        &self,
        directory: &Path,
        names: Vec<String>,
        days: u64,
        files: &mut StagedFiles,
    ) -> Result<()> {
        let key = KeyPair::generate()?;
        let mut params = CertificateParams::new(names)?;
        let name =
            directory.file_name().map_or_else(String::new, |name| name.display().to_string());
        params.distinguished_name = distinguished_name(&name);
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        // Services are both servers and clients of each other.
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        params.use_authority_key_identifier_extension = true;
        set_validity(&mut params, days);
        let pem = params.signed_by(&key, &self.issuer)?.pem();
        create_directory(directory)?;
        files.add(&directory.join("ca.crt"), &self.pem, PUBLIC)?;
        files.add(&directory.join("tls.key"), &key.serialize_pem(), PRIVATE)?;
        files.add(&directory.join("tls.crt"), &pem, PUBLIC)
    }
}

fn authority_params() -> Result<CertificateParams> {
    let mut params = CertificateParams::new([])?;
    params.distinguished_name = distinguished_name(AUTHORITY);
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    Ok(params)
}

fn distinguished_name(name: &str) -> DistinguishedName {
    let mut distinguished = DistinguishedName::new();
    distinguished.push(DnType::CommonName, name);
    distinguished
}

fn set_validity(params: &mut CertificateParams, days: u64) {
    let now = SystemTime::now();
    params.not_before = (now - CLOCK_TOLERANCE).into();
    params.not_after = (now + DAY * u32::try_from(days).unwrap_or(u32::MAX)).into();
}

pub(crate) fn create_directory(path: &Path) -> Result<()> {
    chassis::trust::create_directory(path, 0o755)
        .with_context(|| format!("cannot write to {}", path.display()))
}

/// The mode of a file that everyone may read.
const PUBLIC: u32 = 0o644;
const PRIVATE: u32 = 0o600;

/// New files under temporary names. No old file is replaced until all new ones are on disk, so an
/// invalid name or a full disk leaves the old certificates usable.
#[derive(Default)]
pub(crate) struct StagedFiles(Vec<PathBuf>);

impl StagedFiles {
    fn add(&mut self, path: &Path, text: &str, mode: u32) -> Result<()> {
        self.0.push(path.to_owned());
        let staged = staged_path(path);
        let write = || {
            // A file from an interrupted run may have other permissions.
            let _ = fs::remove_file(&staged);
            let mut file =
                OpenOptions::new().create_new(true).write(true).mode(mode).open(&staged)?;
            file.write_all(text.as_bytes())?;
            file.sync_all()
        };
        write().with_context(|| format!("cannot write {}", path.display()))
    }

    pub(crate) fn commit(self) -> Result<()> {
        let failed =
            |path: &Path| format!("cannot update {}; run this command again", path.display());
        // Don't sync between the renames: until they finish, a key may not match its certificate.
        for path in &self.0 {
            replace_file(&staged_path(path), path).with_context(|| failed(path))?;
        }
        let directories: BTreeSet<_> = self.0.iter().filter_map(|path| path.parent()).collect();
        for path in directories {
            sync_directory(path).with_context(|| failed(path))?;
        }
        Ok(())
    }
}

impl Drop for StagedFiles {
    fn drop(&mut self) {
        for path in &self.0 {
            let _ = fs::remove_file(staged_path(path));
        }
    }
}

fn staged_path(path: &Path) -> PathBuf {
    path.with_added_extension("new")
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    fn create_authority(out: &Path) -> Authority {
        let mut files = StagedFiles::default();
        let authority = Authority::create(out, &mut files).expect("created");
        files.commit().expect("renamed");
        authority
    }

    #[test]
    fn failed_replacement_keeps_the_old_authority() {
        let out = tempfile::tempdir().expect("a directory");
        let old = create_authority(out.path());
        let mut files = StagedFiles::default();
        let new = Authority::create(out.path(), &mut files).expect("created");
        new.issue(&out.path().join("a"), vec!["bücher".to_owned()], 1, &mut files)
            .expect_err("not ASCII");
        drop(files);
        assert_eq!(Authority::read(out.path()).expect("read").pem, old.pem);
        assert_eq!(fs::read_dir(out.path()).expect("listed").count(), 2);
    }

    #[test]
    fn existing_authority_is_reused() {
        let out = tempfile::tempdir().expect("a directory");
        let authority = create_authority(out.path());
        let again = Authority::read(out.path()).expect("read");
        assert_eq!(authority.pem, again.pem);
        let directory = out.path().join("a");
        let mut files = StagedFiles::default();
        again
            .issue(&directory, vec!["a".to_owned(), "127.0.0.1".to_owned()], 1, &mut files)
            .expect("a leaf");
        files.commit().expect("renamed");
        assert_eq!(fs::read_to_string(directory.join("ca.crt")).expect("there"), authority.pem);
        let mode = |name: &str| {
            let metadata = fs::metadata(directory.join(name)).expect("there");
            metadata.permissions().mode() & 0o777
        };
        assert_eq!((mode("tls.key"), mode("tls.crt")), (0o600, 0o644));
    }

    #[test]
    fn key_of_another_authority_is_rejected() {
        let one = tempfile::tempdir().expect("a directory");
        let other = tempfile::tempdir().expect("a directory");
        create_authority(one.path());
        create_authority(other.path());
        fs::copy(other.path().join("ca.key"), one.path().join("ca.key")).expect("copied");
        let error = Authority::read(one.path()).err().expect("an error").to_string();
        assert!(error.starts_with("ca.key does not belong to "), "{error}");
    }

    #[test]
    fn foreign_authority_is_rejected() {
        let out = tempfile::tempdir().expect("a directory");
        let key = KeyPair::generate().expect("a key");
        let foreign = CertificateParams::new(["x".to_owned()]).expect("well formed");
        let pem = foreign.self_signed(&key).expect("signed").pem();
        fs::write(out.path().join("ca.crt"), pem).expect("written");
        fs::write(out.path().join("ca.key"), key.serialize_pem()).expect("written");
        let error = Authority::read(out.path()).err().expect("an error").to_string();
        assert!(error.contains("was not created by ensemble"), "{error}");
    }
}
