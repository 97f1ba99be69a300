//! Answers about credentials. They never contain a hash.

use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use holdfast_node_access::RoleDocument;
use holdfast_node_access::{Credential, CredentialId};
use holdfast_node_api::answer::{Date, Time};
use holdfast_node_channel::query::AccessDocument;
use holdfast_node_channel::query::access_answer::AccessAnswer;
use serde::Serialize;
use utoipa::ToSchema;

use crate::http::typed::Versioned;
use crate::openapi::{Describe, Operation};

/// A credential. A credential from the password file has only its names.
#[derive(Default, Serialize, ToSchema)]
#[schema(as = Credential)]
pub(super) struct ShownCredential {
    #[schema(required)]
    user: Option<Box<str>>,
    #[schema(required)]
    client_id: Option<Box<str>>,
    /// `file`: the password file has it, and only the file can change it.
    #[schema(pattern = "^(stored|file)$")]
    source: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    secret: Option<ShownSecret>,
    #[serde(skip_serializing_if = "Option::is_none")]
    roles: Option<Vec<Box<str>>>,
    /// Rules that an import has stored with it.
    #[serde(skip_serializing_if = "Option::is_none")]
    rules: Option<Box<RoleDocument>>,
    /// Client ids that the user may use; empty: any.
    #[serde(skip_serializing_if = "Option::is_none")]
    client_ids: Option<Vec<Box<str>>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    disabled: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    note: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    version: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    changed: Option<Time>,
}

/// How a password is stored.
#[derive(Serialize, ToSchema)]
#[schema(as = CredentialSecret)]
struct ShownSecret {
    #[schema(required)]
    kind: Option<String>,
    scram: Vec<String>,
    #[schema(value_type = Time)]
    changed: Date,
}

impl ShownCredential {
    /// `None`: this version cannot read the row.
    pub(super) fn of(row: &AccessDocument) -> Option<Self> {
        if row.version == 0 {
            return Some(Self::names_of(row));
        }
        let Credential {
            password,
            secret_changed,
            scram,
            roles,
            client_ids,
            disabled,
            note,
            rules,
            no_password,
            ..
        } = serde_json::from_str(&row.document).ok()?;
        let kind = password.as_deref().map(|hash| match hash.split('$').nth(1) {
            _ if hash.starts_with("PBKDF2") || hash.starts_with("$pbkdf2") => "pbkdf2",
            Some("6") => "sha512",
            Some("7") => "pbkdf2",
            Some("2a" | "2b" | "2y") => "bcrypt",
            name => name.unwrap_or_default(),
        });
        let kind = kind.or(no_password.then_some("none")).map(str::to_owned);
        let scram = scram.into_iter().map(|keys| keys.mechanism).collect();
        Some(Self {
            secret: Some(ShownSecret { kind, scram, changed: Date(secret_changed) }),
            roles: Some(roles),
            rules,
            client_ids: Some(client_ids),
            disabled: Some(disabled),
            note: Some(note),
            version: Some(row.version),
            changed: Some(row.changed),
            ..Self::names_of(row)
        })
    }

    /// Only the names and the source of a row.
    pub(super) fn names_of(row: &AccessDocument) -> Self {
        let (user, client_id) =
            CredentialId::from_row_name(&row.name).map(|id| (id.user, id.client_id)).unwrap_or_default();
        Self { user, client_id, source: if row.version == 0 { "file" } else { "stored" }, ..Self::default() }
    }
}

/// A credential is stored.
#[derive(Serialize, ToSchema)]
pub(super) struct CredentialChanged {
    #[serde(skip)]
    pub(super) version: u64,
    /// The password, if the node has generated one. It is shown only here.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) password: Option<String>,
    pub(super) pending: Vec<u64>,
}

impl IntoResponse for CredentialChanged {
    fn into_response(self) -> Response {
        if self.password.is_none() {
            return AccessAnswer { version: self.version, pending: self.pending }.into_response();
        }
        let status = if self.pending.is_empty() { StatusCode::OK } else { StatusCode::ACCEPTED };
        (status, Versioned::new(self.version, self)).into_response()
    }
}

impl Describe for CredentialChanged {
    fn describe(operation: &mut Operation) {
        AccessAnswer::describe(operation);
        for status in [200, 202] {
            operation
                .add_json::<Self>(status, "The change is in effect, and the node has generated a password.");
            operation.add_header(status, "ETag");
        }
    }
}
