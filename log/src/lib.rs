//! A multi-Raft log: many groups, one RocksDB, one sync for all of them.
//!
//! The log stores opaque bytes in order on a majority of disks and returns them by offset. It knows nothing
//! of MQTT, sockets or the time of day: messages, time and randomness are arguments and return values, and
//! the only IO is the store.
//!
//! Start with [`Startup`], which ends in an [`Engine`]. [`Reader`] reads while the engine runs.

mod startup;
mod recover;
mod lost_tail;
mod import;
mod copy;
mod engine;
mod reader;
mod load;
mod first_mark;
mod replica;
mod error;
mod journal;
mod write_queue;
mod lineage;
mod throttle;
mod append_budget;
mod tail;
mod known_gaps;
mod group_table;
mod progress;
mod stored_entries;
mod log_item;
mod key;
mod rows;
mod ledger;
mod proposal;
mod group;
mod effects;
mod bulk;
mod commit_notices;
mod heartbeat;
mod message;
mod committed_entry;
mod fault;
mod members;
mod entry;
mod envelope;
pub mod store;
mod config;
mod id;

pub use bulk::{Bulk, BulkError};
pub use commit_notices::CommitNotices;
pub use committed_entry::CommittedEntry;
pub use config::{Config, Sabotage};
pub use copy::is_intact;
pub use copy::{CopyError, GroupWriter, VisitRecord, read_groups};
pub use effects::{Effects, LostEntry, ReadReady, Role, SnapshotRows};
pub use engine::{Engine, EngineFigures, FinishedFlush, Flush};
pub use entry::Entry;
pub use envelope::{EnvelopeError, Kind};
pub use error::LogError;
pub use fault::{Fault, LedgerViolation};
pub use group::{GroupSpec, GroupStatus, ReplicaStatus, StateBatch};
pub use heartbeat::NodeHeartbeat;
pub use id::{BootEpoch, GroupId, Index, NodeId, Offset, Proposer, ReplicaId, Sequence, Stamp, Term};
pub use import::GroupImport;
pub use key::lineage::WritePosition;
pub use lineage::Lineage;
pub use members::{Change, Members, Standing};
pub use message::{Message, MessageError};
pub use proposal::{Body, ChangeRefusal, Proposal, Refusal};
pub use reader::{ReadError, Reader, SideRows};
pub use recover::{Continuation, GroupReport, KeptGroup, Recovery, RecoveryOutcome};
pub use startup::Startup;
pub use store::{
    HalfFigures, MemoryStore, RocksConfig, RocksStore, Space, Store, StoreError, StoreView, Usage,
};
pub use write_queue::{FinishedWrite, LogWrite};
