//! Connections to the user's collector, for gRPC and for OTLP/HTTP, in clear text or with TLS.
//!
//! A collector is outside the cluster, so it never sees the cluster's own certificates.

use std::sync::{Arc, Mutex};
use std::{fs, io};

use anyhow::{Context as _, bail, ensure};
use axum::body::Bytes;
use http::header::{CONTENT_ENCODING, CONTENT_TYPE, HOST, TE};
use http::uri::{Authority, PathAndQuery};
use http::{HeaderMap, Request, Response, Version};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::rt::TokioIo;
use opentelemetry_http::HttpError;
use rustls::{ClientConfig, RootCertStore};
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use tokio_rustls::TlsConnector;
use tonic::body::Body;
use tonic::transport::{Channel, Endpoint};
use tower::ServiceExt as _;

use super::settings::{Certificates, Collector};
use crate::client::channel::{Stream, connect_tcp};

/// The maximum size of a collector's response, in bytes.
const RESPONSE_LIMIT: usize = 64 << 10;
/// The bytes before a gRPC message: whether it is compressed, and its length.
const GRPC_PREFIX: usize = 5;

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
    let text = fs::File::open(setting).and_then(|file| input::read(file, input::LIMIT));
    text.map(String::into_bytes)
        .context("the value is neither PEM text nor the path of a readable file")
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

/// How exports reach a destination. It connects when it is first used, and reconnects when
/// necessary. Clones share the connection.
#[derive(Clone, Debug)]
pub(super) enum Link {
    /// With the headers of every request.
    Grpc(Channel, HeaderMap),
    /// With the idle connection. An exporter sends one request at a time.
    Http(Arc<Collector>, Arc<Mutex<Option<SendRequest<Full<Bytes>>>>>),
}

impl Link {
    pub(super) fn to(collector: Collector) -> Self {
        let collector = Arc::new(collector);
        if collector.is_http {
            return Self::Http(collector, Arc::default());
        }
        let headers = collector.headers.clone();
        // The connector ignores this address. Requests carry the origin instead.
        let endpoint = Endpoint::from_static("http://collector").origin(collector.url.clone());
        let endpoint = endpoint.connect_timeout(collector.timeout).timeout(collector.timeout);
        let channel = endpoint.connect_with_connector_lazy(tower::service_fn(move |_| {
            let connecting = connect(collector.clone());
            async { connecting.await.map_err(|error| io::Error::other(format!("{error:#}"))) }
        }));
        Self::Grpc(channel, headers)
    }

    /// Sends a request of OTLP/HTTP, or the same message to a gRPC `method`. The response of gRPC
    /// has its trailers among the headers, and its message as the body.
    pub(super) async fn send(
        self,
        method: &str,
        request: Request<Bytes>,
    ) -> anyhow::Result<Response<Bytes>> {
        match self {
            Self::Grpc(channel, headers) => {
                let mut call = grpc_request(method, request)?;
                call.headers_mut().extend(headers);
                let response = collect(channel.oneshot(call).await?).await?;
                Ok(response.map(|body| body.slice(GRPC_PREFIX.min(body.len())..)))
            }
            Self::Http(collector, idle) => {
                let mut sender = idle.lock().expect("not poisoned").take();
                if let Some(open) = &mut sender
                    && open.ready().await.is_err()
                {
                    sender = None;
                }
                let mut sender = match sender {
                    Some(sender) => sender,
                    None => {
                        let io = connect(collector.clone()).await?;
                        let (sender, connection) = http1::handshake(io).await?;
                        tokio::spawn(connection);
                        sender
                    }
                };
                let request = http_request(&collector, request)?;
                let response = collect(sender.send_request(request).await?).await?;
                *idle.lock().expect("not poisoned") = Some(sender);
                Ok(response)
            }
        }
    }
}

fn http_request(
    Collector { url, headers, .. }: &Collector,
    request: Request<Bytes>,
) -> anyhow::Result<Request<Full<Bytes>>> {
    let (mut head, body) = request.into_parts();
    // HTTP/1.1 has only the path in the request line.
    head.uri = url.path_and_query().map_or("/", PathAndQuery::as_str).parse()?;
    head.headers.insert(HOST, url.authority().map_or("", Authority::as_str).parse()?);
    head.headers.extend(headers.clone());
    Ok(Request::from_parts(head, Full::new(body)))
}

/// Drops the headers of `request`, which has those in the environment wherever it goes.
fn grpc_request(method: &str, request: Request<Bytes>) -> anyhow::Result<Request<Body>> {
    let encoding = request.headers().get(CONTENT_ENCODING);
    let length = u32::try_from(request.body().len())?.to_be_bytes();
    let frame = [&[u8::from(encoding.is_some())][..], &length, request.body()].concat();
    let mut call = Request::post(method).version(Version::HTTP_2);
    if let Some(encoding) = encoding {
        call = call.header("grpc-encoding", encoding);
    }
    let call = call.header(CONTENT_TYPE, "application/grpc").header(TE, "trailers");
    Ok(call.body(Body::new(Full::<Bytes>::from(frame)))?)
}

async fn collect<B>(response: Response<B>) -> anyhow::Result<Response<Bytes>>
where
    B: hyper::body::Body<Error: Into<HttpError>>,
{
    let (mut head, body) = response.into_parts();
    let body = Limited::new(body, RESPONSE_LIMIT).collect().await;
    let body = body.map_err(anyhow::Error::from_boxed)?;
    head.headers.extend(body.trailers().cloned().unwrap_or_default());
    Ok(Response::from_parts(head, body.to_bytes()))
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
