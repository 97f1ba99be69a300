//! All kinds of findings. Tests check the table in docs/reference/findings.md against them, and the alerts against that table.

use holdfast_node_api::findings::{Finding, Level};

/// Whether an operator may mute a kind of finding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Risk {
    /// Data may be lost, or the cluster does not serve. It cannot be muted.
    Threat,
    /// An operator may decide to live with it.
    Acceptable,
    /// It explains what the cluster does, and needs nobody.
    Intended,
}

macro_rules! finding_codes {
    ($($variant:ident = $name:literal, $level:ident, $risk:ident, [$($cause:ident),*], $advice:literal;)*) => {
        /// The kind of a finding.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub(crate) enum FindingCode {
            $($variant,)*
        }

        impl FindingCode {
            pub(crate) const ALL: &[Self] = &[$(Self::$variant,)*];

            /// The code in the API and in the metrics.
            pub(crate) fn name(self) -> &'static str {
                match self { $(Self::$variant => $name,)* }
            }

            /// The level, unless a finding has a reason for another one.
            pub(crate) fn level(self) -> Level {
                match self { $(Self::$variant => Level::$level,)* }
            }

            pub(crate) fn risk(self) -> Risk {
                match self { $(Self::$variant => Risk::$risk,)* }
            }

            /// The findings that explain this one. The first that is present is its cause.
            pub(crate) fn causes(self) -> &'static [Self] {
                match self { $(Self::$variant => &[$(Self::$cause),*],)* }
            }

            /// The remedy, unless a finding knows a better one.
            pub(crate) fn advice(self) -> &'static str {
                match self { $(Self::$variant => $advice,)* }
            }
        }
    };
}

finding_codes! {
    NoMajority = "no_majority", Bad, Threat, [Reshaping], "";
    NotServing = "not_serving", Bad, Threat, [NoMajority, Reshaping],
        "Clients can connect to another node.";
    NoLeader = "no_leader", Bad, Threat, [NoMajority, Reshaping],
        "A majority of the nodes with a replica must run and reach each other.";
    Reshaping = "reshaping", Bad, Threat, [],
        "The nodes restart for it. It ends by itself while each group has a majority of its nodes.";
    SeparateClusters = "separate_clusters", Bad, Threat, [],
        "Their clients do not get each other's messages. Keep one cluster: stop all nodes of the others, run `holdfast set-aside` on each, and start them again.";
    DiskFull = "disk_full", Bad, Threat, [],
        "Free space on its disk, or remove absent sessions that hold messages back.";
    BacklogRefused = "backlog_refused", Bad, Threat, [DiskFull],
        "Add disk space, or let it read its backlog.";
    MemoryLow = "memory_low", Bad, Threat, [],
        "Remove sessions or retained messages, or add memory. Quotas of roles prevent it.";
    ThreadStuck = "thread_stuck", Bad, Threat, [],
        "If its disk works, restart the node, and report this with its log.";
    ClientsWaiting = "clients_waiting", Warn, Acceptable, [NoMajority, Reshaping, NoLeader, ThreadStuck],
        "The nodes cannot tell what is scarce: none is short of CPU time, and no disk or link is at its limit. Check their logs. For waits to connect, `holdfast refusals` names where clients give up, and `limits.connects.node` or a login service may be the cause.";
    CannotRestart = "cannot_restart", Warn, Threat, [],
        "It runs with what it has read before. Correct the file before you stop the node.";
    LinkFiles = "link_files", Warn, Threat, [], "The node loads changed files within ten seconds.";
    LinkRefused = "link_refused", Warn, Threat, [LinkFiles],
        "Give all nodes the same link key, or certificates of the same CA. They load changed files within ten seconds.";
    LinkDown = "link_down", Warn, Threat, [NoMajority, Reshaping, LinkRefused],
        "Check the network and the firewall between them, for UDP, and that each resolves the address of the other.";
    NodeDown = "node_down", Warn, Threat, [NoMajority, Reshaping],
        "Start it again, or replace it.";
    CopiesMissing = "copies_missing", Warn, Threat, [NoMajority, Reshaping, NodeDown, NodeCatchingUp],
        "The node that is down, or a new one, brings them back.";
    NodeCatchingUp = "node_catching_up", Warn, Threat, [],
        "Its subscribers get messages late. Stop no other node until it has caught up.";
    ReplacementBlocked = "replacement_blocked", Warn, Threat, [NoMajority, Reshaping],
        "Start them again, or run `holdfast replace` for each node that is lost.";
    NoNodeForReplica = "no_node_for_replica", Warn, Threat, [],
        "Add a node, or free disk space (storage.low).";
    MovesPaused = "moves_paused", Warn, Threat, [],
        "Dead nodes are not replaced until `holdfast moves resume`.";
    DiskLow = "disk_low", Warn, Threat, [BacklogFillsDisk],
        "Its replicas move to nodes with room. Add a node if there is none.";
    DiskSlow = "disk_slow", Warn, Acceptable, [],
        "It leads again after ten good minutes.";
    UnsafeFsync = "unsafe_fsync", Warn, Threat, [],
        "A loss of power may lose acknowledged messages.";
    MessagesLost = "messages_lost", Warn, Threat, [], "";
    LinkSaturated = "link_saturated", Warn, Acceptable, [],
        "Messages wait for it. Publish less, or give the nodes more bandwidth.";
    LinkLossy = "link_lossy", Warn, Acceptable, [],
        "Lost packets delay acknowledgements. Check the network between the nodes, and its limits for UDP.";
    LinkKeyChange = "link_key_change", Warn, Acceptable, [], "";
    TwoNodes = "two_nodes", Warn, Acceptable, [],
        "The failure of one node can stop both. Add a third node.";
    SeedsMissing = "seeds_missing", Warn, Acceptable, [],
        "Start the missing nodes, and read their logs. One that has run alone joins only after `holdfast set-aside`.";
    FewZones = "few_zones", Warn, Acceptable, [],
        "The loss of a zone takes several replicas of a group. Add a node in another zone (cluster.zone).";
    FewPartitions = "few_partitions", Warn, Acceptable, [],
        "With fewer than two for each node the load is uneven.";
    FewSessionGroups = "few_session_groups", Warn, Acceptable, [],
        "A few nodes handle all connects.";
    UnroutedFilters = "unrouted_filters", Warn, Acceptable, [],
        "Let devices subscribe to whole topics, or add rules for them, as in `holdfast reshape --routing-rules 'device/+'`.";
    UnevenClients = "uneven_clients", Warn, Acceptable, [],
        "Check that the load balancer knows all nodes, and run `holdfast rebalance`.";
    VersionsDiffer = "versions_differ", Warn, Acceptable, [],
        "Finish the upgrade.";
    CertificateEnds = "certificate_ends", Warn, Acceptable, [],
        "Replace the file, or run `helm upgrade` if the chart has made it; the node reads it without a restart.";
    MassDisconnect = "mass_disconnect", Warn, Acceptable, [NoMajority, Reshaping],
        "The refusals say whether they are locked out, and the events what happened before.";
    Refusals = "refusals", Warn, Acceptable, [], "";
    ProviderUnusable = "provider_unusable", Warn, Acceptable, [],
        "Its clients are refused there. A node reads a new secret file within ten seconds.";
    RoleAmbiguous = "role_ambiguous", Warn, Acceptable, [],
        "In an allow rule it matches only the literal text. A deny rule matches both the literal text and the value of the placeholder. Check the role, and save it again.";
    ClientBehind = "client_behind", Warn, Acceptable, [],
        "It lags more and more.";
    BacklogGrowing = "backlog_growing", Warn, Acceptable, [], "";
    ClientIdConflict = "client_id_conflict", Warn, Acceptable, [],
        "Connections with the same client id disconnect each other. Give each device or process its own id.";
    PublishRefused = "publish_refused", Warn, Acceptable, [],
        "They send the message again after each reconnect, and their later messages wait. `holdfast refusals` has the causes. Allow the topics. With access.refused_3x = \"auto\" such messages become dead letters, and \"acknowledge\" drops them.";
    ClientReconnecting = "client_reconnecting", Warn, Acceptable, [],
        "The client's events say why each connection ended, and a capture shows its packets.";
    DeliveryBehind = "delivery_behind", Warn, Acceptable, [],
        "Its subscribers get more than it can write. Limit the rate of the busiest publishers (`holdfast topics`), or add cores or nodes.";
    OutputsWait = "outputs_wait", Warn, Acceptable, [],
        "Slow clients are reading different large messages. Raise mqtt.outgoing_node_bytes and memory_max, or update fewer devices at a time.";
    MessagesDropped = "messages_dropped", Warn, Acceptable, [], "";
    BacklogFillsDisk = "backlog_fills_disk", Warn, Threat, [], "";
    BacklogNearLimit = "backlog_near_limit", Warn, Threat, [],
        "At the limit the oldest are deleted. Start or speed up the consumer, or raise the limit.";
    HistoryKept = "history_kept", Warn, Acceptable, [NoMajority, Reshaping, NoLeader], "";
    MessagesRemoved = "messages_removed", Warn, Threat, [], "";
    SharedMembersAbsent = "shared_members_absent", Warn, Acceptable, [],
        "Start its members, or delete their sessions if they will not return.";
    SharedBacklogOld = "shared_backlog_old", Warn, Acceptable, [],
        "Check which of its members have unacknowledged messages, or add members.";
    SharedMemberSlow = "shared_member_slow", Warn, Acceptable, [],
        "Restart it, or set a deadline with `holdfast shared set NAME --ack-timeout`.";
    SharedMessageFailing = "shared_message_failing", Warn, Acceptable, [],
        "Check the logs of the members. Attempts count only while other messages succeed, so make a QoS 1 message a dead letter with `holdfast shared give-up`. QoS 2 stays until its session is deleted.";
    SharedDeadLetters = "shared_dead_letters", Warn, Threat, [], "";
    DeadLetters = "dead_letters", Warn, Threat, [], "";
    RefusedDeadLetters = "refused_dead_letters", Warn, Acceptable, [], "";
    IntegrationFailing = "integration_failing", Warn, Threat, [], "";
    IntegrationWhenErrors = "integration_when_errors", Warn, Threat, [], "";
    IntegrationPaused = "integration_paused", Warn, Threat, [], "";
    GroupBehind = "group_behind", Warn, Threat, [],
        "Start or add consumers, or remove the group if nobody needs it.";
    GroupLost = "group_lost", Warn, Threat, [],
        "They were removed before it committed them. Raise backlog_max or backlog_age of the view.";
    BackupFailed = "backup_failed", Warn, Acceptable, [],
        "`holdfast audit` shows the cause. Fix it, and run the backup again.";
    BackupMissed = "backup_missed", Warn, Acceptable, [BackupFailed],
        "Check that the job starts, reaches a node, and has a valid token.";
    NodeJoining = "node_joining", Plain, Intended, [], "";
    NodeDraining = "node_draining", Plain, Intended, [], "";
    NodeMaintenance = "node_maintenance", Plain, Intended, [], "";
    NodeReplaced = "node_replaced", Plain, Intended, [],
        "Start it again, or remove it with `holdfast remove`.";
    Moves = "moves", Plain, Intended, [], "";
}

impl FindingCode {
    pub(crate) fn of_name(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|code| code.name() == name)
    }

    /// Whether a finding is of this kind.
    pub(crate) fn matches(self, finding: &Finding) -> bool {
        finding.code == self.name()
    }

    /// A finding of this kind.
    pub(crate) fn finding(self, subject: impl ToString, detail: String) -> Finding {
        self.with_advice(subject, detail, self.advice())
    }

    /// The same with a remedy of its own.
    pub(crate) fn with_advice(self, subject: impl ToString, detail: String, advice: &str) -> Finding {
        Finding {
            code: self.name().to_owned(),
            level: self.level(),
            subject: subject.to_string(),
            detail,
            advice: advice.to_owned(),
            cause: None,
            consumers: Vec::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_manual_lists_each_code_with_its_level_and_says_whether_it_can_be_muted() {
        let page = include_str!("../../../docs/reference/findings.md");
        let rows: Vec<&str> = page.lines().filter(|line| line.starts_with("| `")).collect();
        assert_eq!(rows.len(), FindingCode::ALL.len());
        for (row, code) in rows.into_iter().zip(FindingCode::ALL) {
            let level = serde_json::to_value(code.level()).unwrap();
            let can_be_muted = if code.risk() == Risk::Acceptable { "yes" } else { "no" };
            let start = format!("| `{}` | {} | {can_be_muted} |", code.name(), level.as_str().unwrap());
            assert!(row.starts_with(&start), "{row} does not begin with {start}");
            assert_eq!(code.level() == Level::Plain, code.risk() == Risk::Intended, "{code:?}");
        }
    }
}
