//! The event of an integration that gives up its backlog, with the `seek` that brings the backlog back.
//!
//! The event is a part of the audit record of the change. So the cluster stores both or neither, whichever route made the change.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use holdfast_node_access::{Policy, Stored, StoredDocument};
use holdfast_node_api::format::counted;
use holdfast_node_api::page::PageQuery;
use holdfast_node_base::feature::Feature;
use holdfast_node_base::offsets::messages_between;
use holdfast_node_channel::history::MatchRange;
use holdfast_node_channel::query::integration::IntegrationQuery;
use holdfast_node_channel::query::status::StatusQuery;
use holdfast_node_channel::query::{AccessDocument, Query};
use holdfast_node_integration::row::{CursorCommand, IntegrationRow, client_id};
use holdfast_node_integration::settings::IntegrationSettings;
use holdfast_node_integration::status::Status;
use holdfast_node_state::access::{AccessChange, AccessKind, AuditedAction, BACKLOG_GIVEN_UP};
use serde_json::Value;

use crate::backlog::{BacklogCounter, MessageCount};
use crate::context::nodes::NodeQuestion;
use crate::context::state::ApiState;
use crate::http::problem::Problem;
use crate::narrowing::{Narrowing, Saved, drops_backlog, narrowings, partly_allowed_filters};

/// The fields of a role that decide which messages an integration gets.
const ROLE_RULES: [&str; 3] = ["rules", "patterns", "first_match"];
/// Time in which the change waits for the proof that no message matches a lost filter.
const COUNT_MAX: Duration = Duration::from_secs(1);

/// An offset for each partition.
type Offsets = BTreeMap<u32, u64>;

/// The way in which a change gives up a backlog.
#[derive(Debug, PartialEq, Eq)]
enum Cause {
    Removal,
    /// The cursor moves to these offsets.
    Seek(Offsets),
    /// The integration passes over messages that it would have sent, for this reason.
    Selection(&'static str),
    /// The backlog exceeds the new value of this setting.
    Limit(&'static str),
}

/// The events that these changes cause. The caller stores them with the changes.
///
/// # Errors
/// [`Problem`] if this node cannot read its rows. A group without a leader is no error, because it must not hold up the change.
pub(crate) async fn events(api: &ApiState, changes: &[AccessChange]) -> Result<Vec<AuditedAction>, Problem> {
    let kind = AccessKind::Integration;
    let concerns_integrations =
        changes.iter().any(|change| [kind, AccessKind::Role].contains(&change.kind()));
    if !concerns_integrations || !api.shared().await?.allows(Feature::BacklogEvents) {
        return Ok(Vec::new());
    }
    let page = PageQuery { limit: kind.rows_max(), after: None };
    let stored = api.ask(|reply| Query::AccessRows { kind, prefix: String::new(), page, reply }).await?;
    let events = join_all(stored.items.iter().map(|stored| event(api, stored, changes))).await;
    events.into_iter().filter_map(Result::transpose).collect()
}

async fn event(
    api: &ApiState,
    stored: &AccessDocument,
    changes: &[AccessChange],
) -> Result<Option<AuditedAction>, Problem> {
    let name = &stored.name;
    let old: IntegrationRow = serde_json::from_str(&stored.document).unwrap_or_default();
    let Some(cause) = cause(api, stored, &old, changes).await? else { return Ok(None) };
    let mut needed = needed_offsets(api, name, &old).await;
    if let (Some(needed), Cause::Seek(to)) = (&mut needed, &cause) {
        needed.retain(|partition, from| to.get(partition).is_some_and(|to| *to > *from));
    }
    let mut messages = None;
    if let Some(needed) = &mut needed {
        messages = if needed.is_empty() { Some(0) } else { measure(api, needed, &cause).await };
    }
    // The correction of a mistyped filter must not leave a second event, whose seek would miss the backlog of the first.
    if let (Some(needed), Cause::Selection(_)) = (&needed, &cause)
        && messages != Some(0)
        && loses_only_unused_filters(api, name, &old, needed, changes).await
    {
        return Ok(None);
    }
    // `AuditedAction::new` would cut the sentence, and the offsets in it.
    Ok((messages != Some(0)).then(|| AuditedAction {
        kind: BACKLOG_GIVEN_UP.to_owned(),
        name: sentence(name, &cause, messages, needed.as_ref()),
        client_id: Some(client_id(name)),
    }))
}

/// Whether the changes only take filters from an integration, and it is certain that no waiting message is lost with them.
async fn loses_only_unused_filters(
    api: &ApiState,
    name: &str,
    old: &IntegrationRow,
    needed: &Offsets,
    changes: &[AccessChange],
) -> bool {
    let text = change_of(changes, AccessKind::Integration, name).and_then(|change| change.document.as_ref());
    let Some(new) = text.and_then(|text| serde_json::from_str::<IntegrationRow>(text).ok()) else {
        return false;
    };
    let [Ok(before), Ok(after)] = [old, &new].map(|row| Saved::parse(&row.settings)) else { return false };
    // `cause` names one way only, so a new role or limit may stand behind the filters.
    let keeps_role = role_name(old) == role_name(&new)
        && role_name(old).is_none_or(|role| change_of(changes, AccessKind::Role, role).is_none());
    let keeps_limits = !after.settings.lowers_backlog_max(&before.settings)
        && !after.settings.lowers_backlog_age(&before.settings);
    if !keeps_role || !keeps_limits {
        return false;
    }
    let waiting = needed
        .iter()
        .filter_map(|(partition, from)| Some((u16::try_from(*partition).ok()?, *from..u64::MAX)));
    let offsets: Vec<_> = waiting.collect();
    let mut lost = Vec::new();
    for narrowing in narrowings(&before, &after) {
        let Narrowing::Filter(filter) = narrowing else { return false };
        lost.push(MatchRange { filter: filter.to_owned(), offsets: offsets.clone() });
    }
    let kept: Vec<&str> = after.settings.subscriptions().map(|(filter, _)| filter).collect();
    let count =
        async { BacklogCounter::new(api, Instant::now() + COUNT_MAX).await?.count(&lost, &kept).await };
    matches!(tokio::time::timeout(COUNT_MAX, count).await, Ok(Ok(count)) if count == MessageCount::exactly(0))
}

fn change_of<'a>(changes: &'a [AccessChange], kind: AccessKind, name: &str) -> Option<&'a AccessChange> {
    changes.iter().find(|change| change.kind() == kind && change.name == name)
}

/// `None`: after the changes the integration still sends all that waits for it.
async fn cause(
    api: &ApiState,
    stored: &AccessDocument,
    old: &IntegrationRow,
    changes: &[AccessChange],
) -> Result<Option<Cause>, Problem> {
    let name = &stored.name;
    let has_changed_role =
        role_name(old).is_some_and(|role| change_of(changes, AccessKind::Role, role).is_some());
    let new: IntegrationRow = match change_of(changes, AccessKind::Integration, name) {
        Some(AccessChange { document: Some(text), .. }) => serde_json::from_str(text).unwrap_or_default(),
        Some(_) => return Ok(Some(Cause::Removal)),
        None if has_changed_role => old.clone(),
        None => return Ok(None),
    };
    if let Some(CursorCommand::Seek(to)) = new.commands.get(&stored.version) {
        return Ok(Some(Cause::Seek(to.clone())));
    }
    let [Ok(before), Ok(after)] = [old, &new].map(|row| Saved::parse(&row.settings)) else {
        return Ok(None);
    };
    if let Some(reason) = narrower_selection(&before, &after) {
        return Ok(Some(Cause::Selection(reason)));
    }
    let [before, after] = [before, after].map(|saved| saved.settings);
    if let Some(role) = &after.role {
        let text = role_text(api, Some(role), changes).await?;
        let old_text = role_text(api, before.role.as_ref(), &[]).await?;
        let has_new_rules = rules(text.as_deref()) != rules(old_text.as_deref());
        if has_new_rules && text.is_some_and(|text| withholds_messages(name, &after, role, &text)) {
            return Ok(Some(Cause::Selection("its role changed")));
        }
    }
    Ok(exceeded_limit(api, name, &before, &after).await.map(Cause::Limit))
}

/// The reason why the settings `after` leave out messages that wait under `before`.
fn narrower_selection(before: &Saved<'_>, after: &Saved<'_>) -> Option<&'static str> {
    if drops_backlog(&before.settings) {
        // It would not have sent its backlog anyway.
        return None;
    }
    Some(match narrowings(before, after).first()? {
        Narrowing::DroppedBacklog => "`drop_backlog` was set",
        Narrowing::Filter(_) => "its topic filters changed",
        Narrowing::Event(_) => "its `events` changed",
        Narrowing::Qos0Backlog => "its `qos0` changed",
        Narrowing::Condition => "its `when` changed",
    })
}

fn role_name(row: &IntegrationRow) -> Option<&str> {
    row.settings.get("role")?.as_str()
}

/// The document of a role after these changes.
async fn role_text(
    api: &ApiState,
    role: Option<&String>,
    changes: &[AccessChange],
) -> Result<Option<String>, Problem> {
    let Some(role) = role else { return Ok(None) };
    match change_of(changes, AccessKind::Role, role) {
        Some(change) => Ok(change.document.clone()),
        None => Ok(api.row(AccessKind::Role, role).await?.map(|row| row.document.to_string())),
    }
}

fn rules(role_text: Option<&str>) -> Option<[Value; 3]> {
    let role: Value = serde_json::from_str(role_text?).ok()?;
    Some(ROLE_RULES.map(|field| role[field].clone()))
}

/// Whether a role allows only a part of some filter.
fn withholds_messages(name: &str, settings: &IntegrationSettings, role: &str, document: &str) -> bool {
    let mut stored = Stored::default();
    stored.set_roles([StoredDocument { name: role, version: 1, document }].into_iter());
    let policy = Arc::new(Policy::new(Arc::default(), stored));
    !partly_allowed_filters(name, settings, policy).is_empty()
}

/// The limit that was lowered below the present backlog.
async fn exceeded_limit(
    api: &ApiState,
    name: &str,
    before: &IntegrationSettings,
    after: &IntegrationSettings,
) -> Option<&'static str> {
    let has_less_room = after.lowers_backlog_max(before);
    let has_less_time = after.lowers_backlog_age(before);
    if !has_less_room && !has_less_time {
        return None;
    }
    let question = NodeQuestion::IntegrationStatus(Some(name.to_owned()));
    let found = api.ask_nodes::<BTreeMap<String, Status>>(&question).await.ok()?;
    let lag = found.answers.iter().find_map(|(_, statuses)| statuses.get(name)?.progress.as_ref())?.lag;
    if has_less_room && lag.bytes > after.backlog_max? {
        Some("backlog_max")
    } else if has_less_time && lag.seconds > after.backlog_age?.as_secs() {
        Some("backlog_age")
    } else {
        None
    }
}

/// The lowest offset that an integration needs of each partition that it reads. It is empty if nothing waits.
///
/// `None`: its session group has no leader.
async fn needed_offsets(api: &ApiState, name: &str, row: &IntegrationRow) -> Option<Offsets> {
    let question = |reply| Query::Integration(IntegrationQuery::Session { name: name.to_owned(), reply });
    let session = api.ask(question).await.ok()?;
    let Some(configured) = session.configured else {
        return Some((0..).zip(row.starts.iter().copied()).collect());
    };
    let mut needed = session.needed;
    // The session has still to carry these out.
    for (_, command) in row.commands.range(configured..) {
        if let CursorCommand::Seek(to) = command {
            needed.extend(to);
        }
    }
    Some(needed)
}

/// Counts the messages that are given up, and moves the offsets into their logs, so that a seek accepts them.
///
/// `None`: a partition has no leader.
async fn measure(api: &ApiState, needed: &mut Offsets, cause: &Cause) -> Option<u64> {
    let question = |reply| Query::Status(StatusQuery::LogBounds { hold: Vec::new(), reply });
    let logs: Vec<Range<u64>> = api.ask(question).await.ok()?;
    let mut messages = 0;
    for (partition, from) in needed {
        let log = logs.get(*partition as usize)?;
        *from = (*from).max(log.start).min(log.end);
        let sought = if let Cause::Seek(to) = cause { to.get(partition).copied() } else { None };
        messages += messages_between(*partition, *from, sought.unwrap_or(log.end));
    }
    Some(messages)
}

/// `messages` and `offsets` are `None` if they are not known.
fn sentence(name: &str, cause: &Cause, messages: Option<u64>, offsets: Option<&Offsets>) -> String {
    let backlog = match messages {
        Some(messages) => format!("gave up a backlog of up to {}", counted(messages, "message")),
        None => "may have given up a backlog".to_owned(),
    };
    let position = offsets.map_or_else(|| "earliest".to_owned(), seek_argument);
    // The command line would read such a name as a flag.
    let separator = if name.starts_with('-') { "-- " } else { "" };
    let seek = format!("run `holdfast integration seek {separator}{name} {position}`");
    let rest = match cause {
        Cause::Removal => format!("it was removed. To bring the backlog back, create it again and {seek}"),
        Cause::Seek(_) => format!("a seek passed it. To bring the backlog back, {seek}"),
        Cause::Selection(reason) => {
            format!("{reason}. To bring the backlog back, undo the change and {seek}")
        }
        Cause::Limit(limit) => format!(
            "`{limit}` was lowered. To keep the backlog, raise the limit again; no seek brings back what retention deletes"
        ),
    };
    format!("Integration {name} {backlog}, because {rest}.")
}

/// Offsets as `holdfast integration seek` takes them.
pub(crate) fn seek_argument(offsets: &Offsets) -> String {
    let pairs: Vec<_> = offsets.iter().map(|(partition, offset)| format!("{partition}:{offset}")).collect();
    pairs.join(",")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn reason(base: &Value, before: Value, after: Value) -> Option<&'static str> {
        let documents = [before, after].map(|fields| {
            let mut settings = base.as_object().unwrap().clone();
            settings.extend(fields.as_object().unwrap().clone());
            settings
        });
        let [before, after] = documents.each_ref().map(|document| Saved::parse(document).unwrap());
        narrower_selection(&before, &after)
    }

    #[test]
    fn only_settings_that_select_less_give_up_a_backlog() {
        let http = json!({ "kind": "http", "url": "http://h/", "topics": ["a/+"] });
        let bridge =
            json!({ "kind": "mqtt", "server": "mqtt://h", "client_id": "c", "out": [{ "filter": "a/+" }] });
        let cases = [
            (&http, json!({ "topics": ["a/#", "b"] }), json!({}), "topic filters"),
            (
                &http,
                json!({ "events": ["connected", "subscribed"] }),
                json!({ "events": ["connected"] }),
                "`events`",
            ),
            (&http, json!({ "events": ["connected"] }), json!({}), "`events`"),
            (&http, json!({}), json!({ "qos0": "skip" }), "`qos0`"),
            (&http, json!({}), json!({ "when": "qos == 2" }), "`when`"),
            (&bridge, json!({}), json!({ "out": [{ "filter": "a/b" }] }), "topic filters"),
            (&bridge, json!({}), json!({ "qos0": "connected" }), "`qos0`"),
            (&bridge, json!({}), json!({ "drop_backlog": true }), "`drop_backlog`"),
        ];
        for (base, wide, narrow, named) in cases {
            let found = reason(base, wide.clone(), narrow.clone());
            assert!(found.is_some_and(|found| found.contains(named)), "{narrow}: {found:?}");
            assert_eq!(reason(base, narrow, wide.clone()), None, "{wide}");
        }
        assert_eq!(reason(&http, json!({}), json!({ "url": "http://other/", "window": 7 })), None);
    }

    #[test]
    fn without_a_known_position_the_seek_goes_to_the_start_of_the_log() {
        assert_eq!(
            sentence("-x", &Cause::Removal, None, None),
            "Integration -x may have given up a backlog, because it was removed. To bring the backlog back, create it again and \
             run `holdfast integration seek -- -x earliest`."
        );
    }
}
