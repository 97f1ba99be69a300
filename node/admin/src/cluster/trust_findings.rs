//! Findings about the link keys and the node certificates.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_node_api::answer::{Cluster, LinkTrust};
use holdfast_node_api::findings::Finding;
use holdfast_node_api::node_names::NodeNames;

use crate::findings::FindingCode;

/// The findings.
pub(super) fn trust_findings(cluster: &Cluster) -> Vec<Finding> {
    let faults = cluster.link_trust.iter().filter_map(|trust| {
        let fault = trust.fault.as_ref()?;
        let detail = format!("The link of node {} has a wrong file: {fault}.", cluster.name_of(trust.node));
        Some(FindingCode::LinkFiles.finding(trust.node, detail))
    });
    faults
        .chain(refusals(cluster))
        .chain(key_change(&cluster.link_trust, cluster.nodes.len(), &cluster.names()))
        .collect()
}

/// One finding for each refused member, from the view of the first node that reports it. That is the node which answers, if it does.
fn refusals(cluster: &Cluster) -> Vec<Finding> {
    let mut named = BTreeSet::new();
    let all = cluster
        .link_trust
        .iter()
        .flat_map(|trust| trust.refusals.iter().map(|refusal| (trust.node, refusal)));
    all.filter(|(_, refusal)| named.insert(refusal.peer))
        .map(|(node, refusal)| {
            let [node, peer] = [node, refusal.peer].map(|node| cluster.name_of(node));
            let detail = format!("Node {node} cannot connect to node {peer}, and says: {}.", refusal.cause);
            FindingCode::LinkRefused.finding(refusal.peer, detail)
        })
        .collect()
}

/// Says how far the replacement of a link key has come, so that the operator knows when to take the next step.
fn key_change(reports: &[LinkTrust], members: usize, names: &NodeNames) -> Option<Finding> {
    let mut nodes_by_keys: BTreeMap<&[String], BTreeSet<u64>> = BTreeMap::new();
    for trust in reports.iter().filter(|trust| !trust.keys.is_empty()) {
        nodes_by_keys.entry(&trust.keys).or_default().insert(trust.node);
    }
    if nodes_by_keys.keys().all(|keys| keys.len() == 1) {
        return None;
    }
    let is_complete = nodes_by_keys.len() == 1 && nodes_by_keys.values().all(|nodes| nodes.len() >= members);
    let sentences: Vec<String> = nodes_by_keys
        .iter()
        .map(|(keys, nodes)| {
            let named = names.listed_as_subject(nodes.iter().copied());
            let subject = match nodes.len() {
                _ if is_complete => "All nodes have".to_owned(),
                1 => format!("{named} has"),
                _ => format!("{named} have"),
            };
            format!("{subject} the link key {}.", keys.join(", and then "))
        })
        .collect();
    let advice = if is_complete {
        "Go on with the replacement: first put the new key on top, and then delete the old one."
    } else {
        "Before the next step of the replacement, every node must run and have the same file."
    };
    Some(FindingCode::LinkKeyChange.with_advice("", sentences.join(" "), advice))
}

#[cfg(test)]
mod tests {
    use holdfast_node_api::answer::LinkRefusal;

    use super::*;

    /// The finding of three members, of which these have reported their keys.
    fn with_keys(files: &[&[&str]]) -> Option<String> {
        let trust = |(node, keys): (u64, &&[&str])| LinkTrust {
            node,
            keys: keys.iter().map(|key| (*key).to_owned()).collect(),
            ..LinkTrust::default()
        };
        let reports: Vec<_> = (1..).zip(files).map(trust).collect();
        key_change(&reports, 3, &NodeNames::default()).map(|finding| finding.detail)
    }

    #[test]
    fn a_step_of_a_replacement_is_complete_when_every_member_reports_it() {
        assert_eq!(with_keys(&[&["a"], &["a"], &["a"]]), None);
        assert_eq!(
            with_keys(&[&["a", "b"], &["a"], &["a", "b"]]).unwrap(),
            "Node 2 has the link key a. Nodes 1 and 3 have the link key a, and then b."
        );
        assert_eq!(
            with_keys(&[&["a", "b"], &["a", "b"]]).unwrap(),
            "Nodes 1 and 2 have the link key a, and then b."
        );
        assert_eq!(
            with_keys(&[&["b", "a"], &["b", "a"], &["b", "a"]]).unwrap(),
            "All nodes have the link key b, and then a."
        );
    }

    #[test]
    fn a_member_that_all_refuse_is_named_once() {
        let refusals = vec![LinkRefusal { peer: 3, cause: "another key".to_owned() }];
        let trust = |node| LinkTrust { node, refusals: refusals.clone(), ..LinkTrust::default() };
        let findings =
            trust_findings(&Cluster { link_trust: vec![trust(2), trust(1)], ..Cluster::default() });
        let details: Vec<_> = findings.into_iter().map(|finding| finding.detail).collect();
        assert_eq!(details, ["Node 2 cannot connect to node 3, and says: another key."]);
    }
}
