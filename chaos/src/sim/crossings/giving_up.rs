//! The commands whose purpose is to give up messages: a session is forgotten, or a shared subscription is reset to the end.
//!
//! A forgotten client stays away until the faults have ended, because a request without an answer may still take effect.

use std::collections::BTreeSet;

use holdfast_chaos_checkers::history::{EventKind, SubscriberFacts};
use holdfast_chaos_net::seed::Seed;
use serde_json::{Value, json};

use super::commands::{Command, Commands, encoded};
use crate::sim::client::{Client, Role};
use crate::sim::features::COLLECTOR;
use crate::sim::ledger::Condition;
use crate::sim::world::World;

#[derive(Default)]
pub(super) struct GivingUp {
    /// Indexes of clients.
    forgotten: BTreeSet<usize>,
    /// Share names. Each is reset once, so an answer ends the only request.
    resets: BTreeSet<String>,
}

impl GivingUp {
    /// Sends any consumer away, and forgets its session.
    pub(super) fn forget(&mut self, world: &mut World, seed: &mut Seed, commands: &mut Commands) {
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
        commands.push(forget(&name).unasked().repeated());
        let now = world.recorder.record(EventKind::Forgotten { client: name.clone() });
        world.recorder.ledger.begin(Condition::GivenUp(name), now);
        self.forgotten.insert(client);
    }

    pub(super) fn reset(&mut self, world: &mut World, seed: &mut Seed, commands: &mut Commands) {
        let members: Vec<_> =
            world.recorder.history.subscribers.iter().filter(|one| one.group.is_some()).collect();
        let Some(member) = members.get(seed.below(members.len() as u64) as usize) else { return };
        let Some(name) = member.group.clone().filter(|name| self.resets.insert(name.clone())) else { return };
        let mut command = reset(member);
        command.begins.push(Condition::GivenUp(name.clone()));
        command.ends.push(Condition::GivenUp(name));
        command.on_success = Some(Box::new(|world, _| world.counts.add("confirmed resets")));
        commands.push(command);
    }

    pub(super) fn has_forgotten(&self, client: usize) -> bool {
        self.forgotten.contains(&client)
    }

    /// The cluster is quiet, and all clients have subscribed again. Each later message is owed.
    pub(super) fn end(&self, world: &mut World) {
        let now = world.recorder.at();
        let clients = self.forgotten.iter().map(|client| &world.clients[*client].name);
        for name in clients.chain(&self.resets) {
            world.recorder.ledger.end(&Condition::GivenUp(name.clone()), now);
        }
    }
}

pub(super) fn forget(client: &str) -> Command {
    Command::action("DELETE", format!("clients/{client}?forget=true"), Value::Null)
}

/// Resets the shared subscription of a member to the end.
pub(super) fn reset(member: &SubscriberFacts) -> Command {
    let name = format!("$share/{}/{}", member.group.as_deref().unwrap_or_default(), member.filters[0]);
    Command::action("POST", format!("shared_subscriptions/{}/reset", encoded(&name)), json!({ "to": "now" }))
}

/// The collectors are the witnesses of the dead letters, and the first member of each share keeps its backlog.
fn is_dispensable(client: &Client) -> bool {
    matches!(client.role, Role::Consumer(_))
        && !client.name.starts_with(COLLECTOR)
        && !client.name.ends_with("-0")
}
