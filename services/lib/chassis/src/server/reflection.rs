//! gRPC reflection, through which clients such as grpcurl discover a process's services.
//!
//! `tonic-reflection` provides the protocol, but we implement its one method here. The crate's
//! implementation departs from the specification: it ends the stream at the first unknown name, and
//! sends a file without its imports.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::LazyLock;

use http::Request;
use prost::Message as _;
use prost_types::{DescriptorProto, EnumDescriptorProto, FileDescriptorProto, FileDescriptorSet};
use tokio_stream::{Stream, StreamExt as _};
use tonic::body::Body;
use tonic::{Response, Status, Streaming};
use tonic_reflection::pb::v1::server_reflection_request::MessageRequest;
use tonic_reflection::pb::v1::server_reflection_response::MessageResponse;
use tonic_reflection::pb::v1::server_reflection_server::{
    ServerReflection, ServerReflectionServer,
};
use tonic_reflection::pb::v1::{ServerReflectionRequest, ServerReflectionResponse};
use tonic_reflection::pb::{v1, v1alpha};

use crate::server::routes::{GrpcService, ResponseFuture};
use crate::server::services::Services;

const V1: &str = v1::server_reflection_server::SERVICE_NAME;
const V1ALPHA: &str = v1alpha::server_reflection_server::SERVICE_NAME;

/// Built on first use, because that takes longer than the rest of a role's startup.
static INDEX: LazyLock<Index> = LazyLock::new(Index::new);

/// Adds both versions of the reflection service.
pub(super) fn with_reflection(services: Services) -> Services {
    let listed = [&services.names[..], &[V1, V1ALPHA]].concat();
    let server = ServerReflectionServer::new(Reflection { listed });
    services.with(server.clone()).with(Alpha(server))
}

/// The older version of the service, which differs only in its name.
struct Alpha(ServerReflectionServer<Reflection>);

impl GrpcService for Alpha {
    fn name(&self) -> &'static str {
        V1ALPHA
    }

    fn handle(&self, mut request: Request<Body>) -> ResponseFuture {
        let path = request.uri().path().replacen(V1ALPHA, V1, 1);
        *request.uri_mut() = path.parse().unwrap_or_default();
        self.0.handle(request)
    }
}

#[derive(Clone)]
struct Reflection {
    /// The services that this process offers. The descriptors cover those of all systems.
    listed: Vec<&'static str>,
}

#[tonic::async_trait]
impl ServerReflection for Reflection {
    type ServerReflectionInfoStream =
        Pin<Box<dyn Stream<Item = Result<ServerReflectionResponse, Status>> + Send>>;

    async fn server_reflection_info(
        &self,
        requests: tonic::Request<Streaming<ServerReflectionRequest>>,
    ) -> Result<Response<Self::ServerReflectionInfoStream>, Status> {
        let reflection = self.clone();
        let responses = requests.into_inner().map(move |request| {
            let request = request?;
            let Some(message) = &request.message_request else {
                return Err(Status::invalid_argument("message_request must be set"));
            };
            let not_found = || {
                MessageResponse::ErrorResponse(v1::ErrorResponse {
                    error_code: tonic::Code::NotFound.into(),
                    error_message: "there is no file, symbol or extension with that name".into(),
                })
            };
            Ok(ServerReflectionResponse {
                valid_host: request.host.clone(),
                message_response: Some(reflection.respond(message).unwrap_or_else(not_found)),
                original_request: Some(request),
            })
        });
        Ok(Response::new(Box::pin(responses)))
    }
}

impl Reflection {
    /// Returns `None` if the request names something unknown.
    fn respond(&self, request: &MessageRequest) -> Option<MessageResponse> {
        match request {
            MessageRequest::ListServices(_) => {
                let names = self.listed.iter().map(|&name| name.to_owned());
                let service = names.map(|name| v1::ServiceResponse { name }).collect();
                Some(MessageResponse::ListServicesResponse(v1::ListServiceResponse { service }))
            }
            MessageRequest::FileByFilename(name) => INDEX.with_imports(name),
            MessageRequest::FileContainingSymbol(symbol) => {
                INDEX.with_imports(INDEX.symbols.get(symbol)?)
            }
            // None of our files declares an extension.
            MessageRequest::FileContainingExtension(_) => None,
            MessageRequest::AllExtensionNumbersOfType(name) => {
                let none = v1::ExtensionNumberResponse {
                    base_type_name: name.clone(),
                    extension_number: Vec::new(),
                };
                let response = MessageResponse::AllExtensionNumbersResponse(none);
                INDEX.symbols.contains_key(name).then_some(response)
            }
        }
    }
}

#[derive(Default)]
struct Index {
    /// The files by name.
    files: BTreeMap<String, FileDescriptorProto>,
    /// For each fully qualified name, the name of the file that declares it.
    symbols: BTreeMap<String, String>,
}

impl Index {
    fn new() -> Self {
        let sets = [
            proto::DESCRIPTORS,
            // The details of errors, which a client such as grpcurl otherwise prints as base64.
            tonic_types::pb::FILE_DESCRIPTOR_SET,
            tonic_health::pb::FILE_DESCRIPTOR_SET,
            v1::FILE_DESCRIPTOR_SET,
            v1alpha::FILE_DESCRIPTOR_SET,
        ];
        let decode = |set| FileDescriptorSet::decode(set).expect("compiled descriptors are valid");
        let mut index = Self::default();
        for file in sets.into_iter().flat_map(|set| decode(set).file) {
            let mut names = type_names(&file.message_type, &file.enum_type);
            for service in &file.service {
                let methods = service.method.iter().map(|method| method.name());
                names.extend(methods.map(|method| format!("{}.{method}", service.name())));
                names.push(service.name().to_owned());
            }
            for name in names {
                let symbol = format!("{}.{name}", file.package());
                index.symbols.insert(symbol.trim_start_matches('.').into(), file.name().into());
            }
            index.files.insert(file.name().to_owned(), file);
        }
        index
    }

    /// Returns a file, followed by all the files that it imports directly or indirectly.
    fn with_imports(&self, name: &str) -> Option<MessageResponse> {
        let mut names = vec![name];
        let mut encoded = Vec::new();
        while let Some(&name) = names.get(encoded.len()) {
            let file = self.files.get(name)?;
            encoded.push(file.encode_to_vec());
            for import in &file.dependency {
                if !names.contains(&import.as_str()) {
                    names.push(import);
                }
            }
        }
        let files = v1::FileDescriptorResponse { file_descriptor_proto: encoded };
        Some(MessageResponse::FileDescriptorResponse(files))
    }
}

/// Returns the names that these types declare, relative to the package or message around them.
fn type_names(messages: &[DescriptorProto], enums: &[EnumDescriptorProto]) -> Vec<String> {
    let mut names = Vec::new();
    for message in messages {
        let mut members = type_names(&message.nested_type, &message.enum_type);
        members.extend(message.field.iter().map(|field| field.name().to_owned()));
        members.extend(message.oneof_decl.iter().map(|oneof| oneof.name().to_owned()));
        names.extend(members.iter().map(|member| format!("{}.{member}", message.name())));
        names.push(message.name().to_owned());
    }
    for declared in enums {
        // As in C++, the values are siblings of their enum.
        names.extend(declared.value.iter().map(|value| value.name().to_owned()));
        names.push(declared.name().to_owned());
    }
    names
}

#[cfg(test)]
mod tests {
    use v1::server_reflection_client::ServerReflectionClient;

    use super::*;

    #[tokio::test]
    async fn stream_continues_after_an_unknown_symbol_and_files_come_with_their_imports() {
        let server = ServerReflectionServer::new(Reflection { listed: Vec::new() });
        let requests = ["no.Such", "google.rpc.RetryInfo.retry_delay"].map(|symbol| {
            let message_request = Some(MessageRequest::FileContainingSymbol(symbol.to_owned()));
            ServerReflectionRequest { message_request, ..ServerReflectionRequest::default() }
        });
        let mut client = ServerReflectionClient::new(server);
        let responses = client.server_reflection_info(tokio_stream::iter(requests)).await.unwrap();
        let responses = responses.into_inner().map(|response| response.unwrap().message_response);
        let [
            Some(MessageResponse::ErrorResponse(error)),
            Some(MessageResponse::FileDescriptorResponse(found)),
        ] = &responses.collect::<Vec<_>>().await[..]
        else {
            panic!("expected an error and then files");
        };
        assert_eq!(error.error_code, tonic::Code::NotFound as i32);
        let import = FileDescriptorProto::decode(&*found.file_descriptor_proto[1]).unwrap();
        assert_eq!(import.name(), "google/protobuf/duration.proto");
        assert!(INDEX.files.keys().all(|name| INDEX.with_imports(name).is_some()));
    }
}
