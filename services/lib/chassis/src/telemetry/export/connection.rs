//! Connections to the user's collector, for gRPC and for OTLP/HTTP, in clear text or with TLS.
//!
//! A collector is outside the cluster, so it never sees the cluster's own certificates.

use std::sync::{Arc, Mutex};
use std::time::Duration;
use std::{fs, io};

use anyhow::{Context as _, bail, ensure};
use axum::body::Bytes;
use http::header::{HOST, RETRY_AFTER};
use http::uri::{Authority, PathAndQuery};
use http::{Request, Response};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::rt::TokioIo;
use opentelemetry_http::HttpError;
use rustls::{ClientConfig, RootCertStore};
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use tokio::runtime::Handle;
use tokio_rustls::TlsConnector;
use tonic::transport::{Channel, Endpoint};

use super::settings::{Certificates, Collector};
use crate::client::channel::{Stream, connect_tcp};

/// The maximum size of a collector's HTTP response, in bytes.
const RESPONSE_LIMIT: usize = 64 << 10;

type Io = TokioIo<Box<dyn Stream>>;

impl Certificates {
    fn client_config(&self) -> anyhow::Result<ClientConfig> {
        let mut roots = RootCertStore::empty();
        if let Some(authorities) = &self.authorities {
            let authorities = read_chain(authorities).context("OTEL_EXPORTER_OTLP_CERTIFICATE")?;
            roots.add_parsable_certificates(authorities);
        } else {
            roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
            // Our images have no certificate store.
            roots.extend(webpki_roots::TLS_SERVER_ROOTS.iter().cloned());
        }
        let config = ClientConfig::builder().with_root_certificates(roots);
        match (&self.client_certificate, &self.client_key) {
            (None, None) => Ok(config.with_no_client_auth()),
            (Some(chain), Some(key)) => {
                let chain = read_chain(chain).context("OTEL_EXPORTER_OTLP_CLIENT_CERTIFICATE")?;
                let key = read_pem(key).and_then(|pem| Ok(PrivateKeyDer::from_pem_slice(&pem)?));
                let config = key.and_then(|key| Ok(config.with_client_auth_cert(chain, key)?));
                config.context("OTEL_EXPORTER_OTLP_CLIENT_KEY")
            }
            (Some(_), None) | (None, Some(_)) => bail!(
                "set both OTEL_EXPORTER_OTLP_CLIENT_CERTIFICATE and OTEL_EXPORTER_OTLP_CLIENT_KEY"
            ),
        }
    }
}

fn read_pem(setting: &str) -> anyhow::Result<Vec<u8>> {
    if setting.contains("-----BEGIN") {
        return Ok(setting.into());
    }
    // The error must not quote the setting, which may be a key in another encoding.
    fs::read(setting).context("the value is neither PEM text nor the path of a readable file")
}

fn read_chain(setting: &str) -> anyhow::Result<Vec<CertificateDer<'static>>> {
    let chain: Vec<_> =
        CertificateDer::pem_slice_iter(&read_pem(setting)?).collect::<Result<_, _>>()?;
    ensure!(!chain.is_empty(), "the PEM data contains no certificate");
    Ok(chain)
}

async fn connect(collector: Arc<Collector>) -> anyhow::Result<Io> {
    let uses_tls = collector.url.scheme_str() == Some("https");
    let host = collector.url.host().unwrap_or_default();
    let port = collector.url.port_u16().unwrap_or(if uses_tls { 443 } else { 80 });
    let stream = connect_tcp(&format!("{host}:{port}")).await?;
    stream.set_nodelay(true)?;
    if !uses_tls {
        return Ok(TokioIo::new(Box::new(stream)));
    }
    // Each connection reads the files again, so that renewed certificates take effect.
    let certificates = collector.certificates.clone();
    let mut config = tokio::task::spawn_blocking(move || certificates.client_config()).await??;
    config.alpn_protocols = vec![if collector.is_http { "http/1.1" } else { "h2" }.into()];
    let name = ServerName::try_from(host.trim_matches(['[', ']']).to_owned())?;
    let stream = TlsConnector::from(Arc::new(config)).connect(name, stream).await?;
    Ok(TokioIo::new(Box::new(stream)))
}

/// Returns a gRPC channel that connects when it is first used, and reconnects when necessary.
pub(super) fn grpc_channel(collector: Arc<Collector>) -> Channel {
    // The connector ignores this address. Requests carry the origin instead.
    let endpoint = Endpoint::from_static("http://collector").origin(collector.url.clone());
    let endpoint = endpoint.connect_timeout(collector.timeout).timeout(collector.timeout);
    endpoint.connect_with_connector_lazy(tower::service_fn(move |_| {
        let connecting = connect(collector.clone());
        async { connecting.await.map_err(|error| io::Error::other(format!("{error:#}"))) }
    }))
}

/// An HTTP/1.1 client for one exporter, which sends one request at a time. Clones share the
/// connection.
#[derive(Clone, Debug)]
pub(super) struct HttpClient {
    collector: Arc<Collector>,
    /// Exporters run on threads of the SDK, which cannot do asynchronous I/O.
    runtime: Handle,
    idle: Arc<Mutex<Option<SendRequest<Full<Bytes>>>>>,
    /// See [`Self::temporary_failure`]. The exporter says only `network error`.
    failure: Arc<Mutex<Option<(String, Duration)>>>,
}

impl HttpClient {
    pub(super) fn new(collector: Arc<Collector>) -> Self {
        let runtime = Handle::current();
        Self { collector, runtime, idle: Arc::default(), failure: Arc::default() }
    }

    /// Returns why the last request failed, and its `Retry-After`, if OTLP allows a retry.
    pub(super) fn temporary_failure(&self) -> Option<(String, Duration)> {
        self.failure.lock().expect("not poisoned").clone()
    }

    async fn send(self, request: Request<Bytes>) -> anyhow::Result<Response<Bytes>> {
        let mut sender = self.sender().await?;
        let (mut head, body) = request.into_parts();
        let Collector { url, headers, .. } = &*self.collector;
        // HTTP/1.1 has only the path in the request line.
        head.uri = url.path_and_query().map_or("/", PathAndQuery::as_str).parse()?;
        head.headers.insert(HOST, url.authority().map_or("", Authority::as_str).parse()?);
        head.headers.extend(headers.clone());
        let response = sender.send_request(Request::from_parts(head, Full::new(body))).await?;
        let (head, body) = response.into_parts();
        let body = Limited::new(body, RESPONSE_LIMIT).collect().await;
        let body = body.map_err(anyhow::Error::from_boxed)?.to_bytes();
        *self.idle.lock().expect("not poisoned") = Some(sender);
        Ok(Response::from_parts(head, body))
    }

    /// Returns the previous connection if it is still open, or else a new one.
    async fn sender(&self) -> anyhow::Result<SendRequest<Full<Bytes>>> {
        let idle = self.idle.lock().expect("not poisoned").take();
        if let Some(mut sender) = idle
            && sender.ready().await.is_ok()
        {
            return Ok(sender);
        }
        let (sender, connection) = http1::handshake(connect(self.collector.clone()).await?).await?;
        tokio::spawn(connection);
        Ok(sender)
    }
}

#[tonic::async_trait]
impl opentelemetry_http::HttpClient for HttpClient {
    async fn send_bytes(&self, request: Request<Bytes>) -> Result<Response<Bytes>, HttpError> {
        let timeout = self.collector.timeout;
        let sending = self.clone().send(request);
        let result = self.runtime.spawn(async move {
            let result = tokio::time::timeout(timeout, sending).await;
            result.with_context(|| format!("the collector did not respond within {timeout:?}"))?
        });
        let result = result.await?;
        let failure = match result.as_ref().map(Response::status) {
            Ok(status) => matches!(status.as_u16(), 429 | 502..=504).then(|| status.to_string()),
            Err(error) => Some(format!("{error:#}")),
        };
        let header = result.as_ref().ok().and_then(|response| response.headers().get(RETRY_AFTER));
        let seconds = header.and_then(|value| value.to_str().ok()?.parse().ok());
        let retry_after = Duration::from_secs(seconds.unwrap_or(0));
        *self.failure.lock().expect("not poisoned") = failure.map(|reason| (reason, retry_after));
        Ok(result?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_does_not_quote_a_key_in_another_encoding() {
        let error = format!("{:#}", read_pem("LS0tLS1CRUdJTiBQUklWQVRF").unwrap_err());
        assert!(!error.contains("LS0t"), "{error}");
    }
}
