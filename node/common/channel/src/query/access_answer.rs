//! The answer to a change of access control, and its HTTP form.

use axum::Json;
use axum::http::{HeaderName, StatusCode, header};
use axum::response::{IntoResponse, Response};
use serde::Serialize;
use utoipa::ToSchema;

/// An applied change of access control.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AccessAnswer {
    /// New version of the changed rows.
    pub version: u64,
    /// Nodes that serve clients and have not confirmed that the change is in force.
    pub pending: Vec<u64>,
}

/// A change that is stored, but not yet in effect on all nodes.
#[derive(Serialize, ToSchema)]
pub struct Pending {
    pending: Vec<u64>,
}

/// The header `ETag` of a row with this version.
pub fn etag(version: u64) -> [(HeaderName, String); 1] {
    [(header::ETAG, format!("\"{version}\""))]
}

/// 204, or 202 with the nodes that have not confirmed the change. The header `ETag` has the new version.
impl IntoResponse for AccessAnswer {
    fn into_response(self) -> Response {
        if self.pending.is_empty() {
            (StatusCode::NO_CONTENT, etag(self.version)).into_response()
        } else {
            let pending = Json(Pending { pending: self.pending });
            (StatusCode::ACCEPTED, etag(self.version), pending).into_response()
        }
    }
}
