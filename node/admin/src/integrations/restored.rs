//! Pauses all integrations at the first start of a restored backup. It may be a copy of a cluster that still runs, whose targets
//! it must not write to, and whose sessions at other brokers it must not take over.
//!
//! None can run before that, because the hub learns of the integration thread only here.

use std::time::Duration;

use holdfast_node_channel::query::Query;
use holdfast_node_channel::query::integration::IntegrationQuery;
use holdfast_node_integration::row::PauseCause;
use holdfast_node_state::access::Author;
use tokio::time::Instant;

use super::pauses::pause;
use super::rows::all;
use crate::context::integration_state::PausedStart;
use crate::context::state::ApiState;
use crate::http::problem::Problem;

/// Time for which a request waits until all are paused.
const PAUSE_WAIT_MAX: Duration = Duration::from_secs(10);
/// Interval between two looks during that wait.
const LOOK_INTERVAL: Duration = Duration::from_millis(20);

/// Does nothing at any other start. After an error the caller tries again.
pub(super) async fn pause_all(api: &ApiState) -> Result<(), Problem> {
    let Some(PausedStart { marker, thread }) = api.integrations.paused_start().clone() else { return Ok(()) };
    let running: Vec<_> = all(api).await?.into_iter().filter(|stored| !stored.row.paused).collect();
    let author = Author { name: "restore".to_owned(), address: String::new() };
    for stored in &running {
        api.change(Some(&author), vec![pause(stored, PauseCause::Restore)]).await?;
    }
    if let Err(error) = std::fs::remove_file(&marker) {
        tracing::warn!(%error, "cannot remove {}, so the next start pauses all integrations again", marker.display());
    }
    api.integrations.paused_start().take();
    (api.broker.send)(Query::Integration(IntegrationQuery::ThreadStarted(thread)));
    if !running.is_empty() {
        tracing::warn!(
            "the integrations of the backup are paused; `holdfast integration resume --all` continues them"
        );
    }
    Ok(())
}

/// Waits for [`pause_all`], which would undo a resume that came before it.
pub(super) async fn wait_until_paused(api: &ApiState) -> Result<(), Problem> {
    if wait_for(PAUSE_WAIT_MAX, || api.integrations.paused_start().is_none()).await {
        return Ok(());
    }
    Err(Problem::unavailable("this node is still pausing the integrations of its backup"))
}

/// Returns whether the condition has become true in time.
async fn wait_for(time_max: Duration, condition: impl Fn() -> bool) -> bool {
    let end = Instant::now() + time_max;
    while !condition() && Instant::now() < end {
        tokio::time::sleep(LOOK_INTERVAL).await;
    }
    condition()
}
