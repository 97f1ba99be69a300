//! The changes whose purpose is to give up messages: a session is forgotten, or a shared subscription is reset to the end.
//!
//! A forgotten client stays away until the faults have ended, because a request without an answer may still take effect.

use std::collections::BTreeMap;

use holdfast_chaos_checkers::history::EventKind;
use holdfast_chaos_net::seed::Seed;
use holdfast_node_channel::query::{Query, ResetOutcome};
use tokio::sync::oneshot;

use super::changes::{ANSWER_MICROS_MAX, ask};
use crate::sim::client::{Client, Role};
use crate::sim::features::COLLECTOR;
use crate::sim::ledger::Condition;
use crate::sim::world::World;

#[derive(Default)]
pub(super) struct GivingUp {
    /// By the index of the client.
    forgotten: BTreeMap<usize, Forget>,
    /// By share name. Each is reset once, so an answer ends the only request.
    resets: BTreeMap<String, oneshot::Receiver<ResetOutcome>>,
}

/// A request that is repeated until it is answered.
enum Forget {
    Asked {
        answer: oneshot::Receiver<bool>,
        /// Time of the next request, in microseconds.
        repeat_at: u64,
    },
    Done,
}

impl GivingUp {
    /// Sends any consumer away, and forgets its session.
    pub(super) fn forget(&mut self, world: &mut World, seed: &mut Seed) {
        let may_forget = |at: &usize| is_dispensable(&world.clients[*at]) && !self.has_forgotten(*at);
        let candidates: Vec<usize> = (0..world.clients.len()).filter(may_forget).collect();
        let Some(client) = candidates.get(seed.below(candidates.len() as u64) as usize).copied() else {
            return;
        };
        world.counts.add("forgotten sessions");
        world.clients[client].retired = true;
        world.disconnect(client, seed.below(2) == 0, true);
        if let Role::Consumer(consumer) = &mut world.clients[client].role {
            consumer.subscriber.forget_session();
        }
        let name = world.clients[client].name.clone();
        let now = world.recorder.record(EventKind::Forgotten { client: name.clone() });
        world.recorder.ledger.begin(Condition::GivenUp(name), now);
        self.forgotten.insert(client, Forget::ask(world, client));
    }

    pub(super) fn reset(&mut self, world: &mut World, seed: &mut Seed) {
        let members = world.recorder.history.subscribers.iter();
        let shares: Vec<_> =
            members.filter_map(|one| Some((one.group.clone()?, one.filters[0].clone()))).collect();
        let Some((name, filter)) = shares.get(seed.below(shares.len() as u64) as usize) else { return };
        if self.resets.contains_key(name) {
            return;
        }
        let now = world.recorder.record(EventKind::Struck(format!("{name} is reset")));
        world.recorder.ledger.begin(Condition::GivenUp(name.clone()), now);
        let (reply, outcome) = oneshot::channel();
        ask(world, Query::ResetShare { share: format!("$share/{name}/{filter}"), next: Vec::new(), reply });
        self.resets.insert(name.clone(), outcome);
    }

    /// Takes the answers, and repeats the requests that are due.
    pub(super) fn advance(&mut self, world: &mut World) {
        for (client, forget) in &mut self.forgotten {
            let Forget::Asked { answer, repeat_at } = forget else { continue };
            if answer.try_recv().is_ok() {
                *forget = Forget::Done;
            } else if world.now() >= *repeat_at {
                *forget = Forget::ask(world, *client);
            }
        }
        for (name, outcome) in &mut self.resets {
            if outcome.try_recv() == Ok(ResetOutcome::Sent) {
                world.counts.add("confirmed resets");
                let now =
                    world.recorder.record(EventKind::Struck(format!("the reset of {name} is confirmed")));
                world.recorder.ledger.end(&Condition::GivenUp(name.clone()), now);
            }
        }
    }

    pub(super) fn has_forgotten(&self, client: usize) -> bool {
        self.forgotten.contains_key(&client)
    }

    pub(super) fn are_all_forgotten(&self) -> bool {
        self.forgotten.values().all(|forget| matches!(forget, Forget::Done))
    }

    /// The cluster is quiet, and all clients have subscribed again. Each later message is owed.
    pub(super) fn end(&self, world: &mut World) {
        let now = world.recorder.at();
        let clients = self.forgotten.keys().map(|client| &world.clients[*client].name);
        for name in clients.chain(self.resets.keys()) {
            world.recorder.ledger.end(&Condition::GivenUp(name.clone()), now);
        }
    }
}

impl Forget {
    fn ask(world: &mut World, client: usize) -> Self {
        let (reply, answer) = oneshot::channel();
        let client_id = world.clients[client].name.clone();
        ask(world, Query::Disconnect { client_id, forget: true, reply });
        Self::Asked { answer, repeat_at: world.now() + ANSWER_MICROS_MAX }
    }
}

/// The collectors are the witnesses of the dead letters, and the first member of each share keeps its backlog.
fn is_dispensable(client: &Client) -> bool {
    matches!(client.role, Role::Consumer(_))
        && !client.name.starts_with(COLLECTOR)
        && !client.name.ends_with("-0")
}
