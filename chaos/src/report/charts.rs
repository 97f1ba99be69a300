//! Data of the charts, computed from a history. Times are seconds since the start.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use serde::Serialize;

use holdfast_chaos_checkers::history::{EventKind, History, Message};

/// Points of a line, at most.
const POINTS_MAX: f64 = 600.0;
/// Shortest gap that is shown.
const GAP: Duration = Duration::from_secs(1);

/// Leaders of a partition over time.
#[derive(Clone, Debug, Serialize)]
pub(super) struct LeaderTimeline {
    partition: u16,
    /// Time of a change, and the new leader, counted from 1; `None` if unknown.
    from: Vec<(f64, Option<u16>)>,
}

/// Numbers of messages in each time step.
#[derive(Clone, Debug, Serialize)]
pub(super) struct Series {
    step_seconds: f64,
    sent: Vec<u32>,
    acked: Vec<u32>,
    delivered: Vec<u32>,
}

/// A time in which a client received no acknowledgement or delivery.
#[derive(Clone, Debug, Serialize)]
pub(super) struct Gap {
    /// Index in the list of clients.
    client: usize,
    from: f64,
    to: f64,
}

/// Leaders by partition, from the highest term that any node has reported.
pub(super) fn leaders(history: &History) -> Vec<LeaderTimeline> {
    let mut leaders: BTreeMap<u16, (u64, LeaderTimeline)> = BTreeMap::new();
    for event in &history.events {
        let EventKind::View(view) = event.kind else { continue };
        let partition = view.partition;
        let new = || (0, LeaderTimeline { partition, from: Vec::new() });
        let (term, timeline) = leaders.entry(partition).or_insert_with(new);
        let news = view.term > *term || view.term == *term && view.leader.is_some();
        let leader = view.leader.map(|node| node + 1);
        if news && timeline.from.last().is_none_or(|(_, last)| *last != leader) {
            timeline.from.push((event.at.as_secs_f64(), leader));
        }
        *term = view.term.max(*term);
    }
    leaders.into_values().map(|(_, timeline)| timeline).collect()
}

/// Numbers of messages over time.
pub(super) fn series(history: &History, seconds: f64) -> Series {
    let step_seconds = (seconds / POINTS_MAX).max(0.25);
    let steps = (seconds / step_seconds) as usize + 1;
    let (mut sent, mut acked, mut delivered) = (vec![0; steps], vec![0; steps], vec![0; steps]);
    for event in &history.events {
        let of = match event.kind {
            EventKind::Sent(_) => &mut sent,
            EventKind::Acked(_) => &mut acked,
            EventKind::Delivered { .. } => &mut delivered,
            _ => continue,
        };
        let step = (event.at.as_secs_f64() / step_seconds) as usize;
        of[step.min(steps - 1)] += 1;
    }
    Series { step_seconds, sent, acked, delivered }
}

/// Gaps in the acknowledgements of publishers and the deliveries of subscribers, and the names of these clients.
pub(super) fn gaps(history: &History) -> (Vec<Gap>, Vec<String>) {
    let mut names: Vec<String> = Vec::new();
    let mut publishers = vec![None; history.publishers.len()];
    let mut subscribers = vec![None; history.subscribers.len()];
    for (place, facts) in publishers.iter_mut().zip(&history.publishers) {
        // Publishers that share a client id are not assessed.
        let alone = history.publishers.iter().filter(|other| other.name == facts.name).count() == 1;
        if facts.qos > 0 && !facts.will && alone {
            *place = Some(names.len());
            names.push(facts.name.clone());
        }
    }
    for (place, facts) in subscribers.iter_mut().zip(&history.subscribers) {
        if facts.group.is_none() && !facts.name.contains("away") {
            *place = Some(names.len());
            names.push(facts.name.clone());
        }
    }
    let mut last: Vec<Option<Duration>> = vec![None; names.len()];
    let mut gaps = Vec::new();
    let published = |kind: &EventKind| matches!(kind, EventKind::Sent(message) if !history.publishers[usize::from(message.publisher)].will);
    let end = history.events.iter().rev().find(|event| published(&event.kind));
    let end = end.map_or(Duration::ZERO, |event| event.at);
    for event in &history.events {
        let client = match event.kind {
            EventKind::Acked(message) => publishers[usize::from(message.publisher)],
            EventKind::Delivered { subscriber, .. } => subscribers[usize::from(subscriber)],
            _ => None,
        };
        let Some(client) = client else { continue };
        let before = last[client].replace(event.at);
        // After the last publish no deliveries are expected.
        let due = if matches!(event.kind, EventKind::Acked(_)) { event.at } else { event.at.min(end) };
        if let Some(before) = before.filter(|before| due.saturating_sub(*before) > GAP) {
            gaps.push(Gap { client, from: before.as_secs_f64(), to: event.at.as_secs_f64() });
        }
    }
    for (client, last) in last.into_iter().enumerate() {
        // Gap at the end: the client received nothing more before the last message was sent.
        if let Some(last) = last.filter(|last| end.saturating_sub(*last) > GAP) {
            gaps.push(Gap { client, from: last.as_secs_f64(), to: end.as_secs_f64() });
        }
    }
    (gaps, names)
}

/// Time to an acknowledgement, in milliseconds: median, 99th percentile, maximum.
pub(super) fn ack_ms(history: &History) -> [f64; 3] {
    let mut sent: HashMap<Message, Duration> = HashMap::new();
    let mut waits = Vec::new();
    for event in &history.events {
        match event.kind {
            EventKind::Sent(message) => drop(sent.insert(message, event.at)),
            EventKind::Acked(message) => waits.extend(sent.remove(&message).map(|at| event.at - at)),
            _ => {}
        }
    }
    waits.sort_unstable();
    let at = |part: usize| waits.get((waits.len() * part / 100).min(waits.len().saturating_sub(1)));
    [50, 99, 100].map(|part| at(part).map_or(0.0, |wait| wait.as_secs_f64() * 1000.0))
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_chaos_checkers::history::{Event, PublisherFacts, View};

    fn view(term: u64, leader: Option<u16>) -> EventKind {
        let (at, start) = (Duration::ZERO, 1);
        let (first, next, committed, last) = (0, 0, 0, 0);
        EventKind::View(View {
            node: 0,
            start,
            partition: 3,
            asked: at,
            term,
            leader,
            first,
            next,
            committed,
            committed_term: term,
            last,
        })
    }

    fn history(kinds: Vec<EventKind>) -> History {
        let facts = PublisherFacts { name: "p".into(), qos: 1, retain: false, will: false };
        let mut history = History::new(vec!["t".into()], vec![facts], Vec::new());
        let events = (1..).zip(kinds).map(|(at, kind)| Event { at: Duration::from_secs(at), kind });
        history.events = events.collect();
        history
    }

    #[test]
    fn a_leader_of_an_older_term_is_ignored() {
        let views = [view(2, Some(0)), view(1, Some(1)), view(3, None), view(3, Some(1)), view(3, None)];
        let leaders = leaders(&history(views.to_vec()));
        assert_eq!(leaders.len(), 1);
        assert_eq!(leaders[0].from, [(1.0, Some(1)), (3.0, None), (4.0, Some(2))]);
    }

    #[test]
    fn a_publisher_that_waits_for_an_acknowledgement_has_a_gap() {
        let message = |seq| Message { publisher: 0, topic: 0, seq };
        let mut history = history(vec![
            EventKind::Sent(message(1)),
            EventKind::Acked(message(1)),
            EventKind::Sent(message(2)),
        ]);
        history.events.push(Event { at: Duration::from_secs(9), kind: EventKind::Acked(message(2)) });
        let (gaps, names) = gaps(&history);
        assert_eq!(names, ["p"]);
        assert_eq!((gaps.len(), gaps[0].from, gaps[0].to), (1, 2.0, 9.0));
        assert_eq!(ack_ms(&history)[2], 6000.0);
    }
}
