//! The retained message of a topic is the last acknowledged one, or a later one without acknowledgement, and the same
//! for all readers.

use std::collections::HashMap;

use crate::history::{EventKind, History, Message};

pub(super) fn check(history: &History) -> Vec<String> {
    let mut acked: HashMap<u16, Message> = HashMap::new();
    let mut sent: HashMap<u16, u64> = HashMap::new();
    let mut read: HashMap<u16, Vec<Message>> = HashMap::new();
    for event in &history.events {
        match &event.kind {
            EventKind::Sent(m) if retains(history, m) => {
                sent.insert(m.topic, m.seq);
            }
            EventKind::Acked(m) if retains(history, m) => {
                let last = acked.entry(m.topic).or_insert(*m);
                *last = (*last).max(*m);
            }
            EventKind::RetainedRead(m) => {
                read.entry(m.topic).or_default().push(*m);
            }
            _ => {}
        }
    }
    // Each reader reads all topics, so the topic that was read most often gives the number of readers.
    let readers = read.values().map(Vec::len).max().unwrap_or(0);
    let mut broken = Vec::new();
    for (topic, last) in &acked {
        let found = read.get(topic).map(Vec::as_slice).unwrap_or_default();
        if found.is_empty() {
            broken.push(format!("no message is retained; expected {}", history.describe(*last)));
        } else if found.len() < readers {
            let (lack, last) = (readers - found.len(), history.describe(*last));
            broken.push(format!("no message is retained for {lack} of {readers} readers; expected {last}"));
        }
        broken.extend(
            found
                .iter()
                .filter(|found| found.seq < last.seq)
                .map(|found| format!("#{} is retained; expected {}", found.seq, history.describe(*last))),
        );
    }
    for (topic, found) in &read {
        for found in found.iter().filter(|found| sent.get(topic).is_none_or(|last| found.seq > *last)) {
            broken.push(format!("{} is retained, but was never sent", history.describe(*found)));
        }
        if let Some(other) = found.iter().find(|other| other.seq != found[0].seq) {
            let (one, other) = (history.describe(found[0]), history.describe(*other));
            broken.push(format!("{one} is retained for one reader, and {other} for another"));
        }
    }
    broken.sort();
    broken
}

fn retains(history: &History, message: &Message) -> bool {
    history.publishers[usize::from(message.publisher)].retain
}
