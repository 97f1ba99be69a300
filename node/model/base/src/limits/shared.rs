//! Limits that all threads of a node share.

use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock};

use super::bucket::Buckets;
use super::connects::{ConnectLimiter, OrderlyClients, client_address};
use super::quota::Quota;
use super::rate::Rates;
use super::settings::Limits;
use super::total::NodeTotal;

/// The limits in force on a node, and what its clients have used of those on connects.
#[derive(Debug, Default)]
pub struct SharedLimits {
    current: RwLock<Arc<Limits>>,
    connects: Mutex<Connects>,
    /// Parts of this node in the totals of the cluster, in the order of [`TotalKind`].
    totals: Mutex<[NodeTotal; 2]>,
}

/// A total of the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TotalKind {
    /// Messages from clients.
    MessagesIn,
    /// Messages to clients.
    MessagesOut,
}

#[derive(Debug, Default)]
struct Connects {
    client_ids: ConnectLimiter,
    orderly: OrderlyClients,
    addresses: ConnectLimiter,
    node: Buckets,
}

impl SharedLimits {
    /// The limits in force. Read once per CONNECT, not per message.
    pub fn get(&self) -> Arc<Limits> {
        Arc::clone(&self.current.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// Puts limits in force.
    pub fn set(&self, limits: Arc<Limits>) {
        let (cluster, none) = (&limits.cluster, Rates::default());
        let rates = [&cluster.messages_in, &cluster.messages_out];
        for (total, rates) in self.totals().iter_mut().zip(rates) {
            total.follow(rates.as_ref().unwrap_or(&none));
        }
        *self.current.write().unwrap_or_else(PoisonError::into_inner) = limits;
    }

    fn totals(&self) -> MutexGuard<'_, [NodeTotal; 2]> {
        self.totals.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether the cluster has a total. The nodes exchange quotas then.
    pub fn has_totals(&self) -> bool {
        let limits = self.get();
        let totals = [&limits.cluster.messages_in, &limits.cluster.messages_out];
        totals.into_iter().flatten().any(|rates| !rates.is_empty())
    }

    /// Takes one of `parts` of the tokens that this node has of a total, rounded up. The caller gives back what it does not use in this turn.
    pub fn take_total(&self, kind: TotalKind, parts: u64, now: u64) -> u64 {
        self.totals()[kind as usize].take(parts, now)
    }

    /// Takes `count` tokens of a total if this node has so many. Returns how many it had.
    pub fn take_total_exactly(&self, kind: TotalKind, count: u64, now: u64) -> u64 {
        self.totals()[kind as usize].take_exactly(count, now)
    }

    /// Gives tokens back.
    pub fn give_back_total(&self, kind: TotalKind, tokens: u64) {
        self.totals()[kind as usize].give_back(tokens);
    }

    /// Sets the quota of this node, and the one that counts after `valid_until`.
    pub fn set_quota(&self, quota: Quota, even: Quota, valid_until: u64) {
        let [ins, outs] = &mut *self.totals();
        ins.set_quota(quota.messages_in, even.messages_in, valid_until);
        outs.set_quota(quota.messages_out, even.messages_out, valid_until);
    }

    /// The quota that the clients of this node would use, by what they have used since the last call.
    pub fn wanted(&self, now: u64) -> Quota {
        let [ins, outs] = &mut *self.totals();
        Quota { messages_in: ins.wanted(now), messages_out: outs.wanted(now) }
    }

    fn connects(&self) -> MutexGuard<'_, Connects> {
        self.connects.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The time until a client may connect with this client id, ms. `None`: it is longer than `wait_max`, and nothing is counted.
    pub fn reserve_client_id(&self, client_id: &str, now: u64, wait_max: u64) -> Option<u64> {
        match &self.get().connects.client_id {
            Some(rates) if !rates.is_empty() => {
                self.connects().client_ids.reserve(client_id, rates, now, wait_max)
            }
            _ => Some(0),
        }
    }

    /// Notes that a client has ended its connection with a DISCONNECT.
    pub fn note_disconnect(&self, subject: Option<&str>, client_id: &str) {
        self.connects().orderly.disconnected((subject, client_id));
    }

    /// Counts a connect of a client, and returns whether it closely follows such an end.
    pub fn take_orderly_connect(&self, subject: Option<&str>, client_id: &str) -> bool {
        self.connects().orderly.take_connect((subject, client_id))
    }

    /// Whether a client may connect from this address now.
    pub fn admits_address(&self, address: IpAddr, now: u64) -> bool {
        match &self.get().connects.address {
            Some(rates) if !rates.is_empty() => {
                self.connects().addresses.admits(client_address(address), rates, now)
            }
            _ => true,
        }
    }

    /// Counts a connection to this node. Returns the time to wait before it may be accepted, ms; 0: it is counted.
    pub fn accept_wait(&self, now: u64) -> u64 {
        let limits = self.get();
        let none = Rates::default();
        let rates = limits.connects.node.as_ref().unwrap_or(&none);
        if rates.is_empty() {
            return 0;
        }
        let mut connects = self.connects();
        connects.node.follow(rates, now);
        if connects.node.try_take(now) { 0 } else { connects.node.wait() }
    }
}
