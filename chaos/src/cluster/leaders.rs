//! Leaders and terms of all groups: partitions, session groups and the meta group.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use serde::Deserialize;

use super::node::Node;
use crate::wait::wait_for;

/// Timeout of a request to a node under load.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// Pause between two requests.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The part of `/api/v1/cluster` that names groups.
#[derive(Deserialize)]
struct Groups {
    partitions: Vec<Group>,
    #[serde(default)]
    session_groups: Vec<Group>,
    meta_group: Option<Group>,
}

#[derive(Deserialize)]
struct Group {
    id: u32,
    leader: Option<u64>,
    preferred_leader: Option<u64>,
    term: u64,
}

/// All groups by their names, as a node reports them.
fn groups(node: &Node) -> io::Result<Vec<(String, Group)>> {
    let (status, body) = node.request("GET /api/v1/cluster", REQUEST_TIMEOUT)?;
    if status != 200 {
        return Err(io::Error::other(format!("/api/v1/cluster returns {status}")));
    }
    let Groups { partitions, session_groups, meta_group } = serde_json::from_str(&body)?;
    let partitions = partitions.into_iter().map(|group| (format!("partition {}", group.id), group));
    let sessions = session_groups.into_iter().map(|group| (format!("session group {}", group.id), group));
    Ok(partitions
        .chain(sessions)
        .chain(meta_group.map(|group| ("the meta group".to_owned(), group)))
        .collect())
}

/// Waits until each group has its preferred leader. From then on no leader moves without a fault.
///
/// # Errors
/// [`io::ErrorKind::TimedOut`] after `timeout`. The caller reports it.
pub(crate) fn wait_for_preferred_leaders(nodes: &[&Node], timeout: Duration) -> io::Result<()> {
    let is_settled = |(_, group): &(String, Group)| {
        group.leader.is_some() && group.preferred_leader.is_none_or(|node| group.leader == Some(node))
    };
    wait_for("each group to have its preferred leader", (timeout, POLL_INTERVAL), || {
        Ok(nodes.iter().all(|node| groups(node).is_ok_and(|groups| groups.iter().all(is_settled))))
    })
}

/// The highest term of each group that any node reports, by the name of the group.
#[derive(Debug, Default)]
pub(crate) struct Terms(BTreeMap<String, u64>);

impl Terms {
    /// Asks these nodes.
    ///
    /// # Errors
    /// [`io::Error`] of the last node, if none answers. The caller reports it.
    pub(crate) fn fetch(nodes: &[&Node]) -> io::Result<Terms> {
        let mut terms = Terms::default();
        let mut failure = None;
        for node in nodes {
            for (name, group) in groups(node).map_err(|error| failure = Some(error)).unwrap_or_default() {
                let highest = terms.0.entry(name).or_default();
                *highest = group.term.max(*highest);
            }
        }
        failure.filter(|_| terms.0.is_empty()).map_or(Ok(terms), Err)
    }

    /// Each group whose term has risen since `earlier`, with the number of its elections. A transfer of leadership is one.
    pub(crate) fn elections_since<'a>(&'a self, earlier: &'a Terms) -> impl Iterator<Item = (&'a str, u64)> {
        self.0.iter().filter_map(|(name, term)| {
            let elections = term.saturating_sub(*earlier.0.get(name)?);
            (elections > 0).then_some((name.as_str(), elections))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_new_term_of_a_group_is_an_election() {
        let terms = |of: [u64; 3]| Terms(["a", "b", "c"].map(str::to_owned).into_iter().zip(of).collect());
        let elections: Vec<_> =
            terms([2, 7, 1]).elections_since(&terms([2, 4, 3])).map(|(_, count)| count).collect();
        assert_eq!(elections, [3]);
    }
}
