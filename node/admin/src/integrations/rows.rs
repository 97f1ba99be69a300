//! Reads and writes the rows of integrations.

use std::collections::BTreeMap;
use std::ops::Range;

use axum::http::StatusCode;
use holdfast_node_api::answer::Time;
use holdfast_node_api::page::PageQuery;
use holdfast_node_base::cluster_time;
use holdfast_node_base::logged_message::{HistoryPosition, parse_time};
use holdfast_node_channel::history::HistoryRequest;
use holdfast_node_channel::query::AccessScope;
use holdfast_node_channel::query::access_answer::AccessAnswer;
use holdfast_node_channel::query::integration::{IntegrationFacts, IntegrationQuery, IntegrationSession};
use holdfast_node_channel::query::status::StatusQuery;
use holdfast_node_channel::query::{AccessDocument, Query};
use holdfast_node_integration::failure::InvalidSetting;
use holdfast_node_integration::row::IntegrationRow;
use holdfast_node_integration::sealing::seal;
use holdfast_node_integration::settings::IntegrationSettings;
use holdfast_node_runner::outbound::Outbound;
use holdfast_node_state::access::{AccessKind, AccessOp, AuditedAction, Author};
use holdfast_node_state::session::record::Position;
use serde::Serialize;
use serde_json::{Map, Value};
use utoipa::ToSchema;

use crate::auth::changes::{check_nesting, document_change};
use crate::context::state::ApiState;
use crate::http::problem::Problem;

pub(super) const KIND: AccessKind = AccessKind::Integration;
/// Fields that answers add to the settings. A change ignores them, so that an answer can be sent back.
const ADDED_FIELDS: [&str; 5] = ["name", "source", "paused", "version", "changed"];
/// Attempts of a change while others change the same row.
const ATTEMPTS_MAX: usize = 5;

/// The fields that the API shows beside the settings of an integration.
#[derive(Serialize, ToSchema)]
pub(super) struct AddedFields {
    name: String,
    #[schema(pattern = "^(api|file)$")]
    source: &'static str,
    paused: bool,
    version: u64,
    changed: Time,
}

/// A row, with its version.
#[derive(Clone)]
pub(super) struct StoredIntegration {
    pub(super) name: String,
    pub(super) version: u64,
    pub(super) changed: Time,
    pub(super) row: IntegrationRow,
}

impl From<AccessDocument> for StoredIntegration {
    /// A row that cannot be read has no settings. It can be replaced or deleted.
    fn from(AccessDocument { name, version, changed, document, .. }: AccessDocument) -> Self {
        Self { name, version, changed, row: serde_json::from_str(&document).unwrap_or_default() }
    }
}

impl StoredIntegration {
    /// The fields that answers add to the settings.
    pub(super) fn added_fields(&self) -> AddedFields {
        AddedFields {
            name: self.name.clone(),
            source: if self.row.in_file { "file" } else { "api" },
            paused: self.row.paused,
            version: self.version,
            changed: self.changed,
        }
    }
}

impl From<InvalidSetting> for Problem {
    fn from(invalid: InvalidSetting) -> Self {
        Self::bad_request(invalid.to_string()).with_code("invalid_setting")
    }
}

pub(super) async fn find(api: &ApiState, name: &str) -> Result<Option<StoredIntegration>, Problem> {
    Ok(api.row(KIND, name).await?.map(Into::into))
}

/// The row with this name, or a problem with status 404.
pub(super) async fn existing(api: &ApiState, name: &str) -> Result<StoredIntegration, Problem> {
    let missing = || Problem::new(StatusCode::NOT_FOUND, format!("there is no integration \"{name}\""));
    find(api, name).await?.ok_or_else(missing)
}

/// All rows in the order of their names.
pub(super) async fn all(api: &ApiState) -> Result<Vec<StoredIntegration>, Problem> {
    let page = PageQuery { limit: KIND.rows_max(), after: None };
    let found = api.ask(|reply| Query::AccessRows { kind: KIND, prefix: String::new(), page, reply }).await?;
    Ok(found.items.into_iter().map(Into::into).collect())
}

pub(super) async fn facts(api: &ApiState) -> Result<IntegrationFacts, Problem> {
    api.ask(|reply| Query::Integration(IntegrationQuery::Facts { reply })).await
}

/// The session of an integration, or a problem with status 503 if its group has no leader.
pub(super) async fn session(api: &ApiState, name: &str) -> Result<IntegrationSession, Problem> {
    api.ask(|reply| Query::Integration(IntegrationQuery::Session { name: name.to_owned(), reply })).await
}

pub(super) fn outbound(api: &ApiState) -> Result<&Outbound, Problem> {
    api.integrations.outbound.get().ok_or_else(|| Problem::unavailable("this node is starting"))
}

/// The offsets that the log has, by partition.
pub(super) async fn log_bounds(api: &ApiState) -> Result<Vec<Range<u64>>, Problem> {
    api.ask(|reply| Query::Status(StatusQuery::LogBounds { hold: Vec::new(), reply })).await
}

/// Lets the leaders keep the logs from these offsets until an integration has them as its cursor. Returns the offsets by
/// partition, raised to the start of their logs.
pub(super) async fn hold_logs(
    api: &ApiState,
    offsets: BTreeMap<u32, u64>,
) -> Result<BTreeMap<u32, u64>, Problem> {
    let hold = offsets.iter().map(|(&partition, &next)| Position { partition, next }).collect();
    let bounds = api.ask(|reply| Query::Status(StatusQuery::LogBounds { hold, reply })).await?;
    Ok((0..)
        .zip(bounds)
        .filter_map(|(number, has)| Some((number, has.start.max(*offsets.get(&number)?))))
        .collect())
}

/// The offset of each partition at `now`, `earliest` or a time.
pub(super) async fn offsets_at(api: &ApiState, position: &str) -> Result<Vec<u64>, Problem> {
    match (position, parse_time(position, cluster_time::group_time())) {
        ("now", _) => Ok(log_bounds(api).await?.iter().map(|bounds| bounds.end).collect()),
        ("earliest", _) => Ok(log_bounds(api).await?.iter().map(|bounds| bounds.start).collect()),
        // The clock of the operator may be a minute ahead.
        (_, Some(time)) if time > cluster_time::group_time() + 60_000 => {
            Err(Problem::bad_request(format!("{position} is in the future")))
        }
        (_, Some(time)) => {
            api.read(|reply| HistoryRequest::Offsets(HistoryPosition::before(time), reply)).await
        }
        _ => Err(Problem::bad_request("a position must be `now`, `earliest` or a time".to_owned())),
    }
}

/// The offsets at which an integration was created.
pub(crate) async fn created_at(api: &ApiState, name: &str) -> Result<Vec<u64>, Problem> {
    Ok(existing(api, name).await?.row.created_at)
}

/// Checks the name of an integration. It is a topic level, a file name and the value of a label.
pub(crate) fn check_name(name: &str) -> Result<(), Problem> {
    let is_good = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_');
    if (1..=64).contains(&name.len()) && name.chars().all(is_good) && !name.starts_with('.') {
        return Ok(());
    }
    let detail =
        "a name must have from 1 to 64 letters, digits, `.`, `-` and `_`, and must not begin with `.`";
    Err(Problem::bad_request(detail.to_owned()).with_code("name"))
}

/// Settings that may be saved.
pub(super) struct NewSettings {
    /// The document, with sealed secrets.
    pub(super) document: Map<String, Value>,
    pub(super) parsed: IntegrationSettings,
}

impl NewSettings {
    /// Seals and checks the settings that replace those of `old`.
    pub(super) fn check(
        api: &ApiState,
        mut document: Map<String, Value>,
        old: Option<&StoredIntegration>,
    ) -> Result<Self, Problem> {
        seal(&mut document, old.map_or(&Map::new(), |old| &old.row.settings), outbound(api)?.sealing_key())?;
        let text = Value::from(document.clone()).to_string();
        check_nesting(&text)?;
        if text.len() > KIND.document_bytes_max() {
            return Err(Problem::bad_request(format!(
                "the settings may have at most {} bytes",
                KIND.document_bytes_max()
            )));
        }
        Ok(Self { parsed: IntegrationSettings::parse(&document)?, document })
    }

    /// The same for the body of a request, which may be an earlier answer.
    pub(super) fn of_request(
        api: &ApiState,
        mut body: Map<String, Value>,
        old: Option<&StoredIntegration>,
    ) -> Result<Self, Problem> {
        body.retain(|field, _| !ADDED_FIELDS.contains(&field.as_str()));
        Self::check(api, body, old)
    }

    /// The row with these settings. It keeps pause and cursor of `old`.
    pub(super) async fn into_row(
        self,
        api: &ApiState,
        old: Option<&StoredIntegration>,
    ) -> Result<IntegrationRow, Problem> {
        let starts = match old {
            None => {
                let starts = (0..).zip(offsets_at(api, &self.parsed.start).await?).collect();
                hold_logs(api, starts).await?.into_values().collect()
            }
            // The session has still to begin there.
            Some(old)
                if session(api, &old.name).await?.configured < Some(old.version)
                    && !old.row.starts.is_empty() =>
            {
                old.row.starts.clone()
            }
            Some(_) => offsets_at(api, "now").await?,
        };
        let mut row = old.map(|old| old.row.clone()).unwrap_or_default();
        if old.is_none() {
            row.created_at = offsets_at(api, "now").await?;
        }
        Ok(IntegrationRow { settings: self.document, starts, unchanged_since: None, ..row })
    }
}

/// A command as the audit records show it.
pub(crate) fn audited(name: &str, action: &str) -> AuditedAction {
    AuditedAction::new("integration", &format!("{name}/{action}"), None)
}

/// Changes an existing row for an `action` of an operator. It begins again if another change comes in between.
pub(super) async fn update(
    api: &ApiState,
    author: &Author,
    name: &str,
    action: &str,
    change: impl Fn(&mut StoredIntegration) -> Result<(), Problem>,
) -> Result<AccessAnswer, Problem> {
    let mut attempts = 1..ATTEMPTS_MAX;
    loop {
        let mut stored = existing(api, name).await?;
        // While the session group has no leader, all commands stay.
        let configured = session(api, name).await.unwrap_or_default().configured;
        stored.row.commands.retain(|after, _| Some(*after) >= configured);
        let before = stored.row.clone();
        change(&mut stored)?;
        // An integration that runs gets a new version all the same, so that `resume` starts it anew.
        if stored.row == before && before.paused {
            // The record also makes this node see a change that it had missed.
            api.audit(author, vec![audited(name, action)]).await?;
            if existing(api, name).await?.version == stored.version {
                let pending = api.unconfirmed(AccessScope::Meta).await?;
                return Ok(AccessAnswer { version: stored.version, pending });
            }
            continue;
        }
        let row = document_change(KIND, name, &stored.row).expecting(Some(stored.version));
        let op = AccessOp {
            changes: vec![row],
            author: Some(author.clone()),
            actions: vec![audited(name, action)],
            ..AccessOp::default()
        };
        match api.propose(op).await {
            Err(problem)
                if problem.status() == StatusCode::PRECONDITION_FAILED && attempts.next().is_some() => {}
            other => return other,
        }
    }
}
