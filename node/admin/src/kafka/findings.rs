//! Consumer groups that have lost messages, or soon will.

use std::sync::Arc;

use holdfast_node_api::findings::Finding;
use holdfast_node_api::format::counted;
use holdfast_node_api::kafka::ViewLag;
use holdfast_node_channel::kafka::KafkaQuery;
use holdfast_node_channel::query::Query;

use crate::context::state::ApiState;
use crate::findings::FindingCode;
use crate::http::problem::Problem;
use crate::monitor::GroupBacklog;

/// Findings of each kind, at most.
const FINDINGS_MAX: usize = 5;
/// Time for which a loss is a finding, ms.
const LOSS_AGE_MAX: u64 = 24 * 3_600_000;

/// Renews the findings and the largest backlog in the monitor.
pub(crate) async fn sample_groups(api: Arc<ApiState>) -> Result<(), Problem> {
    let groups = api.ask(|reply| Query::Kafka(KafkaQuery::Groups { is_fresh: false, reply })).await?;
    let now = api.monitor.state().sample.time;
    let lags = || groups.iter().flat_map(|group| group.views.iter().map(|lag| (&*group.id, lag)));
    let losses = lags().filter(|(_, lag)| lag.last_loss.is_some_and(|time| now < time.0 + LOSS_AGE_MAX));
    let near = lags().filter(|(_, lag)| lag.near_limit);
    let findings = losses.map(lost).take(FINDINGS_MAX).chain(near.map(behind).take(FINDINGS_MAX)).collect();
    api.monitor.consumer_groups.send_replace(findings);
    let largest = lags().max_by_key(|(_, lag)| lag.bytes);
    let backlog = largest.map(|(id, lag)| GroupBacklog {
        group: id.to_owned(),
        view: lag.view.clone(),
        bytes: lag.bytes,
    });
    api.monitor.largest_group_backlog.send_replace(backlog);
    Ok(())
}

fn lost((id, lag): (&str, &ViewLag)) -> Finding {
    let detail = format!(
        "Consumer group {id} has lost up to {} of the view {}.",
        counted(lag.lost, "message"),
        lag.view
    );
    FindingCode::GroupLost.finding(id, detail)
}

fn behind((id, lag): (&str, &ViewLag)) -> Finding {
    let detail =
        format!("Consumer group {id} has used more than half of its backlog in the view {}.", lag.view);
    FindingCode::GroupBehind.finding(id, detail)
}
