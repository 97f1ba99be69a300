//! The last hour of the clients that are furthest behind, and of those that an operator has asked for.

use std::collections::{HashMap, VecDeque};

use holdfast_node_api::answer::Client;
use holdfast_node_channel::query::status::ConnectionStatus;
use serde::{Deserialize, Serialize};

use super::rates::{KEPT, STEP};

/// Clients that operators have asked for, at most.
const REQUESTED_MAX: usize = 200;
/// All clients, at most. Each costs up to 12 KiB.
const CLIENTS_MAX: usize = 1_300;

/// One step of a client.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct ClientStep {
    /// Number of the step since 1970.
    number: u32,
    /// Messages after its cursor, whether they match or not.
    pub(crate) behind: u32,
    /// Those that match, if they were counted.
    pub(crate) waiting: Option<u32>,
    /// Messages to it in the step. `None`: it is connected to another node, or the step began unobserved.
    pub(crate) delivered: Option<u32>,
}

impl ClientStep {
    /// End of the step, ms since 1970.
    pub(crate) fn time(&self) -> u64 {
        u64::from(self.number) * STEP
    }
}

/// The steps of some clients.
#[derive(Debug, Default)]
pub(crate) struct ClientRates {
    clients: HashMap<String, Series>,
    /// Client ids that operators have asked for with the time of the request, the last one first.
    requested: VecDeque<(String, u64)>,
}

#[derive(Debug, Default)]
struct Series {
    steps: VecDeque<ClientStep>,
    /// Epoch and count of delivered messages of its connection to this node at the last step.
    delivered: Option<(u64, u32)>,
    /// Waiting messages, if they were counted since the last step.
    waiting: Option<u32>,
}

impl ClientRates {
    /// An operator asks for a client: it is sampled for an hour.
    pub(crate) fn request(&mut self, client_id: &str, waiting: Option<u64>, now: u64) {
        self.requested.retain(|(other, _)| other != client_id);
        self.requested.truncate(REQUESTED_MAX - 1);
        self.requested.push_front((client_id.to_owned(), now));
        self.clients.entry(client_id.to_owned()).or_default().waiting = waiting.map(narrow);
    }

    /// Client ids that operators have asked for in the last hour.
    pub(crate) fn requested(&self, now: u64) -> Vec<String> {
        self.requested
            .iter()
            .filter(|(_, at)| at + KEPT > now)
            .map(|(client_id, _)| client_id.clone())
            .collect()
    }

    /// The steps of a client, the oldest first.
    pub(crate) fn steps(&self, client_id: &str) -> Vec<ClientStep> {
        self.clients.get(client_id).into_iter().flat_map(|series| &series.steps).copied().collect()
    }

    /// Ends a step of a client. `local` is its connection to this node.
    pub(crate) fn sample(&mut self, now: u64, client: &Client, local: Option<&ConnectionStatus>) {
        let series = self.clients.entry(client.client_id.clone()).or_default();
        let number = narrow(now / STEP);
        if series.steps.back().is_some_and(|last| last.number >= number) {
            // A later sample has overtaken this one.
            return;
        }
        let continues = series.steps.back().is_some_and(|last| last.number + 1 == number);
        let before = std::mem::replace(&mut series.delivered, local.map(|one| (one.epoch, one.delivered)));
        let delivered = match local {
            Some(local) => {
                let before = before.filter(|(epoch, _)| *epoch == local.epoch).map_or(0, |(_, count)| count);
                continues.then_some(local.delivered.wrapping_sub(before))
            }
            None => client.node.is_none().then_some(0),
        };
        let behind = narrow(local.map_or(client.backlog, |local| local.behind));
        let waiting = series.waiting.take().map(|waiting| waiting.min(behind)).or((behind == 0).then_some(0));
        series.steps.push_back(ClientStep { number, behind, waiting, delivered });
    }

    /// Forgets old steps. Of too many clients it forgets those that were not sampled in this step.
    pub(crate) fn prune(&mut self, now: u64) {
        let kept = if self.clients.len() > CLIENTS_MAX { STEP } else { KEPT };
        self.clients.retain(|_, series| {
            series.steps.drain(..series.steps.partition_point(|step| step.time() + KEPT + STEP <= now));
            series.steps.back().is_some_and(|last| last.time() + kept > now)
        });
    }
}

fn narrow(number: u64) -> u32 {
    u32::try_from(number).unwrap_or(u32::MAX)
}
