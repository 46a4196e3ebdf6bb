//! Mutual TLS with certificates from a directory. Changed files are reloaded.

use std::collections::BTreeSet;
use std::fmt::{self, Debug};
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, RwLock};
use std::time::{Duration, SystemTime};
use std::{fs, io};

use anyhow::{Context as _, bail, ensure};
use rustls::client::verify_server_name;
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use tracing::{error, info};

const RELOAD_INTERVAL: Duration = Duration::from_secs(2);

/// The certificate and key of a process, and the shared certificate authority. Clones share them.
#[derive(Clone)]
pub struct Tls {
    directory: PathBuf,
    /// Whether to fall back to clear text with processes that do not support TLS.
    pub(crate) optional: bool,
    configs: Arc<RwLock<Configs>>,
    /// The host names by which other processes reach this one.
    names: Arc<RwLock<BTreeSet<String>>>,
    /// Modification times of the files that were read first.
    modified_at: [Option<SystemTime>; 3],
}

#[derive(Clone)]
struct Configs {
    certificate: CertificateDer<'static>,
    server: Arc<ServerConfig>,
    /// Also accepts clients without a certificate.
    without_certificate: Arc<ServerConfig>,
    client: Arc<ClientConfig>,
}

impl Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tls").field("directory", &self.directory).finish_non_exhaustive()
    }
}

impl Tls {
    /// Reads `tls.crt`, `tls.key` and `ca.crt` from a directory.
    ///
    /// # Errors
    ///
    /// A file is missing, empty or malformed.
    pub fn read(directory: &Path) -> anyhow::Result<Self> {
        let modified_at = modified(directory);
        let configs = read_configs(directory)?;
        let configs = Arc::new(RwLock::new(configs));
        let names = Arc::default();
        Ok(Self { directory: directory.into(), optional: false, configs, names, modified_at })
    }

    /// Records that other processes reach this one by this host name or IP address.
    pub(crate) fn require_name(&self, host: &str) {
        let host = host.trim().trim_matches(['[', ']']);
        if !host.is_empty() && !host.parse().is_ok_and(|ip: IpAddr| ip.is_unspecified()) {
            self.names.write().expect("not poisoned").insert(host.to_owned());
        }
    }

    /// Checks that the current certificate has all [required names](Self::require_name).
    pub(crate) fn check_names(&self) -> anyhow::Result<()> {
        self.check_names_of(&self.configs.read().expect("not poisoned"))
    }

    fn check_names_of(&self, configs: &Configs) -> anyhow::Result<()> {
        let certificate = ParsedCertificate::try_from(&configs.certificate)?;
        let has_name = |name: &str| {
            ServerName::try_from(name)
                .is_ok_and(|server| verify_server_name(&certificate, &server).is_ok())
        };
        let names = self.names.read().expect("not poisoned");
        let missing: Vec<_> =
            names.iter().map(String::as_str).filter(|name| !has_name(name)).collect();
        ensure!(
            missing.is_empty(),
            "{} is not valid for {}, so other processes would reject this one; add `{}` to the \
             arguments of `ensemble certs` (or to the dnsNames of the cert-manager Certificate), \
             and replace the files or their Secret",
            self.directory.join("tls.crt").display(),
            missing.join(" and "),
            missing.join(" ")
        );
        Ok(())
    }

    /// Returns the current configuration for incoming connections.
    pub(crate) fn server(&self) -> Arc<ServerConfig> {
        self.configs.read().expect("not poisoned").server.clone()
    }

    /// Returns the current configuration for a port that any client may use, such as a browser. A
    /// client certificate is optional, but must be valid.
    pub fn public_server(&self) -> Arc<ServerConfig> {
        self.configs.read().expect("not poisoned").without_certificate.clone()
    }

    /// Returns the current configuration for outgoing connections.
    pub fn client(&self) -> Arc<ClientConfig> {
        self.configs.read().expect("not poisoned").client.clone()
    }

    /// Reloads the files whenever one of them changes. If that fails, the old certificates remain
    /// in use. Open connections are not affected.
    pub(crate) async fn reload_on_change(self) {
        let mut seen = self.modified_at;
        let mut interval = tokio::time::interval(RELOAD_INTERVAL);
        loop {
            interval.tick().await;
            let found = modified(&self.directory);
            if found == seen {
                continue;
            }
            let configs = read_configs(&self.directory);
            match configs.and_then(|configs| self.check_names_of(&configs).map(|()| configs)) {
                Ok(configs) => {
                    *self.configs.write().expect("not poisoned") = configs;
                    seen = found;
                    info!(directory = %self.directory.display(), "certificates reloaded");
                }
                // The files may be half written, so the next tick tries again.
                Err(reason) => {
                    error!(
                        reason = format!("{reason:#}"),
                        "cannot reload certificates; the old ones remain in use"
                    );
                }
            }
        }
    }
}

fn modified(directory: &Path) -> [Option<SystemTime>; 3] {
    let time = |name| fs::metadata(directory.join(name)).and_then(|data| data.modified()).ok();
    ["tls.crt", "tls.key", "ca.crt"].map(time)
}

fn read_configs(directory: &Path) -> anyhow::Result<Configs> {
    // This fails only if the same provider is already installed.
    let _ = rustls::crypto::ring::default_provider().install_default();
    let chain = certificates(&directory.join("tls.crt"))?;
    let certificate = chain[0].clone();
    let path = directory.join("tls.key");
    let pem = read(&path)?;
    let key = PrivateKeyDer::from_pem_slice(&pem)
        .map_err(|error| anyhow::anyhow!("{} is not a private key: {error}", path.display()))?;
    let mut roots = RootCertStore::empty();
    for authority in certificates(&directory.join("ca.crt"))? {
        let path = directory.join("ca.crt");
        roots
            .add(authority)
            .with_context(|| format!("{} is not a valid CA certificate", path.display()))?;
    }
    let roots = Arc::new(roots);
    let verified = WebPkiClientVerifier::builder(roots.clone());
    let optional = verified.clone().allow_unauthenticated();
    let [verified, optional] = [verified.build(), optional.build()].map(|verifier| {
        verifier.with_context(|| {
            format!("ca.crt in {} contains no usable CA certificate", directory.display())
        })
    });
    let mismatch = || format!("tls.key does not belong to tls.crt in {}", directory.display());
    let server = |verifier| -> anyhow::Result<Arc<ServerConfig>> {
        let mut server = ServerConfig::builder()
            .with_client_cert_verifier(verifier)
            .with_single_cert(chain.clone(), key.clone_key())
            .with_context(mismatch)?;
        server.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        Ok(Arc::new(server))
    };
    let without_certificate = server(optional?)?;
    let server = server(verified?)?;
    let mut client = ClientConfig::builder()
        .with_root_certificates(roots)
        .with_client_auth_cert(chain, key)
        .with_context(mismatch)?;
    client.alpn_protocols = vec![b"h2".to_vec()];
    Ok(Configs { certificate, server, without_certificate, client: Arc::new(client) })
}

fn read(path: &Path) -> anyhow::Result<Vec<u8>> {
    input::read_file(path).map(String::into_bytes).map_err(|error| {
        let remedy = if error.kind() == io::ErrorKind::NotFound {
            "; `ensemble certs` creates it"
        } else {
            ""
        };
        anyhow::anyhow!("{error}{remedy}")
    })
}

fn certificates(path: &Path) -> anyhow::Result<Vec<CertificateDer<'static>>> {
    let pem = read(path)?;
    let certificates = CertificateDer::pem_slice_iter(&pem)
        .collect::<Result<Vec<_>, _>>()
        .map_err(|error| anyhow::anyhow!("{} is not valid PEM: {error}", path.display()))?;
    if certificates.is_empty() {
        bail!("{} contains no certificate", path.display());
    }
    Ok(certificates)
}
