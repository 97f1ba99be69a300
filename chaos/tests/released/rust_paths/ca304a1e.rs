//! The public paths that ca304a1e has added to those of 80d465c.

#![allow(deprecated, reason = "the last lists have the names of the first release, which it brought back")]

import! { holdfast_chaos::history;
    EventKind [LiveSeen Order], OrderEvent [Published Stored Interrupted Superseded Subscribing TimedOut Held
    Released Started LinkBroken], ShareKey [Topic Publisher],
}

import! { holdfast_chaos::load;
    Workload [Latency],
}

import! { holdfast_chaos::sim;
    Scenario [Standard OrderCalm OrderReconnects OrderFaults Kafka],
}

import! { holdfast_node::access;
    AccessRefusal [MountPoint Denied], CredentialProof [Name], Proof [Certificate], ProviderFault [PrivateKey
    Setting], RoleFault [Placeholder Quota MountPoint FirstMatch],
}

import! { holdfast_node::admin;
    AccessCommandError [Import], CallError [Declined], Query [ClosedBy],
}

import! { holdfast_node::bootstrap;
    NodeError [UnixSocket Convert Stalled],
}

import! { holdfast_node::channel;
    Event [RoutersReplaced CountClosed OwnedRetained], FetchKind [Kafka], Request [Written OwnedRetained
    LeaseEnded] (can_wait), RetainedScan (HITS_MAX),
}

import! { holdfast_node::cli;
    Command [Convert Import Resource Subscribe Context],
}

import! { holdfast_node::cluster::link;
    Link (queue flush_queued), TlsError [Content],
}

import! { holdfast_node::config;
    Fault [IgnoreLease LiveBeforeRetained ScanOmitsReplaced RetainedRowUnchecked AnswerBeforeSync
    EmptyReadyPassesWrite ConfirmOpenWrite RevealChangeEarly LeadWhileStalled RenewWhileStalled
    ReportPassesFlight SkipDependency WatermarkPassesWaiting ReorderRetained ForgetAhead LagsTakeTurns
    Qos0Unnumbered WillWithoutDependencies MoveHeldBucket OutOfRangeAtFollower MarkerTooFar
    CommitOfOldGeneration NeededPassesRecord FloorIgnoresGroup], ListenerKind [Kafka Kafkas] (is_kafka),
}

import! { holdfast_node::listener;
    CertificateError [Content],
}

import! { holdfast_node::log;
    Engine (take_write written sync_log is_writing is_stalled queue_cuts), FinishedWrite, LogWrite (run),
    Message (has_entries), Sabotage [AnswerBeforeSync EmptyReadyPassesWrite ConfirmOpenWrite RevealChangeEarly
    LeadWhileStalled], StoreError [WalDamaged],
}

import! { holdfast_node::metrics;
    Dropped [BirthCertificate], Limited [Quota Memory RetainedIndex],
}

import! { holdfast_node::recover;
    RecoverError [IncompleteAfterCut],
}

import! { holdfast_node::state::access;
    AccessKind [View],
}

import! { holdfast_node::state::session::op;
    Kind [Sweep],
}

import! { holdfast_node::worker;
    List [Queued LargeOutput AwaitsRoom],
}

import! { holdfast_node::args;
    CertCommand, Cli, Command, StartArgs, cert_text, version_text,
}

import! { holdfast_node::board;
    Board, Lead,
}

import! { holdfast_node::catchup;
    Catchup,
}

import! { holdfast_node::mail;
    After, Asker, Assign, Assigned, Batch, ConnectionKey, Event, Flushing, From, Gather, Live, Mailbox, Read,
    ReadAnswer, Refused, Released, Request, RetainedHit, RetainedPage, RetainedScan, ShareAssign, ShareCall,
    ShareDone, ShareFlush, ShareGone, ShareHeld, ShareJoined, ShareMember, ShareSaid, ShareSettled, ShareWord,
    Wake, Want,
}

import! { holdfast_node::record;
    EntryFlags, Record, Records, Token, assemble, low_epoch, records,
}

import! { holdfast_node::route;
    Cover, META, Partition, Route, SLOTS, dispatcher, hash,
}

import! { holdfast_node::start;
    Failed, Node (start mqtt http cluster stop), NodeError, chain,
}
