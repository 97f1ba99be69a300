//! Public paths of `holdfast-log`.

import! { holdfast_node::log;
    Body [Records Command CloseBoot LogStart], BootEpoch, Bulk (group node to from kind encoded_len encode
    decode), BulkError [Short Long Version Kind Checksum], Change [AddLearner Promote Demote Remove]
    (replica), ChangeRefusal [Unknown Stopped NotLeader NotReady UnderWay Member Used Leads Behind NotWhole
    NoMajority Contradiction Full], CommitNotices, CommittedEntry (entry), Config (check), Continuation,
    CopyError [Store Log Incomplete], Effects (is_empty clear), Engine (state propose check change members
    replica last_sequence pause_replication raise_log_start node_of leads campaign transfer transfer_away
    read_index step allow_hibernation step_heartbeat step_bulk report_snapshot unreachable tick is_busy status
    groups closed log_start_for figures reader open retire collect commit persist wants_flush wants_idle_flush
    flush_begin flush_end flush_state cut_logs request_retired_compaction request_compaction), EngineFigures,
    Entry (excerpt end bytes), EnvelopeError [Short Checksum Version Kind Shape Position], Fault [Entry Ledger
    Members ForgottenVote], FinishedFlush, Flush (run), GroupId, GroupReport, GroupSpec, GroupStatus (term),
    GroupWriter (create put finish), HalfFigures, Index (before), KeptGroup, Kind [Records Command CloseBoot
    LogStart Recovered], LedgerViolation [Repeat Gap Closed Base Stamp LogStart], LogError [Store Config Spec
    Damaged Replay Raft], LostEntry, Members (all standing node is_joint is_stable highest voters voter_sets),
    MemoryStore (new crash fail_sync fill_nearly fill counts rot), Message (group node to from term kind
    encoded_len encode decode), MessageError [Short Long Version Type Entry], NodeHeartbeat, NodeId, Offset
    (after), Proposal (proposer), Proposer, ReadError [Unknown Truncated Beyond NotHeld Lost Damaged Store],
    ReadReady, Reader (read bounds marks_around stamp_before next_at cached_bytes side_get side_scan
    side_write side_delete_range usage figures), Recovery (plan reports highest_replica keep create delete
    rejoin accept_data_loss), RecoveryOutcome [Kept Lost], Refusal [Unknown Stopped NotLeader NotReady Repeat
    Gap Closed Full Range], ReplicaId, ReplicaStatus, RocksConfig, RocksStore (open view), Role, Sabotage
    [VoteTwice VoteBlindly AppendBlindly], Sequence, SideRows, Space [Entry Meta State Side] (in_log), Stamp,
    Standing [Voter Learner Incoming Outgoing Leaving], Startup (groups new state replay persist reader
    start), StateBatch, Store, StoreError [InUse Full Damaged Format Io Stopped], StoreView (get scan), Term,
    Usage, VisitRecord, read_groups,
}

import! { holdfast_node::log::store;
    Batch (delete delete_range ops bytes is_empty clear), HalfFigures, Key, MemoryStore, Op [Put Delete
    DeleteRange] (space), Range, RocksConfig, RocksStore, Space, Store, StoreError, StoreView, Usage, Visit,
}

import! { holdfast_node::log::store::suite;
    Reopen, run,
}
