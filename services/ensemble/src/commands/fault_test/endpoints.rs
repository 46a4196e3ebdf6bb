//! `ensemble test SYSTEM --endpoints`: tests a system at given addresses. The user is responsible
//! for running the system and for injecting faults.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, ensure};
use chassis::Tls;
use chassis::client::channel::{Connector, is_address, needs_tls};
use fault_test::overload::Monitor;
use fault_test::{AtEndpoints, Endpoints, TestRun};

use super::cluster::OPERATION_TIMEOUT;
use super::output::Output;
use super::show::ProgressDisplay;
use super::{Interruption, Options, excuse_lateness};
use crate::supervisor::stop_signals;
use crate::terminal::notify;

/// The default of `--for`.
pub(super) const LENGTH: Duration = Duration::from_secs(60);

pub(super) async fn test(
    test: &AtEndpoints,
    options: &Options,
    plan: &fault_test::Options,
    output: &Output,
) -> Result<TestRun> {
    let has_certs = options.certs.is_some();
    let addresses = options.endpoints.iter().map(|endpoint| address(endpoint, has_certs));
    let addresses = addresses.collect::<Result<_>>()?;
    let connector = Connector::new(options.certs.as_deref().map(Tls::read).transpose()?);
    let deadline = Duration::from_secs_f64(OPERATION_TIMEOUT);
    let endpoints = Arc::new(Endpoints::new(addresses, connector, deadline));
    for warning in (test.probe)(endpoints.clone()).await.map_err(|error| anyhow!("{error}"))? {
        notify!("{warning}");
    }
    output.remove_previous_run()?;
    let command = (test.clean_up_command)(&endpoints);
    let remedy = format!(", but then you must run `{command}`");
    let interruption = Interruption::listen(stop_signals()?, "removing the test data", remedy);
    let interrupted = interruption.wait();
    let monitor = Monitor::start().context("cannot start a thread")?;
    notify!("the test writes only under {}/ and deletes that data afterward", endpoints.run);
    notify!("this test does not inject faults, so inject your own now");
    let display = ProgressDisplay::new(plan.seed, plan.length, plan.clients);
    let on_progress = |progress| display.show(progress);
    let test_run = fault_test::run_at_endpoints(test, endpoints, plan, on_progress, interrupted);
    let mut test_run = test_run.await;
    test_run.note_interruption(interruption.wait()).await;
    excuse_lateness(&mut test_run, &monitor, options);
    display.clear();
    Ok(test_run)
}

/// Returns the `host:port` of an endpoint. One without a scheme uses TLS if there are certificates.
fn address(endpoint: &str, has_certs: bool) -> Result<String> {
    let Some((_, address)) = endpoint.split_once("://") else {
        ensure!(
            is_address(endpoint),
            "invalid endpoint '{endpoint}': expected HOST:PORT, such as 127.0.0.1:2379"
        );
        return Ok(endpoint.to_owned());
    };
    if needs_tls(endpoint)? {
        ensure!(has_certs, "{endpoint} uses TLS; add --certs with ca.crt, tls.crt and tls.key");
    } else {
        ensure!(!has_certs, "{endpoint} does not use TLS; remove --certs, or use https://");
    }
    Ok(address.trim_end_matches('/').to_owned())
}
