//! Pages of retained messages that several subscriptions ask leaders for: those with one filter and one barrier.
//!
//! Such a page shows the partitions as they were at the barrier, so it does not matter when it was read.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_node_channel::{ReplyTo, RetainedPage, RetainedScan};

/// Time and bytes after which the finished pages are forgotten.
const KEPT_TIME: Duration = Duration::from_secs(1);
const KEPT_BYTES: usize = 4 << 20;

/// What decides the content of a page.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct PageKey {
    pub(super) filter: String,
    /// Number of each partition that is asked, and its barrier.
    pub(super) below: Vec<(u16, Option<u64>)>,
    pub(super) after: String,
    pub(super) is_prefetch: bool,
    /// The page of a survey may end before its first partition.
    pub(super) is_survey: bool,
}

/// The shared pages of one boot.
#[derive(Debug, Default)]
pub(crate) struct SharedPages {
    /// Scans that wait for the queries of an earlier one.
    open: BTreeMap<PageKey, Vec<RetainedScan>>,
    finished: BTreeMap<PageKey, RetainedPage>,
    bytes: usize,
    kept_until: Duration,
}

/// A page for another connection.
pub(super) fn copy(page: &RetainedPage, to: ReplyTo) -> RetainedPage {
    RetainedPage {
        connection: to.connection,
        tag: to.tag,
        hits: page.hits.clone(),
        next: page.next.clone(),
        charge: None,
    }
}

impl SharedPages {
    pub(super) fn get(&self, key: &PageKey, now: Duration) -> Option<&RetainedPage> {
        self.finished.get(key).filter(|_| now < self.kept_until)
    }

    /// Lets a scan wait for the same page of another. Returns it if it is the first, and has to ask.
    pub(super) fn join(&mut self, key: &PageKey, scan: RetainedScan) -> Option<RetainedScan> {
        if let Some(waiting) = self.open.get_mut(key) {
            waiting.push(scan);
            return None;
        }
        self.open.insert(key.clone(), Vec::new());
        Some(scan)
    }

    /// Keeps a page, unless its queries have failed. Returns the scans that have waited.
    pub(super) fn finish(
        &mut self,
        key: PageKey,
        page: Option<RetainedPage>,
        now: Duration,
    ) -> Vec<RetainedScan> {
        let waiting = self.open.remove(&key).unwrap_or_default();
        if now >= self.kept_until || self.bytes > KEPT_BYTES {
            (self.finished, self.bytes, self.kept_until) = (BTreeMap::new(), 0, now + KEPT_TIME);
        }
        if let Some(page) = page {
            let records: usize = page.hits.iter().map(|hit| size_of_val(hit) + hit.record.len()).sum();
            self.bytes += size_of_val(&*key.below) + key.filter.len() + key.after.len() + records;
            self.finished.insert(key, page);
        }
        waiting
    }
}
