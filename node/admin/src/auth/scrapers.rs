//! Lets Prometheus read `/metrics` while the hub, which knows the tokens, does not answer.

use holdfast_node_api::page::PageQuery;
use holdfast_node_api::rights::AdminRole;
use holdfast_node_channel::query::Query;
use holdfast_node_state::access::AccessKind;

use super::requester::{ADMINISTERED, Shown, TokenDocument, token_id};
use crate::context::state::ApiState;
use crate::http::peer::Peer;
use crate::http::problem::Problem;
use crate::monitor::Scrapers;

/// Remembers who may read the metrics now.
pub(crate) async fn remember(api: &ApiState) -> Result<(), Problem> {
    let has_administrator = api.row(AccessKind::Setting, ADMINISTERED).await?.is_some();
    let mut tokens = Vec::new();
    let mut after = Some(String::new());
    while after.is_some() {
        let (kind, prefix, page) = (AccessKind::Token, String::new(), PageQuery { limit: 1_000, after });
        let page = api.ask(|reply| Query::AccessRows { kind, prefix, page, reply }).await?;
        tokens.extend(page.items);
        after = page.next;
    }
    api.monitor.state().scrapers = Some(Scrapers { has_administrator, tokens });
    Ok(())
}

/// Whether this request would have been admitted at the last call of [`remember`].
pub(super) fn was_admitted(api: &ApiState, shown: Option<Shown>, peer: Peer) -> bool {
    match (&api.monitor.state().scrapers, shown) {
        (Some(Scrapers { has_administrator: false, .. }), _)
            if api.access.open_metrics || peer.is_local() =>
        {
            true
        }
        (Some(Scrapers { tokens, .. }), Some(Shown::Token(digest))) => {
            let id = token_id(digest);
            let token = tokens
                .iter()
                .find(|row| row.name == id)
                .and_then(|row| serde_json::from_str(&row.document).ok());
            token.is_some_and(|token: TokenDocument| {
                let may_travel = token.role == AdminRole::Metrics
                    || peer.check_password_transport(api.access.plain_login).is_ok();
                token.is_valid_for(digest) && token.topic_roles.is_empty() && may_travel
            })
        }
        _ => false,
    }
}
