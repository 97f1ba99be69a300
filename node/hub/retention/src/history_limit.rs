//! How the partitions of a node share `retention.node_bytes`.
//!
//! All messages of a generation are older than those of the next one, so the newest generation gets its room first. Within a
//! generation the largest partitions are trimmed first, so that a busy one does not take the history of a quiet one.

use holdfast_node_base::routing::{Partition, Routing};

/// The generation of partitions in which a node reaches `retention.node_bytes`. Earlier ones get no room, and later ones fit.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct GenerationLimit {
    #[prost(uint32, tag = "1")]
    first_partition: u32,
    /// The first partition of the next generation.
    #[prost(uint32, tag = "2")]
    next_partition: u32,
    /// Bytes that each of its partitions may have.
    #[prost(uint64, tag = "3")]
    partition_bytes_max: u64,
}

/// The part of a partition's log that counts against the limit.
#[derive(Clone, Copy, Debug)]
pub struct History {
    /// The number of the partition.
    pub partition: u16,
    /// The plain size of that part.
    pub bytes: u64,
}

/// The sizes to which a node wants its partitions cut.
#[derive(Clone, Copy, Debug)]
pub struct HistoryLimit {
    /// The size that fits if all generations are treated alike.
    pub partition_bytes_max: u64,
    /// `None`: there is one generation.
    pub generation: Option<GenerationLimit>,
}

impl HistoryLimit {
    /// The limit with which `histories` have `total` bytes together. `None`: they fit.
    pub fn of(route: Routing, histories: &[History], total: u64) -> Option<Self> {
        let partition_bytes_max = fair_share(histories.iter().map(|one| one.bytes).collect(), total)?;
        let generation = if route.has_sealed() { first_beyond(route, histories, total) } else { None };
        Some(Self { partition_bytes_max, generation })
    }

    /// Bytes of history that a partition may have.
    pub fn bytes_of(self, partition: Partition) -> u64 {
        let number = u32::from(partition.get());
        match self.generation {
            None => self.partition_bytes_max,
            Some(generation) if number < generation.first_partition => 0,
            Some(generation) if number < generation.next_partition => generation.partition_bytes_max,
            Some(_) => u64::MAX,
        }
    }
}

/// The newest generation that does not fit what the later ones leave of `total`.
fn first_beyond(route: Routing, histories: &[History], mut total: u64) -> Option<GenerationLimit> {
    for generation in route.generations() {
        let numbers = generation.first_open()..generation.partitions();
        let sizes = histories.iter().filter(|one| numbers.contains(&one.partition)).map(|one| one.bytes);
        if let Some(partition_bytes_max) = fair_share(sizes.clone().collect(), total) {
            return Some(GenerationLimit {
                first_partition: numbers.start.into(),
                next_partition: numbers.end.into(),
                partition_bytes_max,
            });
        }
        total -= sizes.sum::<u64>();
    }
    None
}

/// The size to which the largest are cut so that all together have `total` bytes (max-min fairness). `None`: they fit.
pub fn fair_share(mut sizes: Vec<u64>, mut total: u64) -> Option<u64> {
    sizes.sort_unstable();
    for (at, size) in sizes.iter().enumerate() {
        let share = total / (sizes.len() - at) as u64;
        if *size > share {
            return Some(share);
        }
        total -= size;
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    const ALL: u64 = u64::MAX;

    #[test]
    fn large_partitions_share_what_the_small_ones_leave() {
        assert_eq!(fair_share(vec![10, 80, 10], 100), None);
        assert_eq!(fair_share(vec![10, 500, 0], 100), Some(90));
        assert_eq!(fair_share(vec![60, 500, 10], 100), Some(45));
    }

    #[test]
    fn a_generation_gets_only_the_room_that_the_later_ones_leave() {
        let route = Routing::new(2, 1).seal(&[5, 3], 1);
        let route = route.seal(&[route.first_offset()], 2);
        let histories: Vec<History> =
            (0..).zip([30, 30, 40, 10, 50]).map(|(partition, bytes)| History { partition, bytes }).collect();
        let sizes = |total| {
            let limit = HistoryLimit::of(route, &histories, total).expect("they do not fit");
            route.all_partitions().map(|partition| limit.bytes_of(partition)).collect::<Vec<_>>()
        };
        assert!(HistoryLimit::of(route, &histories, 160).is_none());
        assert_eq!(sizes(120), [10, 10, ALL, ALL, ALL]);
        assert_eq!(sizes(70), [0, 0, 10, ALL, ALL]);
        assert_eq!(sizes(40), [0, 0, 0, 30, 30]);
    }

    #[test]
    fn a_reported_size_without_a_generation_applies_to_all_of_them() {
        let limit = HistoryLimit { partition_bytes_max: 7, generation: None };
        let route = Routing::new(1, 1).seal(&[5], 1);
        assert!(route.all_partitions().all(|partition| limit.bytes_of(partition) == 7));
    }
}
