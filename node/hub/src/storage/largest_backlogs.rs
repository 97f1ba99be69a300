//! Finds the backlogs that get no more messages while the disks are nearly full, so that one consumer does not stop all publishers.

use std::collections::BTreeSet;

use holdfast_node_base::routing::Partition;
use holdfast_node_base::topic::{Trie, dead_letter_source};
use holdfast_node_channel::cleaning::Holder;
use holdfast_node_channel::kept_history::is_whole_name;
use holdfast_node_channel::refused_backlogs::RefusedBacklogs;

use super::disk_space::lacks_room;
use crate::Hub;
use crate::sessions::session_questions::{RecordedSession, SessionQuestion, ask_about};

/// A backlog is refused from this part of what a nearly full node stores. It would not help to refuse one of very many.
const HOLDER_DIVISOR: u64 = 10;

/// Renews the refused backlogs after a look at the disks.
pub(crate) fn update(hub: &mut Hub) {
    let Hub { groups, peers, maintenance, shared, .. } = &*hub;
    let nearly_full = &maintenance.headroom.nearly_full;
    let Some(stored) = nearly_full.values().min() else {
        return shared.refused_backlogs.set(RefusedBacklogs::default());
    };
    let is_nearly_full =
        |node| (node == groups.node || peers.is_up(node)).then(|| nearly_full.contains_key(&node));
    let is_short = |partition: &Partition| lacks_room(&groups.members(partition.group()), is_nearly_full);
    let partitions: BTreeSet<_> = groups.route.all_partitions().filter(is_short).collect();
    let owed = partitions.iter().flat_map(|partition| &groups.retention[partition.index()].owed.holders);
    let mut holders = Holder::largest(owed.filter(|holder| dead_letter_source(&holder.name).is_none()));
    holders.retain(|holder| holder.bytes >= stored / HOLDER_DIVISOR && is_whole_name(&holder.name));
    if holders.is_empty() {
        return shared.refused_backlogs.set(RefusedBacklogs::default());
    }
    let names: Vec<_> = holders.iter().map(|holder| holder.name.clone()).collect();
    let question = |client_id| SessionQuestion::Session { client_id, topic: None };
    ask_about(hub, names, question, move |hub, sessions: Vec<Option<RecordedSession>>| {
        let mut backlogs = RefusedBacklogs { partitions, holders: Vec::new(), filters: Trie::default() };
        let mut number = 0;
        for (holder, session) in holders.into_iter().zip(sessions) {
            let filters = filters_of(&holder, session.as_ref(), hub.groups.queues_qos0);
            for filter in &filters {
                backlogs.filters.insert(filter, number);
                number += 1;
            }
            if !filters.is_empty() {
                backlogs.holders.push(holder);
            }
        }
        hub.shared.refused_backlogs.set(backlogs);
    });
}

/// The filters by which a backlog grows. A session that was removed since the estimate has none.
fn filters_of<'a>(
    holder: &'a Holder,
    session: Option<&'a RecordedSession>,
    queues_qos0: bool,
) -> Vec<&'a str> {
    if holder.is_shared {
        return holder.name.splitn(3, '/').skip(2).collect();
    }
    let subscriptions = session.iter().flat_map(|session| &session.cursor.subscriptions);
    // The filter of a shared subscription begins with `$share/` here, and so matches no topic.
    subscriptions.filter(|one| queues_qos0 || one.options & 0b11 > 0).map(|one| &*one.filter).collect()
}
