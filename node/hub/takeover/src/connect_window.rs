//! Limits the CONNECTs that a node has open in each session group. So the work of a turn does not grow with the clients that
//! arrive together, and a group without a leader holds up no other.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use holdfast_log::GroupId;
use holdfast_node_state::session::record::Owner;

use crate::message::RequestAttach;

/// Client ids with an open CONNECT in all groups together, and in one at least.
const NODE_MAX: usize = 1_024;
const GROUP_MIN: usize = 32;

/// CONNECTs that wait for room, in their order. `mqtt.connect_timeout` bounds them.
#[derive(Debug, Default)]
pub(super) struct ConnectWindow {
    groups: BTreeMap<GroupId, GroupWindow>,
    /// The waiting connections that have not ended.
    waiting: BTreeSet<Owner>,
}

#[derive(Debug, Default)]
struct GroupWindow {
    open: usize,
    queue: VecDeque<Box<RequestAttach>>,
}

impl ConnectWindow {
    pub(super) fn push(&mut self, group: GroupId, request: Box<RequestAttach>) {
        self.waiting.insert(request.attach.owner);
        self.groups.entry(group).or_default().queue.push_back(request);
    }

    /// The next CONNECT of a group, if there is room. The cluster has so many `groups`.
    pub(super) fn pop(&mut self, group: GroupId, groups: u16) -> Option<Box<RequestAttach>> {
        let window = self.groups.get_mut(&group)?;
        while window.queue.pop_front_if(|first| !self.waiting.contains(&first.attach.owner)).is_some() {}
        let request =
            window.queue.pop_front_if(|_| window.open < GROUP_MIN.max(NODE_MAX / usize::from(groups)))?;
        self.waiting.remove(&request.attach.owner);
        Some(request)
    }

    /// Returns whether the connection was waiting.
    pub(super) fn withdraw(&mut self, owner: Owner) -> bool {
        self.waiting.remove(&owner)
    }

    /// A client id has got its first open CONNECT.
    pub(super) fn opened(&mut self, group: GroupId) {
        self.groups.entry(group).or_default().open += 1;
    }

    /// Its last one has ended.
    pub(super) fn closed(&mut self, group: GroupId) {
        self.groups.entry(group).or_default().open -= 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_group_holds_only_its_own_connects_and_skips_those_that_have_ended() {
        let (mut window, full, other) = (ConnectWindow::default(), GroupId::new(1), GroupId::new(2));
        (0..NODE_MAX / 2).for_each(|_| window.opened(full));
        for (connection, group) in [(1, full), (2, full), (3, other)] {
            let mut request = Box::<RequestAttach>::default();
            request.attach.owner.connection = connection;
            window.push(group, request);
        }
        assert!(window.pop(full, 2).is_none() && window.pop(other, 2).is_some());
        assert!(window.withdraw(Owner { connection: 1, ..Owner::default() }));
        window.closed(full);
        assert_eq!(window.pop(full, 2).unwrap().attach.owner.connection, 2);
    }
}
