//! The waiting messages that a change makes an integration pass over. Its harm and its event both follow from this.

use std::collections::BTreeMap;

use futures_util::future::{join_all, try_join_all};
use holdfast_node_access::{Action, Grant};
use holdfast_node_api::page::PageQuery;
use holdfast_node_base::logged_message::LoggedMessage;
use holdfast_node_base::routing::Partition;
use holdfast_node_base::topic::covers;
use holdfast_node_channel::history::HistoryRequest;
use holdfast_node_channel::query::harm::HarmQuery;
use holdfast_node_channel::query::{AccessDocument, Query};
use holdfast_node_channel::reception::Reception;
use holdfast_node_integration::assignment::IntegrationRole;
use holdfast_node_integration::logged::{is_wanted, meets_condition};
use holdfast_node_integration::row::{CLIENT_ID_PREFIX, CursorCommand, IntegrationRow};
use holdfast_node_integration::settings::{DeadLetterAction, IntegrationSettings};
use holdfast_node_state::access::{AccessChange, AccessKind};
use tokio::time::Instant;

use crate::backlog::{Backlog, MessageCount};
use crate::context::nodes::NodeQuestion;
use crate::context::state::ApiState;
use crate::http::problem::Problem;

/// Messages that are read at once.
const READ_MAX: usize = 256;

/// The way in which a change gives up a backlog.
pub(crate) enum Cause {
    Removal,
    Seek,
    /// The integration passes over messages that it would have sent, for this reason.
    Selection(&'static str),
    /// The backlog exceeds the new value of this setting, so retention may delete any part of it.
    Limit(&'static str),
}

/// What one integration gives up.
pub(crate) struct Loss {
    pub(crate) name: String,
    pub(crate) cause: Cause,
    pub(crate) count: MessageCount,
    /// The lowest offset of each partition from which it needs messages. It is empty if that is not known.
    pub(crate) starts: BTreeMap<u32, u64>,
}

/// The losses that these changes cause, also those of no message. A group without a leader makes a count unknown, and is no error.
pub(crate) async fn losses(
    api: &ApiState,
    changes: &[AccessChange],
    deadline: Instant,
) -> Result<Vec<Loss>, Problem> {
    let kind = AccessKind::Integration;
    if !changes.iter().any(|change| [kind, AccessKind::Role].contains(&change.kind())) {
        return Ok(Vec::new());
    }
    let page = PageQuery { limit: kind.rows_max(), after: None };
    let stored = api.ask(|reply| Query::AccessRows { kind, prefix: String::new(), page, reply }).await?;
    let losses = join_all(stored.items.iter().map(|stored| loss(api, stored, changes, deadline))).await;
    losses.into_iter().filter_map(Result::transpose).collect()
}

async fn loss(
    api: &ApiState,
    stored: &AccessDocument,
    changes: &[AccessChange],
    deadline: Instant,
) -> Result<Option<Loss>, Problem> {
    let name = &stored.name;
    let change_of =
        |kind, name: &str| changes.iter().find(|change| change.kind() == kind && change.name == name);
    let old: IntegrationRow = serde_json::from_str(&stored.document).unwrap_or_default();
    let role = old.settings.get("role").and_then(|role| role.as_str());
    let has_changed_role = role.is_some_and(|role| change_of(AccessKind::Role, role).is_some());
    let new: Option<IntegrationRow> = match change_of(AccessKind::Integration, name) {
        Some(change) => change.document.as_ref().map(|text| serde_json::from_str(text).unwrap_or_default()),
        None if has_changed_role => Some(old.clone()),
        None => return Ok(None),
    };
    let seek = match new.as_ref().and_then(|new| new.commands.get(&stored.version)) {
        Some(CursorCommand::Seek(to)) => Some(to),
        _ => None,
    };
    let mut selections = None;
    let cause = match &new {
        None => Cause::Removal,
        Some(_) if seek.is_some() => Cause::Seek,
        Some(new) => {
            let before = Selection::of(api, name, &old, &[]).await?;
            let Some((before, after)) = before.zip(Selection::of(api, name, new, changes).await?) else {
                return Ok(None);
            };
            let has_new_role = has_changed_role || before.settings.role != after.settings.role;
            if let Some(limit) = exceeded_limit(api, name, &before.settings, &after.settings).await {
                Cause::Limit(limit)
            } else if let Some(reason) = after.narrows(&before, has_new_role) {
                selections = Some([before, after]);
                Cause::Selection(reason)
            } else {
                return Ok(None);
            }
        }
    };
    let mut loss =
        Loss { name: name.clone(), cause, count: MessageCount::UNCOUNTED, starts: BTreeMap::new() };
    let Ok(mut backlog) = Backlog::of_integration(api, name, &old).await else { return Ok(Some(loss)) };
    if let Some(to) = seek {
        backlog = backlog.passed(|partition| to.get(&partition.into()).copied());
    }
    let unread = backlog.unread.iter().flat_map(|range| &range.offsets).filter(|(_, all)| !all.is_empty());
    let unread = unread.map(|(partition, offsets)| (*partition, offsets.start));
    for (partition, offset) in unread.chain(backlog.positions.clone()) {
        let start = loss.starts.entry(partition.into()).or_insert(offset);
        *start = offset.min(*start);
    }
    let count = match &selections {
        Some([before, after]) => after.count_skipped(api, before, backlog, deadline).await,
        None => backlog.count(api, deadline).await,
    };
    loss.count = count.unwrap_or(MessageCount::UNCOUNTED);
    Ok(Some(loss))
}

/// What decides whether an integration sends a message.
struct Selection {
    settings: IntegrationSettings,
    /// The text of `when`, because parsed expressions cannot be compared.
    condition: Option<String>,
    /// Its role, if that allows only a part of some filter. One that denies a whole filter stops it, and it keeps its cursor.
    role: Option<IntegrationRole>,
}

impl Selection {
    /// The selection after some changes of roles. `None`: this release cannot read the settings, so they do not run.
    async fn of(
        api: &ApiState,
        name: &str,
        row: &IntegrationRow,
        changes: &[AccessChange],
    ) -> Result<Option<Self>, Problem> {
        let Ok(settings) = IntegrationSettings::parse(&row.settings) else { return Ok(None) };
        let mut role = None;
        if settings.role.is_some() {
            let changes =
                changes.iter().filter(|change| change.kind() == AccessKind::Role).cloned().collect();
            let policy = api.ask(|reply| Query::Harm(HarmQuery::Policy { changes, reply })).await?;
            role = IntegrationRole::of(name, &settings, Some(policy)).ok().flatten();
        }
        role.take_if(|role| partly_allowed_filters(&settings, role).is_empty());
        Ok(Some(Self { condition: row.settings.get("when").map(ToString::to_string), settings, role }))
    }

    /// The reason why it may leave out messages that wait under `before`.
    fn narrows(&self, before: &Self, has_new_role: bool) -> Option<&'static str> {
        let loses_filter = before.settings.filters.iter().any(|(filter, _)| !reads(&self.settings, filter));
        // It would not have sent its backlog anyway.
        if drops_backlog(&before.settings) {
            return None;
        }
        let role_reason = (has_new_role && self.role.is_some()).then_some("its role changed");
        loses_filter.then_some("its topic filters changed").or(self.other_reason(before)).or(role_reason)
    }

    /// The reasons beside filters and role.
    fn other_reason(&self, before: &Self) -> Option<&'static str> {
        let reasons = [
            ("`drop_backlog` was set", drops_backlog(&self.settings)),
            ("its `events` changed", self.settings.events != before.settings.events),
            ("its `qos0` changed", keeps_qos0(&before.settings) && !keeps_qos0(&self.settings)),
            ("its `when` changed", self.condition.is_some() && self.condition != before.condition),
            ("its `when_error` changed", self.settings.when_error != before.settings.when_error),
            (
                "its `dead_letter` changed",
                self.condition.is_some() && before.keeps_letters() && !self.keeps_letters(),
            ),
        ];
        reasons.into_iter().find_map(|(reason, applies)| applies.then_some(reason))
    }

    /// The messages of a backlog that `before` sends, and this selection does not.
    async fn count_skipped(
        &self,
        api: &ApiState,
        before: &Self,
        mut backlog: Backlog,
        deadline: Instant,
    ) -> Result<MessageCount, Problem> {
        // Dead letters that are retried come by a topic of their own, whatever the settings are.
        backlog.unread.retain(|range| !range.filter.starts_with(CLIENT_ID_PREFIX));
        let reads_content = self.other_reason(before).is_some() || self.role.is_some();
        if !reads_content {
            backlog.unread.retain(|range| !reads(&self.settings, &range.filter));
        }
        let offsets = backlog.unread.first().map(|range| range.offsets.clone()).unwrap_or_default();
        let every_kind = Reception { with_copies: true, ..Reception::default() };
        let still_read =
            Backlog::of_filters(self.settings.subscriptions().map(|(filter, _)| filter), offsets, every_kind);
        let (mut count, kept) = backlog.split(api, &still_read, deadline).await?;
        if !reads_content {
            return Ok(count);
        }
        // No filter applies to the unfinished messages any more, but everything else does.
        let judged: Vec<_> = kept.into_iter().chain(backlog.positions).collect();
        for (number, part) in judged.chunks(READ_MAX).enumerate() {
            if number > 0 && Instant::now() >= deadline {
                return Ok(MessageCount { is_partial: true, ..count });
            }
            let read = |&(partition, offset)| {
                api.read(move |reply| HistoryRequest::Message(Partition::new(partition), offset, reply))
            };
            for message in try_join_all(part.iter().map(read)).await? {
                let is_lost = |message: LoggedMessage| before.sends(&message) && !self.sends(&message);
                // The history does not show the copy of a QoS 0 message.
                let drops_copies = !keeps_qos0(&self.settings) || drops_backlog(&self.settings);
                count.is_partial |= message.is_none() && !drops_copies;
                count.messages += u64::from(message.map_or(drops_copies, is_lost));
            }
        }
        Ok(count)
    }

    fn keeps_letters(&self) -> bool {
        self.settings.schedule.dead_letter != DeadLetterAction::Drop
    }

    /// Whether a waiting message that a filter matches is sent, or is kept as a dead letter.
    fn sends(&self, message: &LoggedMessage) -> bool {
        let record = message.record();
        let is_allowed =
            self.role.as_ref().is_none_or(|role| role.context().decide(Action::Subscribe, record.topic));
        let is_selected = is_wanted(&self.settings, &record)
            && meets_condition(&self.settings, message)
                .unwrap_or_else(|error| error.is_dead_letter && self.keeps_letters());
        record.topic.starts_with(CLIENT_ID_PREFIX)
            || is_allowed && is_selected && !drops_backlog(&self.settings)
    }
}

/// Whether some filter of an integration covers this one.
pub(crate) fn reads(settings: &IntegrationSettings, filter: &str) -> bool {
    settings.subscriptions().any(|(wider, _)| covers(wider, filter))
}

/// Whether a bridge drops all that was published while it was disconnected.
pub(crate) fn drops_backlog(settings: &IntegrationSettings) -> bool {
    settings.bridge().is_some_and(|bridge| bridge.options.drops_backlog)
}

/// Whether messages with QoS 0 wait for it.
pub(crate) fn keeps_qos0(settings: &IntegrationSettings) -> bool {
    settings.forwards_qos0 && settings.bridge().is_none_or(|bridge| !bridge.options.drops_qos0_backlog)
}

/// The filters of which a role allows only a part.
pub(crate) fn partly_allowed_filters<'a>(
    settings: &'a IntegrationSettings,
    role: &IntegrationRole,
) -> Vec<&'a str> {
    let context = role.context();
    let filters = settings.subscriptions().map(|(filter, _)| filter);
    filters.filter(|filter| context.may_subscribe(filter, false) != Grant::Full).collect()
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
    let found = api.ask_nodes(NodeQuestion::IntegrationStatus, Some(name.to_owned())).await.ok()?;
    let lag = found.answers.iter().find_map(|(_, statuses)| statuses.get(name)?.progress.as_ref())?.lag;
    if has_less_room && lag.bytes > after.backlog_max? {
        return Some("backlog_max");
    }
    (has_less_time && lag.seconds > after.backlog_age?.as_secs()).then_some("backlog_age")
}
