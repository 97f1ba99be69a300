//! Numbers that answers to a worker's requests carry back. The upper four bits say what was asked; the lower ones say
//! for which request or packet.

/// Mask of the kind.
pub(crate) const KIND: u64 = 0xf << 60;
/// Commit of the intents of QoS 2 messages from a client.
pub(crate) const INTENTS: u64 = 1 << 60;
/// Commit of a PUBREL from a client, with its Packet Identifier.
pub(crate) const RELEASE: u64 = 2 << 60;
/// Barrier or commit of a SUBSCRIBE or UNSUBSCRIBE, with the number of the request.
pub(crate) const SUBSCRIBE: u64 = 3 << 60;
/// Barrier of a resumed session.
pub(crate) const RESTORE: u64 = 4 << 60;
/// Commit of a session's window, with its number.
pub(crate) const WINDOW: u64 = 5 << 60;
/// Commit of a membership of a resumed session, with the index of its subscription.
pub(crate) const REJOIN: u64 = 6 << 60;
/// Commit of the subscriptions of a bridge at its target.
pub(crate) const TARGET: u64 = 9 << 60;
