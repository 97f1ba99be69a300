//! Public paths of `holdfast-cluster`.

import! { holdfast_node::cluster;
    ClusterRecord (read create recover_as_single_node begin_recovery end_recovery own_member is_open_to_others
    open_to_others), FORMAT, Identity (read create check_log was_started mark_started mark_removed check_node
    new_uuid), IdentityError [Io Damaged Newer Older OtherNode LogMissing Removed Recovering IdentityMissing],
    Member, PendingProposal, Placement (of_one of_founders spec blank_spec nodes), Proposals,
    next_start_number,
}

import! { holdfast_node::cluster::founding;
    ASK_INTERVAL_MS, Answer (encode decode cluster_id), Difference [Seeds Number RoutingRules], DirectoryState
    [Blank Promised Founded] (read), Driver (new step answer), DriverError [Founding Identity], Effect
    [Persist Ask Reply Founded Join Waiting Skewed Fatal], Founding (new is_settled handle), FoundingConfig
    (new differences), FoundingError [Disagree NumberTaken SameNode SeedCount PromisedOtherwise PromisedNumber
    OtherCluster], FoundingOutcome [Founded Joining], FoundingRecord [Promise Cluster] (write), Input [Tick
    Answer Failed Question], JoinAnswer (outcome_of new encode), JoinClient (new step), JoinError [Refused
    Identity], JoinGrant, JoinOutcome [Joined Wait Refused], JoinRequest (new encode decode), MessageError
    [Bytes Version Content], Notice [Waiting Skewed], Now, OtherClusterError, Promise, Proposal (config member
    proposer), Question (encode decode), REPORT_INTERVAL_MS, SEEDS_MAX, SKEW_MS_MAX, SeedCheck (new step),
    Setup, WaitReason [Missing Decision Proposal Promises NotASeed Stranded], compare_addresses,
}

import! { holdfast_node::cluster::link;
    CERTIFICATES_CHECK, CertFiles (nodes), Certificates [Files Development], CloseCode, EntryPosition,
    FRAME_BYTES_MAX, Frame [Raft Propose ProposeForResult Proposed ReadIndex ReadIndexed App Leaving] (encode
    decode), FrameError [Large Empty Version Kind Malformed] (code), Incoming [Frame Up Down Ask Answer], Lane
    [Control Append Rpc Feed Qos0 Bulk] (queue_index), Link (open address identify set_peers send ask refusals
    take figures), LinkConfig, LinkError [Tls Io], LocalNode, Net, PROTOCOLS, Peer, PeerFigures, Proposed,
    QUEUES, QUEUE_NAMES, Reply (send), SendError [Full NotConnected TooLarge], SingleNodeNet, TlsError [File
    Rustls Authority Quic Development NotLoopback], Wake,
}

import! { holdfast_node::cluster::link::cert;
    CertError [Exists Io Read Make], write_client_files, write_files, write_node_files, write_server_files,
}

import! { holdfast_node::cluster::placement;
    GroupFacts, GroupMember, MemberState [Full Draining Removed], MemberView, MissingNodes (observe
    is_replacement_blocked is_due), MoveLimits [Paused Usual Unlimited], MoveTotals, NodeFacts, NodeLiveness,
    Placement, PlacementRow (first replicas nodes lists), TargetReplica, choose_voters, is_majority, plan,
    plan_changes, plan_moves, remaining_moves, voter_count_in_zones,
}
