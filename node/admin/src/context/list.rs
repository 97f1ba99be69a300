//! Pages of lists, which are collected from several answers of the broker.

use std::time::Duration;

use holdfast_node_api::page::{Page, PageQuery};
use holdfast_node_channel::query::Query;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::state::ApiState;
use crate::http::problem::Problem;

/// Maximum number of answers for one page. A filter that matches little leads to a page with few or no items, and a
/// cursor.
const ANSWERS_MAX: usize = 32;
/// Answers that a page asks for even on a slow machine, so that a short list is always one page.
const ANSWERS_MIN: usize = 8;
/// Time after which a page with [`ANSWERS_MIN`] answers asks no more.
const SEARCH_TIME: Duration = Duration::from_millis(15);
/// Bytes of large items after which a page asks no more.
const BYTES_MAX: usize = 1 << 20;

impl ApiState {
    /// Sends queries until the page is full, the list ends, or its time has passed. `None` if the
    /// object of the list does not exist.
    ///
    /// # Errors
    /// [`Problem`] with status 503 if the broker is stopping or does not answer in time.
    pub(crate) async fn page<T, R: Into<Option<Page<T>>>>(
        &self,
        wanted: PageQuery,
        query: impl Fn(PageQuery, oneshot::Sender<R>) -> Query,
    ) -> Result<Option<Page<T>>, Problem> {
        self.page_of_large_items(wanted, |_| 0, query).await
    }

    /// Like [`ApiState::page`]; the page also ends when the `bytes` of its items add up to a megabyte.
    pub(crate) async fn page_of_large_items<T, R: Into<Option<Page<T>>>>(
        &self,
        wanted: PageQuery,
        bytes: fn(&T) -> usize,
        query: impl Fn(PageQuery, oneshot::Sender<R>) -> Query,
    ) -> Result<Option<Page<T>>, Problem> {
        let query = &query;
        self.collect_page(wanted, bytes, |part| async move {
            Ok(self.ask(|reply| query(part, reply)).await?.into())
        })
        .await
    }

    /// Like [`ApiState::page_of_large_items`]; `fetch` gets each part of the page.
    pub(crate) async fn collect_page<T, F: Future<Output = Result<Option<Page<T>>, Problem>>>(
        &self,
        mut wanted: PageQuery,
        bytes: fn(&T) -> usize,
        fetch: impl Fn(PageQuery) -> F,
    ) -> Result<Option<Page<T>>, Problem> {
        let began = Instant::now();
        let mut items = Vec::new();
        for answers in 1..=ANSWERS_MAX {
            let Some(page) = fetch(wanted.clone()).await? else { return Ok(None) };
            wanted.limit -= page.items.len().min(wanted.limit);
            items.extend(page.items);
            wanted.after = page.next;
            let is_full = wanted.limit == 0 || items.iter().map(bytes).sum::<usize>() >= BYTES_MAX;
            let time_max = if answers < ANSWERS_MIN { self.answer_max / 2 } else { SEARCH_TIME };
            if wanted.after.is_none() || is_full || began.elapsed() > time_max {
                break;
            }
        }
        Ok(Some(Page { items, next: wanted.after }))
    }
}
