//! Messages between threads, which are always sent in batches: requests to the hub, events for the workers.

mod log_access;
mod event;
pub mod arrivals;
mod feed;
mod access;
mod request;
mod fetch;
mod share;
pub mod share_runs;
mod assign;
mod gather;
mod secret_check;
mod service_call;
mod mailbox;
pub mod event_message;
pub mod query;
pub mod client_moves;
pub mod planned_access;
mod tally;
pub mod delayed;
mod retained_hit;
pub mod kafka;
pub mod sys_topics;
pub mod history;
pub mod reception;
pub mod topic_rates;
pub mod dropped_messages;
pub mod shared_state;
pub mod worker_interest;
pub mod refused_backlogs;
pub mod cleaning;
pub mod kept_history;
pub mod dead_letters;
pub mod read_thresholds;
pub mod shared_payloads;
pub mod byte_count;
pub mod publish_load;
mod next_round;
pub mod delays;
pub mod connect_waits;
pub mod ticket_keys;
pub mod waiting_room;
pub mod intake;
pub mod liveness;
pub mod thread_progress;
pub mod memory_pressure;
mod memory_budgets;
pub mod retained_usage;
mod slow_readers;
mod absent_filters;
pub mod share_policy;
pub mod share_limit;
pub mod dropped_deliveries;
pub mod view;
mod removed_series;
pub mod demand;
pub mod client_log;
pub mod packet_summary;
pub mod capture;
pub mod reconnects;
pub mod sockets;

pub use access::AccessChanged;
pub use arrivals::SelectedRecords;
pub use assign::{Assign, AssignedMessage};
pub use event::{
    Accepted, Event, Qos0Pause, ReadAnswer, ReadRequest, ReplayPage, ReplayRequest, RetainedPage,
};
pub use feed::{FeedEvent, FeedMessage, FeedRequest, OpenedFeed};
pub use fetch::{Fetch, FetchEvent, FetchId, FetchKind, FetchRequest};
pub use gather::{Gather, ReadConnections, ReadSubscriptions, SubscriptionFilter};
pub use log_access::LogAccess;
pub use mailbox::{Mailbox, Wake};
pub use memory_budgets::MemoryBudgets;
pub use planned_access::CountClosed;
pub use removed_series::end_removed_series;
pub use request::{
    BatchOrder, DeliveryProgress, DrainId, FeedReader, FilterChange, FlushResult, PublishBatch, Qos0Batch,
    Refused, Released, ReplyTo, Request, RetainedPosition, RetainedScan, ShareFlush,
};
pub use retained_hit::{IndexHit, RecordLocation, RetainedHit};
pub use secret_check::{Secret, SecretCheck, SecretResult, TokenCheck};
pub use service_call::{ServiceCall, ServiceQuestion};
pub use share::{
    Departure, MembersRequest, MessageOutcome, ShareAssign, ShareDoneRecorded, ShareHeld, ShareJoined,
    ShareMember, ShareMemberGone, ShareMessage, ShareMessageDone, ShareMessageKind, ShareReset,
};
pub use tally::{CountSubscribers, Tally};

/// Identifies a connection of a worker. The generation prevents late messages for a closed connection from reaching the
/// next one in the same slot.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, PartialOrd, Ord)]
pub struct ConnectionKey {
    /// Slot in the worker's table of connections.
    pub slot: u32,
    /// Counts the uses of the slot.
    pub generation: u32,
}

impl ConnectionKey {
    /// The key as one number, for session records.
    pub fn get(self) -> u64 {
        u64::from(self.generation) << 32 | u64::from(self.slot)
    }

    /// The key from [`ConnectionKey::get`].
    pub fn from_number(number: u64) -> Self {
        let slot = u32::try_from(number & 0xffff_ffff).expect("masked");
        Self { slot, generation: u32::try_from(number >> 32).expect("shifted") }
    }
}
