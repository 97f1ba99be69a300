//! Rows and operations of layout 1 whose encoding has changed since. The others have only gained fields.

use holdfast_node_state::partition::Purge;
use holdfast_node_state::session::op;
use holdfast_node_state::session::record::{Flight, Position};

/// An entry of a session group.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Ops {
    #[prost(message, repeated, tag = "1")]
    pub(super) ops: Vec<Op>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Op {
    #[prost(oneof = "OpKind", tags = "1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15")]
    pub(super) kind: Option<OpKind>,
}

#[derive(Clone, PartialEq, prost::Oneof)]
pub(super) enum OpKind {
    #[prost(message, tag = "1")]
    Attach(Box<op::Attach>),
    #[prost(message, tag = "2")]
    Detach(Detach),
    #[prost(message, tag = "3")]
    Subscribe(Subscribe),
    #[prost(message, tag = "4")]
    Unsubscribe(op::Unsubscribe),
    #[prost(message, tag = "5")]
    Window(WindowOp),
    #[prost(message, tag = "6")]
    Intents(op::Intents),
    #[prost(message, tag = "7")]
    Release(op::Release),
    #[prost(message, tag = "8")]
    Expire(op::Expire),
    #[prost(message, tag = "9")]
    OutboxDone(op::OutboxDone),
    #[prost(message, tag = "10")]
    Forget(op::Forget),
    #[prost(message, tag = "11")]
    Tail(Tail),
    #[prost(message, tag = "12")]
    ShareJoin(op::ShareJoin),
    #[prost(message, tag = "13")]
    ShareLeave(op::ShareLeave),
    #[prost(message, tag = "14")]
    ShareWindow(op::ShareWindow),
    #[prost(message, tag = "15")]
    OwnerReleased(op::OwnerReleased),
}

/// The end of a connection.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Detach {
    #[prost(string, tag = "1")]
    pub(super) client_id: String,
    #[prost(uint64, tag = "2")]
    pub(super) epoch: u64,
    #[prost(bool, tag = "3")]
    pub(super) discard_will: bool,
    #[prost(uint32, optional, tag = "4")]
    pub(super) expiry: Option<u32>,
    #[prost(message, optional, tag = "5")]
    pub(super) window: Option<Window>,
}

/// New or changed subscriptions.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Subscribe {
    #[prost(string, tag = "1")]
    pub(super) client_id: String,
    #[prost(uint64, tag = "2")]
    pub(super) epoch: u64,
    #[prost(message, repeated, tag = "3")]
    pub(super) subscriptions: Vec<Subscription>,
    #[prost(message, repeated, tag = "4")]
    pub(super) retained: Vec<PendingRetained>,
}

/// Replaces the window of a session.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct WindowOp {
    #[prost(string, tag = "1")]
    pub(super) client_id: String,
    #[prost(uint64, tag = "2")]
    pub(super) epoch: u64,
    #[prost(message, required, tag = "3")]
    pub(super) window: Window,
}

/// The offsets, by partition, of the sessions that follow one worker. Also the row `t`.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Tail {
    #[prost(uint64, tag = "1")]
    pub(super) node: u64,
    #[prost(uint32, tag = "2")]
    pub(super) worker: u32,
    #[prost(uint64, repeated, tag = "3")]
    pub(super) next: Vec<u64>,
}

/// The row `f`.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Subscription {
    #[prost(string, tag = "1")]
    pub(super) filter: String,
    #[prost(uint32, tag = "2")]
    pub(super) options: u32,
    #[prost(uint32, tag = "3")]
    pub(super) id: u32,
    #[prost(message, repeated, tag = "4")]
    pub(super) starts: Vec<Position>,
}

/// Retained messages that a subscription has still to get.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct PendingRetained {
    #[prost(string, tag = "1")]
    pub(super) filter: String,
    #[prost(message, repeated, tag = "2")]
    pub(super) below: Vec<Position>,
    #[prost(string, tag = "3")]
    pub(super) position: String,
}

/// The row `w`.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Window {
    #[prost(bool, tag = "1")]
    pub(super) follows_tail: bool,
    #[prost(message, repeated, tag = "2")]
    pub(super) next: Vec<Position>,
    #[prost(message, repeated, tag = "3")]
    pub(super) flights: Vec<Flight>,
    #[prost(message, repeated, tag = "4")]
    pub(super) retained: Vec<PendingRetained>,
    #[prost(uint64, tag = "5")]
    pub(super) reserved: u64,
}

/// The row `u`.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct PreviousOwners {
    #[prost(message, repeated, tag = "1")]
    pub(super) owners: Vec<PreviousOwner>,
    #[prost(message, repeated, tag = "2")]
    pub(super) ended: Vec<EndedSession>,
}

/// A connection that has lost its session, and has not confirmed that.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct PreviousOwner {
    #[prost(uint64, tag = "1")]
    pub(super) node: u64,
    #[prost(uint64, tag = "2")]
    pub(super) boot: u64,
    #[prost(uint64, tag = "3")]
    pub(super) epoch: u64,
}

/// A session whose tokens stay while it has previous owners.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct EndedSession {
    #[prost(uint64, tag = "1")]
    pub(super) incarnation: u64,
    #[prost(uint64, tag = "2")]
    pub(super) epoch: u64,
    #[prost(uint32, repeated, tag = "3")]
    pub(super) partitions: Vec<u32>,
}

/// A command of a partition. The third kind changes no state.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct PartitionCommand {
    #[prost(message, optional, tag = "1")]
    pub(super) purge: Option<Purge>,
    #[prost(message, optional, tag = "3")]
    pub(super) forget: Option<Forget>,
}

/// Deletes the tokens of sessions.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Forget {
    #[prost(message, repeated, tag = "1")]
    pub(super) sessions: Vec<Forgotten>,
}

/// One of these sessions.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Forgotten {
    #[prost(uint64, tag = "1")]
    pub(super) incarnation: u64,
}
