//! Finds the connections that an event concerns without a look at the others, and knows how far each has followed the events
//! that are carried out in steps.

use std::collections::BTreeSet;
use std::hash::BuildHasher;

use foldhash::fast::RandomState;
use holdfast_node_access::CredentialId;
use holdfast_node_session::Session;

/// Sets of slots.
#[derive(Debug, Default)]
pub(crate) struct ConnectionIndex {
    /// Connections that have not got a session.
    pub(crate) unopened: BTreeSet<u32>,
    /// Sessions that have or had a shared subscription, or a message of one.
    pub(crate) members: BTreeSet<u32>,
    /// Hash of a user name or client id, and a session that has logged in with it.
    by_login_name: BTreeSet<(u64, u32)>,
    hasher: RandomState,
    /// The newest events. A session that opens now has no part in them.
    pub(crate) newest: Followed,
}

/// Numbers of the last events that a connection has followed.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Followed {
    pub(crate) broadcast: u64,
    /// A change of access.
    pub(crate) access: u64,
}

impl ConnectionIndex {
    pub(crate) fn opened(&mut self, slot: u32, session: &Session) {
        self.unopened.remove(&slot);
        self.by_login_name
            .extend(session.client.login_names().map(|name| (self.hasher.hash_one(name), slot)));
        if session.outbound.flights().any(|flight| flight.share.is_some()) {
            self.members.insert(slot);
        }
    }

    pub(crate) fn closed(&mut self, slot: u32, session: &Session) {
        self.members.remove(&slot);
        for name in session.client.login_names() {
            self.by_login_name.remove(&(self.hasher.hash_one(name), slot));
        }
    }

    /// The slots from `first` on whose sessions may have the names of a credential.
    pub(crate) fn with_credential(&self, id: &CredentialId, first: u32) -> impl Iterator<Item = u32> {
        let hash = self.hasher.hash_one(id.group_name());
        self.by_login_name.range((hash, first)..=(hash, u32::MAX)).map(|(_, slot)| *slot)
    }
}
