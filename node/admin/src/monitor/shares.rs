//! The shared subscriptions that have unfinished messages, as last sampled, and the findings about them.

use std::collections::BTreeMap;

use holdfast_node_api::answer::SharedSubscription;
use holdfast_node_api::findings::Finding;
use holdfast_node_api::format::{counted, duration, number};

use crate::findings::FindingCode;

/// Seconds for which messages may wait while no member is connected, as during a deployment.
const ABSENCE_MAX: u64 = 30;
/// The same with members, unless the policy has `warn_after`.
const AGE_MAX: u64 = 600;
/// Returns of one message from which it needs attention.
const RETURNS_MIN: u32 = 4;
/// Findings of each kind, at most.
const FINDINGS_MAX: usize = 3;
/// Members that a finding names, at most.
const NAMED_MEMBERS_MAX: u64 = 5;

#[derive(Debug, Default)]
pub(crate) struct ShareSamples {
    /// By `$share/name/filter`.
    pub(crate) by_name: BTreeMap<String, ShareSample>,
    /// The name behind which the next sample begins.
    pub(crate) after: Option<String>,
}

#[derive(Debug, Default)]
pub(crate) struct ShareSample {
    pub(crate) unread: UnreadCount,
    pub(crate) findings: Vec<Finding>,
    /// The client ids of its members. Empty: it has more than [`NAMED_MEMBERS_MAX`].
    pub(crate) members: Vec<String>,
}

/// The matching messages behind the cursor.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct UnreadCount {
    /// Group time, ms.
    pub(crate) counted_at: u64,
    pub(crate) messages: u64,
    pub(crate) is_partial: bool,
    /// At the time of the count, so an old count never raises a finding.
    pub(crate) oldest_seconds: Option<u64>,
}

impl ShareSamples {
    pub(crate) fn unread(&self, name: &str) -> UnreadCount {
        self.by_name.get(name).map(|sample| sample.unread).unwrap_or_default()
    }

    /// The finding that names a client as a slow member.
    pub(crate) fn slow_member(&self, client_id: &str) -> Option<Finding> {
        let mut findings = self.by_name.values().flat_map(|sample| &sample.findings);
        findings
            .find(|finding| FindingCode::SharedMemberSlow.matches(finding) && finding.subject == client_id)
            .cloned()
    }

    pub(crate) fn findings(&self) -> Vec<Finding> {
        let mut chosen: Vec<Finding> = Vec::new();
        for finding in self.by_name.values().flat_map(|sample| &sample.findings) {
            if chosen.iter().filter(|other| other.code == finding.code).count() < FINDINGS_MAX {
                chosen.push(finding.clone());
            }
        }
        chosen
    }
}

impl UnreadCount {
    /// Adds what only the admin API knows to the answer of the session groups.
    pub(crate) fn complete(self, share: &mut SharedSubscription) {
        let connected = || share.members.iter().filter(|member| member.node.is_some());
        share.connected_count = connected().count() as u64;
        // Without a connected member there may be no dispatcher that would take the name back.
        share.slow_member.take_if(|_| share.connected_count == 0);
        share.unfinished.clear();
        if !std::mem::take(&mut share.unread).is_empty() {
            share.waiting_is_more = self.is_partial;
            share.waiting += self.messages;
            share.oldest_waiting_seconds = share.oldest_waiting_seconds.max(self.oldest_seconds);
        }
    }
}

impl ShareSample {
    /// Judges a shared subscription. `warn_after` is that of its policy, in seconds.
    pub(crate) fn new(
        name: &str,
        mut share: SharedSubscription,
        unread: UnreadCount,
        warn_after: Option<u64>,
    ) -> Self {
        unread.complete(&mut share);
        let mut findings = Vec::from_iter(failing_message(name, &share));
        let age = share.oldest_waiting_seconds.unwrap_or(0);
        let amount = if unread.is_partial { "at least " } else { "" };
        let backlog = format!(
            "{amount}{}, the oldest from {} ago",
            counted(share.waiting + share.unacknowledged, "unfinished message"),
            duration(age)
        );
        let is_absent = share.connected_count == 0 && share.members.len() as u64 == share.member_count;
        if let Some(member) = &share.slow_member {
            let detail =
                format!("{member} holds up {name}: messages wait for it while other members have room.");
            findings.push(FindingCode::SharedMemberSlow.finding(member, detail));
        }
        if is_absent && age >= warn_after.unwrap_or(ABSENCE_MAX) {
            let detail = format!(
                "{name} has no member to serve it (0 of {} connected), and {backlog}.",
                number(share.member_count)
            );
            findings.push(FindingCode::SharedMembersAbsent.finding(name, detail));
        } else if age >= warn_after.unwrap_or(AGE_MAX) {
            findings.push(FindingCode::SharedBacklogOld.finding(name, format!("{name} has {backlog}.")));
        }
        let named = if share.member_count <= NAMED_MEMBERS_MAX { share.members } else { Vec::new() };
        Self { unread, findings, members: named.into_iter().map(|member| member.client_id).collect() }
    }
}

fn failing_message(name: &str, share: &SharedSubscription) -> Option<Finding> {
    let message = share.failing_message.filter(|message| message.returns >= RETURNS_MIN)?;
    let detail = format!(
        "Members of {name} have disconnected {} times while they held the message at offset {} of partition {}.",
        number(message.returns.into()),
        message.offset,
        message.partition
    );
    Some(FindingCode::SharedMessageFailing.finding(name, detail))
}

#[cfg(test)]
mod tests {
    use holdfast_node_api::answer::ShareMemberView;

    use super::*;

    #[test]
    fn messages_may_wait_briefly_without_members_and_longer_with_them_unless_the_policy_has_its_own_time() {
        let cases = [
            (None, None, None, None),
            (None, Some(29), None, None),
            (None, Some(30), None, Some("shared_members_absent")),
            (None, Some(700), Some(86_400), None),
            (Some(1), Some(599), None, None),
            (Some(1), Some(600), None, Some("shared_backlog_old")),
            (Some(1), Some(5), Some(5), Some("shared_backlog_old")),
        ];
        for (node, oldest_seconds, warn_after, code) in cases {
            let members = vec![ShareMemberView { client_id: "a".into(), node, unacknowledged: None }];
            let share = SharedSubscription {
                members,
                member_count: 1,
                unread: vec![(0, 0..9)],
                ..SharedSubscription::default()
            };
            let sample = ShareSample::new(
                "$share/g/a",
                share,
                UnreadCount { oldest_seconds, ..UnreadCount::default() },
                warn_after,
            );
            assert_eq!(
                sample.findings.first().map(|finding| &*finding.code),
                code,
                "{node:?} {oldest_seconds:?}"
            );
        }
    }
}
