//! When all is quiet, each topic has the retained value that a plain model gives: that of its last write.
//!
//! A write takes effect at some time between its beginning and its end, as its client saw them. So a value is allowed unless its write
//! had ended before a certain one began. A message keeps that place in time, also if it is a dead letter first and is retried later.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use super::books_balance::repeated;
use crate::sim::features::{ERASER, REFUSED_TOPIC, RULED};
use crate::sim::ledger::{Condition, Ledger};
use holdfast_chaos_checkers::history::{EventKind, History, Message};

/// A retained message, its deletion, or a retained will.
#[derive(Clone, Copy, Debug)]
struct Write {
    message: Message,
    /// It has not taken effect before this time.
    begin: Duration,
    /// If it takes effect, it has by this time.
    end: Duration,
    /// False: it may have had no effect.
    is_certain: bool,
    /// Whether it may leave its topic without a value, because it is a deletion or expires.
    may_clear: bool,
}

/// `None`: the topic has no retained message.
type Value = Option<Message>;

pub(super) fn check(history: &History, ledger: &Ledger) -> Vec<String> {
    let mut topics: BTreeMap<u16, Vec<Write>> = BTreeMap::new();
    for write in publishes(history, ledger).into_iter().chain(wills(history, ledger)) {
        topics.entry(write.message.topic).or_default().push(write);
    }
    let mut read: HashMap<u16, Message> = HashMap::new();
    for event in &history.events {
        if let EventKind::RetainedRead(message) = event.kind {
            read.insert(message.topic, message);
            topics.entry(message.topic).or_default();
        }
    }
    let judge = |(topic, writes): (&u16, &Vec<Write>)| {
        let found = read.get(topic).copied();
        let describe = |value: Value| value.map_or("nothing".to_owned(), |message| history.describe(message));
        (!allows(writes, found)).then(|| {
            format!(
                "{} retains {}; the last write is {}",
                history.topics[usize::from(*topic)],
                describe(found),
                describe(last_certain(writes).map(|write| write.message))
            )
        })
    };
    topics.iter().filter_map(judge).collect()
}

fn last_certain(writes: &[Write]) -> Option<&Write> {
    writes.iter().filter(|write| write.is_certain).max_by_key(|write| write.begin)
}

/// Whether the writes to one topic can leave this value.
fn allows(writes: &[Write], value: Value) -> bool {
    let last_begin = last_certain(writes).map(|write| write.begin);
    let mut candidates = writes.iter().filter(|write| Some(write.end) >= last_begin);
    match value {
        Some(message) => candidates.any(|write| write.message == message),
        None => last_begin.is_none() || candidates.any(|write| write.may_clear),
    }
}

/// The retained messages and deletions. One that has no acknowledgement may have been stored at any time.
fn publishes(history: &History, ledger: &Ledger) -> Vec<Write> {
    let mut writes: BTreeMap<Message, Write> = BTreeMap::new();
    for event in &history.events {
        let (EventKind::Sent(message) | EventKind::Acked(message)) = event.kind else { continue };
        let publisher = &history.publishers[usize::from(message.publisher)];
        if !publisher.retain || publisher.will {
            continue;
        }
        let may_clear = publisher.name == ERASER;
        let sent = Write { message, begin: event.at, end: Duration::MAX, is_certain: false, may_clear };
        let write = writes.entry(message).or_insert(sent);
        if event.kind == EventKind::Acked(message) {
            write.end = event.at;
            write.is_certain = true;
        }
    }
    // Of a message that was sent twice, a rule may have refused only one copy.
    let repeated = repeated(history);
    writes.retain(|message, _| !ledger.refusal_letters.contains(message) || repeated.contains(message));
    for write in writes.values_mut() {
        let topic = &history.topics[usize::from(write.message.topic)];
        let was_published_under = |condition| ledger.may_hold(&condition, write.begin..write.end);
        let may_be_dropped = topic == REFUSED_TOPIC && was_published_under(Condition::Dropping);
        write.may_clear |= topic.starts_with(RULED) && was_published_under(Condition::Expiring);
        write.is_certain &= !may_be_dropped && !ledger.refusal_letters.contains(&write.message);
    }
    writes.into_values().collect()
}

/// The retained wills. In a storm each may be late, and then has no effect. That of a connection that is still open is no write.
fn wills(history: &History, ledger: &Ledger) -> Vec<Write> {
    let mut writes = Vec::new();
    for (index, facts) in (0u16..).zip(&history.publishers).filter(|(_, facts)| facts.will && facts.retain) {
        // The will of the latest CONNECT, and the place in `writes` of that of the latest CONNACK.
        let mut latest = None;
        let mut accepted: Option<usize> = None;
        let mut is_open = false;
        for event in &history.events {
            match &event.kind {
                &EventKind::Sent(message) if message.publisher == index => {
                    latest = Some(writes.len());
                    is_open = false;
                    writes.push(Write {
                        message,
                        begin: event.at,
                        end: Duration::MAX,
                        is_certain: false,
                        may_clear: false,
                    });
                }
                EventKind::Connected { client, .. } if *client == facts.name => {
                    // A will reaches its topic before its client gets the next CONNACK.
                    if let Some(former) = std::mem::replace(&mut accepted, latest) {
                        writes[former].end = event.at;
                    }
                    is_open = true;
                }
                EventKind::WillDue(message) if message.publisher == index => {
                    is_open = false;
                    if let Some(at) = latest.filter(|_| ledger.timely_wills.contains(message)) {
                        writes[at].begin = event.at;
                        writes[at].is_certain = true;
                    }
                }
                _ => {}
            }
        }
        if is_open {
            writes.pop();
        }
    }
    writes
}
