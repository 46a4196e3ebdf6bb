//! Part 2, TLS: the connection is encrypted, and the client authenticates the source by its
//! certificate.

use std::sync::Arc;

use anyhow::Context as _;
use chassis::clock::timeout;
pub use rustls::ClientConfig;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{self, WebPkiSupportedAlgorithms};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::{CertificateError, DigitallySignedStruct, ServerConfig, SignatureScheme};
use tokio::net::TcpStream;
use tokio_rustls::{TlsAcceptor, TlsConnector, client, server};

use crate::IO_TIMEOUT;

/// The name in the certificate, as in the original spec (`docs/origin.md`).
const NAME: &str = "localhost";

/// Creates a self-signed certificate, for a source without `ENSEMBLE_TLS_DIR`.
/// Returns the configuration of the server, and the certificate that clients must trust.
pub(crate) fn self_signed() -> anyhow::Result<(Arc<ServerConfig>, String)> {
    let generated = rcgen::generate_simple_self_signed([NAME.to_owned()])?;
    let key = PrivateKeyDer::Pkcs8(generated.signing_key.serialize_der().into());
    let chain = vec![generated.cert.der().clone()];
    let config = ServerConfig::builder().with_no_client_auth().with_single_cert(chain, key)?;
    Ok((Arc::new(config), generated.cert.pem()))
}

/// Like [`self_signed`], with PEM files, such as those from `openssl req -x509`.
pub(crate) fn from_files(
    certificate: &str,
    key: &str,
) -> anyhow::Result<(Arc<ServerConfig>, String)> {
    let pem = input::read_file(certificate)?;
    let chain = CertificateDer::pem_slice_iter(pem.as_bytes()).collect::<Result<_, _>>()?;
    let key = PrivateKeyDer::from_pem_slice(input::read_file(key)?.as_bytes())?;
    let config = ServerConfig::builder().with_no_client_auth().with_single_cert(chain, key)?;
    // Only the first certificate is published, because the file may contain the key too.
    const END: &str = "-----END CERTIFICATE-----";
    let first = pem.find("-----BEGIN CERTIFICATE-----").zip(pem.find(END));
    let first = first.and_then(|(start, end)| pem.get(start..end + END.len()));
    Ok((Arc::new(config), first.context("the file contains no certificate")?.to_owned()))
}

/// The server's side of the handshake.
pub(crate) async fn accept(
    stream: TcpStream,
    config: Arc<ServerConfig>,
) -> anyhow::Result<server::TlsStream<TcpStream>> {
    Ok(timeout(IO_TIMEOUT, TlsAcceptor::from(config).accept(stream)).await??)
}

/// The configuration of a client that trusts only this certificate.
///
/// # Errors
///
/// The certificate is not in the PEM format.
pub fn trusting(certificate: &[u8]) -> anyhow::Result<Arc<ClientConfig>> {
    let certificate = CertificateDer::from_pem_slice(certificate)
        .context("cannot find a certificate in PEM format")?;
    let algorithms = crypto::ring::default_provider().signature_verification_algorithms;
    let verifier = Arc::new(PinnedCertificate { certificate, algorithms });
    let config = ClientConfig::builder().dangerous().with_custom_certificate_verifier(verifier);
    Ok(Arc::new(config.with_no_client_auth()))
}

/// Accepts a server that has exactly this certificate and its key. The usual check would reject the
/// original spec's certificate, because `openssl req -x509` marks it as a CA certificate.
#[derive(Debug)]
struct PinnedCertificate {
    certificate: CertificateDer<'static>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for PinnedCertificate {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        if *certificate == self.certificate {
            Ok(ServerCertVerified::assertion())
        } else {
            Err(CertificateError::UnknownIssuer.into())
        }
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

/// The client's side of the handshake.
///
/// # Errors
///
/// The server is unreachable, or has another certificate.
pub(crate) async fn connect(
    address: &str,
    config: Arc<ClientConfig>,
) -> anyhow::Result<client::TlsStream<TcpStream>> {
    let name = ServerName::try_from(NAME)?;
    Ok(TlsConnector::from(config).connect(name, TcpStream::connect(address).await?).await?)
}
