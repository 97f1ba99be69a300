//! The harm of changed rows of all kinds. A part that fails is named, and does not hide the others.

use holdfast_node_api::resources::ResourceKind;
use holdfast_node_channel::query::Query;
use holdfast_node_channel::query::harm::HarmQuery;
use holdfast_node_state::access::AccessKind;

use super::change::Change;
use super::permissions::Narrowed;
use super::report::Report;
use super::{admission, anonymous, connections, consumers, integrations, permissions, sessions, topic_rules};
use crate::context::state::ApiState;
use crate::http::problem::Problem;

pub(super) async fn find(api: &ApiState, change: &Change, report: &mut Report) {
    if change.rows.is_empty() && change.users.is_empty() {
        return;
    }
    let result = find_parts(api, change, report).await;
    report.checked("the change", result);
}

async fn find_parts(api: &ApiState, change: &Change, report: &mut Report) -> Result<(), Problem> {
    let changes = connections::policy_changes(api, change).await?;
    let result = connections::find(api, change, &changes, report).await;
    report.checked("the connections", result);
    admission::find(change, report);
    let has_roles = permissions::of_roles(change, report);
    let has_users = permissions::of_users(api, change, report).await?;
    let removes_user = change.users.values().any(|user| user.new.is_none());
    let adds_first_user = changes.iter().any(|change| change.kind() == AccessKind::Credential);
    if change.rows.is_empty() && !has_users && !removes_user && !adds_first_user {
        // Scripts add users by the thousand, and a policy costs the hub a look at each role and block.
        return Ok(());
    }
    let policy = api.ask(|reply| Query::Harm(HarmQuery::Policy { changes, reply })).await?;
    let has_roles = anonymous::find(api, &policy, report).await? || has_roles;
    for row in &change.rows {
        let result = match row.kind {
            ResourceKind::Integrations => integrations::of_row(api, row, &policy, report).await,
            ResourceKind::Views => consumers::of_view(api, row, report).await,
            ResourceKind::TopicRules => topic_rules::find(api, row, report).await,
            // A limit applies to what clients do next. It closes no connection and deletes nothing by itself.
            ResourceKind::Limits => Ok(()),
            // These are judged together.
            ResourceKind::Blocks
            | ResourceKind::SharedPolicies
            | ResourceKind::Roles
            | ResourceKind::CertificateRules
            | ResourceKind::Providers
            | ResourceKind::Users => Ok(()),
        };
        report.checked(&format!("the {}", row.label()), result);
    }
    let result = consumers::of_policies(api, change, report).await;
    report.checked("the shared subscriptions", result);
    // Last, because it takes longest.
    let result = sessions::find(api, change, Narrowed { has_roles, has_users }, &policy, report).await;
    report.checked("the sessions", result);
    Ok(())
}
