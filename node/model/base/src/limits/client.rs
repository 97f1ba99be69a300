//! The limits of one connected client, and what it has used of them.

use holdfast_codec::PacketKind;

use super::bucket::Buckets;
use super::rate::Rates;
use super::settings::{Action, ClientLimits};
use crate::metrics::Limited;

/// Longest time until a client that waits is looked at again, ms.
const WAIT_MAX: u64 = 1_000;
/// Flags of a PUBLISH whose message is written to the log: QoS 1 and 2, and RETAIN.
const LOGGED: u8 = 0b0111;
/// Limits of a client, in the order of its buckets.
const KINDS: [Limited; 5] = [
    Limited::MessagesIn,
    Limited::BytesIn,
    Limited::Subscribes,
    Limited::MessagesLogged,
    Limited::MessagesOut,
];

/// Token buckets of one client. A client without limits has none.
#[derive(Debug)]
pub struct ClientLimiter {
    /// By kind, in the order of [`KINDS`].
    buckets: [Buckets; 5],
    refuses: bool,
    /// Limit that refuses the packet that is being handled.
    refused_by: Option<Limited>,
    /// Whether the worker looks at the client again after a while.
    waits: bool,
}

/// The limits that count a packet with this first byte.
fn limits_of(first: u8) -> &'static [Limited] {
    match PacketKind::from_first_byte(first) {
        Some(PacketKind::Publish) if first & LOGGED != 0 => {
            &[Limited::MessagesIn, Limited::BytesIn, Limited::MessagesLogged]
        }
        Some(PacketKind::Publish) => &[Limited::MessagesIn, Limited::BytesIn],
        Some(PacketKind::Subscribe) => &[Limited::Subscribes, Limited::BytesIn],
        _ => &[Limited::BytesIn],
    }
}

/// Whether a packet never waits: acknowledgements make room for both sides, and DISCONNECT ends everything.
fn never_waits(first: u8) -> bool {
    use PacketKind::{Disconnect, PubAck, PubComp, PubRec, PubRel};
    matches!(PacketKind::from_first_byte(first), Some(PubAck | PubRec | PubRel | PubComp | Disconnect))
}

impl ClientLimiter {
    /// Follows the limits of a client. What they have in common with the old ones keeps its tokens.
    pub fn follow(
        old: Option<Box<Self>>,
        limits: &ClientLimits,
        action: Action,
        now: u64,
    ) -> Option<Box<Self>> {
        let lists = [
            &limits.messages_in,
            &limits.bytes_in,
            &limits.subscribes,
            &limits.messages_logged,
            &limits.messages_out,
        ];
        if lists.iter().all(|rates| rates.as_ref().is_none_or(Rates::is_empty)) {
            return None;
        }
        let new = || Self { buckets: Default::default(), refuses: false, refused_by: None, waits: false };
        let mut limiter = old.unwrap_or_else(|| Box::new(new()));
        limiter.refuses = action == Action::Refuse;
        for (buckets, rates) in limiter.buckets.iter_mut().zip(lists) {
            buckets.follow(rates.as_ref().unwrap_or(&Rates::default()), now);
        }
        Some(limiter)
    }

    fn buckets_of(&self, limit: Limited) -> &Buckets {
        &self.buckets[limit as usize]
    }

    /// Adds the tokens of the time that has passed.
    pub fn refill(&mut self, now: u64) {
        self.buckets.iter_mut().for_each(|buckets| buckets.refill(now));
    }

    /// Whether the packet that begins with this byte has to wait.
    pub fn defers(&self, first: u8) -> bool {
        !self.refuses && !never_waits(first) && self.is_over_limit(first)
    }

    /// Whether the packet that begins with this byte is refused.
    pub fn refuses(&self, first: u8) -> bool {
        self.refuses && self.is_over_limit(first)
    }

    fn is_over_limit(&self, first: u8) -> bool {
        limits_of(first).iter().any(|limit| self.buckets_of(*limit).is_exhausted())
    }

    /// Counts a packet from the client. If it is over a limit, and such packets are refused,
    /// [`ClientLimiter::refused_by`] says so until the next one.
    pub fn received(&mut self, first: u8, bytes: usize) {
        let limits = limits_of(first);
        let over = limits.iter().copied().find(|limit| self.buckets_of(*limit).is_exhausted());
        self.refused_by = over.filter(|_| self.refuses);
        if self.refused_by.is_none() {
            for limit in limits {
                let tokens = if *limit == Limited::BytesIn { bytes as u64 } else { 1 };
                self.buckets[*limit as usize].take(tokens);
            }
        }
    }

    /// The limit that refuses the last packet.
    pub fn refused_by(&self) -> Option<Limited> {
        self.refused_by
    }

    /// Whether the client may get another message now.
    pub fn may_send(&mut self, now: u64) -> bool {
        let buckets = &mut self.buckets[Limited::MessagesOut as usize];
        buckets.refill(now);
        !buckets.is_exhausted()
    }

    /// Counts a message to the client.
    pub fn sent(&mut self) {
        self.buckets[Limited::MessagesOut as usize].take(1);
    }

    /// Begins to wait for exhausted limits. Returns them, and the time at which the client has to be looked at again. `None`: it
    /// waits already, or for nothing.
    pub fn begin_wait(&mut self, now: u64) -> Option<(Vec<Limited>, u64)> {
        if self.waits {
            return None;
        }
        let due = self.next_look(now)?;
        self.waits = true;
        Some((self.awaited().collect(), due))
    }

    /// The exhausted limits for which the client waits.
    pub fn awaited(&self) -> impl Iterator<Item = Limited> {
        KINDS.into_iter().filter(|limit| self.waits && self.buckets_of(*limit).is_exhausted())
    }

    /// The time has come. Returns the next one if a limit is still exhausted.
    pub fn continue_wait(&mut self, now: u64) -> Option<u64> {
        self.refill(now);
        let due = self.next_look(now);
        self.waits = due.is_some();
        due
    }

    fn next_look(&self, now: u64) -> Option<u64> {
        let waits = self.buckets.iter().map(Buckets::wait).filter(|wait| *wait > 0);
        Some(now + waits.min()?.min(WAIT_MAX))
    }
}
