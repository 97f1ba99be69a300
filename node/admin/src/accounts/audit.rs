//! The audit records: who changed access control, and when.

use axum::Json;
use axum::extract::State;
use axum::http::Method;
use holdfast_node_access::CredentialId;
use holdfast_node_api::answer::Time;
use holdfast_node_api::page::{Page, PageAnswer};
use holdfast_node_api::rights::ADMIN;
use holdfast_node_channel::query::{AuditEntry, Query};
use holdfast_node_state::access::{AccessKind, AuditedAction, AuditedChange};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use crate::auth::routes::Routes;
use crate::context::input::{Shared, Url, checked, page_query};
use crate::http::problem::Problem;
use crate::openapi::Operation;

/// Adds the routes of this module.
pub(super) fn add(routes: &mut Routes) {
    routes.add(
        list,
        Operation::new(Method::GET, "/api/v1/audit", ADMIN)
            .named("audit", "Changes of access control, the newest first."),
    );
}

/// A change of access control.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = AuditRecord)]
struct Record {
    time: Time,
    /// Name of the administrator, or `token:` and the name of a token. Empty: nobody had to authenticate.
    author: String,
    /// Address from which the request came.
    address: String,
    changes: Vec<Change>,
}

/// A changed row. Its content is not there, because it may hold secrets.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = AuditedChange)]
struct Change {
    #[schema(
        pattern = "^(setting|provider|role|certificate|block|admin|token|login|credential|publish|reset|subscribe|unsubscribe|disconnect|forget|capture|capture_stop|integration|backlog_given_up|view|topic_rule|topic_rule_retry|topic_rule_discard|shared_policy|shared_retry|shared_discard|shared_give_up|group_reset|group_release|group_remove|cancel_delayed|reshape|export|apply|backup|backup_failed|mute|unmute)$"
    )]
    kind: String,
    /// Name of the row. For an action the filter, client id or topic, cut after 256 bytes. For `backlog_given_up` the
    /// sentence of its event.
    name: String,
    /// Client id of a credential that is for one client.
    #[serde(skip_serializing_if = "Option::is_none")]
    client_id: Option<String>,
    /// Version before; null: it did not exist.
    #[schema(required)]
    before: Option<u64>,
    /// Version after; null: it was deleted.
    #[schema(required)]
    after: Option<u64>,
    /// The fields that were changed, such as `password` or `roles`. A switch is `disabled` or `enabled`. Older records have none.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    fields: Vec<String>,
    /// The name of the token whose id is in `name`.
    #[serde(skip_serializing_if = "Option::is_none")]
    token_name: Option<String>,
}

impl From<AuditedChange> for Change {
    fn from(change: AuditedChange) -> Self {
        let kind = match change.kind() {
            AccessKind::Setting => "setting",
            AccessKind::Provider => "provider",
            AccessKind::Role => "role",
            AccessKind::CertificateRule => "certificate",
            AccessKind::Block => "block",
            AccessKind::Administrator => "admin",
            AccessKind::Token => "token",
            AccessKind::Integration => "integration",
            AccessKind::View => "view",
            AccessKind::SharePolicy => "shared_policy",
            AccessKind::TopicRule => "topic_rule",
            AccessKind::Login => "login",
            AccessKind::Credential => "credential",
        };
        let AuditedChange { name, before, after, fields, token_name, .. } = change;
        let (name, client_id) = match CredentialId::from_row_name(&name).filter(|_| kind == "credential") {
            Some(id) => (id.user.unwrap_or_default().into(), id.client_id.map(Into::into)),
            None => (name, None),
        };
        Self { kind: kind.to_owned(), name, client_id, before, after, fields, token_name }
    }
}

impl From<AuditedAction> for Change {
    fn from(AuditedAction { kind, name, client_id }: AuditedAction) -> Self {
        Self { kind, name, client_id, before: None, after: None, fields: Vec::new(), token_name: None }
    }
}

impl From<AuditEntry> for Record {
    fn from(AuditEntry { time, author, changes, actions }: AuditEntry) -> Self {
        let changes =
            changes.into_iter().map(Change::from).chain(actions.into_iter().map(Change::from)).collect();
        Self { time, author: author.name, address: author.address, changes }
    }
}

/// Query of the audit log.
#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct AuditQuery {
    /// Maximum number of items. A page can have fewer although next_cursor is set.
    #[param(minimum = 1, maximum = 1000, default = 100)]
    limit: Option<usize>,
    /// The next_cursor of the previous page.
    cursor: Option<String>,
    /// Only records with a change of this kind.
    kind: Option<String>,
    /// Only records whose author or address, or a name or field of a change, contains this string.
    #[serde(default)]
    contains: String,
}

impl AuditQuery {
    fn selects(&self, record: &Record) -> bool {
        let has_text = |text: &String| text.contains(&self.contains);
        let is_by_match = has_text(&record.author) || has_text(&record.address);
        let is_wanted = |change: &Change| {
            let mut names =
                change.fields.iter().chain([&change.name]).chain(&change.client_id).chain(&change.token_name);
            self.kind.as_ref().is_none_or(|kind| *kind == change.kind) && (is_by_match || names.any(has_text))
        };
        self.kind.is_none() && is_by_match || record.changes.iter().any(is_wanted)
    }
}

async fn list(State(api): Shared, url: Url<AuditQuery>) -> Result<Json<PageAnswer<Record>>, Problem> {
    let query = &checked(url)?;
    let api = &api;
    let fetch = |page| async move {
        let Page { items, next } = api.ask(|reply| Query::Audit { page, reply }).await?;
        let records = items.into_iter().map(Record::from).filter(|record| query.selects(record));
        Ok(Some(Page { items: records.collect(), next }))
    };
    let found = api.collect_page(page_query(query.limit, query.cursor.as_deref())?, |_| 0, fetch).await?;
    Ok(Json(found.unwrap_or_default().into()))
}
