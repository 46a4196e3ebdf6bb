//! gRPC reflection, through which clients such as grpcurl discover a process's services.
//!
//! Indexing the descriptors would take longer than the rest of a role's startup, and most processes
//! never get a reflection request. So each version of the service is built on its first call.

use std::sync::OnceLock;

use http::Request;
use tonic::body::Body;
use tonic_reflection::pb::{v1, v1alpha};
use tonic_reflection::server::{Builder, Error};

use crate::server::routes::{GrpcService, ResponseFuture};
use crate::server::services::Services;

/// Adds both versions of the reflection service.
pub(super) fn with_reflection(services: Services) -> Services {
    let v1 = Reflection {
        name: v1::server_reflection_server::SERVICE_NAME,
        listed: services.names.clone(),
        build: Builder::build_v1,
        service: OnceLock::new(),
    };
    let v1alpha = Reflection {
        name: v1alpha::server_reflection_server::SERVICE_NAME,
        listed: services.names.clone(),
        build: Builder::build_v1alpha,
        service: OnceLock::new(),
    };
    services.with(v1).with(v1alpha)
}

struct Reflection<S> {
    name: &'static str,
    /// The services that this process offers. The descriptors cover those of all systems.
    listed: Vec<&'static str>,
    build: fn(Builder<'static>) -> Result<S, Error>,
    service: OnceLock<S>,
}

impl<S: GrpcService> GrpcService for Reflection<S> {
    fn name(&self) -> &'static str {
        self.name
    }

    fn handle(&self, request: Request<Body>) -> ResponseFuture {
        let build = || (self.build)(builder(&self.listed)).expect("compiled descriptors are valid");
        self.service.get_or_init(build).handle(request)
    }
}

fn builder(listed: &[&'static str]) -> Builder<'static> {
    let builder = Builder::configure()
        .register_encoded_file_descriptor_set(proto::DESCRIPTORS)
        // The details of errors, which a client such as grpcurl otherwise prints as base64.
        .register_encoded_file_descriptor_set(tonic_types::pb::FILE_DESCRIPTOR_SET)
        .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET);
    listed.iter().fold(builder, |builder, name| builder.with_service_name(*name))
}
