//! The public paths of this crate whose items live in the crates below it.
//!
//! Each name is listed, because those crates also have `pub` items that are only for each other. Where such an item is a
//! member of a listed type, it is `#[doc(hidden)]`.

/// Command line of `holdfast`: commands, flags and their help texts.
pub mod cli {
    pub use holdfast_node_cli::{
        AccessCommand, BackupArgs, BlockCommand, CertCommand, Cli, Command, MovesAction, PlacementCommand,
        RecoverArgs, RoleCommand, Shell, StartArgs, UserCommand, cert_text, client_cert_text, completions,
        server_cert_text, version_text, write_manual,
    };
}

/// `holdfast passwd`: changes one entry of a password file.
pub mod passwd {
    pub use holdfast_node_cli::passwd::{Change, PasswdError, change};
}

/// The integration thread: it runs the integrations that the hub assigns to this node, each as a task.
pub mod runner {
    pub use holdfast_node_runner::{RunnerContext, run_thread};
}

/// The thread of a worker: connects a [`Worker`], which does no I/O, to sockets, clock and mailbox.
pub mod driver {

    /// Transport layers between the socket and MQTT: the PROXY protocol, TLS and WebSocket, in this order.
    pub mod transport {
        pub use holdfast_node_driver::transport::{
            Buffers, ClientAuthorities, ENCODED_BYTES_MAX, FrameError, HEAD_BYTES_MAX, InvalidHeader, PATH,
            Refusal, TlsConfig, TlsFiles, TransportConfig, TransportError, TransportLayers, WebSocketRules,
        };
    }
}

/// A worker: the connections of one thread, their sessions, and delivery to them.
pub mod worker {
    pub use holdfast_node_worker::worker::{
        Close, Conn, List, Now, Outgoing, Phase, Settings, Worker, WorkerContext, WorkerCounters,
    };
}

/// The hub: the thread that owns the log engine and the replicated state machines.
pub mod hub {
    pub use holdfast_node_hub::{
        Hub, HubConfig, HubError, NonMemberAnswer, OpenError, OpenedHub, PlacementSettings, StorageLimits,
        is_node_heartbeat, open,
    };
}

/// Reads the log for sessions that lag, on a thread of its own, so that a slow disk does not block a worker.
pub mod log_reader {
    pub use holdfast_node_channel::LogAccess;
    pub use holdfast_node_reader::{HistoryReader, LogReader};
}

/// Authentication of clients: the providers that are asked for one client, and the threads that verify secrets.
pub mod authentication {
    pub use holdfast_node_authentication::{
        Attempt, AttemptStep, Login, PasswordPool, Recalled, ServiceClient, ServiceThread, Verifiers,
    };
}

/// A connected MQTT session without its socket: publishes that are not acknowledged, messages that are not finished, and subscriptions.
pub mod session {
    pub use holdfast_node_session::{
        Ack, AliasesIn, AliasesOut, DeferredPublish, DeliveryWindow, Feed, Flight, Inbound,
        IntegrationClient, Lag, Lifetime, LogReplay, NewerRetained, OpenRequests, Outbound, Qos2Arrival,
        ReadyAck, RestoringSession, RetainedReplay, Session, SessionClient, Source, Step, Subscription,
        Subscriptions, TopicAliases, WindowCommit,
    };
}

/// Messages between threads, which are always sent in batches: requests to the hub, events for the workers.
pub mod channel {
    pub use holdfast_node_channel::{
        Accepted, AccessChanged, Assign, AssignedMessage, ConnectionKey, CountSubscribers, DeliveryProgress,
        DrainId, Event, FeedEvent, FeedMessage, FeedReader, FeedRequest, Fetch, FetchEvent, FetchId,
        FetchKind, FetchRequest, FilterChange, FlushResult, Gather, Mailbox, MembersRequest, OpenedFeed,
        PublishBatch, Qos0Batch, ReadAnswer, ReadConnections, ReadRequest, ReadSubscriptions, Refused,
        Released, ReplayPage, ReplayRequest, ReplyTo, Request, RetainedHit, RetainedPage, RetainedPosition,
        RetainedScan, Secret, SecretCheck, SecretResult, SelectedRecords, ServiceCall, ServiceQuestion,
        ShareAssign, ShareDoneRecorded, ShareFlush, ShareHeld, ShareJoined, ShareMember, ShareMemberGone,
        ShareMessage, ShareMessageDone, ShareMessageKind, ShareReset, SubscriptionFilter, Tally, TokenCheck,
        Wake,
    };
}

/// The HTTP server: health, metrics, the admin API and the console, on a thread of its own.
pub mod admin {
    pub use holdfast_node_access::hosts::Hosts;
    pub use holdfast_node_admin::{
        ApiState as Setup, BrokerHandle, ConnectToWorker, CurrentTls, FileDigests, HttpAccess, HttpServer,
        IntegrationSetup, LiveReaders, LocalNode, LocalNodeCell, Monitor, PasswordHasher, WorkerConnection,
        open,
    };
    pub use holdfast_node_api::answer::{
        CatchUp, Client, ClientFilter, Cluster, DeliveryState, Group, Lag, LinkProblem, Moves, NO_LEASE,
        Node, NodeLoad, NodePlacement, NodeState, Partition, Payload, Reason, Replica, ReplicaState,
        Retained, SessionCounts, SessionState, ShareMemberView, SharedSubscription, Subscription, Time,
    };
    pub use holdfast_node_api::findings::{Finding, Health, Level};
    pub use holdfast_node_api::page::{Page, PageQuery};
    pub use holdfast_node_api::rights::AdminRole;
    pub use holdfast_node_api::secret::{OPERATOR_KEY_FILE, SecretDigest, write_operator_key};
    pub use holdfast_node_channel::query::access_answer::AccessAnswer;
    pub use holdfast_node_channel::query::backup::{BackupPart, BackupQuery, BackupReader, BackupRequest};
    pub use holdfast_node_channel::query::integration::{
        IntegrationFacts, IntegrationQuery, IntegrationSession,
    };
    pub use holdfast_node_channel::query::nodes::{AskedBy, NodeAnswers, NodesQuery};
    pub use holdfast_node_channel::query::publish_outcome::{PublishOutcome, PublishReply};
    pub use holdfast_node_channel::query::status::{
        Connection, ConnectionStatus, CursorQuestion, CursorSubscription, LeaderChange, NodeSample,
        SessionCursor, SessionStatus, SlowConsumerSearch, StatusQuery,
    };
    pub use holdfast_node_channel::query::subscription::{
        RecordedSubscriptions, SubscriptionReply, SubscriptionRequest, SubscriptionSearch, UnrecordedSearch,
    };
    pub use holdfast_node_channel::query::{
        AccessDocument, AccessError, AuditEntry, ChangeReply, ChangeResult, NodeAction, NodeRefusal,
        NodeReply, PublishedMessage, Query, ResetOutcome,
    };
    pub use holdfast_node_cli::client::{ApiArgs, ApiClient, CallError};
    pub use holdfast_node_cli::commands::access::{
        AccessCommandError, UserChange, add_block, allow_topics, change_user, encode, list_access,
        remove_access, set_role, show_access, test_access,
    };
    pub use holdfast_node_cli::commands::access_import::{import_mosquitto, import_tbmq};
    pub use holdfast_node_cli::commands::accounts::{AdminCommand, TokenCommand};
    pub use holdfast_node_cli::commands::integrations::{IntegrationCommand, IntegrationCommandError};
    pub use holdfast_node_cli::commands::messages::{
        ClientsArgs, MessagesArgs, PublishArgs, TopicsArgs, TraceArgs,
    };
    pub use holdfast_node_cli::commands::nodes::{
        NodeActionError, drain, hand_over, maintain, pause_moves, remove, replace, undrain,
    };
    pub use holdfast_node_cli::commands::status::{ready, status};
    // For simulations.
    #[doc(hidden)]
    pub use holdfast_node_channel::query::dead_letters::{LetterOffsets, LetterQuery};
}

/// Integrations: they send messages from the log to other systems.
pub mod integration {

    /// The assignment of an integration to this node.
    pub mod assignment {
        pub use holdfast_node_integration::assignment::{Assignment, IntegrationRole, StartRun};
    }

    /// Status of an integration on one node: counts, errors and gaps.
    pub mod status {
        pub use holdfast_node_integration::status::{
            ERRORS_MAX, GAPS_MAX, Gap, IntegrationLag, Progress, RecentError, Status, StatusRecorder, Waiting,
        };
    }

    /// Dead letters: messages that a target never takes, as records of `$dead_letter/NAME`.
    pub mod dead_letter {
        pub use holdfast_node_integration::dead_letter::{DeadLetter, TOPIC_PREFIX, encode_retry, original};
        // For simulations.
        #[doc(hidden)]
        pub use holdfast_node_integration::dead_letter::encode_shared_retry;
    }

    /// Messages of the log as integrations see them.
    pub mod logged {
        pub use holdfast_node_integration::logged::{for_target, is_wanted};
    }

    /// Settings of an integration: the fields that all kinds have, and those of its kind.
    pub mod settings {
        pub use holdfast_node_integration::settings::{
            DeadLetterAction, IntegrationSettings, KindSettings, OrderBy, ScheduleSettings, WINDOW_BYTES_MAX,
        };
    }

    /// The row of an integration in the meta group: its settings, and the commands of operators.
    pub mod row {
        pub use holdfast_node_integration::row::{
            CLIENT_ID_PREFIX, CursorCommand, IntegrationRow, MessagePosition, client_id,
        };
    }

    /// The MQTT bridge: its settings, the mapping of messages, and the login at the other broker, which is its target.
    pub mod bridge {

        /// Test and preview of a bridge.
        pub mod probe {
            pub use holdfast_node_runner::bridge::probe::{preview, test};
        }

        /// A connection to the target of a bridge, up to its CONNACK.
        pub mod connection {
            pub use holdfast_node_runner::bridge::connection::{
                TargetConnection, TargetLimits, check_read, message_refused, unexpected, with_reason,
            };
        }

        /// Topic and properties of a message on the other side of a bridge, and the detection of loops.
        pub mod mapping {
            pub use holdfast_node_integration::bridge::mapping::{Mapper, Unmapped, plain_head};
        }

        /// Settings of a bridge.
        pub mod settings {
            pub use holdfast_node_integration::bridge::settings::{
                BridgeAuth, BridgeDocument, BridgeSettings, Mapping,
            };
        }
    }

    /// Targets that take batches of messages: HTTP and Kafka.
    pub mod target {
        pub use holdfast_node_integration::batch::{Batch, MaySend, Message, MessageId, TargetContext};
        pub use holdfast_node_integration::http::settings::HttpSettings;
        pub use holdfast_node_integration::kafka::settings::KafkaSettings;
        pub use holdfast_node_integration::outcome::{Outcome, Preview, Reply};
        pub use holdfast_node_integration::target_settings::{TargetDefaults, TargetSettings};
        pub use holdfast_node_runner::target::{HttpTarget, KafkaTarget, Target};
    }

    /// Connections from this node to targets: name resolution, address checks, TLS and secrets.
    pub mod outbound {
        pub use holdfast_node_integration::connection::secret::{SecretName, SecretValue};
        pub use holdfast_node_integration::connection::server::Server;
        pub use holdfast_node_integration::connection::tls::{TlsSettings, connection_failure};
        pub use holdfast_node_runner::outbound::{AddressRules, Connector, Outbound, Stream, StreamIo};
    }

    /// Secrets that stand in the settings of an integration.
    pub mod sealing {
        pub use holdfast_node_integration::sealing::{
            KEY_BYTES_MIN, MASK, SEALED_PREFIX, SealingKey, mask, origin, seal,
        };
    }

    /// Failures of a target, in the classes that decide about retries, and the steps of a connection test.
    pub mod failure {
        pub use holdfast_node_integration::failure::{Failure, FailureKind, InvalidSetting, Step, Steps};
    }
}

/// The replicated state machines.
pub mod state {

    /// The state machine of a partition: retained messages by topic, tokens against repeated messages, and fenced producer epochs.
    pub mod partition {
        pub use holdfast_node_state::partition::{
            Admission, Admitted, Bounds, Command, CommandKind, Forget, Match, PartitionState, Purge,
            Retained, Settle, Step, Tokens, keep_records,
        };
    }

    /// Session groups: the replicated state of sessions, which outlives their connections.
    pub mod session {
        pub use holdfast_node_state::session::{
            Attached, Backlog, BacklogCount, EntryOutcomes, FURTHEST_MAX, FloorSearch, KeptOutcomes,
            Membership, Outcome, OwnerHistory, PreviousOwner, SLOW_BEHIND, Sessions, Share, Totals, cursor,
            position,
        };

        /// Tasks of a session group for other groups: publish wills and events, leave shared subscriptions, remove tokens.
        pub mod outbox {
            pub use holdfast_node_state::session::outbox::{Entry, ForgetTokens, LeaveShare, Outbox, Task};
        }

        /// The events `connected` and `disconnected`, as tasks of the outbox.
        pub mod event {
            pub use holdfast_node_state::session::event::{
                BY_OPERATOR, Connected, ConnectionEvent, NODE_LOST, TAKEN_OVER,
            };
        }

        /// Operations of a session group's log: one [`Ops`] per entry, applied in order.
        pub mod op {
            pub use holdfast_node_state::session::op::{
                Assignment, Attach, ChangeSubscription, Configure, ConfiguredFilter, CursorChange, Detach,
                DetachEvent, Expire, Forget, Intents, Kind, Op, Ops, OutboxDone, OwnerReleased, RecordTarget,
                Release, RequestNumber, ShareJoin, ShareLeave, ShareWindow, Subscribe, SubscriptionChange,
                SubscriptionOutcome, Unsubscribe, Watermark, WindowOp,
            };
        }

        /// The replicated record of a session, which outlives its connections.
        pub mod record {
            pub use holdfast_node_state::session::record::{
                Core, Flight, Intent, NEVER, Owner, PendingRetained, Position, Positions, Refusal,
                SessionRecord, Stage, Subscription, TargetFilter, TargetSession, WantedEvents, Will,
                WillClient, Window, position, retained_wanted,
            };
        }
    }

    /// The state machine of the meta group: founding, nodes and boot epochs of the cluster.
    pub mod meta {
        pub use holdfast_node_state::meta::{
            Boot, ClusterKey, Drain, ExpireBoot, FeatureLevel, Founding, Join, LEVEL, Meta, MetaKind, MetaOp,
            MetaOutcome, Node, NodeChange, PlacementOp, PlacementTable, Recover, Remove,
        };
        // For simulations.
        #[doc(hidden)]
        pub use holdfast_node_state::meta::reshape::ReshapePlan;
    }

    /// Rows of access control that operators change while the cluster runs: roles, credentials, blocks, administrators.
    pub mod access {
        pub use holdfast_node_state::access::{
            AUDIT, AccessChange, AccessKind, AccessOp, AccessOutcome, AccessRow, AccessTable, AuditRecord,
            AuditedAction, AuditedChange, Author, CREDENTIALS_IN_USE, OperationTime, ROW,
        };
        // For simulations.
        #[doc(hidden)]
        pub use holdfast_node_state::access::PASSWORDLESS_IN_USE;
    }

    /// Producer epochs: a node proposes records under one, and a fence makes partitions refuse it.
    pub mod producer {
        pub use holdfast_node_state::producer::{HighestEpochs, ProducerEpoch};
    }

    /// Changes of derived state: puts and deletes that are written in one batch with the applied index.
    pub mod changes {
        pub use holdfast_node_state::changes::{COUNTER, Changes};
    }
}

/// The `$SYS` topics: figures of the broker for its clients, with the names of mosquitto.
pub mod sys_topics {
    pub use holdfast_node_channel::sys_topics::{
        NodeCounters, Report, Sample, Stored, SysTopics, Value, page, reads_sys_topics,
    };
}

/// Questions about the messages that the log keeps: which ones, from where on, and how much may be read for an answer.
pub mod history {
    pub use holdfast_node_base::logged_message::{HistoryPosition, LoggedMessage, NoPosition, parse_time};
    pub use holdfast_node_channel::history::{
        HistoryCursor, HistoryDensity, HistoryError, HistoryFilter, HistoryPage, HistoryQuery, HistoryReply,
        HistoryRequest, MatchCount, MatchRange, POSITION, Watch, WatchedMessage, without_position,
    };
}

/// Messages and bytes of each topic.
pub mod topic_rates {
    pub use holdfast_node_channel::topic_rates::{
        INTERVAL, TopicBatch, TopicLevel, TopicOrder, TopicRates, TopicsAnswer, TopicsQuestion, UNCOUNTED,
        per_second, sort,
    };
}

/// Values that the threads of a node share without messages: leaders of the partitions, terms of the session groups, interest in QoS 0 messages, and the number of their bytes in queues.
pub mod shared_state {
    pub use holdfast_node_channel::shared_state::{LeaderView, SharedState, Unwanted};
}

/// Data that is written only on demand: names of publishers, copies of QoS 0 messages, and lifecycle events.
pub mod demand {
    pub use holdfast_node_channel::demand::{
        DemandIndex, EVENTS_PER_SECOND, EventLimit, IntegrationDemand, SharedDemand, TopicDemand,
    };
}

/// What a node remembers about clients that authenticate: whom it refused and why, which secrets it has verified, and which addresses guess.
pub mod logins {
    pub use holdfast_node_access::logins::{
        DIGEST_BYTES, Digest, Logins, ProviderReason, Refusal, RefusedClient, Stranger,
    };
}

/// The recent events of the clients of this node, for operators: connects, closes, refusals and subscriptions.
pub mod client_log {
    pub use holdfast_node_channel::client_log::{ClientLog, ClientLogEvent, ClientLogKind, EVENTS_MAX};
}

/// Routing of names: from a topic name to its slot and partition, and from a client id to its session group.
pub mod routing {
    pub use holdfast_node_base::routing::{
        Cover, LOGGED_PREFIXES, META, Partition, Routing, SLOTS, SlotTable, dispatcher, hash,
    };
}

/// Counts the sockets of one listener, so that they leave the rest of the node its file descriptors.
pub mod sockets {
    pub use holdfast_node_channel::sockets::{Full, Permit, Sockets};
}

/// The clock of a node.
pub mod clock {
    pub use holdfast_node_base::clock::{Clock, SystemClock, apart, parse_rfc_3339};
}

/// Settings of a node.
pub mod config {
    pub use holdfast_node_base::fault::{Fault, Pretence};
    pub use holdfast_node_base::networks::Networks;
    pub use holdfast_node_base::units::{duration, size};
    pub use holdfast_node_config::{
        Access, ClientCertificates, Cluster, ClusterTls, Config, Fsync, HTTP_LISTENER, Http,
        IntegrationsConfig, KEYS, Key, Kind, Listener, ListenerDescription, ListenerKind, ListenerTls,
        Listeners, LogFormat, Mistake, Mistakes, Mqtt, NodeDescription, Origin, Retention, Setting, Source,
        Sources, Storage, StorageMemory, describe_keys,
    };
}

/// Access control: which clients may publish and subscribe to which topics.
pub mod access {
    pub use holdfast_node_access::{
        ANONYMOUS_ROLE, AccessRefusal, Acl, Action, Actions, ActionsName, Admission, AnonymousClients,
        AuthorizedDelivery, BasicSettings, Behavior, Block, BlockFault, BlockKind, Blocks,
        CertificateRuleDocument, CertificateSettings, ClientCertificate, ClientNames, ClusterSecret,
        Credential, CredentialId, CredentialKind, CredentialProof, ExplainFault, Explanation, FileAccess,
        FileFault, FoundCredential, Grant, HashFault, Identity, KeySet, Marks, Mechanism, Method, Names,
        OnError, PasswordHash, PatternFault, Patterns, PatternsDocument, Policy, Principal, Proof, Provider,
        ProviderAnswer, ProviderDocument, ProviderFault, Reason, Rights, Role, RoleDocument, RoleFault, Rule,
        RuleDocument, RuleVersion, ScramExchange, ScramKeys, ScramSettings, Secrets, SecurityContext,
        Service, ServiceSettings, Shown, Stored, StoredDocument, StoredRole, Template, TokenPlace,
        TokenSettings, Tokens, UnusableName, Users, Verdict, authorize, check_secret_name, explain,
        generate_password, parse_acl_file, parse_password_file,
    };
}

/// Rate limits: how many messages, bytes, subscriptions and connects a client, a listener, a node and the cluster may have in a time.
pub mod limits {
    pub use holdfast_node_base::limits::{
        Action, Buckets, ClientLimiter, ClientLimits, ClusterLimits, ConnectLimiter, ConnectLimits,
        LIMITS_SETTING, Limits, NodeQuota, Quota, QuotaGrant, QuotaLeader, QuotaReport, Rate, RateFault,
        Rates, ServingNodes, SharedLimits, TotalKind, client_address,
    };
}

/// Kinds of lifecycle events, and their topics.
pub mod events {
    pub use holdfast_node_base::events::{EVENT_PROPERTY, EVENTS_FILTER, EventKind, EventKinds, event_topic};
}

/// Encoding of an Application Message, in the log of a partition and between workers.
pub mod message {
    pub use holdfast_node_base::message::{
        ENTRY_BYTES_MAX, EntryFlags, Excerpt, Extension, ExtensionFields, PackedRecords, Record, Records,
        Token, assemble, low_epoch, records,
    };
}

/// Metrics of a node: one table with names, units and help texts, and functions to record them.
pub mod metrics {
    pub use holdfast_node_base::metrics::{
        Activity, COUNTS, Closed, ClusterGauges, Connect, Count, Counters, Counts, Direction, Dropped,
        GroupKind, IntegrationMetrics, IntegrationState, Latencies, Levels, Limited, METRICS, MessageResult,
        Metric, Metrics, NodeTotals, PartitionLevels, RequestOutcome, Sort, Traffic, UPKEEP,
        count_lost_entries, count_producer_fences, count_provider_answer, forget_partition, forget_peer,
        listener_connections, record_authentication, set_cluster_gauges, set_levels, set_partition, set_peer,
    };
}

/// Topic matching: which filters a Topic Name matches, and where in a sorted list of names a filter may match.
pub mod topic {
    pub use holdfast_node_base::topic::{
        FilterRange, RoutingRuleError, RoutingRules, Trie, covers, is_filter, is_same, is_wildcard,
        matches_filter, overlaps,
    };
}

/// The Kafka service, for simulations.
#[doc(hidden)]
pub mod kafka {
    pub use holdfast_node_kafka::{Service, ServiceConfig};
}
