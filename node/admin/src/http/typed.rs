//! Arguments and results of handlers whose types tell the description of the API what they are.

use std::borrow::Cow;
use std::convert::Infallible;
use std::error::Error;
use std::marker::PhantomData;

use axum::Json;
use axum::body::Bytes;
use axum::extract::rejection::JsonRejection;
use axum::extract::{DefaultBodyLimit, FromRequest, FromRequestParts, Request};
use axum::http::request::Parts;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use holdfast_node_base::text;
use holdfast_node_channel::query::access_answer::etag;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use utoipa::openapi::{RefOr, Schema};
use utoipa::{PartialSchema, ToSchema};

use super::problem::Problem;
use crate::simulation::spawn_blocking;

/// Headers of a request whose handler obeys `If-Match` and `If-None-Match`.
pub(crate) struct Preconditions(pub(crate) HeaderMap);

impl<S: Sync> FromRequestParts<S> for Preconditions {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Infallible> {
        Ok(Self(parts.headers.clone()))
    }
}

/// A body of any media type, which the handler parses as a `T`.
pub(crate) struct TextBody<T> {
    pub(crate) text: String,
    schema: PhantomData<fn() -> T>,
}

impl<S: Send + Sync, T> FromRequest<S> for TextBody<T> {
    type Rejection = Problem;

    async fn from_request(request: Request, state: &S) -> Result<Self, Problem> {
        let bytes = Bytes::from_request(request, state).await;
        let bytes = bytes.map_err(|rejection| Problem::new(rejection.status(), rejection.body_text()))?;
        let text = text::decode(&bytes).map_err(|error| Problem::bad_request(error.to_string()))?;
        Ok(Self { text, schema: PhantomData })
    }
}

/// A body in JSON. Unlike [`Json`] it may be a file with a byte order mark.
pub(crate) struct JsonBody<T>(pub(crate) T);

impl<S: Send + Sync, T: DeserializeOwned> FromRequest<S> for JsonBody<T> {
    type Rejection = Problem;

    async fn from_request(request: Request, state: &S) -> Result<Self, Problem> {
        let headers = request.headers().clone();
        let body = TextBody::<T>::from_request(request, state).await;
        let mut request = Request::new(
            body.map_err(|problem| Problem::bad_request(problem.detail().to_owned()))?.text.into(),
        );
        *request.headers_mut() = headers;
        let json = Json::from_request(request, state).await;
        json.map(|Json(body)| Self(body))
            .map_err(|rejection| Problem::bad_request(rejection_detail(&rejection)))
    }
}

/// Bytes of a [`LargeJsonBody`], at most. That is the removal of 400,000 users.
const LARGE_BODY_BYTES_MAX: usize = 32 << 20;

/// A body in JSON that may be larger than the 2 MiB of all others.
pub(crate) struct LargeJsonBody<T>(pub(crate) T);

impl<S: Send + Sync, T: DeserializeOwned + Send + 'static> FromRequest<S> for LargeJsonBody<T> {
    type Rejection = Problem;

    async fn from_request(mut request: Request, state: &S) -> Result<Self, Problem> {
        DefaultBodyLimit::max(LARGE_BODY_BYTES_MAX).apply(&mut request);
        let text = TextBody::<T>::from_request(request, state).await?.text;
        // It may take longer than other requests can wait.
        let parsed = spawn_blocking(move || parse_json(&text)).await;
        parsed.map_err(|_| Problem::unavailable("the node is stopping"))?.map(Self)
    }
}

/// Parses JSON as the body of a request is parsed.
pub(crate) fn parse_json<T: DeserializeOwned>(text: &str) -> Result<T, Problem> {
    let parsed = Json::from_bytes(text.as_bytes()).map(|Json(body)| body);
    parsed.map_err(|rejection| Problem::bad_request(rejection_detail(&rejection)))
}

/// A wrong field is named by its path alone. Its line would mislead, because commands turn a TOML file into one line of JSON.
fn rejection_detail(rejection: &JsonRejection) -> String {
    let (JsonRejection::JsonDataError(_), Some(cause)) = (rejection, rejection.source()) else {
        return rejection.body_text();
    };
    let cause = cause.to_string();
    cause.rsplit_once(" at line ").map_or(&*cause, |(field, _)| field).to_owned()
}

/// JSON that has the schema of `T` and stays as it was written: no default is added to it.
#[derive(Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct Verbatim<T, Raw = Value> {
    pub(crate) json: Raw,
    #[serde(skip)]
    schema: PhantomData<fn() -> T>,
}

impl<T, Raw> From<Raw> for Verbatim<T, Raw> {
    fn from(json: Raw) -> Self {
        Self { json, schema: PhantomData }
    }
}

impl<T: ToSchema, Raw> PartialSchema for Verbatim<T, Raw> {
    fn schema() -> RefOr<Schema> {
        T::schema()
    }
}

impl<T: ToSchema, Raw> ToSchema for Verbatim<T, Raw> {
    fn name() -> Cow<'static, str> {
        T::name()
    }

    fn schemas(schemas: &mut Vec<(String, RefOr<Schema>)>) {
        T::schemas(schemas);
    }
}

/// An answer in JSON, with the version of its row as `ETag`.
pub(crate) struct Versioned<T> {
    /// `None`: no row is stored.
    pub(crate) version: Option<u64>,
    pub(crate) body: T,
}

impl<T> Versioned<T> {
    pub(crate) fn new(version: u64, body: T) -> Self {
        Self { version: Some(version), body }
    }
}

impl<T: Serialize> IntoResponse for Versioned<T> {
    fn into_response(self) -> Response {
        (self.version.map(etag), Json(self.body)).into_response()
    }
}

/// A new row in JSON, with status 201.
pub(crate) struct Created<T>(pub(crate) T);

impl<T: Serialize> IntoResponse for Created<T> {
    fn into_response(self) -> Response {
        (StatusCode::CREATED, Json(self.0)).into_response()
    }
}
