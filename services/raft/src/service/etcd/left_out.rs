//! The calls of etcd's API that the store leaves out.
//!
//! The store has no users and roles, so it responds like an etcd whose authentication is off. Every
//! other call that it does not serve gets an error that names a replacement.

use proto::etcdserverpb::auth_server::Auth;
use proto::etcdserverpb::{AuthRequest, AuthResponse, AuthStatusResponse};
use tonic::{Request, Response, Status};

use crate::service::Service;

/// The error for a path that is not served: that of a gRPC method, or one of the gateway without
/// its prefix.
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
            "it has no users and roles; use TLS, and name the certificates in RAFT_CLIENTS and \
             RAFT_ADMINS"
        }
        "/etcdserverpb.Maintenance/Downgrade" | "/maintenance/downgrade" => {
            "it has no cluster version; use `ensemble raft backup`, and restore the file with the \
             other version"
        }
        _ => "use one of the calls that services/raft/OPERATIONS.md lists",
    };
    Status::unimplemented(format!("Ensemble's store leaves out {path}: {remedy}"))
}

impl Service {
    async fn empty_response(&self) -> Result<Response<AuthResponse>, Status> {
        let header = Some(self.header(self.view().await?.store.revision));
        Ok(Response::new(AuthResponse { header }))
    }
}

#[tonic::async_trait]
impl Auth for Service {
    async fn auth_status(
        &self,
        _: Request<AuthRequest>,
    ) -> Result<Response<AuthStatusResponse>, Status> {
        let header = self.empty_response().await?.into_inner().header;
        Ok(Response::new(AuthStatusResponse { header, enabled: false, auth_revision: 1 }))
    }

    async fn auth_disable(
        &self,
        _: Request<AuthRequest>,
    ) -> Result<Response<AuthResponse>, Status> {
        self.empty_response().await
    }

    async fn user_list(&self, _: Request<AuthRequest>) -> Result<Response<AuthResponse>, Status> {
        self.empty_response().await
    }

    async fn role_list(&self, _: Request<AuthRequest>) -> Result<Response<AuthResponse>, Status> {
        self.empty_response().await
    }
}
