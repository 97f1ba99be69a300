//! The `connected` events of resumed sessions in one session group, until their nodes report the CONNACK. A command that answers
//! such an event at QoS 0 then finds the subscriptions in place.
//!
//! Later entries of the outbox pass a held event: a CONNACK waits for wills, so it would otherwise wait for those of other clients.
//!
//! Invariant: the entries of one client id are started in their order.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::Duration;

/// Time after which an event is published without the report, which may be lost with a node or a leader.
const HOLD_MAX: Duration = Duration::from_secs(3);

/// The held events of one term. Times are monotonic.
#[derive(Debug, Default)]
pub(super) struct HeldEvents {
    /// By their numbers in the outbox. The deadlines rise with them.
    events: BTreeMap<u64, HeldEvent>,
    /// The number of each client id's event.
    numbers: HashMap<String, u64>,
    /// Numbers of the events whose report has come.
    reported: BTreeSet<u64>,
    /// Epochs whose report has come before the outbox has reached their event.
    early_reports: BTreeSet<u64>,
    /// Epoch of the last event that the outbox has reached. Epochs rise with the numbers.
    last_epoch: u64,
}

#[derive(Debug)]
struct HeldEvent {
    client_id: String,
    epoch: u64,
    deadline: Duration,
}

impl HeldEvents {
    /// Holds the next event, unless its report has come. Returns whether it is held.
    pub(super) fn hold(&mut self, number: u64, client_id: &str, epoch: u64, now: Duration) -> bool {
        self.last_epoch = epoch;
        let is_reported = self.early_reports.contains(&epoch);
        while self.early_reports.first().is_some_and(|first| *first <= epoch) {
            self.early_reports.pop_first();
        }
        if !is_reported {
            let event = HeldEvent { client_id: client_id.to_owned(), epoch, deadline: now + HOLD_MAX };
            self.events.insert(number, event);
            self.numbers.insert(client_id.to_owned(), number);
        }
        !is_reported
    }

    /// Notes the report of a connection.
    pub(super) fn report(&mut self, client_id: &str, epoch: u64) {
        if epoch > self.last_epoch {
            self.early_reports.insert(epoch);
        } else if let Some(number) = self.numbers.get(client_id)
            && self.events[number].epoch == epoch
        {
            self.reported.insert(*number);
        }
    }

    /// Time from which [`HeldEvents::take_due`] returns an event; `None`: none is held.
    pub(super) fn due_at(&self) -> Option<Duration> {
        let (_, first) = self.events.first_key_value()?;
        Some(if self.reported.is_empty() { first.deadline } else { Duration::ZERO })
    }

    /// Releases an event that is reported or overdue, and returns its number.
    pub(super) fn take_due(&mut self, now: Duration) -> Option<u64> {
        self.due_at().filter(|due| *due <= now)?;
        let reported = self.reported.pop_first();
        let number = reported.or(self.lowest())?;
        let event = self.events.remove(&number)?;
        if reported.is_none() {
            tracing::debug!(
                client_id = event.client_id,
                "published a connected event without the report of its CONNACK"
            );
        }
        self.numbers.remove(&event.client_id)
    }

    /// Releases the event of a client id, because a later entry of it is next.
    pub(super) fn take_of(&mut self, client_id: &str) -> Option<u64> {
        let number = self.numbers.remove(client_id)?;
        self.events.remove(&number);
        self.reported.remove(&number);
        Some(number)
    }

    /// The lowest number that is held.
    pub(super) fn lowest(&self) -> Option<u64> {
        self.events.keys().next().copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: Duration = Duration::ZERO;

    #[test]
    fn an_event_waits_for_the_report_of_its_own_connection_or_for_its_deadline() {
        let mut held = HeldEvents::default();
        assert!(held.hold(11, "pump", 10, START) && held.hold(13, "valve", 12, START));
        held.report("valve", 9);
        assert_eq!(held.take_due(START), None, "the report of an earlier connection");
        held.report("valve", 12);
        assert_eq!([held.take_due(START), held.take_due(START)], [Some(13), None]);
        assert_eq!((held.lowest(), held.due_at()), (Some(11), Some(HOLD_MAX)));
        assert_eq!([held.take_due(HOLD_MAX), held.take_due(HOLD_MAX)], [Some(11), None]);
    }

    #[test]
    fn a_report_may_come_before_its_event_and_leaves_nothing_behind() {
        let mut held = HeldEvents::default();
        held.report("gone", 8);
        held.report("pump", 10);
        assert!(!held.hold(11, "pump", 10, START));
        held.report("pump", 10);
        assert!(held.early_reports.is_empty() && held.due_at().is_none());
    }

    #[test]
    fn a_later_entry_of_its_client_releases_an_event_once() {
        let mut held = HeldEvents::default();
        held.hold(11, "pump", 10, START);
        held.report("pump", 10);
        assert_eq!([held.take_of("valve"), held.take_of("pump")], [None, Some(11)]);
        assert_eq!(held.take_due(HOLD_MAX), None);
    }
}
