//! The resource is the set of attributes that tell a backend which process sent a span, metric or
//! log line. Backends merge metrics that have the same resource, so each process needs a unique
//! resource.

use opentelemetry::KeyValue;
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::resource::TelemetryResourceDetector;
use opentelemetry_sdk::trace::{IdGenerator as _, RandomIdGenerator};
use opentelemetry_semantic_conventions::resource::{
    HOST_NAME, SERVICE_INSTANCE_ID, SERVICE_NAME, SERVICE_NAMESPACE, SERVICE_VERSION,
};

use super::export::settings::parse_pairs;
use super::names;
use crate::base::advice::{self, DEFAULT_CLUSTER, DEFAULT_PROJECT, Runtime};
use crate::base::platform::host_name;
use crate::base::settings::{CommonSettings, Environment};

/// Describes this process. `OTEL_RESOURCE_ATTRIBUTES` overrides the defaults. `ENSEMBLE_INSTANCE`
/// overrides that in turn, because all processes of a topology get the same `OTEL_*` variables.
pub(super) fn describe(role: &str, common: &CommonSettings, environment: &Environment) -> Resource {
    let random = RandomIdGenerator::default().new_span_id();
    let defaults = [
        KeyValue::new(SERVICE_NAME, role.to_owned()),
        KeyValue::new(SERVICE_NAMESPACE, namespace(advice::runtime())),
        KeyValue::new(SERVICE_VERSION, env!("CARGO_PKG_VERSION")),
        KeyValue::new(SERVICE_INSTANCE_ID, format!("{role}-{random}")),
        KeyValue::new(HOST_NAME, host_name(environment)),
        KeyValue::new(names::ROLE, role.to_owned()),
    ];
    let attributes = environment.get("OTEL_RESOURCE_ATTRIBUTES").and_then(parse_pairs);
    let attributes = attributes.into_iter().flatten().map(|(key, value)| KeyValue::new(key, value));
    let service = environment.get("OTEL_SERVICE_NAME").map(str::to_owned);
    let instance = common.instance_name(environment);
    Resource::builder_empty()
        .with_detector(Box::new(TelemetryResourceDetector))
        .with_attributes(defaults)
        .with_attributes(attributes)
        .with_attributes(service.map(|name| KeyValue::new(SERVICE_NAME, name)))
        .with_attributes(instance.map(|name| KeyValue::new(SERVICE_INSTANCE_ID, name)))
        .build()
}

/// Names the cluster, because the processes of two clusters have the same instance ids. A pod gets
/// its namespace from `OTEL_RESOURCE_ATTRIBUTES`.
fn namespace(runtime: Runtime) -> String {
    match runtime {
        Runtime::Supervisor { cluster } if cluster != DEFAULT_CLUSTER => cluster,
        Runtime::Compose { project } => project,
        Runtime::Supervisor { .. } | Runtime::ByHand { .. } | Runtime::Kubernetes => {
            DEFAULT_PROJECT.to_owned()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn attribute(key: &'static str, variables: &[(&str, &str)]) -> String {
        let owned = variables.iter().map(|(name, value)| (name.to_string(), value.to_string()));
        let environment = Environment::from_iter(owned);
        let resource = describe("raft-node", &environment.read().unwrap(), &environment);
        resource.get(&key.into()).unwrap().to_string()
    }

    #[test]
    fn processes_stay_distinct_with_the_same_variables() {
        assert_ne!(attribute(SERVICE_INSTANCE_ID, &[]), attribute(SERVICE_INSTANCE_ID, &[]));
        let user = ("OTEL_RESOURCE_ATTRIBUTES", "service.instance.id=pod-1,service.name=a%20b");
        assert_eq!(attribute(SERVICE_INSTANCE_ID, &[user]), "pod-1");
        let pod = ("OTEL_RESOURCE_ATTRIBUTES", "service.instance.id=raft-0,$(NOT_SET)");
        assert_eq!(attribute(SERVICE_INSTANCE_ID, &[pod]), "raft-0");
        let topology = ("ENSEMBLE_INSTANCE", "raft-1");
        assert_eq!(attribute(SERVICE_INSTANCE_ID, &[user, topology]), "raft-1");
        let container = ("ENSEMBLE_INSTANCE", "hostname");
        assert_eq!(attribute(SERVICE_INSTANCE_ID, &[container]), attribute(HOST_NAME, &[]));
        assert_eq!(attribute(SERVICE_NAME, &[]), "raft-node");
        assert_eq!(attribute(SERVICE_NAME, &[user]), "a b");
        assert_eq!(attribute(SERVICE_NAME, &[user, ("OTEL_SERVICE_NAME", "mine")]), "mine");
    }
}
