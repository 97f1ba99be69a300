//! Samples the shared subscriptions for the health. A step takes one page of them, and counts a few backlogs in turn.

use std::sync::Arc;

use holdfast_node_api::answer::SharedSubscription;
use holdfast_node_api::page::{Page, PageQuery};
use holdfast_node_base::cluster_time::group_time;
use holdfast_node_channel::query::Query;
use tokio::time::Instant;

use super::subscriptions::{count_unread, full_name};
use crate::context::state::ApiState;
use crate::http::problem::Problem;
use crate::monitor::shares::{ShareSample, UnreadCount};

const PAGE_MAX: usize = 500;
/// Each count reads a few megabytes at most.
const COUNTS_MAX: usize = 8;

pub(crate) async fn sample_health(api: Arc<ApiState>) -> Result<(), Problem> {
    let after = api.monitor.state().shares.after.clone();
    let page = PageQuery { limit: PAGE_MAX, after: after.clone() };
    let Page { mut items, next } =
        api.page(page, |page, reply| Query::SharedSubscriptions { page, reply }).await?.unwrap_or_default();
    items.retain(|share| !share.unread.is_empty() || share.oldest_waiting_seconds.is_some());
    let last_count = |share: &SharedSubscription| api.monitor.state().shares.unread(&full_name(share));
    items.sort_by_cached_key(|share| (share.unread.is_empty(), last_count(share).counted_at));
    let policies = api.shared().await?.share_policies.get();
    let mut samples = Vec::new();
    for share in items {
        let unread = if share.unread.is_empty() {
            UnreadCount::default()
        } else if samples.len() < COUNTS_MAX {
            // One partition without a leader must not hide the findings of all others.
            count_unread(&api, &share, Instant::now()).await.unwrap_or_else(|_| UnreadCount {
                counted_at: group_time(),
                is_partial: true,
                ..last_count(&share)
            })
        } else {
            last_count(&share)
        };
        let name = full_name(&share);
        let policy = policies.0.get(&share.share).or_else(|| policies.0.get(share.plain_share.as_ref()?));
        let warn_after = policy.and_then(|policy| policy.warn_after_ms).map(|millis| millis / 1_000);
        let sample = ShareSample::new(&name, share, unread, warn_after);
        samples.push((name, sample));
    }
    let shares = &mut api.monitor.state().shares;
    shares
        .by_name
        .retain(|name, _| Some(name) <= after.as_ref() || next.as_ref().is_some_and(|last| name > last));
    shares.by_name.extend(samples);
    shares.after = next;
    Ok(())
}
