//! The shards in which each member of this worker is, and which of their dispatchers know it.

use std::collections::BTreeMap;
use std::sync::Arc;

use holdfast_node_base::share_shard::{Shard, split_shard};
use holdfast_node_channel::ConnectionKey;
use holdfast_node_state::session::op::ShareJoin;

/// By connection and `$share/name/filter`.
#[derive(Debug, Default)]
pub(crate) struct JoinedShards(BTreeMap<ConnectionKey, BTreeMap<Arc<str>, Membership>>);

#[derive(Debug, Default)]
struct Membership {
    /// Number of the newest request that joins. An earlier one may have joined a subscription that has ended since.
    request: u64,
    /// The names of the shards. Empty: the subscription is not divided, or that is not known yet.
    names: Vec<Arc<str>>,
    /// One bit for each shard whose dispatcher has not confirmed the member yet.
    unconfirmed: u32,
}

impl JoinedShards {
    fn get(&self, key: ConnectionKey, subscription: &str) -> Option<&Membership> {
        self.0.get(&key)?.get(subscription).filter(|membership| !membership.names.is_empty())
    }

    fn get_mut(&mut self, key: ConnectionKey, subscription: &str) -> Option<&mut Membership> {
        self.0.get_mut(&key)?.get_mut(subscription)
    }

    /// A join is proposed for the request with this number.
    pub(super) fn begin_join(&mut self, key: ConnectionKey, subscription: &Arc<str>, request: u64) {
        self.0.entry(key).or_default().entry(Arc::clone(subscription)).or_default().request = request;
    }

    /// A member has joined the last shard of a subscription.
    pub(crate) fn finish_join(&mut self, key: ConnectionKey, joined: &ShareJoin) {
        let (_, subscription) = split_shard(&joined.share);
        if let Some(membership) =
            self.get_mut(key, subscription).filter(|one| one.request == joined.at.number)
        {
            membership.names =
                joined.shards.iter().flat_map(|shards| shards.names(subscription)).map(Arc::from).collect();
        }
    }

    /// The names of the shards of a subscription.
    pub(super) fn names(&self, key: ConnectionKey, subscription: &Arc<str>) -> Vec<Arc<str>> {
        self.get(key, subscription).map_or_else(|| vec![Arc::clone(subscription)], |one| one.names.clone())
    }

    /// The shard with this name. `None`: it is of an earlier subscription, or not known yet.
    pub(super) fn shard(&self, key: ConnectionKey, name: &str) -> Option<Shard> {
        let (number, subscription) = split_shard(name);
        let Some(Membership { names, .. }) = self.get(key, subscription) else {
            return (number == 0).then_some(Shard::ONLY);
        };
        (**names.get(number as usize)? == *name).then_some(Shard { number, count: names.len() as u32 })
    }

    /// The member is reported to the dispatchers of all shards.
    pub(super) fn await_confirmations(&mut self, key: ConnectionKey, subscription: &str) {
        if let Some(membership) = self.get_mut(key, subscription) {
            membership.unconfirmed = (1 << membership.names.len()) - 1;
        }
    }

    /// The dispatcher of a shard knows the member. Returns whether all of them do.
    pub(super) fn confirm(&mut self, key: ConnectionKey, name: &str) -> bool {
        let Some(shard) = self.shard(key, name) else { return false };
        self.get_mut(key, split_shard(name).1).is_none_or(|membership| {
            membership.unconfirmed &= !(1 << shard.number);
            membership.unconfirmed == 0
        })
    }

    /// A connection leaves a subscription.
    pub(super) fn remove(&mut self, key: ConnectionKey, subscription: &str) {
        let Some(memberships) = self.0.get_mut(&key) else { return };
        memberships.remove(subscription);
        if memberships.is_empty() {
            self.0.remove(&key);
        }
    }

    /// The connection ends.
    pub(super) fn remove_connection(&mut self, key: ConnectionKey) {
        self.0.remove(&key);
    }
}

#[cfg(test)]
mod tests {
    use holdfast_node_base::share_shard::Shards;
    use holdfast_node_state::session::op::RequestNumber;

    use super::*;

    const SHARE: &str = "$share/crew/#";

    fn joined(number: u64, generation: u64) -> ShareJoin {
        let shards = Shards { count: 3, generation };
        let at = RequestNumber { epoch: 1, number };
        ShareJoin { share: shards.name(SHARE, 2), at, shards: Some(shards), ..ShareJoin::default() }
    }

    #[test]
    fn a_member_is_known_when_all_shards_of_its_newest_join_have_confirmed_it() {
        let key = ConnectionKey::from_number(1);
        let mut shards = JoinedShards::default();
        shards.begin_join(key, &SHARE.into(), 6);
        shards.finish_join(key, &joined(6, 2));
        shards.finish_join(key, &joined(4, 1));
        shards.await_confirmations(key, SHARE);
        let names = shards.names(key, &SHARE.into());
        let former = joined(4, 1).share;
        assert_eq!(
            [&*names[1], &*names[0], &former, &*names[2]].map(|name| shards.confirm(key, name)),
            [false, false, false, true]
        );
    }
}
