//! The connections that a change of access closes or restricts. Each node counts its own.

use std::collections::BTreeSet;

use holdfast_node_access::Credential;
use holdfast_node_api::answer::NodeState;
use holdfast_node_api::resources::ResourceKind;
use holdfast_node_channel::planned_access::{HarmedConnections, PlannedCredentials};
use holdfast_node_channel::query::Query;
use holdfast_node_channel::query::harm::HarmQuery;
use holdfast_node_state::access::{AccessChange, AccessKind, CREDENTIALS_IN_USE};

use super::change::{Change, ChangedUser};
use super::report::Report;
use crate::access::providers::Providers;
use crate::access::resource::NamedResource;
use crate::context::nodes::{NodeQuestion, PlannedAccess};
use crate::context::state::ApiState;
use crate::http::problem::Problem;

/// Bytes of credentials from which a question is full. The link takes 16 MiB, and a node has two seconds to answer.
const QUESTION_BYTES: usize = 1 << 20;
/// Bytes of one of them beside its name, roles and rules.
const CREDENTIAL_BYTES: usize = 32;

/// The changes that make the policy after `change`.
pub(super) async fn policy_changes(api: &ApiState, change: &Change) -> Result<Vec<AccessChange>, Problem> {
    let in_policy = change.rows.iter().filter(|row| match row.kind {
        ResourceKind::Roles | ResourceKind::Providers | ResourceKind::CertificateRules => true,
        // Removing a block closes nothing.
        ResourceKind::Blocks => !row.is_removed(),
        _ => false,
    });
    let changes: Vec<_> = in_policy.map(|row| row.change.clone()).collect();
    let mut changes = Providers::complete(api, changes).await?;
    // From the first credential on, clients have to authenticate.
    if !change.users.is_empty() && api.row(AccessKind::Setting, CREDENTIALS_IN_USE).await?.is_none() {
        changes.push(AccessChange::new(AccessKind::Credential, "", Some(String::new())));
    }
    Ok(changes)
}

/// `changes` are those of [`policy_changes`].
pub(super) async fn find(
    api: &ApiState,
    change: &Change,
    changes: &[AccessChange],
    report: &mut Report,
) -> Result<(), Problem> {
    let (sum, mut missing) = count(api, change, changes, None).await?;
    report.disconnects(sum.closed);
    report.counted("takes a permission in use from", sum.restricted, "connected client");
    if !missing.is_empty() {
        // A node without a lease has no clients.
        let cluster = api.cluster().await?;
        missing
            .retain(|id| !cluster.nodes.iter().any(|node| node.id == *id && node.state == NodeState::Dead));
    }
    for node in missing.into_iter().map(|node| api.name_of(node)) {
        // Closed connections need no yes.
        report.harm.unknown.push(format!("the clients of node {node} are not counted: it does not respond"));
    }
    Ok(())
}

/// The sum over all nodes or over `only`, and the nodes that have not answered.
pub(super) async fn count(
    api: &ApiState,
    change: &Change,
    changes: &[AccessChange],
    only: Option<u64>,
) -> Result<(HarmedConnections, BTreeSet<u64>), Problem> {
    let ranges = credential_ranges(change, QUESTION_BYTES);
    if changes.is_empty() && ranges.iter().all(|range| range.changed.is_empty()) {
        return Ok(Default::default());
    }
    let mut sum = HarmedConnections::default();
    let mut missing = BTreeSet::new();
    for credentials in ranges {
        let question = PlannedAccess { rows: changes.to_vec(), credentials };
        let found = api.ask_members(only, NodeQuestion::Harmed, question).await?;
        for (_, harmed) in found.answers {
            sum.closed += harmed.closed;
            sum.restricted += harmed.restricted;
        }
        missing.extend(found.missing);
    }
    Ok((sum, missing))
}

/// The answer of this node.
pub(crate) async fn of_this_node(
    api: &ApiState,
    planned: PlannedAccess,
) -> Result<HarmedConnections, Problem> {
    let PlannedAccess { rows: changes, credentials } = planned;
    api.ask(|reply| Query::Harm(HarmQuery::Connections { changes, credentials, reply })).await
}

/// The credentials that matter to connections, without their secrets. There is at least one range.
fn credential_ranges(change: &Change, range_bytes: usize) -> Vec<PlannedCredentials> {
    let mut ranges = Vec::new();
    let mut range = PlannedCredentials::default();
    let mut bytes = 0;
    for (name, ChangedUser { old, new }) in &change.users {
        let Some(old) = old.as_ref().filter(|old| !old.disabled) else { continue };
        let rights =
            match new.as_ref().filter(|new| !new.disabled && new.secret_changed == old.secret_changed) {
                Some(new) if new.roles == old.roles && new.rules == old.rules => continue,
                Some(new) => Some(Credential {
                    roles: new.roles.clone(),
                    rules: new.rules.clone(),
                    ..Credential::default()
                }),
                None => None,
            };
        bytes += CREDENTIAL_BYTES + name.len() + serde_json::to_string(&rights).map_or(0, |text| text.len());
        range.changed.insert(name.clone(), rights);
        if new.as_ref().is_some_and(|new| new.disabled) {
            bytes += name.len();
            range.disabled.insert(name.clone());
        }
        if bytes >= range_bytes {
            range.through = Some(name.clone());
            let next = PlannedCredentials { after: Some(name.clone()), ..PlannedCredentials::default() };
            ranges.push(std::mem::replace(&mut range, next));
            bytes = 0;
        }
    }
    ranges.push(range);
    ranges
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_follow_each_other_and_carry_no_secret() {
        let stored = Credential { password: Some("hash".into()), ..Credential::default() };
        let mut change = Change::default();
        change.add_user("a\0".into(), Some(stored.clone()), None);
        let noted = Credential { note: "x".into(), ..stored.clone() };
        change.add_user("b\0".into(), Some(stored.clone()), Some(noted));
        let with_role = Credential { roles: vec!["r".into()], ..stored.clone() };
        change.add_user("c\0".into(), Some(stored), Some(with_role));
        let ranges = credential_ranges(&change, 1);
        let bounds: Vec<_> =
            ranges.iter().map(|one| (one.after.as_deref(), one.through.as_deref())).collect();
        assert_eq!(bounds, [(None, Some("a\0")), (Some("a\0"), Some("c\0")), (Some("c\0"), None)]);
        assert!(!serde_json::to_string(&ranges).unwrap().contains("hash"));
    }
}
