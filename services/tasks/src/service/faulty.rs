//! Applies injected network faults to the calls of a gRPC service.

use std::task::{Context, Poll};

use chassis::NetworkFaults;
use tonic::codegen::{BoxFuture, Service};
use tonic::server::NamedService;

use crate::network::serve;

/// A gRPC service whose calls pass through the network. Its streams are not affected.
#[derive(Clone)]
pub(super) struct FaultyService<S> {
    service: S,
    network: NetworkFaults,
}

impl<S> FaultyService<S> {
    pub(super) fn new(service: S, network: &NetworkFaults) -> Self {
        Self { service, network: network.clone() }
    }
}

impl<S: NamedService> NamedService for FaultyService<S> {
    const NAME: &'static str = S::NAME;
}

impl<R, S> Service<R> for FaultyService<S>
where
    S: Service<R, Response: Send, Error: Send, Future: Send + 'static>,
{
    type Response = S::Response;
    type Error = S::Error;
    type Future = BoxFuture<S::Response, S::Error>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.service.poll_ready(context)
    }

    fn call(&mut self, request: R) -> Self::Future {
        // The handler does nothing until its future is polled.
        let network = self.network.clone();
        let handle = self.service.call(request);
        Box::pin(async move { serve(&network, handle).await })
    }
}
