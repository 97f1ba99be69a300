//! Counts of the messages that clients of this worker publish, by topic.

use holdfast_node_base::message::Record;
use holdfast_node_channel::topic_rates::{INTERVAL, TopicBatch};

/// Messages of an interval that are all counted. Of further ones each sixteenth counts for sixteen, so that a fast publisher costs
/// nothing that could be noticed.
const EXACT_MAX: u64 = 10_000;
const SAMPLED: u64 = 16;

/// The counts of the current second.
#[derive(Debug, Default)]
pub struct TopicCounts {
    batch: TopicBatch,
    /// Number of the interval since 1970, and its messages.
    interval: u64,
    messages: u64,
}

impl TopicCounts {
    /// Counts a message. `time` is group time in ms.
    #[inline]
    pub fn count(&mut self, record: &Record<'_>, time: u64) {
        self.messages += 1;
        if self.messages <= EXACT_MAX {
            self.batch.add(record.topic, record.payload, time, 1);
        } else if self.messages.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 60 == 0 {
            // The choice has no period, because publishers may go round their topics.
            self.batch.add(record.topic, record.payload, time, SAMPLED);
        }
    }

    /// Takes the counts if their second is over.
    pub fn take_complete(&mut self, time: u64) -> Option<TopicBatch> {
        if !self.batch.is_over(time) {
            return None;
        }
        if time / INTERVAL != self.interval {
            (self.interval, self.messages) = (time / INTERVAL, 0);
        }
        Some(std::mem::replace(&mut self.batch, TopicBatch::new(time)))
    }
}

#[cfg(test)]
mod tests {
    use holdfast_node_channel::sys_topics::Value;
    use holdfast_node_channel::topic_rates::{INTERVAL, TopicRates, TopicsQuestion};

    use super::*;

    #[test]
    fn the_messages_of_a_fast_publisher_are_counted_about_right() {
        let value = |topic: &str| Value { topic: topic.to_owned(), text: "12".to_owned(), fixed: false };
        let values = ["a", "b", "c", "d"].map(value);
        let mut counts = TopicCounts::default();
        assert!(counts.take_complete(INTERVAL).is_some());
        for number in 0..400_000 {
            counts.count(&values[number % 4].record(), INTERVAL);
        }
        let mut rates = TopicRates::default();
        rates.add(counts.take_complete(2 * INTERVAL).expect("it is over"));
        rates.add(counts.take_complete(3 * INTERVAL).expect("it is over"));
        let question = TopicsQuestion { limit: 10, ..TopicsQuestion::default() };
        for level in rates.levels(&question).levels {
            assert!((90_000..110_000).contains(&level.messages), "{level:?}");
            assert_eq!((level.bytes, level.value), (2 * level.messages, Some(b"12".to_vec())));
        }
    }
}
