//! The durable sessions whose owners cannot return to them, or may no longer read all that waits for them.
//!
//! There is no index from a user to its sessions, so all durable sessions are read once, however many users change.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::future::try_join_all;
use holdfast_node_access::{
    Credential, CredentialId, Policy, Principal, Proof, Rights, SecurityContext, Subject, SubjectUser,
};
use holdfast_node_api::answer::{Client, SharedSubscription};
use holdfast_node_api::format::counted;
use holdfast_node_api::resources::ResourceKind;
use holdfast_node_base::fault::Fault;
use holdfast_node_channel::planned_access::loses_messages;
use holdfast_node_channel::query::harm::DurableSession;
use holdfast_node_state::access::AccessKind;
use tokio::time::Instant;

use super::change::{Change, ChangedUser};
use super::consumers;
use super::report::Report;
use crate::backlog::{Backlog, MessageCount};
use crate::context::state::ApiState;
use crate::http::problem::Problem;
use crate::shared::find_shares;

/// Sessions or credentials that are read at once.
const READ_MAX: usize = 256;

/// What the client of a session loses.
pub(super) enum Lost {
    Session,
    /// Its session stays under the former mount point, because a role that is wrong for a moment must destroy nothing.
    MountPoint,
    /// It may no longer read all messages of these filters.
    Subscriptions(Vec<String>),
}

/// A search for the sessions that a change harms.
pub(super) struct Search<'a> {
    pub(super) change: &'a Change,
    pub(super) before: Arc<Policy>,
    pub(super) after: Arc<Policy>,
    /// Whether some of the changed users are removed, or lose permissions.
    pub(super) concerns_users: bool,
    /// Whether the holders of a changed role may lose permissions.
    pub(super) narrows_roles: bool,
}

impl Search<'_> {
    pub(super) async fn run(&self, api: &ApiState, report: &mut Report) -> Result<(), Problem> {
        let concerns_others = self.narrows_roles || self.removed_providers().next().is_some();
        if !concerns_others && !self.concerns_users {
            return Ok(());
        }
        let is_one_user = self.change.users.len() == 1 && !concerns_others;
        let only = self.change.users.keys().next().filter(|_| is_one_user);
        let user = only.and_then(|name| CredentialId::from_row_name(name)?.user).map(String::from);
        let (mut ended, mut ended_backlogs) = (Vec::new(), Vec::new());
        let (mut restricted, mut restricted_backlogs) = (0, Vec::new());
        let mut locked_out = 0;
        let mut from = None;
        loop {
            let (sessions, rest) = api.durable_sessions(from, user.clone()).await?;
            let unchanged = self.unchanged_credentials(api, &sessions).await?;
            for session in sessions {
                let Some(lost) = self.lost(&session, &unchanged) else { continue };
                if matches!(lost, Lost::MountPoint) {
                    locked_out += 1;
                    continue;
                }
                let backlogs = if matches!(lost, Lost::Session) {
                    ended.push(session.client_id.clone());
                    &mut ended_backlogs
                } else {
                    restricted += 1;
                    &mut restricted_backlogs
                };
                backlogs.extend(session.has_backlog.then_some((session.client_id, lost)));
            }
            from = rest;
            if from.is_none() {
                break;
            }
        }
        if locked_out > 0 {
            let sessions = counted(locked_out, "session");
            report.side_effect(format!(
                "leaves {sessions} under the former mount point, where messages collect unread"
            ));
        }
        give_up(api, ended.len() as u64, ended_backlogs, report).await?;
        ended.extend(self.removed_clean_members(api).await?);
        consumers::of_departures(api, &ended.iter().map(String::as_str).collect(), None, report).await?;
        if restricted > 0 && !api.has_fault(Fault::RestrictionIsHarmless).await {
            // They pass over each message that arrives from now on, however soon the change is undone.
            report.side_effect(format!(
                "restricts the subscriptions of {}",
                counted(restricted, "durable session")
            ));
        }
        let count = count_messages(api, restricted_backlogs, report.count_deadline()).await?;
        if !count.is_none() {
            // A subscription that is still allowed in part gets some of them.
            let messages = count.words("waiting message");
            report.side_effect(format!("may drop {messages} of the restricted subscriptions"));
        }
        Ok(())
    }

    fn removed_providers(&self) -> impl Iterator<Item = &str> {
        self.change.of_kind(ResourceKind::Providers).filter(|row| row.is_removed()).map(|row| row.name())
    }

    /// The members of shared subscriptions whose clean sessions end, because their users or providers are removed.
    async fn removed_clean_members(&self, api: &ApiState) -> Result<Vec<String>, Problem> {
        let removes_user = self.change.users.values().any(|user| user.new.is_none());
        if !removes_user && self.removed_providers().next().is_none() {
            return Ok(Vec::new());
        }
        let mut members = Vec::new();
        for share in find_shares(api, "", |_: &SharedSubscription| true).await? {
            // Only a durable member has its unacknowledged messages recorded.
            let clean = share.members.into_iter().filter(|member| member.unacknowledged.is_none());
            members.extend(clean.map(|member| member.client_id));
        }
        members.sort_unstable();
        members.dedup();
        let mut removed = Vec::new();
        for part in members.chunks(READ_MAX) {
            for session in api.recorded_sessions(part.to_vec(), None).await? {
                if self.removes_owner_of(&session.client) {
                    removed.push(session.client.client_id);
                }
            }
        }
        Ok(removed)
    }

    fn removes_owner_of(&self, client: &Client) -> bool {
        let user = client.user.as_deref();
        if let Some(provider) = user.and_then(|user| Subject::parse(user).provider()) {
            return self.removed_providers().any(|name| name == provider);
        }
        let credentials = CredentialId::candidates(user, &client.client_id);
        credentials
            .iter()
            .filter_map(|id| self.change.users.get(&id.row_name()))
            .any(|user| user.new.is_none())
    }

    /// The credentials of these sessions that the change leaves alone, if their roles may change. By row name.
    async fn unchanged_credentials(
        &self,
        api: &ApiState,
        sessions: &[DurableSession],
    ) -> Result<BTreeMap<String, Credential>, Problem> {
        let mut found = BTreeMap::new();
        let mut names: Vec<String> = sessions.iter().filter_map(row_name).collect();
        names.retain(|name| self.narrows_roles && !self.change.users.contains_key(name));
        names.sort_unstable();
        names.dedup();
        for part in names.chunks(READ_MAX) {
            let mut reads = Vec::new();
            for name in part {
                reads.push(api.document::<Credential>(AccessKind::Credential, name));
            }
            let credentials = try_join_all(reads).await?;
            found.extend(part.iter().cloned().zip(credentials).filter_map(|(name, one)| Some((name, one?))));
        }
        Ok(found)
    }

    fn lost(&self, session: &DurableSession, unchanged: &BTreeMap<String, Credential>) -> Option<Lost> {
        let subject = Subject::parse(&session.subject);
        let [old, new] = match (subject.user, row_name(session)) {
            _ if self.removed_providers().any(|name| Some(name) == subject.provider()) => {
                return Some(Lost::Session);
            }
            (SubjectUser::Anonymous, _) if self.narrows_roles => [Rights::File, Rights::File],
            (_, name) => match self.change.users.get(name.as_ref()?) {
                Some(ChangedUser { new: None, .. }) => return Some(Lost::Session),
                Some(ChangedUser { old, new: Some(new) }) => [old.as_ref()?, new].map(Rights::of),
                None => [unchanged.get(name.as_ref()?)?; 2].map(Rights::of),
            },
        };
        let context = |policy: &Arc<Policy>, rights| {
            let client_id = policy.client_id_in_rules(&session.client_id, subject.name());
            let user = subject.name().map(Into::into);
            let client =
                Principal { user, rights, proof: Proof::Session, ..Principal::anonymous(client_id.into()) };
            SecurityContext::new(policy, client).ok()
        };
        let before = context(&self.before, old)?;
        let mut filters = session.filters.clone();
        let Some(after) = context(&self.after, new) else { return Some(Lost::Subscriptions(filters)) };
        if before.mount_point() != after.mount_point() {
            return Some(Lost::MountPoint);
        }
        filters.retain(|filter| loses_messages(Some(&before), &after, filter, false));
        (!filters.is_empty()).then_some(Lost::Subscriptions(filters))
    }
}

/// The row of the credential that owns a session.
fn row_name(session: &DurableSession) -> Option<String> {
    CredentialId::from_subject(&session.subject).map(|(id, _)| id.row_name())
}

/// States that so many sessions end. `backlogs` are those that may have messages.
pub(super) async fn give_up(
    api: &ApiState,
    sessions: u64,
    backlogs: Vec<(String, Lost)>,
    report: &mut Report,
) -> Result<(), Problem> {
    if sessions == 0 {
        return Ok(());
    }
    report.harm.sessions += sessions;
    report.counted("gives up", sessions, "session");
    let count = count_messages(api, backlogs, report.count_deadline()).await?;
    report.gives_up_messages(count, if sessions == 1 { "that session" } else { "those sessions" });
    Ok(())
}

/// The waiting messages that some clients lose.
pub(super) async fn count_messages(
    api: &ApiState,
    losses: Vec<(String, Lost)>,
    deadline: Instant,
) -> Result<MessageCount, Problem> {
    let mut losses = BTreeMap::from_iter(losses);
    let mut count = MessageCount::default();
    for part in Vec::from_iter(losses.keys().cloned()).chunks(READ_MAX) {
        for session in api.recorded_sessions(part.to_vec(), None).await? {
            let mut backlog = Backlog::of_session(&session);
            // Messages in flight are completed, unless the whole session ends.
            count += if let Some(Lost::Subscriptions(filters)) = losses.remove(&session.client.client_id) {
                let mut kept = backlog.clone();
                kept.unread.retain(|range| !filters.contains(&range.filter));
                backlog.unread.retain(|range| filters.contains(&range.filter));
                backlog.split(api, &kept, deadline).await?.0
            } else {
                backlog.count(api, deadline).await?
            };
            if Instant::now() >= deadline && !losses.is_empty() {
                return Ok(MessageCount { is_partial: true, ..count });
            }
        }
    }
    Ok(count)
}
