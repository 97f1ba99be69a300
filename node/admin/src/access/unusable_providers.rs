//! Providers that a node cannot use, mostly because it lacks a secret file. Only that node knows it.

use std::collections::BTreeMap;
use std::sync::Arc;

use holdfast_node_access::{Method, Provider};
use holdfast_node_api::format::listed;
use holdfast_node_channel::query::Query;

use crate::context::nodes::NodeQuestion;
use crate::context::state::ApiState;
use crate::findings::FindingCode;
use crate::http::problem::Problem;

/// The reasons of one node, by the names of the providers.
type Reasons = BTreeMap<String, String>;

/// The enabled providers that this node cannot use. With a `planned` document it judges only that, under an empty name.
pub(crate) async fn of_this_node(api: &ApiState, planned: Option<String>) -> Result<Reasons, Problem> {
    let providers = match &planned {
        Some(document) => vec![Arc::new(Provider::from_row("", 0, document, &api.shared().await?.secrets()))],
        None => enabled(api).await?,
    };
    let reasons = providers.iter().filter_map(|provider| match provider.method() {
        Method::Unusable(reason) => Some((provider.name().to_string(), reason.to_string())),
        _ => None,
    });
    Ok(reasons.collect())
}

async fn enabled(api: &ApiState) -> Result<Vec<Arc<Provider>>, Problem> {
    let policy = api.ask(|reply| Query::Policy { reply }).await?;
    Ok(policy.map(|policy| policy.providers().to_vec()).unwrap_or_default())
}

/// The same for all nodes that answer: each name with a text such as `node 2 and node 3: REASON`.
pub(super) async fn of_all_nodes(
    api: &ApiState,
    planned: Option<String>,
) -> Result<Vec<(String, String)>, Problem> {
    let found = api.ask_nodes(NodeQuestion::UnusableProviders, planned).await?;
    let mut faults: BTreeMap<(String, String), Vec<String>> = BTreeMap::new();
    for (node, reasons) in found.answers {
        for fault in reasons {
            faults.entry(fault).or_default().push(format!("node {}", api.name_of(node)));
        }
    }
    Ok(faults
        .into_iter()
        .map(|((name, reason), nodes)| (name, format!("{}: {reason}", listed(&nodes))))
        .collect())
}

/// Renews the findings.
pub(crate) async fn sample(api: Arc<ApiState>) -> Result<(), Problem> {
    let needs_no_file = |provider: &Arc<Provider>| {
        matches!(provider.method(), Method::Basic(_) | Method::Scram(_) | Method::Certificate)
    };
    let are_all_usable = enabled(&api).await?.iter().all(needs_no_file);
    let faults = if are_all_usable { Vec::new() } else { of_all_nodes(&api, None).await? };
    let findings = faults.into_iter().map(|(name, fault)| {
        FindingCode::ProviderUnusable
            .finding(&name, format!("The provider {name} cannot be used on {fault}."))
    });
    api.monitor.unusable_providers.send_replace(findings.collect());
    Ok(())
}
