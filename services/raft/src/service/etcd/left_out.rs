//! The parts of etcd's API that the store doesn't implement.
//!
//! The store has no users or roles, so it responds like etcd with authentication turned off. Every
//! other unsupported call gets an error that suggests an alternative.

use proto::etcdserverpb::auth_server::Auth;
use proto::etcdserverpb::{AuthRequest, AuthResponse, AuthStatusResponse};
use tonic::{Request, Response, Status};

use crate::service::{RpcResult, Service};

/// The error for an unsupported path, which is a gRPC method or a gateway path without its prefix.
pub(in crate::service) fn error(path: &str) -> Status {
    let remedy = match path {
        // etcd's clients continue without their password after this text.
        "/etcdserverpb.Auth/Authenticate" | "/auth/authenticate" => {
            return Status::failed_precondition("etcdserver: authentication is not enabled");
        }
        "/etcdserverpb.Auth/UserGet"
        | "/etcdserverpb.Auth/UserDelete"
        | "/auth/user/get"
        | "/auth/user/delete" => {
            return Status::failed_precondition("etcdserver: user name not found");
        }
        "/etcdserverpb.Auth/RoleGet"
        | "/etcdserverpb.Auth/RoleDelete"
        | "/auth/role/get"
        | "/auth/role/delete" => {
            return Status::failed_precondition("etcdserver: role name not found");
        }
        _ if path.starts_with("/etcdserverpb.Auth/") || path.starts_with("/auth/") => {
            "it has no users or roles; use TLS and list the certificates' names in RAFT_CLIENTS \
             and RAFT_ADMINS"
        }
        "/etcdserverpb.Maintenance/Downgrade" | "/maintenance/downgrade" => {
            "it has no cluster version; use `ensemble raft backup`, and restore the file with the \
             other version"
        }
        _ => "use one of the calls listed in services/raft/OPERATIONS.md",
    };
    Status::unimplemented(format!("Ensemble's store does not support {path}: {remedy}"))
}

impl Service {
    async fn empty_response(&self) -> RpcResult<AuthResponse> {
        let header = Some(self.header(self.view().await?.store.revision));
        Ok(Response::new(AuthResponse { header }))
    }
}

#[tonic::async_trait]
impl Auth for Service {
    async fn auth_status(&self, _: Request<AuthRequest>) -> RpcResult<AuthStatusResponse> {
        let header = self.empty_response().await?.into_inner().header;
        Ok(Response::new(AuthStatusResponse { header, enabled: false, auth_revision: 1 }))
    }

    async fn auth_disable(&self, _: Request<AuthRequest>) -> RpcResult<AuthResponse> {
        self.empty_response().await
    }

    async fn user_list(&self, _: Request<AuthRequest>) -> RpcResult<AuthResponse> {
        self.empty_response().await
    }

    async fn role_list(&self, _: Request<AuthRequest>) -> RpcResult<AuthResponse> {
        self.empty_response().await
    }
}
