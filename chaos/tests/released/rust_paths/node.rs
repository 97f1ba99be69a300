//! Public paths of `holdfast-node`.

import! { holdfast_node;
    cluster, codec, log,
}

import! { holdfast_node::access;
    ANONYMOUS_ROLE, AccessRefusal [UnusableName Withdrawn], Acl, Action [Publish Subscribe], Actions [Only
    Both], ActionsName [Publish Subscribe Both], Admission [Anonymous Verify Ask Refused], AnonymousClients
    [Allowed AllowedWithoutCredentials Refused], AuthorizedDelivery, BasicSettings (verifies), Behavior, Block
    (is_valid), BlockFault [Address Pattern Empty], BlockKind [ClientId User Address Pattern] (text of_text
    row_name), Blocks (is_empty has_ended find is_address_blocked), CertificateRuleDocument (parse),
    CertificateSettings, ClientCertificate, ClientNames, ClusterSecret (new bytes), Credential, CredentialId
    (of_user candidates is_valid row_name from_row_name group_name subject from_subject), CredentialKind [User
    ClientId UserAndClientId], CredentialProof [Password Scram], ExplainFault [Role Name], Explanation,
    FileAccess (is_open), FileFault, FoundCredential (admits is_successor_of password), Grant [Full PerMessage
    Refused], HashFault [Unknown Damaged Costly], Identity, KeySet (url begin_read replace), Marks, Mechanism
    [Sha256 Sha512] (ALL name named), Method [Basic Certificate Token Scram Service Unusable], Names, OnError
    [Refuse Skip], PasswordHash (parse verify is_slow of_chosen of_generated to_text), PatternFault [TooLong
    Invalid], Patterns (new), PatternsDocument, Policy (new admit admit_anonymous has_users admit_certificate
    providers offers secret has_role blocks is_user), Principal (anonymous of_file of_credential of_provider
    credential subject), Proof [Session Nothing FilePassword Credential Provider], Provider (name edition
    method is_optional), ProviderAnswer [Success Failure Skipped Unavailable] (result reason),
    ProviderDocument (parse), ProviderFault [Json Method Roles Key PublicKey Url Header SecretName NoSecret],
    Reason, Rights [File Roles Own], Role (new decide), RoleDocument, RoleFault [Effect Filter TooMany
    Pattern], Rule, RuleDocument, RuleVersion, ScramExchange (begin mechanism user accepts challenge verify),
    ScramKeys (of_password), ScramSettings (offers), Secrets (get), SecurityContext (new update
    follow_credential limits principal may_publish decide may_subscribe), Service (url headers authorities
    body answer), ServiceSettings, Shown, Stored (set_has_credentials blocks is_empty), StoredDocument,
    StoredRole (new of_client from_text text), Template (parse fill), TokenPlace [Password UserName],
    TokenSettings, Tokens (key_set find verify), UnusableName, Users, Verdict [NoRule Allowed Denied],
    authorize, check_secret_name, explain, generate_password, may_publish_will, parse_acl_file,
    parse_password_file,
}

import! { holdfast_node::admin;
    AccessAnswer, AccessCommandError [Call Read Content], AccessDocument, AccessError [NotServing FeatureLevel
    InFile TooMany Refused], AdminCommand [Add Password List Remove], AdminRole [Metrics Viewer Operator
    Admin] (name), ApiArgs, ApiClient (new answer), AskedBy, AuditEntry, BackupPart [Sessions Partitions
    Meta], BackupQuery [CatchUp StandStill], BackupReader, BackupRequest, BrokerHandle, CallError [Unreachable
    Refused Strange File Password Unknown NotReady], ChangeReply, ChangeResult, Client, ClientFilter,
    ClientsArgs (run), Cluster, ConnectToWorker, Connection, ConnectionStatus, CurrentTls, CursorQuestion,
    CursorSubscription, DeliveryState [Acknowledged Sent Waiting] (of), FileDigests, Finding, Group, Health,
    Hosts (is_own_site), HttpAccess, HttpServer (address close), IntegrationCommand [List Set Show Status Test
    Preview Pause Resume Seek Skip DeadLetters Retry Remove] (run), IntegrationCommandError [Call Test],
    IntegrationFacts, IntegrationQuery [ThreadStarted Publish Status Facts Session], IntegrationSession,
    IntegrationSetup, Lag, LeaderChange, Level [Bad Warn Plain Good], LiveReaders, LocalNode, LocalNodeCell
    (set), MessagesArgs (run), Monitor (new), Moves, NO_LEASE, Node, NodeAction [Drain Replace Maintain
    Remove], NodeActionError [Call Late], NodeAnswers, NodeLoad, NodePlacement, NodeRefusal [Unknown Refused
    NotServing], NodeReply, NodeSample, NodeState [Alive Dead Joining Draining Removed], NodesQuery [Listen
    Ask Answer], OPERATOR_KEY_FILE, Page, PageQuery, Partition, PasswordHasher, Payload, PublishArgs (run),
    PublishOutcome [Stored Full NotServing], PublishReply, PublishedMessage (record), Query [Ready Cluster
    Node PauseMoves HandOver Backup Integration Clients FurthestBehind Publish Disconnect ChangeSubscription
    Subscriptions Status Nodes Subscribers SharedSubscriptions ResetShare Retained AccessRow AccessRows Audit
    Publishers Watch PublisherHash Policy Limits ChangeAccess Refusals], Reason, RecordedSubscriptions,
    Replica, ReplicaState [Leader Follower Candidate Learner], ResetOutcome [Sent Unknown NoDispatcher],
    Retained, SecretDigest (of), SessionCounts, SessionCursor (SUBSCRIPTIONS_MAX includes), SessionState
    [Connected Disconnected], SessionStatus, Setup, ShareMemberView, SharedSubscription, SlowConsumerSearch,
    StatusQuery [Sample ClientLog Sessions Connections Subscriptions LogBounds SlowConsumers Share],
    Subscription (end_of page of), SubscriptionReply, SubscriptionRequest (answer), SubscriptionSearch, Time,
    TokenCommand [New List Remove] (run), TopicsArgs (run), TraceArgs (run), UnrecordedSearch, UserChange,
    WorkerConnection, add_block, allow_topics, change_user, drain, encode, hand_over, import_mosquitto,
    import_tbmq, list_access, maintain, open, pause_moves, ready, remove, remove_access, replace, set_role,
    show_access, status, test_access, undrain, write_operator_key,
}

import! { holdfast_node::authentication;
    Attempt (begin reasons client has_guessed accepted_digest names scram awaits_client take_proof
    credentials_found challenge_answered provider_answered checked hold_up is_held_up credentials
    follow_credential), AttemptStep [Accept Refuse RefuseBusy FindCredentials Check Ask Challenge], Login,
    PasswordPool (new send run stop), Recalled [Nothing Client Password], ServiceClient (new stop send),
    ServiceThread (run), Verifiers (send),
}

import! { holdfast_node::backup;
    BackupError [NotEmpty Call Stream TwoNodes Write TwoClusters Elsewhere Recover Incomplete], BackupSource
    (new read), save,
}

import! { holdfast_node::bootstrap;
    AccessFileError [Read Content Secrets], Failed, Node (start mqtt http cluster check_access_files stop
    close_store), NodeError [Identity Store Open Listen Thread Random OperatorKey Files FewFiles Hub Read Link
    ListenerCertificate Form Alone Join NoAdvertise OtherCluster Certificate Access Stopped Metrics Ended
    Panicked], certificate_faults, chain,
}

import! { holdfast_node::channel;
    Accepted, AccessChanged, Assign, AssignedMessage [Log Qos0], ConnectionKey (get from_number),
    CountSubscribers, DeliveryProgress [Advanced Report], DrainId, Event [Entry Selected FeedStarted Settled
    Attached ConnectRefused SecretChecked ServiceAnswered AccessChanged CredentialsFound OpCommitted
    BarrierPassed BarrierFailed Boot ReportDelivery GroupStale Retained CloseConnection DrainInput Read Replay
    Qos0 SysTopics DispatcherTerm ShareGroupReady MembersRequested ShareStarted ShareFed ShareMember
    ShareMemberGone ShareMemberLeft ShareNodeLost ShareRemoved ShareReset ShareWindowCommitted Assign
    ShareMessageDone ShareJoined ShareDoneRecorded CountSubscribers Connections SlowConsumers Watch Feed
    Accepted Subscriptions ChangeSubscription Stop], FeedEvent [Opened Packets Handled TargetRecorded
    Messages], FeedMessage, FeedReader [Share Watcher], FeedRequest [Open Finish Close Packets ForgetIncoming
    RecordTarget], Fetch, FetchEvent [Asked Answered], FetchId, FetchKind [Records History], FetchRequest
    [Listen Ask Answer], FilterChange, FlushResult, Gather (add), Mailbox, MembersRequest, OpenedFeed
    (violation), PublishBatch, Qos0Batch, ReadAnswer, ReadConnections, ReadRequest, ReadSubscriptions, Refused
    [Full], Released, ReplayPage, ReplayRequest, ReplyTo, Request [Publish Interest Qos0 SessionOp
    UnansweredSessionOp Reconnect Barrier AwaitFeeds Retained Released InputDrained ShareMessage
    MembersReported ShareWindow Delivery Fetch Query AccessFiles AccessInForce FindCredentials Flushed Stop]
    (needs_boot), RetainedHit, RetainedPage, RetainedPosition (to_text from_text), RetainedScan, Secret
    [Password Token], SecretCheck (run is_slow without_hashes hashes), SecretResult [Correct Wrong Answered
    Busy AddressMustWait], SelectedRecords, ServiceCall, ServiceQuestion, ShareAssign, ShareDoneRecorded,
    ShareFlush, ShareHeld, ShareJoined, ShareMember, ShareMemberGone, ShareMessage, ShareMessageDone,
    ShareMessageKind [RequestMembers MembersReported Member Gone Done Joined Assign DoneRecorded Reset],
    ShareReset, SubscriptionFilter (shows), Tally (add), TokenCheck, Wake,
}

import! { holdfast_node::cli;
    AccessCommand [Test Import], BackupArgs, BlockCommand [Add List Remove], CertCommand [New Node Server
    Client], Cli, Command [Start CheckConfig Status Ready Messages HandOver Trace Clients Topics Publish Drain
    Placement Remove Recover Backup Passwd Admin Token Cert User Role Block Access Integration Completions Man
    Version], MovesAction [Pause Resume], PlacementCommand [Replace Maintenance Moves], RecoverArgs,
    RoleCommand [Set List Show Remove], Shell, StartArgs (sources), UserCommand [Add List Show Roles Password
    Disable Enable Remove], cert_text, client_cert_text, completions, server_cert_text, version_text,
    write_manual,
}

import! { holdfast_node::client_log;
    ClientLog (add of), ClientLogEvent, ClientLogKind [Connected Closed TakenOver Refused Subscribed
    Unsubscribed], EVENTS_MAX,
}

import! { holdfast_node::clock;
    Clock, SystemClock (new off_by), apart, parse_rfc_3339,
}

import! { holdfast_node::config;
    Access (is_configured), ClientCertificates [None Optional Required], Cluster (hosts ticks), ClusterTls,
    Config (load check_file), Fault [AckBeforeSync NeverSync ForgetCursor FloorIgnoresSession ForgetTokens
    ReverseBatch SkipFence SkipOneFence KeepOldOwner KeepRetained SkipReadIndex AcceptFormerFeed DenySession
    IgnoreFilter LoseShared ShareTwice DropWill WillTwice LiveTwice AckAlone VoteTwice VoteBlindly
    AppendBlindly SkipApply] (ALL named name of_log is_in), Fsync [Always UnsafeNone], HTTP_LISTENER, Http,
    IntegrationsConfig, KEYS, Key (environment is_per_node named), Kind [Address Addresses Text List Rates
    Switch Count Time Size Choice Unavailable], Listener, ListenerDescription, ListenerKind [Mqtt Mqtts Ws
    Wss] (is_secure is_websocket name), ListenerTls, Listeners, LogFormat [Human Json], Mistake, Mistakes,
    Mqtt, Networks (contains is_empty), NodeDescription, Origin [Default File Environment Flag], Pretence,
    Retention, Setting, Source [Default File Environment Flag Cluster], Sources (with_environment), Storage,
    StorageMemory, describe_keys, duration, size,
}

import! { holdfast_node::demand;
    DemandIndex (may_match of_topic events), EVENTS_PER_SECOND, EventLimit (admit omit take_omitted),
    IntegrationDemand, SharedDemand (set_integrations set_events_known events_known version index
    event_limit), TopicDemand,
}

import! { holdfast_node::driver::transport;
    Buffers, ClientAuthorities, ENCODED_BYTES_MAX, FrameError, HEAD_BYTES_MAX, InvalidHeader, PATH, Refusal,
    TlsConfig (new replace changes server), TlsFiles, TransportConfig, TransportError [Closed Proxy Tls
    TooLong Refused Frame], TransportLayers (new peer is_handshaking take_client_certificate is_finished
    incomplete decode encode finish), WebSocketRules,
}

import! { holdfast_node::events;
    EVENTS_FILTER, EVENT_PROPERTY, EventKind [Connected Disconnected Subscribed Unsubscribed
    AuthenticationFailed AuthorizationFailed MessageDropped] (ALL name named of_record), EventKinds (contains
    is_empty or), event_topic,
}

import! { holdfast_node::history;
    HistoryCursor, HistoryDensity, HistoryError [Read NoReplica], HistoryFilter (all topics selects
    selects_content), HistoryPage, HistoryPosition (before previous parse_start), HistoryQuery, HistoryReply,
    HistoryRequest [Page Message Last Offsets Counted Topics Arriving Count Density], LoggedMessage (position
    record), MatchCount, MatchRange, NoPosition, POSITION, Watch, WatchedMessage, parse_time,
    without_position,
}

import! { holdfast_node::hub;
    Hub (node serving run turn), HubConfig, HubError [OtherRouting Log Refused Machine Store Thread
    OtherDirectory Removed Level OtherCluster Stopped], NonMemberAnswer, OpenError [Log Machine RoutingRules
    Hub NoBoot], OpenedHub (log_access), PlacementSettings, StorageLimits, is_node_heartbeat, open,
}

import! { holdfast_node::integration::assignment;
    Assignment, IntegrationRole (of context), StartRun,
}

import! { holdfast_node::integration::bridge::connection;
    TargetConnection (open login send), TargetLimits (limit_qos), check_read, message_refused, unexpected,
    with_reason,
}

import! { holdfast_node::integration::bridge::mapping;
    Mapper (new outgoing incoming), Unmapped [NoFilter Loop InvalidTopic], plain_head,
}

import! { holdfast_node::integration::bridge::probe;
    preview, test,
}

import! { holdfast_node::integration::bridge::settings;
    BridgeAuth [Basic], BridgeDocument (check), BridgeSettings (outgoing_mapping), Mapping (is_shared matches
    rename renamed_filter),
}

import! { holdfast_node::integration::dead_letter;
    DeadLetter (encode), TOPIC_PREFIX, encode_retry, original,
}

import! { holdfast_node::integration::failure;
    Failure, FailureKind [Unavailable Misconfigured Refused Unclear], InvalidSetting, Step, Steps,
}

import! { holdfast_node::integration::logged;
    for_target, is_wanted,
}

import! { holdfast_node::integration::outbound;
    AddressRules, Connector (connect tls_config), Outbound (new with_sealing_key sealing_key own_addresses
    set_own_addresses secret connector), SecretName (as_str), SecretValue (expose), Server (parse), Stream
    [Plain Tls] (into_io), StreamIo, TlsSettings (check), connection_failure,
}

import! { holdfast_node::integration::row;
    CLIENT_ID_PREFIX, CursorCommand [Seek Skip], IntegrationRow, MessagePosition, client_id,
}

import! { holdfast_node::integration::sealing;
    KEY_BYTES_MIN, MASK, SEALED_PREFIX, SealingKey (new open), mask, origin, seal,
}

import! { holdfast_node::integration::settings;
    DeadLetterAction [Publish Drop Stop], IntegrationSettings (parse subscriptions needs_names bridge),
    KindSettings [Target Mqtt], OrderBy [Topic Client Partition None], ScheduleSettings (retry_delay),
    WINDOW_BYTES_MAX,
}

import! { holdfast_node::integration::status;
    ERRORS_MAX, GAPS_MAX, Gap, IntegrationLag, Progress, RecentError, Status, StatusRecorder (new lock count
    request failure gap), Waiting,
}

import! { holdfast_node::integration::target;
    Batch, HttpSettings (check check_without_role needs_names), HttpTarget, KafkaSettings (check),
    KafkaTarget, MaySend, Message, MessageId (text), Outcome, Preview (of_body), Reply, Target [Http Kafka]
    (new send same_destination test preview), TargetContext, TargetDefaults, TargetSettings [Http Kafka]
    (check defaults needs_names),
}

import! { holdfast_node::limits;
    Action [Wait Refuse], Buckets (new follow refill is_exhausted wait take try_take), ClientLimiter (follow
    refill defers refuses received refused_by may_send sent begin_wait awaited continue_wait), ClientLimits
    (is_empty or and), ClusterLimits, ConnectLimiter, ConnectLimits, LIMITS_SETTING, Limits (or of_client),
    NodeQuota (quota valid_until report receive), Quota (even min), QuotaGrant, QuotaLeader (new term
    receive), QuotaReport, Rate, RateFault [Form TooMany], Rates (is_empty), ServingNodes, SharedLimits (get
    set has_totals take_total give_back_total set_quota wanted admits_client_id admits_address accept_wait),
    TotalKind [MessagesIn MessagesOut], client_address,
}

import! { holdfast_node::listener;
    CertificateError [File Empty Exposed Invalid Clients Tls],
}

import! { holdfast_node::log_reader;
    HistoryReader (new run), LogAccess, LogReader (new run has_events turn),
}

import! { holdfast_node::logins;
    DIGEST_BYTES, Digest, Logins (refused refusals forget_refusals was_verified verified verified_count
    take_new_digests receive_digests must_wait guessed), ProviderReason, Refusal, RefusedClient, Stranger,
}

import! { holdfast_node::message;
    ENTRY_BYTES_MAX, EntryFlags (STATEFUL get from_byte or stateful), Excerpt (of_one into_entry), Extension
    (client_id user common_name), ExtensionFields (encode), PackedRecords (with_capacity try_append count
    bytes flags records into_payload), Record (is_copy entry_flags encode decode decode_after), Records (bare
    skip_records), Token (identity of_outbox), assemble, low_epoch, records,
}

import! { holdfast_node::metrics;
    Activity (add subtract count settled_p99), COUNTS, Closed [Client Network KeepAlive TakenOver Protocol
    Admin Quota Shutdown], ClusterGauges (count), Connect [Accepted Malformed Version ClientId Unauthorized
    Quota Unavailable Timeout Evicted Transport Other] (add), Count [BytesReceived BytesSent PacketsReceived
    PacketsSent PublishReceived PublishSent PublishDropped ConnectReceived Sockets SessionsExpired], Counters
    (add_to new drop_message drop_messages limit connect close publish), Counts, Direction [In Out], Dropped
    [OutgoingFull Expired PacketTooLarge RetentionGap Disconnected NoLeader LeaderMoved QueueFull SessionEnded
    ReservedTopic NotAuthorized Limited IntegrationCopy LifecycleEvent] (label add), GroupKind [Meta Session
    Partition], IntegrationMetrics (new messages request set), IntegrationState [Running Retrying
    Misconfigured Paused NoLeader], Latencies (new), Levels, Limited [MessagesIn BytesIn Subscribes
    MessagesLogged MessagesOut ConnectsClientId ConnectsAddress ConnectsNode Sessions ClusterIn ClusterOut]
    (label add), METRICS, MessageResult [Delivered DeadLetter Skipped Expired Lost] (ALL), Metric, Metrics
    (install render upkeep), NodeTotals (add add_dropped add_refused add_settled activity counts clients
    unrecorded_subscriptions change_unrecorded_subscriptions), PartitionLevels, RequestOutcome [Success
    Unavailable Misconfigured Refused Unclear], Sort [Counter Gauge Histogram], Traffic (new raft forwarded
    leader_changed election_won resent), UPKEEP, count_lost_entries, count_producer_fences,
    count_provider_answer, forget_partition, forget_peer, listener_connections, record_authentication,
    set_cluster_gauges, set_levels, set_partition, set_peer,
}

import! { holdfast_node::passwd;
    Change [Generate Set Remove], PasswdError [Name Empty Unknown Random File], change,
}

import! { holdfast_node::recover;
    ListError [File OtherCluster Repeated NotLost Missing NoMember GivenUp NoMeta OtherDirectory Outdated],
    RecoverError [Blank Identity InUse Store Log Alone Elsewhere Missing OtherCluster NotEmpty List Copy
    NoMeta] (is_misuse), RecoveryReport, merge, recover_as_single_node, recover_in_place, report,
    report_in_place, write_list,
}

import! { holdfast_node::routing;
    Cover [None One All] (contains), LOGGED_PREFIXES, META, Partition (new get index group of_group), Routing
    (new with_rules slot_table partitions session_groups topic_slot slot partition_of_slot partition
    session_group all_session_groups all_groups ordinal has_group all_partitions numbered covers), SLOTS,
    SlotTable, dispatcher, hash,
}

import! { holdfast_node::runner;
    RunnerContext, run_thread,
}

import! { holdfast_node::service_manager;
    ServiceState [Ready Stopping], notify,
}

import! { holdfast_node::session;
    Ack [None PubAck PubRec], AliasesIn (set get), AliasesOut (new get), DeferredPublish (qos0),
    DeliveryWindow (new fixed size max has_room finished), Feed (resume), Flight, Inbound (resume outstanding
    must_defer defer must_defer_qos0 ready_deferred unsettled is_below is_counted qos2_arrives token push
    settle next_ack release forget_qos2 is_releasing released), IntegrationClient, Lag (advance new), Lifetime
    (is_durable), LogReplay, NewerRetained (add remove_older), OpenRequests (add_subscribe add_unsubscribe
    subscribe_started answered), Outbound (clean resume next_replay in_flight has_room needs_reservation
    take_id push by_id get last_flight_waits stop_resend finish set_bytes compact free_memory flights
    flights_mut lag is_lagging suback_sent replay_done log_replays drop_log_replays drop_replays
    replace_retained has_waiting is_caught_up), Qos2Arrival [Propose Stored UnderWay Refused], ReadyAck,
    RestoringSession, RetainedReplay (new of_log is_done record), Session (durable defers may_match_unstarted
    matches_only_unstarted names ordered_replays place_of subscription plain_subscriptions is_direct
    alias_for), SessionClient (new with_mechanism with_receive_maximum with_integration feed mechanism subject
    user common_name credential may_publish may_subscribe expires_at authorize limits limited_by follow_limits
    defers refuses refused_by may_send message_sent follow follow_credential), Source [Entry Retained], Step
    [Committing Published Releasing Released RecordingDone], Subscription (new set_bridge_options plain
    is_shared qos), Subscriptions (place_of add replace remove), TopicAliases (new), WindowCommit (next start
    finish),
}

import! { holdfast_node::shared_state;
    LeaderView (SINGLE_NODE unknown local remote is_local is_remote term), SharedState (new
    ignoring_local_replicas is_local set_local policy set_policy secrets set_secrets demand limits
    is_single_node lead set_lead terms_changed terms set_term has_remote_interest set_unwanted is_subscribed
    set_subscribed reads_sys_topics set_reads_sys_topics totals add_qos0_bytes remove_qos0_bytes has_room
    is_any_above try_add_hub_bytes remove_hub_bytes), Unwanted [Always InTerm Never],
}

import! { holdfast_node::sockets;
    Full [Evicting Identified], Permit (is_evictable identified poll_evicted evicted), Sockets (new try_admit
    admit),
}

import! { holdfast_node::state::access;
    AUDIT, AccessChange (expecting), AccessKind [Setting Provider Role CertificateRule Block Administrator
    Token Login Credential Integration] (rows_max document_bytes_max), AccessOp, AccessOutcome [Applied
    OtherVersion Full LastAdministrator], AccessRow, AccessTable (apply load credential credentials_version
    replaced_credentials created_credentials credentials_from get rows_of clients_version count audit),
    AuditRecord, AuditedAction (new), AuditedChange, Author, CREDENTIALS_IN_USE, OperationTime, ROW,
}

import! { holdfast_node::state::changes;
    COUNTER, Changes (put_bytes put_counter delete),
}

import! { holdfast_node::state::meta;
    ACCESS_LEVEL, Boot, CLIENT_ACTIONS_LEVEL, ClusterKey (new derive publisher), Drain, ExpireBoot,
    FeatureLevel, Founding, HIBERNATION_LEVEL, INTEGRATIONS_LEVEL, Join, LEVEL, Meta (apply
    is_last_serving_member version_at skip_lost_numbers load founding access secret publisher key level
    common_level nodes count node member_state is_draining member_states placement is_replaced member_view
    by_uuid may_join is_closed), MetaKind [Found Boot ExpireBoot Join Drain Remove Recover RaiseLevel Access
    Placement], MetaOp, MetaOutcome [Done Granted OtherDirectory BootClosed MemberChanged LastServingMember
    NoBoot LevelTooLow LevelRaised Recovered Access Placement], Node, NodeChange, PLACEMENT_LEVEL,
    PlacementOp, PlacementTable (row zone maintenance_until is_paused), Recover, Remove,
}

import! { holdfast_node::state::partition;
    Admission (admit is_fenced admit_fence applied clear), Admitted [Records Nothing] (into_body), Bounds,
    Command, CommandKind [Purge Settle Forget Fence], Forget, Match, PartitionState (apply retained_qos0_end
    command load is_repeated due retained_len retained_bytes retained scan step), Purge, Retained (record),
    Settle, Step [Hit Other End], Tokens (repeats), keep_records,
}

import! { holdfast_node::state::producer;
    HighestEpochs (get iter includes raise raise_stored load), ProducerEpoch (first last is_last),
}

import! { holdfast_node::state::session;
    Attached, Backlog (plus), BacklogCount (slow total furthest step), EntryOutcomes (outcome), FURTHEST_MAX,
    FloorSearch (new ignore_sessions_since step), KeptOutcomes (has_key load remove_received through),
    Membership, Outcome [Attached OwnedByAnother Done Stale WillsPublished SessionRemoved Subscription
    Access], OwnerHistory (of on_node is_closed registered is_fenced unfenced_boots), PreviousOwner
    (producer), SLOW_BEHIND, Sessions (load finish_loading index_publishers client_id_of client_ids_of get
    sessions_after sessions_from len is_empty totals access outbox share shares shares_after is_deadline_due
    positions watermark needs_watermark owners attached is_obsolete new apply close_boot skip_lost_numbers),
    Share (lag), Totals, cursor, position,
}

import! { holdfast_node::state::session::event;
    BY_OPERATOR, Connected, ConnectionEvent, NODE_LOST, TAKEN_OVER,
}

import! { holdfast_node::state::session::op;
    Assignment, Attach (may_have_session_of), ChangeSubscription, Configure, ConfiguredFilter, CursorChange,
    Detach, DetachEvent, Expire, Forget, Intents, Kind [Attach Detach Subscribe Unsubscribe Window Intents
    Release Expire OutboxDone Forget Watermark ShareJoin ShareLeave ShareWindow OwnerReleased ProducerFenced
    RegisterProducer ChangeSubscription Access Configure RecordTarget] (counts_in), Op, Ops, OutboxDone,
    OwnerReleased, RecordTarget, Release, RequestNumber, ShareJoin, ShareLeave, ShareWindow, Subscribe,
    SubscriptionChange (plain_filter subscribe_options), SubscriptionOutcome [Done NoSession NoSubscription
    NotAuthorized QuotaExceeded ConnectedTo Busy Unavailable FeatureLevel], Unsubscribe, Watermark (version),
    WindowOp,
}

import! { holdfast_node::state::session::outbox;
    Entry, ForgetTokens, LeaveShare, Outbox (entries_after lowest_open holds_will_of), Task [Will LeaveShare
    ForgetTokens Event],
}

import! { holdfast_node::state::session::record;
    Core (durable lowest_open ends_at will_due_at), Flight, Intent, NEVER, Owner (has_boot_of),
    PendingRetained, Position, Positions (from_dense to_dense len is_empty get iter covered), Refusal,
    SessionRecord (lag), Stage [Published Released], Subscription, TargetFilter, TargetSession, WantedEvents,
    Will, WillClient, Window, position, retained_wanted,
}

import! { holdfast_node::sys_topics;
    NodeCounters, Report, Sample, Stored, SysTopics (new sample receive enabled is_due values compute), Value
    (record), page, reads_sys_topics,
}

import! { holdfast_node::topic;
    FilterRange (new first seek), RoutingRuleError [TooMany TooLong Malformed Reserved Overlap], RoutingRules
    (new texts key), Trie, covers, is_filter, is_same, is_wildcard, matches_filter, overlaps,
}

import! { holdfast_node::topic_rates;
    INTERVAL, TopicBatch (new is_over add), TopicLevel (add), TopicOrder [Name Messages Bytes], TopicRates
    (add apply_pending levels arriving), TopicsAnswer, TopicsQuestion, UNCOUNTED, per_second, sort,
}

import! { holdfast_node::worker;
    Close [ByClient Lost ByBroker Blocked], Conn (session find_direct unwritten has_connected is_closing
    has_deferred_input awaits_rest reads_paused output_blocked), List [Buffered Output CatchingUp Paused],
    Now, Outgoing (new), Phase [AwaitingConnect Authenticating Connecting Open Closing], Settings, Worker (new
    conn take_dirty conn_at written compact output_written writable must_pause_publishers has_ended has_more
    connections end_turn accept count_evicted count_transport_failure close remove input event),
    WorkerContext, WorkerCounters (new),
}
