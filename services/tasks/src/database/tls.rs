//! Verifies PostgreSQL's certificate against `sslrootcert` alone, as libpq does.
//!
//! sqlx always trusts the machine's authorities too, so with `verify-ca` anyone who has a public
//! certificate could pose as the database. The master therefore speaks TLS itself, and sqlx reaches
//! it through a socket in a private directory.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context as _, ensure};
use chassis::Environment;
use chassis::platform::local_socket::{self, Accept as _, Stream};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{self, WebPkiSupportedAlgorithms};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::{ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme};
use sqlx::ConnectOptions as _;
use sqlx::any::AnyConnectOptions;
use sqlx::postgres::{PgConnectOptions, PgSslMode};
use tokio::io::{self, AsyncReadExt as _, AsyncWriteExt as _};
use tokio::task::JoinSet;
use tokio_rustls::TlsConnector;

/// The message with which a client asks PostgreSQL for TLS: its length and its code.
const SSL_REQUEST: [u8; 8] = [0, 0, 0, 8, 4, 210, 22, 47];

/// Adds the root certificate that libpq uses if a URL names none.
pub(crate) fn with_default_root(location: &str, environment: &Environment) -> String {
    let home = environment.get("HOME").map(|home| Path::new(home).join(".postgresql/root.crt"));
    let root =
        environment.get("PGSSLROOTCERT").map(PathBuf::from).or(home.filter(|it| it.exists()));
    match (location.parse::<AnyConnectOptions>(), root) {
        (Ok(AnyConnectOptions { database_url: mut url, .. }), Some(root))
            if url.scheme().starts_with("postgres") && !location.contains("sslrootcert=") =>
        {
            url.query_pairs_mut().append_pair("sslrootcert", &root.to_string_lossy());
            url.into()
        }
        (_, _) => location.to_owned(),
    }
}

/// Starts the relay if the server is to be verified, and points the options at it. It runs until
/// the result is dropped.
pub(super) fn relay(options: &mut AnyConnectOptions) -> anyhow::Result<JoinSet<()>> {
    let mut relay = JoinSet::new();
    let url = &mut options.database_url;
    let parameters: BTreeMap<_, _> = url.query_pairs().into_owned().collect();
    if !parameters.contains_key("sslrootcert") || !local_socket::IS_UNIX_SOCKET {
        return Ok(relay);
    }
    let server = PgConnectOptions::from_url(url)?;
    let checks_name = matches!(server.get_ssl_mode(), PgSslMode::VerifyFull);
    let verifies =
        checks_name || matches!(server.get_ssl_mode(), PgSslMode::Require | PgSslMode::VerifyCa);
    if !verifies || server.get_socket().is_some() || server.get_host().starts_with('/') {
        return Ok(relay);
    }
    // Our images have no /tmp.
    let directory = tempfile::tempdir().or_else(|_| tempfile::tempdir_in("/dev/shm"));
    let directory = directory.context("cannot create a temporary directory")?;
    let private = directory.path().join("tls");
    let listener = local_socket::listen(&private).context("cannot create a temporary socket")?;
    let socket = private.join(format!(".s.PGSQL.{}", server.get_port()));
    fs::rename(private.join(local_socket::FILE), socket)?;
    let host = private.to_string_lossy();
    url.query_pairs_mut().append_pair("host", &host).append_pair("sslmode", "disable");
    let upstream = Arc::new(Upstream { server, parameters, checks_name });
    relay.spawn(async move {
        let _directory = directory;
        loop {
            match listener.accept().await {
                Ok(local) => drop(tokio::spawn(upstream.clone().serve(local))),
                Err(_) => tokio::time::sleep(super::RETRY_INTERVAL).await,
            }
        }
    });
    Ok(relay)
}

struct Upstream {
    server: PgConnectOptions,
    parameters: BTreeMap<String, String>,
    checks_name: bool,
}

impl Upstream {
    /// Reports a failure to sqlx as the server would, so that its cause reaches the log.
    async fn serve(self: Arc<Self>, mut local: Stream) -> io::Result<()> {
        let Err(error) = self.forward(&mut local).await else { return Ok(()) };
        let fields = format!("SFATAL\0C08006\0M{error:#}\0\0");
        let length = (fields.len() as u32 + 4).to_be_bytes();
        local.write_all(&[b"E", &length[..], fields.as_bytes()].concat()).await?;
        io::copy(&mut local, &mut io::sink()).await.map(drop)
    }

    async fn forward(&self, local: &mut Stream) -> anyhow::Result<()> {
        let host = self.server.get_host();
        let name = ServerName::try_from(host.trim_matches(['[', ']']).to_owned())?;
        let connector = TlsConnector::from(Arc::new(self.config()?));
        let connecting = async {
            let address = format!("{host}:{}", self.server.get_port());
            let mut stream = chassis::client::channel::connect_tcp(&address).await?;
            stream.write_all(&SSL_REQUEST).await?;
            ensure!(stream.read_u8().await? == b'S', "the server does not support TLS");
            Ok(connector.connect(name, stream).await?)
        };
        let mut remote = tokio::time::timeout(super::CONNECT_TIMEOUT, connecting).await??;
        // sqlx notices by itself when the connection breaks.
        let _ = io::copy_bidirectional(local, &mut remote).await;
        Ok(())
    }

    /// Reads the files for each connection, because they may have been renewed.
    fn config(&self) -> anyhow::Result<ClientConfig> {
        let certificates = |path: &String| {
            let read = CertificateDer::pem_file_iter(path).and_then(Iterator::collect);
            read.with_context(|| format!("cannot read certificates from {path}"))
        };
        let mut roots = RootCertStore::empty();
        let trusted: Vec<_> = certificates(&self.parameters["sslrootcert"])?;
        roots.add_parsable_certificates(trusted.clone());
        let algorithms = crypto::ring::default_provider().signature_verification_algorithms;
        let verifier =
            Arc::new(Verifier { roots, trusted, algorithms, checks_name: self.checks_name });
        let config = ClientConfig::builder().dangerous().with_custom_certificate_verifier(verifier);
        let own = self.parameters.get("sslcert").zip(self.parameters.get("sslkey"));
        let Some((chain, path)) = own else { return Ok(config.with_no_client_auth()) };
        let key = PrivateKeyDer::from_pem_file(path);
        let key = key.with_context(|| format!("cannot read a key from {path}"))?;
        Ok(config.with_client_auth_cert(certificates(chain)?, key)?)
    }
}

/// The usual checks, of which `verify-ca` leaves out the name.
#[derive(Debug)]
struct Verifier {
    roots: RootCertStore,
    /// The same certificates. A self-signed server presents one of them as its own.
    trusted: Vec<CertificateDer<'static>>,
    algorithms: WebPkiSupportedAlgorithms,
    checks_name: bool,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let parsed = certificate.try_into()?;
        let all = self.algorithms.all;
        if !self.trusted.contains(certificate) {
            verify_server_cert_signed_by_trust_anchor(&parsed, &self.roots, chain, now, all)?;
        }
        if self.checks_name {
            verify_server_name(&parsed, name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        crypto::verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        crypto::verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
