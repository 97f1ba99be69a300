//! Which dead letters are owed: the history has the letters, and the leaders of their partitions know that.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use holdfast_node_base::logged_message::LoggedMessage;
use holdfast_node_base::routing::Partition;
use holdfast_node_channel::history::{HistoryPage, HistoryQuery, HistoryRequest};
use holdfast_node_channel::query::Query;
use holdfast_node_channel::query::dead_letters::{LetterOffsets, LetterQuery, OwedOffsets};
use holdfast_node_integration::dead_letter::DISCARDED;

use crate::context::state::ApiState;
use crate::http::problem::Problem;

/// Interval between two looks whether a release is committed.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A page of dead letters.
pub(super) struct LetterPage {
    pub(super) page: HistoryPage,
    /// Partition and offset of those that are owed.
    pub(super) owed: BTreeSet<(Partition, u64)>,
    /// [`OwedOffsets::lowest_open`] of each partition that has one of them.
    pub(super) lowest_open: BTreeMap<Partition, u64>,
}

impl ApiState {
    /// Reads the letters in the log that are not discarded, and the owed ones before its start.
    pub(super) async fn read_dead_letters(&self, mut query: HistoryQuery) -> Result<LetterPage, Problem> {
        query.filter.reads_bundles = true;
        let mut page = self.read(|reply| HistoryRequest::Page(Box::new(query), reply)).await?;
        let found = self.find_owed(by_partition(&page.messages)).await?;
        let owed: BTreeSet<_> = found
            .iter()
            .flat_map(|(partition, owed)| owed.offsets.iter().map(|offset| (*partition, *offset)))
            .collect();
        page.messages.retain(|letter| {
            let place = (letter.partition, letter.offset);
            let is_history = found.get(&letter.partition).is_none_or(|owed| letter.offset >= owed.log_start);
            owed.contains(&place) || is_history && page.retried.get(&place) != Some(&DISCARDED)
        });
        let lowest_open = found.iter().map(|(partition, owed)| (*partition, owed.lowest_open)).collect();
        Ok(LetterPage { page, owed, lowest_open })
    }

    /// Returns when none of these letters is owed any more.
    pub(super) async fn release_dead_letters(&self, letters: &[LoggedMessage]) -> Result<(), Problem> {
        for (partition, offsets) in by_partition(letters) {
            (self.broker.send)(Query::DeadLetters(LetterQuery::Release(partition, offsets)));
        }
        let committed = async {
            while self.find_owed(by_partition(letters)).await?.values().any(|owed| !owed.offsets.is_empty()) {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            Ok::<(), Problem>(())
        };
        let late = || Problem::unavailable("the log accepts no changes now; repeat the command");
        tokio::time::timeout(self.answer_max, committed).await.map_err(|_| late())?
    }

    async fn find_owed(&self, letters: LetterOffsets) -> Result<BTreeMap<Partition, OwedOffsets>, Problem> {
        if letters.is_empty() {
            return Ok(BTreeMap::new());
        }
        self.ask(|reply| Query::DeadLetters(LetterQuery::FindOwed(letters, reply))).await
    }
}

fn by_partition(letters: &[LoggedMessage]) -> LetterOffsets {
    let mut offsets = LetterOffsets::new();
    letters.iter().for_each(|letter| offsets.entry(letter.partition).or_default().push(letter.offset));
    offsets
}
