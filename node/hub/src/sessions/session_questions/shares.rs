//! Shared subscriptions of one session group, and the sessions of members.

use holdfast_node_api::answer::{FailingMessage, ShareMemberView, SharedSubscription};
use holdfast_node_api::page::{Page, PageQuery};
use holdfast_node_base::cluster_time::group_time;
use holdfast_node_base::share_shard::{BEHIND_FURTHER_SHARDS, subscription_of};
use holdfast_node_channel::share_policy::share_names;
use holdfast_node_state::session::record::SessionRecord;
use holdfast_node_state::session::{Sessions, Share};
use serde::{Deserialize, Serialize};

use crate::groups::table::Groups;

/// Members that are shown of each shared subscription.
const MEMBERS_MAX: usize = 100;

/// The session of a member. All fields are `None` if there is no session.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct MemberSession {
    /// Incarnation of the session, if it has the subscription.
    pub(crate) subscribed: Option<u64>,
    /// The node to which it is connected.
    pub(crate) node: Option<u64>,
    /// Its unfinished messages of the shared subscription, if it is durable.
    pub(crate) unacknowledged: Option<u64>,
}

/// Work of a dispatcher that another node waits for. That node repeats its question until the result is committed.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum DispatcherTask {
    /// Store the dead letters of a member whose session has ended. `epoch` and `number` name the request of its leave.
    StoreDeadLetters { share: String, client_id: String, epoch: u64, number: u64 },
    /// Make a dead letter of a message that has failed.
    GiveUp { share: String, partition: u32, offset: u64 },
    /// Continue at these offsets by partition, once for each `id`.
    Reset {
        share: String,
        id: u64,
        next: Vec<(u32, u64)>,
        at_log_start: Vec<u32>,
        /// The term of the group that the asking node knows.
        #[serde(default)]
        known_term: Option<u64>,
    },
}

impl DispatcherTask {
    /// The name of the shared subscription, or of its shard.
    pub(crate) fn share(&self) -> &str {
        let (Self::StoreDeadLetters { share, .. } | Self::GiveUp { share, .. } | Self::Reset { share, .. }) =
            self;
        share
    }
}

/// How far a [`DispatcherTask`] is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum TaskState {
    /// Its result is not committed yet.
    Running,
    /// Its result is committed, or there is nothing to do.
    Done,
}

/// Describes the session of a member of `share`.
pub(super) fn member(record: &SessionRecord, share: &str) -> MemberSession {
    let flights = record
        .window
        .flights
        .iter()
        .filter(|flight| flight.share.as_deref().map(subscription_of) == Some(share));
    MemberSession {
        subscribed: record
            .subscriptions
            .binary_search_by(|one| one.filter.as_str().cmp(share))
            .is_ok()
            .then_some(record.core.incarnation),
        node: record.core.owner.map(|owner| owner.node),
        unacknowledged: record.core.durable().then(|| flights.count() as u64),
    }
}

/// The names of the shards of `$share/name/filter`, in their order.
pub(super) fn shard_names(sessions: &Sessions, name: &str) -> Vec<String> {
    match sessions.share(name).filter(|_| subscription_of(name) == name).map(|share| share.window.shards) {
        Some(Some(shards)) => shards.names(name).collect(),
        Some(None) => vec![name.to_owned()],
        None => Vec::new(),
    }
}

/// Describes a client as a member of the first shard, if that still has this further one.
pub(super) fn first_shard_member(sessions: &Sessions, shard: &str, client_id: &str) -> MemberSession {
    let name = subscription_of(shard);
    let first = sessions.share(name).filter(|_| shard_names(sessions, name).iter().any(|one| one == shard));
    let subscribed = first.and_then(|first| first.members.get(client_id)).map(|member| member.incarnation);
    MemberSession { subscribed, ..MemberSession::default() }
}

/// Shared subscriptions in the order of their names, each with the progress of its first shard.
pub(super) fn page(
    sessions: &Sessions,
    page: &PageQuery,
    looked_max: usize,
    groups: &Groups,
) -> Page<(String, SharedSubscription)> {
    let (mut items, mut looked, mut last, ends) = (Vec::new(), 0, None, groups.ends());
    let after = page.after.as_deref().unwrap_or_default().max(BEHIND_FURTHER_SHARDS);
    for (name, share) in sessions.shares_after(after) {
        if items.len() == page.limit || looked > looked_max {
            return Page { items, next: last };
        }
        let members = share.members.keys().take(MEMBERS_MAX).cloned();
        looked += members.len();
        let (share_name, filter) =
            name.strip_prefix("$share/").and_then(|rest| rest.split_once('/')).unwrap_or(("", name));
        let view = SharedSubscription {
            share: share_name.to_owned(),
            filter: filter.to_owned(),
            node: Some(groups.node.get()),
            members: members
                .map(|client_id| ShareMemberView { client_id, node: None, unacknowledged: None })
                .collect(),
            member_count: share.members.len() as u64,
            dispatchers: share.window.shards.map_or(1, |shards| shards.count),
            further_shards: shard_names(sessions, name).split_off(1),
            ..progress(share, groups, &ends)
        };
        items.push((name.to_owned(), view));
        last = Some(name.to_owned());
    }
    Page { items, next: None }
}

/// What the committed window says about the messages. `ends` are the next offsets of the partitions.
pub(super) fn progress(share: &Share, groups: &Groups, ends: &[u64]) -> SharedSubscription {
    let window = &share.window;
    let report = window.report.as_deref().cloned().unwrap_or_default();
    let age = |stamp: u64| group_time().saturating_sub(stamp) / 1_000;
    let failures = window.assignments.iter().filter_map(|assignment| {
        let returns = assignment.failure.as_ref()?.returns;
        (returns > 1).then_some(FailingMessage {
            partition: assignment.partition,
            offset: assignment.offset,
            returns,
            is_bound: !assignment.client_id.is_empty(),
        })
    });
    let unread = window.next.iter().filter_map(|at| {
        Some((u16::try_from(at.partition).ok()?, at.next..*ends.get(at.partition as usize)?))
    });
    let unfinished = window.assignments.iter().filter(|_| report.free > 0);
    let unfinished = unfinished.filter_map(|one| Some((u16::try_from(one.partition).ok()?, one.offset)));
    SharedSubscription {
        unfinished: unfinished.collect(),
        plain_share: share_names(&window.share, report.mount_bytes).nth(1).map(str::to_owned),
        unacknowledged: (window.assignments.len() as u64).saturating_sub(report.free),
        behind: share.stored_lag(&groups.log_starts, ends),
        waiting: report.free,
        oldest_waiting_seconds: report.oldest_stamp.filter(|_| !window.assignments.is_empty()).map(age),
        failing: failures.clone().count() as u64,
        failing_message: failures.rev().max_by_key(|message| message.returns),
        slow_member: report.slow_member,
        dead_letters: report.dead_letters,
        last_dead_letter_seconds: report.last_dead_letter.map(age),
        unread: unread.filter(|(_, offsets)| !offsets.is_empty()).collect(),
        ..SharedSubscription::default()
    }
}
