//! Delivers stored notifications to a webhook or a command, retrying each until it succeeds.
//!
//! Webhook requests are signed as specified by <https://www.standardwebhooks.com>.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use chassis::platform::SHELL;
use ring::hmac;
use serde_json::Value;
use shim::Launch;
use tracing::{info, warn};
use ureq::http::Uri;
use ureq::tls::{Certificate, RootCerts, TlsConfig};

use crate::master::Master;
use crate::queue::PendingNotification;
use crate::shims::ShimPool;
use crate::task::{Labels, now_ms};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The time limit of one delivery.
const TIMEOUT: Duration = Duration::from_secs(10);
/// After this long, an unfinished delivery is retried by another master or after a restart.
const CLAIM_TIME: Duration = Duration::from_secs(15);
const MAX_BACKOFF: Duration = Duration::from_secs(30);
/// How much of a failed command's output is logged, in bytes.
const OUTPUT_LIMIT: usize = 500;

/// Where notifications go.
#[derive(Debug)]
pub(crate) enum Notifier {
    Webhook { url: Uri, key: Option<Box<hmac::Key>>, agent: ureq::Agent },
    Command { line: String, environment: Labels, shims: ShimPool },
}

impl Notifier {
    /// Creates a webhook notifier. If the key starts with `whsec_`, the rest of it is base64.
    pub(crate) fn webhook(url: &str, key: Option<&str>) -> anyhow::Result<Self> {
        // The error leaves out the URL, because Slack's webhook URLs are secrets.
        let url = url.parse::<Uri>().ok().filter(|url| {
            matches!(url.scheme_str(), Some("http" | "https")) && url.host().is_some()
        });
        let url = url.context("TASKS_WEBHOOK must be an http:// or https:// URL")?;
        let bytes = key.map(|key| match key.strip_prefix("whsec_") {
            Some(encoded) => STANDARD.decode(encoded),
            None => Ok(key.into()),
        });
        let bytes = bytes.transpose().context("TASKS_WEBHOOK_KEY must be base64 after whsec_")?;
        let key = bytes.map(|bytes| hmac::Key::new(hmac::HMAC_SHA256, &bytes).into());
        let own = rustls_native_certs::load_native_certs().certs;
        let own: Vec<_> = own.iter().map(|der| Certificate::from_der(der).to_owned()).collect();
        let roots =
            if own.is_empty() { RootCerts::WebPki } else { RootCerts::new_with_certs(&own) };
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let tls =
            TlsConfig::builder().root_certs(roots).unversioned_rustls_crypto_provider(provider);
        // After a redirect, the request would be a GET without the notification.
        let config = ureq::Agent::config_builder().max_redirects(0).http_status_as_error(false);
        let config = config.timeout_global(Some(TIMEOUT)).tls_config(tls.build());
        Ok(Self::Webhook { url, key, agent: config.build().into() })
    }

    /// Creates a notifier that runs a shell command with the notification on standard input.
    pub(crate) fn command(line: String, environment: Labels) -> Self {
        Self::Command { line, environment, shims: ShimPool::default() }
    }

    /// Runs until the future is dropped.
    pub(crate) async fn run(self, master: Master) -> Infallible {
        loop {
            let claim = master.change((), |txn, ()| Box::pin(txn.claim_notification(CLAIM_TIME)));
            let Ok(Some(PendingNotification { id, body, attempts })) = claim.await else {
                tokio::time::sleep(POLL_INTERVAL).await;
                continue;
            };
            let retry = match self.deliver(body).await {
                Ok(()) => {
                    info!(notification = id, attempts, "delivered a notification");
                    None
                }
                Err(error) => {
                    let backoff = MAX_BACKOFF.min(Duration::from_secs(1 << (attempts - 1).min(10)));
                    let error = format!("{error:#}");
                    warn!(
                        notification = id,
                        error,
                        ?backoff,
                        "cannot deliver a notification; will retry"
                    );
                    Some(backoff)
                }
            };
            // If this fails, the claim expires.
            let _ = master
                .change((id, retry), |txn, (id, retry)| {
                    Box::pin(txn.release_notification(*id, *retry))
                })
                .await;
            if retry.is_some() {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }
    }

    async fn deliver(&self, body: String) -> anyhow::Result<()> {
        let mut fields: Value = serde_json::from_str(&body)?;
        let field = |name: &str| fields[name].as_str().unwrap_or_default().to_owned();
        let id = field("id");
        let text = field("text");
        match self {
            Self::Webhook { url, key, agent } => {
                // Slack reads these three as markup, such as `<!channel>`.
                let text = text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");
                fields["text"] = text.into();
                let body = fields.to_string();
                let time = now_ms() / 1_000;
                let mut request = agent.post(url).content_type("application/json");
                request = request.header("webhook-id", &id).header("webhook-timestamp", time);
                if let Some(key) = key {
                    let tag = hmac::sign(key, format!("{id}.{time}.{body}").as_bytes());
                    request =
                        request.header("webhook-signature", format!("v1,{}", STANDARD.encode(tag)));
                }
                let status = tokio::task::spawn_blocking(|| request.send(body)).await??.status();
                ensure!(status.is_success(), "the webhook responded with {status}");
                Ok(())
            }
            Self::Command { line, environment, shims } => {
                let mut environment = environment.clone();
                environment.insert("NOTIFICATION_TEXT".into(), text);
                let launch = Launch {
                    arguments: vec![SHELL.into(), "-c".into(), line.clone()],
                    environment,
                    input: (body + "\n").into(),
                    time_limit_ms: Some(TIMEOUT.as_millis() as u64),
                    ..Launch::default()
                };
                let mut output = Vec::new();
                let keep =
                    |data: Vec<u8>| output.extend(data.iter().take(OUTPUT_LIMIT - output.len()));
                let exit = shims.run_without_lease(launch, keep).await?;
                let output =
                    exit.failure.unwrap_or_else(|| String::from_utf8_lossy(&output).into());
                match (exit.stopped, exit.code) {
                    (None, 0) => Ok(()),
                    (None, code) => bail!("the command exited with code {code}: {}", output.trim()),
                    (Some(_), _) => bail!("the command took longer than {TIMEOUT:?}"),
                }
            }
        }
    }
}
