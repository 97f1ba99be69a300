//! Kafka consumer groups in a session group: their members and offsets.
//!
//! Invariant: only the coordinator that took the rows over last changes them. So its copy is the truth, and it decides alone.

use std::collections::BTreeMap;

use prost::Message;

use crate::changes::Changes;

const COORDINATOR: u8 = b'k';
const GROUP: u8 = b'g';
const OFFSETS: u8 = b'G';

/// All consumer groups of a session group.
#[derive(Debug, Default, PartialEq)]
pub struct ConsumerGroups {
    /// Token of the coordinator.
    pub coordinator: u64,
    /// By id.
    pub groups: BTreeMap<String, StoredGroup>,
}

/// The rows of one consumer group.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct StoredGroup {
    /// Owner and members.
    pub row: GroupRow,
    /// By the name of the view.
    pub offsets: BTreeMap<String, OffsetsRow>,
}

/// Owner and members of a consumer group.
#[derive(Clone, PartialEq, Message)]
pub struct GroupRow {
    /// Subject of its user. `None`: the next user takes it.
    #[prost(string, optional, tag = "1")]
    pub owner: Option<String>,
    /// Name of that user.
    #[prost(string, optional, tag = "2")]
    pub user: Option<String>,
    /// The last generation whose members got their assignments.
    #[prost(message, required, tag = "3")]
    pub generation: Generation,
    /// Group time at which its members last changed, ms.
    #[prost(uint64, tag = "4")]
    pub active_at: u64,
}

/// The result of a rebalance.
#[derive(Clone, PartialEq, Message, serde::Serialize, serde::Deserialize)]
pub struct Generation {
    /// Counts the rebalances.
    #[prost(int32, tag = "1")]
    pub number: i32,
    /// `consumer`, or another use of the group protocol.
    #[prost(string, tag = "2")]
    pub protocol_type: String,
    /// The assignor that the members have agreed on.
    #[prost(string, tag = "3")]
    pub protocol: String,
    /// Id of the member that assigns.
    #[prost(string, tag = "4")]
    pub leader: String,
    /// The members.
    #[prost(message, repeated, tag = "5")]
    pub members: Vec<MemberRow>,
}

/// A member of a consumer group.
#[derive(Clone, PartialEq, Message, serde::Serialize, serde::Deserialize)]
pub struct MemberRow {
    /// Given by the coordinator.
    #[prost(string, tag = "1")]
    pub id: String,
    /// `group.instance.id` of a static member.
    #[prost(string, optional, tag = "2")]
    pub instance: Option<String>,
    /// `client.id`.
    #[prost(string, tag = "3")]
    pub client_id: String,
    /// IP address.
    #[prost(string, tag = "4")]
    pub address: String,
    /// Unit: ms.
    #[prost(uint64, tag = "5")]
    pub session_timeout: u64,
    /// Unit: ms.
    #[prost(uint64, tag = "6")]
    pub rebalance_timeout: u64,
    /// Its assignors, the preferred one first.
    #[prost(message, repeated, tag = "7")]
    pub protocols: Vec<Protocol>,
    /// What the leader has given it.
    #[prost(bytes = "vec", tag = "8")]
    pub assignment: Vec<u8>,
}

/// An assignor that a member offers.
#[derive(Clone, PartialEq, Message, serde::Serialize, serde::Deserialize)]
pub struct Protocol {
    /// Such as `range`.
    #[prost(string, tag = "1")]
    pub name: String,
    /// The subscription, for the leader.
    #[prost(bytes = "vec", tag = "2")]
    pub metadata: Vec<u8>,
}

/// The positions of a consumer group in a view.
#[derive(Clone, PartialEq, Message)]
pub struct OffsetsRow {
    /// Version at which the view was created.
    #[prost(uint64, tag = "1")]
    pub view_created: u64,
    /// One for each partition that existed at the first commit.
    #[prost(message, repeated, tag = "2")]
    pub partitions: Vec<PartitionOffsets>,
    /// Group time of the last commit, ms.
    #[prost(uint64, tag = "3")]
    pub committed_at: u64,
    /// Offsets that were removed while they were needed.
    #[prost(uint64, tag = "4")]
    pub lost: u64,
    /// Group time of the last loss, ms.
    #[prost(uint64, optional, tag = "5")]
    pub lost_at: Option<u64>,
}

/// The position of a consumer group in one partition of a view.
#[derive(Clone, PartialEq, Message)]
pub struct PartitionOffsets {
    /// The last commit.
    #[prost(uint64, optional, tag = "1")]
    pub committed: Option<u64>,
    /// The text of that commit.
    #[prost(string, tag = "2")]
    pub metadata: String,
    /// The group has no unread record of the view below this offset.
    #[prost(uint64, tag = "3")]
    pub needed: u64,
    /// Its share of `backlog_max`, while the group is above that.
    #[prost(uint64, optional, tag = "4")]
    pub bytes_max: Option<u64>,
}

/// An operation of a coordinator. Without changes it only confirms that there is no later one.
#[derive(Clone, PartialEq, Message)]
pub struct ConsumerGroupsOp {
    /// A token that no other coordinator has.
    #[prost(fixed64, tag = "1")]
    pub coordinator: u64,
    /// Whether the coordinator begins with it.
    #[prost(bool, tag = "2")]
    pub takes_over: bool,
    /// A group comes before its offsets.
    #[prost(message, repeated, tag = "3")]
    pub changes: Vec<RowChange>,
}

/// Sets a row, or without a value removes it.
#[derive(Clone, PartialEq, Message)]
pub struct RowChange {
    /// Id of the consumer group. It has no U+0000.
    #[prost(string, tag = "1")]
    pub group: String,
    /// Name of the view. `None`: the row of the group itself.
    #[prost(string, optional, tag = "2")]
    pub view: Option<String>,
    /// The value without a view.
    #[prost(message, optional, tag = "3")]
    pub row: Option<GroupRow>,
    /// The value with one.
    #[prost(message, optional, tag = "4")]
    pub offsets: Option<OffsetsRow>,
}

fn key(group: &str, view: Option<&str>) -> Vec<u8> {
    match view {
        Some(view) => [&[OFFSETS], group.as_bytes(), &[0], view.as_bytes()].concat(),
        None => [&[GROUP], group.as_bytes()].concat(),
    }
}

impl ConsumerGroups {
    /// Returns false if the coordinator has been replaced.
    pub(super) fn apply(&mut self, op: &ConsumerGroupsOp, changes: &mut Changes) -> bool {
        if op.takes_over {
            self.coordinator = op.coordinator;
            changes.put_bytes(vec![COORDINATOR], op.coordinator.to_be_bytes().into());
        } else if op.coordinator != self.coordinator {
            return false;
        }
        op.changes.iter().for_each(|change| self.change(change, changes));
        true
    }

    pub(super) fn change(
        &mut self,
        RowChange { group, view, row, offsets }: &RowChange,
        changes: &mut Changes,
    ) {
        let changed = key(group, view.as_deref());
        match (view, row, offsets, self.groups.get_mut(group)) {
            (None, Some(row), ..) => {
                changes.put(changed, row);
                self.groups.entry(group.clone()).or_default().row = row.clone();
            }
            (.., None) => {}
            (None, None, _, Some(stored)) => {
                changes.delete(changed);
                stored.offsets.keys().for_each(|view| changes.delete(key(group, Some(view))));
                self.groups.remove(group);
            }
            (Some(view), _, Some(offsets), Some(stored)) => {
                changes.put(changed, offsets);
                stored.offsets.insert(view.clone(), offsets.clone());
            }
            (Some(view), _, None, Some(stored)) => {
                changes.delete(changed);
                stored.offsets.remove(view);
            }
        }
    }

    /// `None`: the row is of another kind, or damaged.
    pub(super) fn load(&mut self, key: &[u8], value: &[u8]) -> Option<()> {
        let (tag, name) = key.split_first()?;
        match (*tag, str::from_utf8(name).ok()?) {
            (COORDINATOR, "") => self.coordinator = u64::from_be_bytes(value.try_into().ok()?),
            (GROUP, id) => {
                self.groups.entry(id.to_owned()).or_default().row = GroupRow::decode(value).ok()?
            }
            (OFFSETS, names) => {
                let (id, view) = names.split_once('\0')?;
                self.groups
                    .entry(id.to_owned())
                    .or_default()
                    .offsets
                    .insert(view.to_owned(), OffsetsRow::decode(value).ok()?);
            }
            _ => return None,
        }
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn group(id: &str, exists: bool) -> RowChange {
        RowChange {
            group: id.into(),
            row: exists.then(|| GroupRow { active_at: 7, ..GroupRow::default() }),
            ..RowChange::default()
        }
    }

    fn offsets(id: &str) -> RowChange {
        RowChange {
            group: id.into(),
            view: Some("v".into()),
            row: None,
            offsets: Some(OffsetsRow { lost: 3, ..OffsetsRow::default() }),
        }
    }

    #[test]
    fn only_the_last_coordinator_changes_rows_and_they_load_as_they_were() {
        let (mut state, mut written) = (ConsumerGroups::default(), Changes::default());
        let mut apply = |coordinator, takes_over, changes| {
            state.apply(&ConsumerGroupsOp { coordinator, takes_over, changes }, &mut written)
        };
        assert!(apply(9, true, vec![group("a", true), offsets("a"), group("b", true), offsets("b")]));
        assert!(apply(2, true, vec![]) && !apply(9, false, vec![group("a", false)]));
        assert!(apply(2, false, vec![group("b", false), offsets("c")]));
        assert_eq!(Vec::from_iter(state.groups.keys()), ["a"]);
        let mut loaded = ConsumerGroups::default();
        for (key, value) in BTreeMap::from_iter(written.rows) {
            value.inspect(|value| loaded.load(&key, value).unwrap());
        }
        assert_eq!(loaded, state);
    }
}
