//! Pauses all integrations at the first start after `holdfast restore --pause-integrations`.
//!
//! None can run before that, because the hub learns of the integration thread only here.

use std::sync::PoisonError;

use holdfast_node_channel::query::Query;
use holdfast_node_channel::query::integration::IntegrationQuery;
use holdfast_node_integration::row::IntegrationRow;
use holdfast_node_state::access::Author;

use super::rows::{KIND, all};
use crate::auth::changes::document_change;
use crate::context::integration_state::PausedStart;
use crate::context::state::ApiState;
use crate::http::problem::Problem;

/// Does nothing at any other start. After an error the caller tries again.
pub(super) async fn pause_all(api: &ApiState) -> Result<(), Problem> {
    let waiting = || api.integrations.paused_start.lock().unwrap_or_else(PoisonError::into_inner);
    let Some(PausedStart { marker, thread }) = waiting().clone() else { return Ok(()) };
    let author = Author { name: "restore".to_owned(), address: String::new() };
    for stored in all(api).await?.into_iter().filter(|stored| !stored.row.paused) {
        let row = IntegrationRow { paused: true, ..stored.row };
        api.change(
            Some(&author),
            vec![document_change(KIND, &stored.name, &row).expecting(Some(stored.version))],
        )
        .await?;
    }
    if let Err(error) = std::fs::remove_file(&marker) {
        tracing::warn!(%error, "cannot remove {}, so the next start pauses all integrations again", marker.display());
    }
    waiting().take();
    (api.broker.send)(Query::Integration(IntegrationQuery::ThreadStarted(thread)));
    tracing::info!("all integrations of the backup are paused; `holdfast integration resume` continues one");
    Ok(())
}
