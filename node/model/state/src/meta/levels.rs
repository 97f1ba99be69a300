//! Feature levels: from when on a stored form may be written.

/// Highest feature level that this version knows. It rises with each kind of entry, record or message that earlier
/// versions do not know.
///
/// | level | new |
/// | --- | --- |
/// | 2 | rows of access control in the meta group and in session groups |
/// | 3 | integrations, the extension block of records, lifecycle events, actions of operators on clients |
/// | 4 | the placement table: a node has only its share of the groups |
/// | 5 | node heartbeats: idle groups hibernate; the meta group keeps its last serving member; the entries of a recovery |
/// | 6 | quotas of roles, the owner of a retained message, and escapes in rules |
/// | 7 | rules of listeners, mount points, ordered rules, more settings of providers, integrations on topics such as `$aws/#`, birth certificates |
/// | 8 | sweeps: session groups close boots and end sessions in steps |
/// | 9 | imports: `first_match`, credentials with rules, with hashes of other brokers or without a password; integrations with `created_at`, a proxy, a raw secret or new settings of Kafka |
/// | 10 | databases: integrations and providers for them, `when`, `ndjson`, `${time}`, defaults with a type; logins by single sign-on, mass disconnects as events |
/// | 11 | order across topics: numbers of records, dependencies of entries and wills, offsets ahead of a cursor |
/// | 12 | Kafka consumers: views, consumer groups, `kafka_groups` of roles |
/// | 13 | offsets between stamps and dates, jumps of the clock as events; `raw_line_breaks` of integrations; probes of proposers; pauses of QoS 0; queries for retained topics on a full disk |
/// | 14 | log cleaning: bundles and their index, claims, losses as events; policies, failures and dead letters of shared subscriptions; packet captures, counts of reconnects; `each`, `newest_by`, `skip_name_check`, `markers` of views, SCRAM keys after SASLprep; states of bridges, and their settings for outages, notifications and fallback servers |
/// | 15 | topic rules, integrations that republish, delayed messages, requests to devices, `session_id` of listeners |
/// | 16 | queries to a named node; the offsets that recoveries have skipped in a partition; reports of resumed sessions, for which their `connected` events wait; new functions, arithmetic and larger patterns in expressions, `when_error`; marks of retried dead letters; the mount point in the report of a shared subscription; reshapes |
pub const LEVEL: u32 = 16;

/// Feature level from which a cluster may be reshaped.
pub const RESHAPE_LEVEL: u32 = 16;

/// Feature level from which a query may name the node that answers it.
pub const NODE_QUERIES_LEVEL: u32 = 16;

/// Feature level from which a feed has the records of an entry in one piece.
pub const SPARSE_EXCERPTS_LEVEL: u32 = 16;

/// Feature level from which a partition lists the offsets that recoveries have skipped.
pub const OFFSET_GAPS_LEVEL: u32 = 16;

/// Feature level from which nodes report that a resumed session has got its CONNACK.
pub const RESUME_REPORTS_LEVEL: u32 = 16;

/// Feature level for expressions that 0.4.0 cannot evaluate, `when_error`, marks of retries, and mount points of shared subscriptions.
pub const EXPRESSIONS_LEVEL: u32 = 16;

/// Feature level that topic rules, republishing, delayed messages, requests to devices and `session_id` need.
pub const MESSAGE_RULES_LEVEL: u32 = 15;

/// Feature level from which nodes capture packets, and report how often clients reconnect.
pub const CLIENT_DIAGNOSIS_LEVEL: u32 = 14;

/// Feature level from which shared subscriptions have policies, and their windows order, failures and a report.
pub const SHARE_POLICY_LEVEL: u32 = 14;

/// Feature level from which logs are cleaned.
pub const CLEANING_LEVEL: u32 = 14;

/// Feature level that `each`, `newest_by`, `skip_name_check`, `markers` and SCRAM keys after SASLprep need.
pub const INTEROPERABILITY_LEVEL: u32 = 14;

/// Feature level from which the meta group keeps the offsets between stamps and dates.
pub const DATE_OFFSETS_LEVEL: u32 = 13;

/// Feature level from which integrations may have `raw_line_breaks`.
pub const RAW_LINE_BREAKS_LEVEL: u32 = 13;

/// Feature level from which leaders answer the probe of a proposer with its results.
pub const PROBES_LEVEL: u32 = 13;

/// Feature level from which nodes pause QoS 0 for a planned transfer of a leader.
pub const QOS0_PAUSE_LEVEL: u32 = 13;

/// Feature level from which leaders say which topics of a refused batch have a retained message.
pub const REFUSED_RETAINED_LEVEL: u32 = 13;

/// Feature level from which views and consumer groups exist.
pub const KAFKA_LEVEL: u32 = 12;

/// Feature level from which on the messages of a connection keep their order across topics.
pub const ORDER_LEVEL: u32 = 11;

/// Feature level that databases need as targets and as providers, and the formats and conditions for them.
pub const DATABASES_LEVEL: u32 = 10;

/// Feature level that imports from other brokers need, and some settings of integrations.
pub const IMPORTS_LEVEL: u32 = 9;

/// Feature level from which session groups have sweeps.
pub const SWEEP_LEVEL: u32 = 8;

/// Feature level from which subjects name listeners and mount points.
pub const MOUNTS_LEVEL: u32 = 7;

/// Feature level from which roles have quotas, and their rules escapes.
pub const QUOTAS_LEVEL: u32 = 6;

/// Feature level from which idle groups hibernate.
pub const HIBERNATION_LEVEL: u32 = 5;

/// Feature level from which the meta group refuses to drain or remove the last member that serves.
pub(super) const LAST_SERVING_MEMBER_LEVEL: u32 = 5;

/// Feature level from which the placement table exists.
pub const PLACEMENT_LEVEL: u32 = 4;

/// Feature level from which integrations, extension blocks and lifecycle events exist.
pub const INTEGRATIONS_LEVEL: u32 = 3;

/// Feature level from which rows of access control exist.
pub const ACCESS_LEVEL: u32 = 2;

/// Feature level from which operators change subscriptions, and their actions on clients have audit records.
pub const CLIENT_ACTIONS_LEVEL: u32 = 3;
