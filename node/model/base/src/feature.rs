//! Features: the kinds of entry, record and message that earlier versions do not know, and the level of each.
//!
//! A node uses a feature only when the feature level of the cluster allows it. The meta group stores that level, so the level
//! of a released feature never changes.

/// Highest feature level that this version knows. It rises with each kind of entry, record or message that earlier
/// versions do not know.
pub const LEVEL: u32 = 18;

/// Feature level of the release before this one. Only a cluster at this level upgrades node by node.
pub const PREVIOUS_LEVEL: u32 = 17;

/// Something that nodes know from one feature level on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Feature {
    /// Rows of access control in the meta group and in session groups.
    Access,
    /// Integrations, the extension block of records, and lifecycle events.
    Integrations,
    /// Operators change subscriptions, and their actions on clients have audit records.
    ClientActions,
    /// The placement table: a node has only its share of the groups.
    Placement,
    /// Node heartbeats: idle groups hibernate. The entries of a recovery have the same level.
    Hibernation,
    /// The meta group refuses to drain or remove the last member that serves.
    LastServingMember,
    /// Quotas of roles, the owner of a retained message, and escapes in rules.
    Quotas,
    /// Mount points, rules of listeners, and wills under ordered rules. Subjects name listeners and mount points.
    MountsAndListeners,
    /// Settings of providers such as `require`, `proxy` and `dialect`, and more forms of their placeholders.
    ProviderOptions,
    /// Integrations on topics such as `$aws/#`.
    DollarTopics,
    /// The retained copies of Sparkplug births.
    BirthCertificates,
    /// Session groups close boots and end sessions in steps.
    Sweeps,
    /// Imports from other brokers: `first_match`, and credentials with rules, with foreign hashes or without a password.
    /// Also integrations with `created_at`, a proxy, a raw secret, `idempotent`, `tombstones` or `request_bytes_max`.
    Imports,
    /// Databases as targets and as providers, with `when`, `ndjson`, `${time}` and defaults with a type.
    Databases,
    /// Logins by single sign-on.
    SingleSignOn,
    /// Mass disconnects as events of the monitor.
    MassDisconnectEvents,
    /// Order across topics: numbers of records, dependencies of entries and wills, offsets ahead of a cursor.
    Order,
    /// Kafka consumers: views, consumer groups, `kafka_groups` of roles.
    Kafka,
    /// The meta group keeps the offsets between stamps and dates. Jumps of the clock are events.
    DateOffsets,
    /// `raw_line_breaks` of integrations.
    RawLineBreaks,
    /// Sizes such as `10GB` in the settings of integrations and views.
    DecimalSizes,
    /// Leaders answer the probe of a proposer with its results.
    Probes,
    /// Nodes pause QoS 0 for a planned transfer of a leader.
    Qos0Pause,
    /// Leaders say which topics of a refused batch have a retained message.
    RefusedRetained,
    /// Log cleaning: bundles and their index, claims, losses as events.
    Cleaning,
    /// Policies and dead letters of shared subscriptions. Their windows have order, failures and a report.
    SharePolicies,
    /// Nodes capture packets, and report how often clients reconnect.
    ClientDiagnosis,
    /// `each`, `newest_by`, `skip_name_check`, `markers` of views, and SCRAM keys after SASLprep.
    Interoperability,
    /// States of bridges in the log. Earlier nodes read no partition for `$SYS`.
    BridgeStates,
    /// Settings of bridges for outages, notifications and fallback servers.
    BridgeOptions,
    /// Topic rules.
    TopicRules,
    /// Integrations that republish.
    Republish,
    /// Delayed messages, and their quotas.
    DelayedPublish,
    /// Requests to devices.
    DeviceRequests,
    /// `session_id` of listeners.
    SessionIds,
    /// Reshapes of the cluster.
    Reshape,
    /// A query may name the node that answers it.
    NodeQueries,
    /// A feed has the records of an entry in one piece.
    SparseExcerpts,
    /// A partition lists the offsets that recoveries have skipped.
    OffsetGaps,
    /// Nodes report that a resumed session has got its CONNACK, which its `connected` event waits for.
    ResumeReports,
    /// `abs`, `round`, `split`, `trim`, mixed arithmetic and larger patterns in expressions, and `when_error`.
    ExtendedExpressions,
    /// Marks of retried dead letters.
    RetryMarks,
    /// A shared subscription may have several dispatchers.
    ShareShards,
    /// Messages of a shared subscription and their acknowledgements travel between nodes in runs.
    ShareRuns,
    /// Each member of a shared subscription is stored in a row of its own.
    ShareMemberRows,
    /// The report of a shared subscription has its mount point.
    ShareMountPoints,
    /// A node fetches the groups of a backup from other nodes.
    BackupRelay,
    /// The cluster records the result of a backup.
    BackupResults,
    /// Operators move clients off a node.
    ClientMoves,
    /// Operators mute findings.
    Mutes,
    /// Operators apply a batch of resources.
    Apply,
    /// Hand-overs and orderly stops as events of the monitor.
    StopEvents,
    /// A node joins with any unused number, so its replica of the meta group may have another id.
    AnyNodeNumber,
    /// A session with many open QoS 2 publishes stores their intents in rows beside its core, and a partition their tokens.
    IntentRows,
    /// A QoS 0 message is routed before the retained one that it follows is committed, and has a mark for shared subscriptions.
    MixedQos0,
    /// One question asks a node for the retained messages of many filters in the partitions that it leads.
    RetainedSurveys,
    /// The cluster records failed attempts of a backup, and a declared schedule.
    BackupAttempts,
    /// An integration that gives up a backlog leaves an event.
    BacklogEvents,
    /// A partition that is about to be full drops the oldest messages of offline sessions.
    DropOldest,
    /// `replaceable_sessions` of roles.
    ReplaceableSessions,
    /// `secret_url` of integrations and providers.
    SecretUrls,
    /// The stored fields that closed defaults of access need, such as the permission to replay.
    ClosedDefaults,
    /// The stored fields and entries that keep an owed message until it has an end.
    OwedMessages,
    /// The times and notes by which a partition tells that a will is late.
    LateWills,
    /// A flight has its Subscription Identifier, so a session can get a copy of a message for each one.
    CopyPerIdentifier,
}

impl Feature {
    /// The lowest feature level that has it.
    #[inline]
    pub const fn level(self) -> u32 {
        match self {
            Self::Access => 2,
            Self::Integrations | Self::ClientActions => 3,
            Self::Placement => 4,
            Self::Hibernation | Self::LastServingMember => 5,
            Self::Quotas => 6,
            Self::MountsAndListeners
            | Self::ProviderOptions
            | Self::DollarTopics
            | Self::BirthCertificates => 7,
            Self::Sweeps => 8,
            Self::Imports => 9,
            Self::Databases | Self::SingleSignOn | Self::MassDisconnectEvents => 10,
            Self::Order => 11,
            Self::Kafka => 12,
            Self::DateOffsets
            | Self::RawLineBreaks
            | Self::DecimalSizes
            | Self::Probes
            | Self::Qos0Pause
            | Self::RefusedRetained => 13,
            Self::Cleaning
            | Self::SharePolicies
            | Self::ClientDiagnosis
            | Self::Interoperability
            | Self::BridgeStates
            | Self::BridgeOptions => 14,
            Self::TopicRules
            | Self::Republish
            | Self::DelayedPublish
            | Self::DeviceRequests
            | Self::SessionIds => 15,
            Self::Reshape
            | Self::NodeQueries
            | Self::SparseExcerpts
            | Self::OffsetGaps
            | Self::ResumeReports
            | Self::ExtendedExpressions
            | Self::RetryMarks
            | Self::ShareShards
            | Self::ShareRuns
            | Self::ShareMemberRows
            | Self::ShareMountPoints
            | Self::BackupRelay
            | Self::BackupResults
            | Self::ClientMoves
            | Self::Mutes
            | Self::Apply
            | Self::StopEvents => 16,
            Self::AnyNodeNumber
            | Self::IntentRows
            | Self::MixedQos0
            | Self::RetainedSurveys
            | Self::BackupAttempts
            | Self::BacklogEvents
            | Self::SecretUrls
            | Self::DropOldest
            | Self::ReplaceableSessions => 17,
            Self::ClosedDefaults | Self::OwedMessages | Self::LateWills | Self::CopyPerIdentifier => 18,
        }
    }

    /// Whether a cluster or a node of this feature level has it.
    #[inline]
    pub const fn is_allowed_at(self, level: u32) -> bool {
        level >= self.level()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each feature with its level. The `match` does not compile if the list lacks a variant.
    macro_rules! pinned {
        ($($level:literal: $($feature:ident)+;)+) => {
            [$($(Feature::$feature,)+)+].map(|feature| match feature {
                $($(Feature::$feature)|+ => (feature, $level),)+
            })
        };
    }

    #[test]
    fn each_feature_keeps_its_level_and_this_version_knows_it() {
        let pinned = pinned! {
            2: Access;
            3: Integrations ClientActions;
            4: Placement;
            5: Hibernation LastServingMember;
            6: Quotas;
            7: MountsAndListeners ProviderOptions DollarTopics BirthCertificates;
            8: Sweeps;
            9: Imports;
            10: Databases SingleSignOn MassDisconnectEvents;
            11: Order;
            12: Kafka;
            13: DateOffsets RawLineBreaks DecimalSizes Probes Qos0Pause RefusedRetained;
            14: Cleaning SharePolicies ClientDiagnosis Interoperability BridgeStates BridgeOptions;
            15: TopicRules Republish DelayedPublish DeviceRequests SessionIds;
            16: Reshape NodeQueries SparseExcerpts OffsetGaps ResumeReports ExtendedExpressions RetryMarks
                ShareShards ShareRuns ShareMemberRows ShareMountPoints BackupRelay BackupResults ClientMoves
                Mutes Apply StopEvents;
            17: AnyNodeNumber IntentRows MixedQos0 RetainedSurveys BackupAttempts BacklogEvents DropOldest
                ReplaceableSessions SecretUrls;
            18: ClosedDefaults OwedMessages LateWills CopyPerIdentifier;
        };
        for (feature, level) in pinned {
            assert_eq!(feature.level(), level, "{feature:?}");
            assert!(level <= LEVEL, "{feature:?}");
            assert!(feature.is_allowed_at(level) && !feature.is_allowed_at(level - 1), "{feature:?}");
        }
    }
}
