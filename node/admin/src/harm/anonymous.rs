//! What anonymous clients lose when others begin to authenticate.

use holdfast_node_access::Policy;
use holdfast_node_channel::query::Query;

use super::report::Report;
use crate::context::state::ApiState;
use crate::http::problem::Problem;

/// Returns whether anonymous clients lose their permissions, as they do with the first user or provider.
pub(super) async fn find(api: &ApiState, after: &Policy, report: &mut Report) -> Result<bool, Problem> {
    if !after.lacks_anonymous_role() {
        return Ok(false);
    }
    let before = api.ask(|reply| Query::Policy { reply }).await?;
    if before.is_some_and(|before| before.lacks_anonymous_role()) {
        return Ok(false);
    }
    report.effect(
        "takes all permissions from anonymous clients, because there is no role anonymous (holdfast role set anonymous --allow FILTER)"
            .to_owned(),
    );
    Ok(true)
}
