//! A cut that passes a Kafka consumer group waits until the Kafka thread has found the last record that it takes from the view.
//! Afterwards nobody could tell a lost record from other topics.

use std::collections::BTreeMap;

use holdfast_log::GroupId;
use holdfast_node_base::routing::Partition;
use holdfast_node_channel::kafka::PlannedCut;

/// The consumer groups in one partition, as its leader knows them. A view is named by the version at which it was created.
#[derive(Debug, Default)]
pub(crate) struct ViewCuts {
    /// The views and positions that each session group has last reported.
    positions: BTreeMap<GroupId, Vec<(u64, u64)>>,
    search: Search,
}

#[derive(Debug, Default)]
enum Search {
    #[default]
    None,
    Running(PlannedCut),
    Done {
        start: u64,
        last_offsets: BTreeMap<u64, u64>,
    },
}

/// What to do about a wanted cut.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum CutStep {
    /// Cut at `start`, which may be less than was wanted. It removes unread records up to these offsets, by view.
    Cut {
        start: u64,
        last_offsets: BTreeMap<u64, u64>,
    },
    Search(PlannedCut),
    Wait,
}

impl ViewCuts {
    pub(crate) fn report(&mut self, group: GroupId, positions: Vec<(u64, u64)>) {
        self.positions.insert(group, positions);
    }

    /// The next step towards a cut of the log from `first` to `start`.
    pub(crate) fn next_step(&mut self, partition: Partition, first: u64, start: u64) -> CutStep {
        match std::mem::take(&mut self.search) {
            // Its result holds for exactly that cut.
            Search::Done { start: searched, last_offsets } if first < searched && searched <= start => {
                return CutStep::Cut { start: searched, last_offsets };
            }
            running @ Search::Running(_) => {
                self.search = running;
                return CutStep::Wait;
            }
            Search::Done { .. } | Search::None => {}
        }
        let mut positions = BTreeMap::new();
        for (view, position) in self.positions.values().flatten().filter(|(_, position)| *position < start) {
            let lowest = positions.entry(*view).or_insert(u64::MAX);
            *lowest = first.max(*position).min(*lowest);
        }
        if positions.is_empty() {
            return CutStep::Cut { start, last_offsets: BTreeMap::new() };
        }
        let cut = PlannedCut { partition, start, positions };
        self.search = Search::Running(cut.clone());
        CutStep::Search(cut)
    }

    /// Takes the answer to a search. After a failure the next round searches again.
    pub(crate) fn searched(&mut self, cut: &PlannedCut, found: Option<BTreeMap<u64, u64>>) {
        // Another one is of an earlier term.
        if matches!(&self.search, Search::Running(running) if running == cut) {
            self.search =
                found.map_or(Search::None, |last_offsets| Search::Done { start: cut.start, last_offsets });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cut_that_passes_a_group_is_made_exactly_where_it_was_searched() {
        let partition = Partition::new(0);
        let mut cuts = ViewCuts::default();
        cuts.report(GroupId::new(1), vec![(7, 30), (8, 90)]);
        cuts.report(GroupId::new(2), vec![(7, 20)]);
        assert_eq!(cuts.next_step(partition, 0, 20), CutStep::Cut { start: 20, last_offsets: [].into() });

        let planned = |start| PlannedCut { partition, start, positions: [(7, 20)].into() };
        assert_eq!(cuts.next_step(partition, 20, 60), CutStep::Search(planned(60)));
        cuts.searched(&planned(59), Some([].into()));
        assert_eq!(cuts.next_step(partition, 20, 60), CutStep::Wait);
        cuts.searched(&planned(60), Some([(7, 55)].into()));
        // A hold has lowered the cut, which may now spare that record.
        assert_eq!(cuts.next_step(partition, 20, 50), CutStep::Search(planned(50)));
        cuts.searched(&planned(50), Some([(7, 41)].into()));
        assert_eq!(
            cuts.next_step(partition, 20, 80),
            CutStep::Cut { start: 50, last_offsets: [(7, 41)].into() }
        );
    }
}
