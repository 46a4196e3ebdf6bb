//! Error responses in the format of RFC 9457.

use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use serde::Serialize;

use crate::queue::Error;

pub(super) const CONTENT_TYPE: &str = "application/problem+json";
/// The maximum size of a rejection by axum.
const DETAIL_LIMIT: usize = 4_096;

/// The details of a failed request.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(crate) struct Problem {
    /// The status code.
    status: u16,
    /// The reason phrase of the status code.
    title: &'static str,
    /// A description of the error.
    detail: String,
    /// The invalid field.
    #[serde(skip_serializing_if = "Option::is_none")]
    field: Option<String>,
}

impl Problem {
    pub(super) fn new(status: StatusCode, detail: impl Into<String>) -> Self {
        let title = status.canonical_reason().unwrap_or_default();
        Self { status: status.as_u16(), title, detail: detail.into(), field: None }
    }
}

/// Converts the plain text with which axum rejects a request, such as one that is too large.
pub(super) async fn from_rejection(response: Response) -> Response {
    let status = response.status();
    let content_type = response.headers().get(header::CONTENT_TYPE);
    if !status.is_client_error() || content_type.is_some_and(|value| value == CONTENT_TYPE) {
        return response;
    }
    let detail = axum::body::to_bytes(response.into_body(), DETAIL_LIMIT).await.unwrap_or_default();
    Problem::new(status, String::from_utf8_lossy(&detail)).into_response()
}

impl From<Error> for Problem {
    fn from(error: Error) -> Self {
        let detail = error.to_string();
        match error {
            Error::Invalid(field, _) => {
                Self { field: Some(field), ..Self::new(StatusCode::BAD_REQUEST, detail) }
            }
            Error::NotFound(_) => Self::new(StatusCode::NOT_FOUND, detail),
            Error::Conflict(_) => Self::new(StatusCode::CONFLICT, detail),
            Error::Busy => Self::new(StatusCode::TOO_MANY_REQUESTS, detail),
            Error::Database(_) => Self::new(StatusCode::SERVICE_UNAVAILABLE, detail),
        }
    }
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        let status = StatusCode::from_u16(self.status).expect("it was made from one");
        let json = serde_json::to_vec(&self).expect("texts serialize");
        (status, [(header::CONTENT_TYPE, CONTENT_TYPE)], json).into_response()
    }
}
