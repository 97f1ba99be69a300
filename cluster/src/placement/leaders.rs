//! Preferred leaders: each node is the first target of about as many groups of a kind as the others.

use std::collections::{BTreeMap, VecDeque};

use holdfast_log::NodeId;

use super::row::PlacementRow;

/// Reorders the targets of rows until the leaders are spread as evenly as the rows allow. `may_lead` has the nodes that
/// should lead.
pub(super) fn balance(rows: &mut [&mut PlacementRow], may_lead: &[NodeId]) {
    for row in rows.iter_mut() {
        let first = row.nodes().find(|node| may_lead.contains(node));
        first.into_iter().for_each(|node| prefer(row, node));
    }
    loop {
        let mut led: BTreeMap<NodeId, Vec<usize>> = may_lead.iter().map(|node| (*node, Vec::new())).collect();
        for (at, row) in rows.iter().enumerate() {
            row.nodes().next().and_then(|node| led.get_mut(&node)).into_iter().for_each(|led| led.push(at));
        }
        let fewest = led.values().map(Vec::len).min().unwrap_or(0);
        let mut busy = led.iter().filter(|(_, groups)| groups.len() > fewest + 1);
        let Some(path) = busy.find_map(|(node, _)| find_path(*node, rows, &led)) else { return };
        path.into_iter().for_each(|(at, node)| prefer(rows[at], node));
    }
}

/// The shortest chain of transfers that takes one leader from `start` to a node with at least two fewer: position of
/// the row, and its next leader.
fn find_path(
    start: NodeId,
    rows: &[&mut PlacementRow],
    led: &BTreeMap<NodeId, Vec<usize>>,
) -> Option<Vec<(usize, NodeId)>> {
    let mut paths = BTreeMap::from([(start, Vec::new())]);
    let mut queue = VecDeque::from([start]);
    while let Some(from) = queue.pop_front() {
        if led[&from].len() + 1 < led[&start].len() {
            return paths.remove(&from);
        }
        for (at, to) in led[&from].iter().flat_map(|at| rows[*at].nodes().map(move |to| (*at, to))) {
            if led.contains_key(&to) && !paths.contains_key(&to) {
                paths.insert(to, [&paths[&from][..], &[(at, to)]].concat());
                queue.push_back(to);
            }
        }
    }
    None
}

fn prefer(row: &mut PlacementRow, node: NodeId) {
    let at = row.nodes().position(|target| target == node);
    row.targets.swap(0, at.unwrap_or(0));
}
