//! What the operator does under traffic, and the long absences of consumers. Replacements of nodes are those of all scenarios.

use std::collections::BTreeSet;

use holdfast_chaos_net::seed::Seed;
use serde_json::{Value, json};

use super::commands::{Command, Commands};
use super::giving_up::GivingUp;
use super::integration::Integration;
use super::permissions::Permissions;
use super::questions::wait;
use super::retries;
use super::stops::Stops;
use crate::sim::Sim;
use crate::sim::client::Role;
use crate::sim::features::{Feature, Features, RULED};
use crate::sim::ledger::Condition;
use crate::sim::world::World;

/// Added to the seed, to get another random stream.
const STREAM: u64 = 0x6163_7473;
/// Path of the one topic rule.
const RULE: &str = "access/topic_rules/ruled";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Action {
    /// The permission of a client is edited, withdrawn, or returned.
    Permission,
    Policy,
    TopicRule,
    /// The dead letters of a share are retried or discarded.
    DeadLetters,
    Integration,
    /// A consumer goes away, or returns.
    Absence,
    Stop,
    /// A disk fills, or has room again.
    Disk,
    /// A session is forgotten.
    Forget,
    /// A shared subscription is reset to the end.
    Reset,
}

/// Each action with the feature that it needs, and the most that a storm expects of it.
const ACTIONS: [(Action, Option<Feature>, u64); 10] = [
    (Action::Permission, Some(Feature::Withdrawals), 80),
    (Action::Policy, Some(Feature::Policies), 10),
    (Action::TopicRule, Some(Feature::TopicRules), 10),
    (Action::DeadLetters, Some(Feature::Shares), 10),
    (Action::Integration, Some(Feature::Integration), 12),
    (Action::Absence, Some(Feature::AbsentSessions), 20),
    (Action::Stop, Some(Feature::OrderlyStops), 4),
    (Action::Disk, None, 4),
    (Action::Forget, Some(Feature::GivingUp), 3),
    (Action::Reset, Some(Feature::GivingUp), 2),
];

pub(super) struct Actions {
    pub(super) seed: Seed,
    /// The expected number of each in the storm.
    rates: Vec<(Action, u64)>,
    /// Whether policies are only edited, so that no message may be dropped.
    keeps_policies: bool,
    pub(super) shares: Vec<String>,
    pub(super) commands: Commands,
    permissions: Permissions,
    integration: Option<Integration>,
    pub(super) stops: Stops,
    pub(super) giving_up: GivingUp,
}

impl Actions {
    /// Draws the actions of a simulation, and stores the roles, credentials, policies and integration that it begins with.
    pub(super) fn set_up(world: &mut World, sim: &Sim, features: &Features) -> Self {
        let mut seed = Seed::new(sim.seed ^ STREAM);
        let is_on =
            |feature: &Option<Feature>| feature.map_or(world.conditions.may_be_full, |one| features.has(one));
        let possible = ACTIONS.iter().filter(|(_, feature, _)| is_on(feature));
        let rates = possible.map(|(action, _, most)| (*action, 1 + seed.below(*most))).collect();
        let shares: BTreeSet<_> =
            world.recorder.history.subscribers.iter().filter_map(|one| one.group.clone()).collect();
        let mut actions = Self {
            keeps_policies: seed.below(2) == 0,
            commands: Commands::new(seed.branch()),
            seed,
            rates,
            shares: shares.into_iter().collect(),
            permissions: Permissions::default(),
            integration: features.has(Feature::Integration).then(|| Integration::new(features)),
            stops: Stops::default(),
            giving_up: GivingUp::default(),
        };
        if features.controls_access() {
            Permissions::create_roles(world, &mut actions.commands);
            actions.finish(world, "the first roles");
            Permissions::create_credentials(world, &mut actions.commands);
        }
        let now = world.recorder.at();
        for share in actions.shares.clone() {
            world.recorder.ledger.begin(Condition::NoPolicy(share.clone()), now);
            if features.has(Feature::Policies) {
                actions.set_policy(share);
            }
        }
        actions.repair_integration();
        actions.finish(world, "the first changes of the operator");
        actions
    }

    /// Acts at random. Called once in each of the `steps` of a storm.
    pub(super) fn inject(&mut self, world: &mut World, steps: u64) {
        for at in 0..self.rates.len() {
            let (action, times) = self.rates[at];
            if self.seed.below(steps) < times {
                self.act(world, action);
            }
        }
        self.stops.advance(world);
        self.commands.advance(world);
    }

    /// Runs until all commands have ended. `what` describes them.
    pub(super) fn finish(&mut self, world: &mut World, what: &str) {
        wait(world, what, |world| {
            self.commands.advance(world);
            self.commands.is_empty()
        });
    }

    /// Returns all permissions, removes the topic rule, and repairs the integration.
    pub(super) fn undo_all(&mut self) {
        self.permissions.give_all_back(&mut self.commands);
        self.change_rule(None, None);
        self.repair_integration();
    }

    fn repair_integration(&mut self) {
        self.integration.iter_mut().for_each(|one| one.repair(&mut self.seed, &mut self.commands));
    }

    fn act(&mut self, world: &mut World, action: Action) {
        let Self { seed, commands, .. } = self;
        match action {
            Action::Permission => self.permissions.change(world, seed, commands),
            Action::Policy => self.edit_policy(world),
            Action::TopicRule => self.edit_rule(world),
            Action::DeadLetters => self.treat_dead_letters(world),
            Action::Integration => {
                self.integration.iter_mut().for_each(|one| one.change(world, seed, commands))
            }
            Action::Absence => self.toggle_absence(world),
            Action::Stop => self.stops.begin(world),
            Action::Forget => self.giving_up.forget(world, seed, commands),
            Action::Reset => self.giving_up.reset(world, seed, commands),
            Action::Disk => {
                let host = self.seed.below(world.hosts.len() as u64) as usize;
                let full = world.hosts.iter().position(|host| host.full);
                world.set_full(full.unwrap_or(host), full.is_none());
            }
        }
    }

    fn draw_share(&mut self) -> Option<String> {
        self.shares.get(self.seed.below(self.shares.len() as u64) as usize).cloned()
    }

    fn treat_dead_letters(&mut self, world: &mut World) {
        let Some(share) = self.draw_share() else { return };
        if self.seed.below(5) == 0 {
            retries::discard(world, &share, &mut self.commands);
        } else {
            retries::retry(world, &share, &mut self.seed, &mut self.commands);
        }
    }

    fn edit_policy(&mut self, world: &mut World) {
        let Some(share) = self.draw_share().filter(|share| !self.commands.has(&policy_path(share))) else {
            return;
        };
        world.counts.add("edited policies");
        if self.keeps_policies || self.seed.below(3) > 0 {
            return self.set_policy(share);
        }
        let mut removal = Command::change("DELETE", policy_path(&share), Value::Null);
        removal.begins.push(Condition::NoPolicy(share));
        self.commands.push(removal);
    }

    fn set_policy(&mut self, share: String) {
        let ack_timeout = [None, Some("2s")][self.seed.below(2) as usize];
        let attempts_max = [None, Some(1), Some(2)][self.seed.below(3) as usize];
        let strategy = [None, None, Some("hash_topic"), Some("hash_clientid"), Some("sticky")]
            [self.seed.below(5) as usize];
        let policy =
            json!({ "ack_timeout": ack_timeout, "attempts_max": attempts_max, "strategy": strategy });
        let mut change = Command::change("PUT", policy_path(&share), policy);
        change.ends.push(Condition::NoPolicy(share));
        self.commands.push(change);
    }

    fn edit_rule(&mut self, world: &mut World) {
        let filter = format!("{RULED}#");
        let mut refusing = json!({ "filter": filter, "require": "levels[2] == '0'" });
        let (rule, condition) = match self.seed.below(7) {
            0 => (Some(json!({ "filter": filter, "expiry": "2s" })), Some(Condition::Expiring)),
            1 => {
                refusing["dead_letter"] = json!("drop");
                (Some(refusing), Some(Condition::Dropping))
            }
            2 => (Some(json!({ "filter": "#", "add": ["client_id", "time"] })), None),
            3 | 4 => (Some(refusing), None),
            // A slip: the condition fails on every message of the refused topic.
            5 => (
                Some(json!({ "filter": filter, "require": "levels[2] == '0' || payload.celsius > 20" })),
                None,
            ),
            _ => (None, None),
        };
        if self.commands.has(RULE) || rule.is_none() && self.commands.may_be_created_late(RULE) {
            return;
        }
        world.counts.add("edited topic rules");
        self.change_rule(rule, condition);
    }

    /// Saves or removes the topic rule. `condition` holds under the new one.
    fn change_rule(&mut self, rule: Option<Value>, condition: Option<Condition>) {
        let method = if rule.is_some() { "PUT" } else { "DELETE" };
        let mut change = Command::change(method, RULE.to_owned(), rule.unwrap_or_default());
        change.ends = vec![Condition::Expiring, Condition::Dropping];
        change.ends.retain(|other| Some(other) != condition.as_ref());
        change.begins.extend(condition);
        self.commands.push(change);
    }

    fn toggle_absence(&mut self, world: &mut World) {
        let consumers =
            (0..world.clients.len()).filter(|at| matches!(world.clients[*at].role, Role::Consumer(_)));
        let consumers: Vec<usize> = consumers.collect();
        let client = consumers[self.seed.below(consumers.len() as u64) as usize];
        if self.giving_up.has_forgotten(client) {
            return;
        }
        world.clients[client].retired ^= true;
        if world.clients[client].retired {
            world.counts.add("long absences");
            // If the node does not notice, it goes on sending.
            let is_noticed = self.seed.below(4) > 0;
            world.disconnect(client, is_noticed, true);
        }
    }
}

fn policy_path(share: &str) -> String {
    format!("shared_policies/{share}")
}
