//! What the arguments and the result of a handler say about its operation.

use axum::extract::rejection::{PathRejection, QueryRejection};
use axum::extract::{Path, Query, Request, State};
use axum::http::{HeaderMap, Method, StatusCode};
use axum::response::Response;
use axum::{Extension, Json};
use holdfast_node_channel::query::access_answer::{AccessAnswer, Pending};
use holdfast_node_channel::query::backup::BackupPart;
use serde_json::json;
use utoipa::openapi::path::ParameterIn;
use utoipa::{IntoParams, ToSchema};

use super::operation::Operation;
use crate::http::problem::Problem;
use crate::http::typed::{Created, JsonBody, LargeJsonBody, Preconditions, TextBody, Versioned};

/// An argument or result of a handler.
pub(crate) trait Describe {
    /// Adds the parameters, the body or the responses that the type stands for.
    fn describe(_operation: &mut Operation) {}
}

/// A handler whose arguments and result describe themselves.
pub(crate) trait DescribeHandler<Arguments> {
    /// Adds what the whole signature stands for.
    fn describe(operation: &mut Operation);
}

macro_rules! describe_handlers {
    ($(($($argument:ident)*))*) => {$(
        impl<Handler, Answer, $($argument: Describe),*> DescribeHandler<($($argument,)*)> for Handler
        where
            Handler: FnOnce($($argument),*) -> Answer,
            Answer: Future<Output: Describe>,
        {
            fn describe(operation: &mut Operation) {
                $(<$argument as Describe>::describe(operation);)*
                <Answer::Output as Describe>::describe(operation);
            }
        }
    )*};
}

describe_handlers! { () (A) (A B) (A B C) (A B C D) (A B C D E) }

// A client does not see these.
impl<T> Describe for State<T> {}
impl<T> Describe for Extension<T> {}

// These can be anything, so the route describes them.
impl Describe for HeaderMap {}
impl Describe for Request {}
impl Describe for Response {}
impl Describe for StatusCode {}
impl Describe for &'static str {}

/// The type of a path's only parameter.
trait Segment: ToSchema {}
impl Segment for String {}
impl Segment for u64 {}
impl Segment for BackupPart {}

impl<T: Segment> Describe for Result<Path<T>, PathRejection> {
    fn describe(operation: &mut Operation) {
        operation.add_path_type::<T>(0);
    }
}

impl<A: ToSchema, B: ToSchema> Describe for Result<Path<(A, B)>, PathRejection> {
    fn describe(operation: &mut Operation) {
        operation.add_path_type::<A>(0);
        operation.add_path_type::<B>(1);
    }
}

impl<T: IntoParams> Describe for Result<Query<T>, QueryRejection> {
    fn describe(operation: &mut Operation) {
        for parameter in T::into_params(|| Some(ParameterIn::Query)) {
            operation.add_parameter(json!(parameter));
        }
    }
}

impl Describe for Preconditions {
    fn describe(operation: &mut Operation) {
        operation.add_request_header("If-Match", "ETag of the version that is to be changed.");
        if operation.method == Method::PUT {
            let (description, schema) =
                ("`*`: only if there is none yet.", json!({ "type": "string", "enum": ["*"] }));
            operation.add_parameter(json!({ "name": "If-None-Match", "in": "header", "description": description, "schema": schema }));
        }
    }
}

impl<T: ToSchema> Describe for Result<JsonBody<T>, Problem> {
    fn describe(operation: &mut Operation) {
        operation.add_body::<T>();
    }
}

impl<T: ToSchema> Describe for LargeJsonBody<T> {
    fn describe(operation: &mut Operation) {
        TextBody::<T>::describe(operation);
    }
}

impl<T: ToSchema> Describe for TextBody<T> {
    fn describe(operation: &mut Operation) {
        operation.add_body::<T>();
        operation.add_problem(413, "The body is too large.");
    }
}

impl<T: Describe> Describe for Result<T, Problem> {
    fn describe(operation: &mut Operation) {
        T::describe(operation);
    }
}

impl<T: ToSchema> Describe for Json<T> {
    fn describe(operation: &mut Operation) {
        operation.add_json::<T>(200, "The response.");
    }
}

impl<T: ToSchema> Describe for Versioned<T> {
    fn describe(operation: &mut Operation) {
        operation.add_json::<T>(200, "The response. `ETag` has its version.");
        operation.add_header(200, "ETag");
    }
}

impl<T: ToSchema> Describe for Created<T> {
    fn describe(operation: &mut Operation) {
        operation.add_json::<T>(201, "It is created.");
        operation.add_change_refusals();
    }
}

impl Describe for AccessAnswer {
    fn describe(operation: &mut Operation) {
        operation.add_response(204, "The change is in effect on every serving node.");
        operation.add_header(204, "ETag");
        operation.add_pending_change();
    }
}

impl Operation {
    /// Adds the answers to a change of access control that is not in force everywhere.
    pub(crate) fn add_pending_change(&mut self) {
        let stored = "The change is stored. The nodes in `pending` have not confirmed that it is in effect.";
        self.add_json::<Pending>(202, stored);
        self.add_header(202, "ETag");
        self.add_change_refusals();
    }

    fn add_change_refusals(&mut self) {
        self.add_problem(409, "The password file defines it, or there are too many.");
        self.add_problem(412, "The version does not match.");
        self.add_problem(429, "Too many changes in this second.");
    }
}
