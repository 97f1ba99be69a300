//! Readers of the admin API that see messages as they come. They hold up nothing: what is more than a person can read is
//! left out and counted.

use std::sync::atomic::Ordering;

use holdfast_node_base::logged_message::HistoryPosition;
use holdfast_node_base::message::Record;
use holdfast_node_base::share_shard::Shard;
use holdfast_node_channel::FeedReader;
use holdfast_node_channel::history::{Watch, WatchedMessage};
use holdfast_node_context::environment::Environment;
use holdfast_node_tail::origin::{LogRecord, Message, Origin};
use tokio::sync::mpsc::error::TrySendError;

use super::subscription_index::Subscriber;
use super::subscriptions::LocalSubscriptions;

/// Messages of a second that one reader sees.
const MESSAGES_MAX: usize = 200;
/// Bytes of a second that one reader sees.
const BYTES_MAX: usize = 256 * 1024;
/// Bytes of a payload that are shown.
const PAYLOAD_MAX: usize = 4 * 1024;

/// The readers that this worker serves.
#[derive(Debug, Default)]
pub(crate) struct Watchers {
    places: Vec<Option<Watcher>>,
}

#[derive(Debug)]
struct Watcher {
    watch: Watch,
    /// The current second, and what was sent in it.
    second: u32,
    messages: usize,
    bytes: usize,
}

impl Watchers {
    /// Adds a reader, which is to get messages from now on.
    pub(crate) fn add(
        &mut self,
        env: &mut Environment,
        subscriptions: &mut LocalSubscriptions,
        mut watch: Watch,
    ) {
        let free = self.places.iter().position(Option::is_none);
        let at = free.unwrap_or_else(|| {
            self.places.push(None);
            self.places.len() - 1
        });
        subscriptions.add_dispatched(env, &watch.filter.topics, Shard::ONLY, Subscriber::Watcher(at));
        if let Some(started) = watch.started.take() {
            subscriptions.await_feeds(env, &watch.filter.topics, FeedReader::Watcher(started));
        }
        self.places[at] = Some(Watcher { watch, second: 0, messages: 0, bytes: 0 });
    }

    /// Removes readers that have gone; with `all` also the others.
    pub(crate) fn remove(&mut self, env: &Environment, subscriptions: &mut LocalSubscriptions, all: bool) {
        for (at, place) in self.places.iter_mut().enumerate() {
            if let Some(gone) = place.take_if(|watcher| all || watcher.watch.feed.is_closed()) {
                subscriptions.remove_dispatched(
                    env,
                    &gone.watch.filter.topics,
                    Shard::ONLY,
                    Subscriber::Watcher(at),
                );
            }
        }
    }

    /// Shows a message to the reader with this number.
    pub(crate) fn receive(&mut self, second: u32, at: u32, message: Message<'_>) {
        let Some(Some(watcher)) = self.places.get_mut(at as usize) else { return };
        if !watcher.watch.filter.selects_content(message.record) {
            return;
        }
        if watcher.second != second {
            (watcher.second, watcher.messages, watcher.bytes) = (second, 0, 0);
        }
        let record = message.record;
        let correlation = watcher.watch.correlation.as_ref();
        let payload_max = if correlation.is_some() { usize::MAX } else { PAYLOAD_MAX };
        let payload = &record.payload[..record.payload.len().min(payload_max)];
        let bytes = record.topic.len() + record.properties.len() + payload.len();
        let feed = &watcher.watch.feed;
        let is_left_out = match correlation {
            // A whole payload may be large, so it is copied only for a request that still waits.
            Some(correlation) => feed.is_closed() || feed.capacity() == 0 || !correlation.selects(record),
            None => watcher.messages == MESSAGES_MAX || watcher.bytes + bytes > BYTES_MAX,
        };
        if is_left_out {
            watcher.watch.skipped.fetch_add(1, Ordering::Relaxed);
            return;
        }
        let (position, time) = match message.origin {
            Origin::Qos0 { stamp } => (None, stamp),
            Origin::Log(LogRecord { position, entry }) => {
                let time = entry.stamp.get();
                let position =
                    HistoryPosition { time, partition: position.partition, offset: position.offset };
                (Some(position), time)
            }
        };
        let mut encoded = Vec::new();
        Record { payload, ..*record }.encode(&mut encoded);
        let payload_bytes = record.payload.len();
        let shown = WatchedMessage { position, time, payload_bytes, record: encoded.into() };
        match watcher.watch.feed.try_send(shown) {
            Ok(()) => {
                watcher.messages += 1;
                watcher.bytes += bytes;
            }
            Err(TrySendError::Full(_)) => drop(watcher.watch.skipped.fetch_add(1, Ordering::Relaxed)),
            // The reader is removed at the next tick.
            Err(TrySendError::Closed(_)) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::AtomicU64;

    use holdfast_node_channel::sys_topics::Value;
    use tokio::sync::mpsc;

    use super::*;

    #[test]
    fn what_a_reader_cannot_read_is_counted() {
        let mut env = Environment::sample();
        let (mut subscriptions, mut watchers) = (LocalSubscriptions::default(), Watchers::default());
        let (feed, mut messages) = mpsc::channel(1_000);
        let skipped = Arc::new(AtomicU64::new(0));
        let watch = Watch {
            filter: holdfast_node_channel::history::HistoryFilter::topics("#"),
            feed,
            skipped: Arc::clone(&skipped),
            started: None,
            correlation: None,
        };
        watchers.add(&mut env, &mut subscriptions, watch);
        let payload = [7; 2 * PAYLOAD_MAX];
        let value = Value { topic: "t".to_owned(), text: String::new(), fixed: false };
        let large = Record { payload: &payload, ..value.record() };
        let small = Record { payload: b"x", ..large };
        let mut show = |second, record: &Record<'_>| {
            let origin = Origin::Qos0 { stamp: 5 };
            watchers.receive(second, 0, Message { record, expiry: None, origin });
        };
        (0..MESSAGES_MAX + 3).for_each(|_| show(1, &small));
        assert_eq!((messages.len(), skipped.swap(0, Ordering::Relaxed)), (MESSAGES_MAX, 3));
        (0..100).for_each(|_| show(2, &large));
        assert_eq!(skipped.load(Ordering::Relaxed), 100 - (BYTES_MAX / (PAYLOAD_MAX + 1)) as u64);
        let first = messages.try_recv().expect("a message");
        assert_eq!((first.position, first.time, first.payload_bytes), (None, 5, 1));
        drop(messages);
        watchers.remove(&env, &mut subscriptions, false);
        assert!(subscriptions.is_empty());
    }
}
