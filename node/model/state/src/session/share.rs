//! Shared subscriptions: members, cursor and unfinished messages of each `$share/name/filter` of a session group.

use std::collections::BTreeMap;
use std::ops::Bound;

use holdfast_node_base::share_shard::{Shard, is_further_shard};

use super::key;
use super::op::{Assignment, MovedMember, RequestNumber, ShareJoin, ShareLeave, ShareWindow};
use crate::changes::Changes;

/// One shared subscription.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Share {
    /// Members by client id.
    pub members: BTreeMap<String, Membership>,
    /// Cursor and unfinished messages.
    pub window: ShareWindow,
}

/// A member of a shared subscription.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Membership {
    /// Incarnation of its session.
    #[prost(uint64, tag = "1")]
    pub incarnation: u64,
    /// The request of its last join.
    #[prost(message, required, tag = "2")]
    pub at: RequestNumber,
}

/// The persistent form of [`Share`].
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct ShareRow {
    #[prost(btree_map = "string, message", tag = "1")]
    pub(super) members: BTreeMap<String, Membership>,
    #[prost(message, required, tag = "2")]
    pub(super) window: ShareWindow,
}

/// All shared subscriptions of a session group, by name.
#[derive(Debug, Default)]
pub(super) struct Shares {
    shares: BTreeMap<String, Share>,
}

impl Shares {
    /// The shared subscription with this name.
    pub(super) fn get(&self, name: &str) -> Option<&Share> {
        self.shares.get(name)
    }

    /// All shared subscriptions, in the order of their names.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&str, &Share)> {
        self.shares.iter().map(|(name, share)| (name.as_str(), share))
    }

    /// Number of shared subscriptions. One with several shards counts in the group of the first.
    pub(super) fn count(&self) -> usize {
        // The names of further shards sort before all others.
        self.shares.len() - self.shares.keys().take_while(|name| is_further_shard(name)).count()
    }

    /// The shared subscriptions behind this name, in order.
    pub(super) fn after(&self, name: &str) -> impl Iterator<Item = (&str, &Share)> {
        let shares = self.shares.range::<str, _>((Bound::Excluded(name), Bound::Unbounded));
        shares.map(|(name, share)| (name.as_str(), share))
    }

    /// Adds a stored row.
    pub(super) fn load(&mut self, name: &str, row: ShareRow) {
        self.shares.insert(name.to_owned(), Share { members: row.members, window: row.window });
    }

    /// Adds the row of a member. `None`: it is damaged, or its shared subscription, whose row comes first, does not exist.
    pub(super) fn load_member(&mut self, key: &str, value: &[u8]) -> Option<()> {
        let (name, client_id) = key.split_once('\0')?;
        let member = prost::Message::decode(value).ok()?;
        self.shares.get_mut(name)?.members.insert(client_id.to_owned(), member);
        Some(())
    }

    /// Adds a shared subscription that has moved here, or replaces its window. Its members follow in rows of their own.
    pub(super) fn import(&mut self, window: &ShareWindow, changes: &mut Changes) {
        let share = self.shares.entry(window.share.clone()).or_default();
        if !share.window.has_member_rows {
            share.members.iter().for_each(|(id, member)| changes.put(key::member(&window.share, id), member));
        }
        share.window = ShareWindow { has_member_rows: true, ..window.clone() };
        put(share, &window.share, changes);
    }

    /// Adds a member that has moved here.
    pub(super) fn import_member(&mut self, member: &MovedMember, changes: &mut Changes) {
        if self.load_member(&format!("{}\0{}", member.share, member.client_id), &member.value).is_some() {
            changes.put_bytes(key::member(&member.share, &member.client_id), member.value.clone());
        }
    }

    /// Removes a shared subscription that has moved.
    pub(super) fn remove(&mut self, name: &str, changes: &mut Changes) {
        let Some(share) = self.shares.remove(name) else { return };
        share.members.keys().for_each(|client_id| changes.delete(key::member(name, client_id)));
        changes.delete(key::share(name));
    }

    /// Adds a member. The first one creates the shared subscription. Returns `false` if a later request of the client
    /// was applied before.
    pub(super) fn join(&mut self, op: &ShareJoin, changes: &mut Changes) -> bool {
        let shard = Shard::new(&op.share, op.shards);
        let share = self.shares.entry(op.share.clone()).or_insert_with(|| Share {
            members: BTreeMap::new(),
            window: ShareWindow {
                share: op.share.clone(),
                next: op.starts.iter().copied().filter(|start| shard.reads(start.partition)).collect(),
                shards: op.shards,
                ..ShareWindow::default()
            },
        });
        let member = share.members.entry(op.client_id.clone()).or_default();
        if member.at > op.at {
            return false;
        }
        *member = Membership { incarnation: op.incarnation, at: op.at };
        if share.window.has_member_rows {
            changes.put(key::member(&op.share, &op.client_id), &*member);
        }
        let has_ended = |one: &Assignment| one.client_id == op.client_id && one.incarnation < op.incarnation;
        put_without(share, &op.share, has_ended, changes);
        true
    }

    /// Removes a member. The last one removes the shared subscription. Returns `false` if the client is no member, or
    /// has joined again by a later request.
    pub(super) fn leave(&mut self, op: &ShareLeave, changes: &mut Changes) -> bool {
        let Some(share) = self.shares.get_mut(&op.share) else { return true };
        if share.members.get(&op.client_id).is_none_or(|member| member.at > op.at) {
            return false;
        }
        share.members.remove(&op.client_id);
        if share.window.has_member_rows {
            changes.delete(key::member(&op.share, &op.client_id));
        }
        if share.members.is_empty() {
            self.shares.remove(&op.share);
            changes.delete(key::share(&op.share));
        } else {
            put_without(share, &op.share, |one| one.client_id == op.client_id, changes);
        }
        true
    }

    /// Replaces cursor and unfinished messages. Returns `false` if the shared subscription has no members any more.
    pub(super) fn set_window(&mut self, op: &ShareWindow, changes: &mut Changes) -> bool {
        let Some(share) = self.shares.get_mut(&op.share) else { return false };
        let old = std::mem::replace(&mut share.window, ShareWindow { changes_only: false, ..op.clone() });
        share.window.shards = old.shards;
        share.window.has_member_rows |= old.has_member_rows;
        if share.window.has_member_rows && !old.has_member_rows {
            for (client_id, member) in &share.members {
                changes.put(key::member(&op.share, client_id), member);
            }
        }
        if op.changes_only {
            let all: BTreeMap<_, _> =
                old.next.iter().chain(&op.next).map(|one| (one.partition, *one)).collect();
            share.window.next = all.into_values().collect();
        }
        put(share, &op.share, changes);
        true
    }
}

/// Drops the assignments of a session that has ended, and stores the row of the shared subscription if it has changed.
fn put_without(
    share: &mut Share,
    name: &str,
    has_ended: impl Fn(&Assignment) -> bool,
    changes: &mut Changes,
) {
    let before = share.window.assignments.len();
    // A QoS 2 message bound to a session that ends is not offered to another. MQTT 5.0, 4.8.2.
    if !share.window.has_dead_letters {
        share.window.assignments.retain(|assignment| !has_ended(assignment));
    }
    if !share.window.has_member_rows || share.window.assignments.len() < before {
        put(share, name, changes);
    }
}

fn put(share: &Share, name: &str, changes: &mut Changes) {
    let members = if share.window.has_member_rows { BTreeMap::new() } else { share.members.clone() };
    let row = ShareRow { members, window: share.window.clone() };
    changes.put(key::share(name), &row);
}
