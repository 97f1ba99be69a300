//! The part of the monitor that outlasts a restart. Its functions block, and run beside the admin thread.

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;

use holdfast_node_access::RefusalCause;
use holdfast_node_access::logins::{DROPPED, ProviderReason, Refusal, RefusedClient};
use holdfast_node_channel::client_log::{ClientLogEvent, DroppedMessage};
use holdfast_node_channel::shared_state::SharedState;
use serde::{Deserialize, Serialize};

use super::events::{ClusterEvent, ClusterEvents};
use super::journal::{HOUR, Journal};
use super::rates::{ClusterRates, ClusterStep, NodeStep, STEP, coarsen, most_complete};

pub(crate) const MINUTE: u64 = 60_000;
const MINUTES: Journal = Journal { name: "rates", hours: 7 * 24, hour_bytes: 512 << 10 };
const STEPS: Journal = Journal { name: "steps", hours: 1, hour_bytes: 2 << 20 };
const EVENTS: Journal = Journal { name: "events", hours: 72, hour_bytes: 128 << 10 };
const REFUSALS: Journal = Journal { name: "refusals", hours: 72, hour_bytes: 256 << 10 };
/// A flood of refusals takes no room from the events of accepted clients.
const CLIENTS: [Journal; 2] = [
    Journal { name: "clients", hours: 72, hour_bytes: 1 << 20 },
    Journal { name: "refused-clients", hours: 72, hour_bytes: 256 << 10 },
];
/// Refusals of one write.
const REFUSALS_MAX: usize = 500;
/// Bytes of the series of one minute, about. With more, the rates themselves would find no room.
const SERIES_BYTES_MAX: usize = 5_000;

/// The rates between two times, in steps of a length. Unit: ms.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct HistoryQuestion {
    pub(crate) from: u64,
    pub(crate) until: u64,
    pub(crate) step: u64,
    /// Beginning of the names of the wanted series.
    pub(crate) series: Option<String>,
}

impl HistoryQuestion {
    pub(crate) fn select(&self, mut step: ClusterStep) -> Option<ClusterStep> {
        step.series.retain(|name, _| self.series.as_ref().is_some_and(|start| name.starts_with(start)));
        (self.from < step.time && step.time <= self.until).then_some(step)
    }
}

#[derive(Serialize, Deserialize)]
struct SavedRefusal {
    client_id: String,
    user: Option<String>,
    address: IpAddr,
    /// Provider, result and reason.
    reasons: Vec<[String; 3]>,
    /// The cause of each reason. Releases before 0.7.0 have saved none.
    #[serde(default)]
    causes: Vec<Option<Box<RefusalCause>>>,
    count: u64,
    first: u64,
    last: u64,
}

/// Rates and events on their way to or from the disk.
#[derive(Default)]
pub(super) struct Records {
    pub(super) steps: Vec<NodeStep>,
    pub(super) events: Vec<ClusterEvent>,
    minutes: Vec<ClusterStep>,
}

/// The journals in one directory, and how far each has come.
#[derive(Debug, Default)]
pub(super) struct Archive {
    dir: PathBuf,
    /// `None`: nothing is restored yet, so nothing is written.
    shared: Option<Arc<SharedState>>,
    last_step: u64,
    last_minute: u64,
    last_refusal: u64,
    events: BTreeSet<ClusterEvent>,
    has_failed: bool,
}

impl Archive {
    pub(super) fn new(dir: PathBuf) -> Self {
        Self { dir, ..Self::default() }
    }

    /// Gives the node its refusals and the events of its clients back, and returns the rest.
    pub(super) fn restore(&mut self, shared: Arc<SharedState>, now: u64) -> Records {
        let dir = &self.dir;
        if dir.as_os_str().is_empty() {
            return Records::default();
        }
        for journal in CLIENTS.iter().rev() {
            journal
                .read(dir, journal.kept(now))
                .for_each(|(client_id, event): (String, _)| restore_event(&shared, &client_id, event));
        }
        let mut refusals: Vec<Refusal> =
            REFUSALS.read::<SavedRefusal>(dir, REFUSALS.kept(now)).map(Into::into).collect();
        refusals.sort_by_key(|row| row.last);
        self.last_refusal = refusals.last().map_or(0, |row| row.last.min(now));
        shared.logins.restore_refusals(refusals);
        let (steps, mut events): (Vec<NodeStep>, _) =
            (STEPS.read(dir, STEPS.kept(now)).collect(), ClusterEvents::default());
        EVENTS.read(dir, EVENTS.kept(now)).for_each(|event| events.add(event));
        self.events = events.since(0).cloned().collect();
        self.last_step = steps.last().map_or(0, |step| step.time);
        // The last minute may have been incomplete.
        self.last_minute = MINUTES
            .read::<ClusterStep>(dir, STEPS.kept(now))
            .last()
            .map_or(0, |minute| minute.time.saturating_sub(MINUTE));
        self.shared = Some(shared);
        Records { steps, events: self.events.iter().cloned().collect(), minutes: Vec::new() }
    }

    /// What is new for the disk. A minute waits for late reports of other nodes, unless this write `is_last`.
    pub(super) fn select(
        &mut self,
        rates: &ClusterRates,
        events: &ClusterEvents,
        node: u64,
        is_last: bool,
    ) -> Records {
        let steps: Vec<_> =
            rates.of_nodes(self.last_step).filter(|step| step.node == node).cloned().collect();
        let mut minutes = coarsen(rates.since(self.last_minute), MINUTE);
        minutes.retain(|minute| is_last || minute.time + STEP <= rates.complete);
        for minute in &mut minutes {
            let mut bytes = 0;
            minute.series.retain(|name, _| {
                bytes += name.len() + 12;
                bytes <= SERIES_BYTES_MAX || name.starts_with("node/")
            });
        }
        self.last_step = steps.last().map_or(self.last_step, |step| step.time);
        self.last_minute = minutes.last().map_or(self.last_minute, |minute| minute.time);
        let saved = std::mem::replace(&mut self.events, events.since(0).cloned().collect());
        let mut events: Vec<_> = self.events.difference(&saved).cloned().collect();
        // An event that goes on is written each time. New ones come first.
        events.sort_by_key(|event| std::cmp::Reverse(event.from));
        Records { steps, events, minutes }
    }

    pub(super) fn save(&mut self, records: Records, now: u64) {
        let Some(shared) = &self.shared else { return };
        let (dir, refusals) = (&self.dir, shared.logins.refusals_since(self.last_refusal, REFUSALS_MAX));
        self.last_refusal = refusals.first().map_or(self.last_refusal, |row| row.last);
        let result = CLIENTS
            .iter()
            .zip(shared.client_log.take_unsaved())
            .try_for_each(|(journal, events)| journal.append(dir, now, events))
            .and(REFUSALS.append(dir, now, refusals.into_iter().map(SavedRefusal::from)))
            .and(STEPS.append(dir, now, records.steps))
            .and(MINUTES.append(dir, now, records.minutes))
            .and(EVENTS.append(dir, now, records.events));
        self.report(result);
    }

    pub(super) fn forget_refusals(&mut self) {
        if self.shared.is_some() {
            self.report(REFUSALS.clear(&self.dir));
        }
    }

    fn report(&mut self, result: io::Result<()>) {
        if !std::mem::replace(&mut self.has_failed, result.is_err())
            && let Err(error) = result
        {
            tracing::warn!(%error, dir = %self.dir.display(), "cannot save rates and events; a restart would lose them");
        }
    }

    /// The stored minutes together with `recent` steps.
    pub(super) fn history(&self, question: &HistoryQuestion, recent: Vec<ClusterStep>) -> Vec<ClusterStep> {
        let stored = self
            .shared
            .iter()
            .flat_map(|_| MINUTES.read(&self.dir, question.from / HOUR..=question.until / HOUR + 2));
        let minutes = stored.chain(coarsen(recent, MINUTE)).filter_map(|minute| question.select(minute));
        coarsen(most_complete(minutes.collect()), question.step.max(MINUTE))
    }
}

impl From<Refusal> for SavedRefusal {
    fn from(
        Refusal { client: RefusedClient { client_id, user, address }, reasons, count, first, last }: Refusal,
    ) -> Self {
        let saved = |said: ProviderReason| ([said.provider, said.result.to_owned(), said.reason], said.cause);
        let (reasons, causes) = reasons.into_iter().map(saved).unzip();
        Self { client_id, user, address, reasons, causes, count, first, last }
    }
}

impl From<SavedRefusal> for Refusal {
    fn from(
        SavedRefusal { client_id, user, address, reasons, causes, count, first, last }: SavedRefusal,
    ) -> Self {
        let known = |result: String| {
            ["success", "skipped", "unavailable", DROPPED]
                .into_iter()
                .find(|known| *known == result)
                .unwrap_or("failure")
        };
        let mut causes = causes.into_iter();
        let reasons = reasons
            .into_iter()
            .map(|[provider, result, reason]| ProviderReason {
                provider,
                result: known(result),
                reason,
                cause: causes.next().flatten(),
            })
            .collect();
        Self { client: RefusedClient { client_id, user, address }, reasons, count, first, last }
    }
}

fn restore_event(shared: &SharedState, client_id: &str, event: ClientLogEvent) {
    if let Some(DroppedMessage { cause, topic, .. }) = DroppedMessage::from_event(&event) {
        // The list of drops shows neither user nor address.
        let client =
            RefusedClient { client_id: client_id.to_owned(), user: None, address: IpAddr::from([0; 4]) };
        shared.logins.dropped(client, cause, topic, event.time);
    }
    shared.client_log.restore(client_id, event);
}
