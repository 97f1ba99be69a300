//! The public paths that c3d6eb9a has added to those of 62c16269, and those that the other lists lack.

#![allow(deprecated, reason = "names of the first release, and `from_i32` of prost")]

import! { holdfast_chaos::load;
    Workload [Resumes],
}

import! { holdfast_chaos::proxy;
    Bandwidth (QUEUE from_mbit),
}

import! { holdfast_chaos::sim;
    Scenario [Crossings],
}

import! { holdfast_node::admin;
    CatchUp (is_prolonged remainder), LinkProblem (new),
}

import! { holdfast_node::args;
    CertCommand [New Node Server Client], Command [Start CheckConfig Status Ready Messages HandOver Trace
    Clients Topics Publish Request Drain Placement Remove Recover Convert Backup Restore Export Apply Mute
    Passwd Admin Token Cert User Role Block Access Import Integration Resource Subscribe Context Completions
    Man Version], StartArgs (sources),
}

import! { holdfast_node::board;
    Board (new ignoring_local_replicas is_local set_local policy set_policy secrets set_secrets demand limits
    is_single_node lead set_lead terms_changed terms set_term has_remote_interest set_unwanted is_subscribed
    set_subscribed reads_sys_topics set_reads_sys_topics totals add_qos0_bytes remove_qos0_bytes has_room
    is_any_above try_add_hub_bytes remove_hub_bytes), Lead (SINGLE_NODE unknown local remote is_local
    is_remote term),
}

import! { holdfast_node::bootstrap;
    NodeError [Restore],
}

import! { holdfast_node::catchup;
    Catchup (new run has_events turn),
}

import! { holdfast_node::channel;
    FetchKind (is_valid from_i32), ShareAssign (qos0_record), ShareDoneRecorded (share_hash), ShareMemberGone
    (departure set_departure), ShareMessageKind (encoded_len),
}

import! { holdfast_node::cli;
    BlockCommand [Show Set], Command [Restore Export Apply Mute], PlacementCommand [Reshape Rebalance],
}

import! { holdfast_node::client_log;
    ClientLogEvent (kind set_kind address code filter providers dropped publisher), ClientLogKind (is_valid
    from_i32),
}

import! { holdfast_node::cluster;
    Charter, next_life,
}

import! { holdfast_node::cluster::founding;
    JoinOutcome (encoded_len),
}

import! { holdfast_node::cluster::link;
    CloseCode [Done Leaving TooLarge Truncated Version Kind Malformed Lane OtherCluster Protocol Certificate
    SameId OtherNode UnknownNode Stale Replaced Direction Blank Timeout NotConnected Duplicate] (new),
}

import! { holdfast_node::cluster::placement;
    MemberState (is_valid from_i32), Placement (of_one of_founders spec blank_spec nodes),
}

import! { holdfast_node::codec;
    Forward, Frame, ReasonCode [Success GrantedQos1 GrantedQos2 DisconnectWithWill NoMatchingSubscribers
    NoSubscriptionExisted ContinueAuthentication ReAuthenticate UnspecifiedError MalformedPacket ProtocolError
    ImplementationSpecificError UnsupportedProtocolVersion ClientIdentifierNotValid BadUserNameOrPassword
    NotAuthorized ServerUnavailable ServerBusy Banned ServerShuttingDown BadAuthenticationMethod
    KeepAliveTimeout SessionTakenOver TopicFilterInvalid TopicNameInvalid PacketIdentifierInUse
    PacketIdentifierNotFound ReceiveMaximumExceeded TopicAliasInvalid PacketTooLarge MessageRateTooHigh
    QuotaExceeded AdministrativeAction PayloadFormatInvalid RetainNotSupported QosNotSupported
    UseAnotherServer ServerMoved SharedSubscriptionsNotSupported ConnectionRateExceeded MaximumConnectTime
    SubscriptionIdentifiersNotSupported WildcardSubscriptionsNotSupported] (ALL from_u8), frame,
}

import! { holdfast_node::config;
    Fault [DiscardDenied MemberStaysOut OpenBeforeSealed WindowDropsSealed StartNotAdded IntentNotMarked
    SessionKeptTwice RetainedNotMoved],
}

import! { holdfast_node::log;
    Account, BootEpoch (new get next), Committed, Figures, Flushed, GroupId (new get next), Index (new get
    next), NodeId (new get next), Offset (new get next), Opening, Outcome, ReplicaId (new get next), Saved,
    Sequence (new get next), Stamp (new get next), Term (new get next), Violation,
}

import! { holdfast_node::log::store;
    MemoryStore (new crash fail_sync fill_nearly fill counts rot), RocksStore (open view), Space [Entry Meta
    State Side] (in_log), StoreError [InUse Full Damaged WalDamaged Format Io Stopped], StoreView (get scan),
}

import! { holdfast_node::mail;
    After (to_text from_text), Assigned [Log Qos0], ConnectionKey (get from_number), Event [Entry Selected
    FeedStarted Settled Attached ConnectRefused SecretChecked ServiceAnswered AccessChanged CredentialsFound
    OpCommitted BarrierPassed BarrierFailed Boot ReportDelivery GroupStale Retained CloseConnection DrainInput
    Read Replay Qos0 RoutersReplaced SysTopics DispatcherTerm ShareGroupReady MembersRequested ShareStarted
    ShareFed ShareMember ShareMemberGone ShareMemberLeft ShareNodeLost ShareRemoved ShareReset
    ShareWindowCommitted Assign ShareMessageDone ShareJoined ShareDoneRecorded CountSubscribers CountClosed
    OwnedRetained Connections SlowConsumers Watch Feed Accepted Subscriptions ChangeSubscription Stop], Gather
    (add), Refused [Full], Request [Publish Interest Qos0 SessionOp UnansweredSessionOp Reconnect Barrier
    AwaitFeeds Retained Released InputDrained ShareMessage MembersReported ShareWindow Delivery Fetch Query
    AccessFiles AccessInForce FindCredentials Flushed Written OwnedRetained LeaseEnded Stop] (can_wait
    needs_boot), RetainedScan (HITS_MAX), ShareAssign (qos0_record), ShareGone (departure set_departure),
    ShareSaid [RequestMembers MembersReported Member Gone Done Joined Assign DoneRecorded Reset]
    (encoded_len), ShareSettled (share_hash),
}

import! { holdfast_node::record;
    EntryFlags (STATEFUL get from_byte or stateful), Record (is_copy entry_flags encode decode decode_after),
    Records (bare skip_records), Token (identity of_outbox),
}

import! { holdfast_node::route;
    Cover [None One All] (contains), Partition (new get index group of_group), Route (new with_rules
    slot_table partitions session_groups topic_slot slot partition_of_slot partition session_group
    all_session_groups all_groups ordinal has_group all_partitions numbered covers),
}

import! { holdfast_node::start;
    NodeError [Identity Store Open Listen UnixSocket Thread Random OperatorKey Files FewFiles Hub Read Link
    ListenerCertificate Form Alone CopyOfSingleNode Join NoAdvertise OtherCluster Refused MovedWithoutSeeds
    Duplicate Certificate Access Stopped Metrics Ended Convert Restore Stalled Panicked],
}

import! { holdfast_node::state::access;
    AccessChange (kind set_kind document expected), AccessKind (is_valid from_i32), AuditedAction (client_id),
    AuditedChange (kind set_kind before after),
}

import! { holdfast_node::state::meta;
    ExpireBoot (term), MetaKind (encoded_len), Node (member_state set_member_state), NodeChange (zone
    maintenance replaced_boot), PlacementOp (paused),
}

import! { holdfast_node::state::partition;
    CommandKind (encoded_len), PartitionState (retained_after has_messages),
}

import! { holdfast_node::state::session::event;
    ConnectionEvent (user),
}

import! { holdfast_node::state::session::op;
    Attach (term), ConfiguredFilter (partition), Detach (expiry), DetachEvent (user), Kind (encoded_len),
    SubscriptionChange (options id),
}

import! { holdfast_node::state::session::outbox;
    Task (encoded_len),
}

import! { holdfast_node::state::session::record;
    Flight (stage set_stage retained share), Intent (partition), Stage (is_valid from_i32), TargetFilter
    (qos), WantedEvents (user), Will (expiry listener), WillClient (user common_name rules),
}
