//! The harm of changed rows of all kinds. A part that fails is named, and does not hide the others.

use holdfast_node_api::resources::ResourceKind;
use holdfast_node_channel::query::Query;
use holdfast_node_channel::query::harm::HarmQuery;

use super::change::Change;
use super::report::Report;
use super::{admission, connections, consumers, integrations, permissions, sessions, topic_rules};
use crate::context::state::ApiState;
use crate::http::problem::Problem;

pub(super) async fn find(api: &ApiState, change: &Change, report: &mut Report) -> Result<(), Problem> {
    let changes = connections::policy_changes(api, change).await?;
    let result = connections::find(api, change, &changes, report).await;
    report.checked("the connections", result);
    admission::find(change, report);
    let narrows_users = permissions::of_users(api, change, report).await?;
    let concerns_users = narrows_users || change.users.values().any(|user| user.new.is_none());
    if change.rows.is_empty() && changes.is_empty() && !concerns_users {
        // Scripts add users by the thousand, and a policy costs the hub a look at each role and block.
        return Ok(());
    }
    let before = api.ask(|reply| Query::Harm(HarmQuery::Policy { changes: Vec::new(), reply })).await?;
    let after = api.ask(|reply| Query::Harm(HarmQuery::Policy { changes, reply })).await?;
    let mut narrows_roles = permissions::of_roles(change, &before, report);
    narrows_roles |= admission::of_policy(change, &before, &after, report);
    for row in &change.rows {
        let result = match row.kind {
            ResourceKind::Integrations => integrations::of_row(api, row, &after, report).await,
            ResourceKind::Views => consumers::of_view(api, row, report).await,
            ResourceKind::SharedPolicies => consumers::of_policy(api, row, report).await,
            ResourceKind::TopicRules => topic_rules::find(api, row, report).await,
            // These are judged together.
            _ => Ok(()),
        };
        report.checked(&format!("the {}", row.label()), result);
    }
    let result = integrations::of_backlogs(api, change, report).await;
    report.checked("the backlogs of the integrations", result);
    // Last, because it takes longest.
    let search = sessions::Search { change, before, after, concerns_users, narrows_roles };
    let result = search.run(api, report).await;
    report.checked("the sessions", result);
    Ok(())
}
