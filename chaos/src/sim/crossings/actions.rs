//! What the operator does under traffic, and the long absences of consumers. Drains and replacements are those of all scenarios.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_chaos_checkers::history::EventKind;
use holdfast_chaos_net::seed::Seed;
use holdfast_node_access::{BlockKind, CredentialId};
use holdfast_node_state::access::{AccessChange, AccessKind, CREDENTIALS_IN_USE, PASSWORDLESS_IN_USE};
use serde_json::{Value, json};

use super::changes::{Change, Changes};
use super::giving_up::GivingUp;
use super::retries::Retries;
use super::stops::Stops;
use crate::sim::Sim;
use crate::sim::client::Role;
use crate::sim::features::{
    COLLECTOR, DELAYER, Feature, Features, OLD_DEVICE, RULED, forbidden_topic, mount_point_of,
};
use crate::sim::ledger::Condition;
use crate::sim::world::World;

/// Added to the seed, to get another random stream.
const STREAM: u64 = 0x6163_7473;
/// Name of the one topic rule.
const RULE: &str = "ruled";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Action {
    /// The permission of a client is withdrawn, or returned.
    Permission,
    Policy,
    TopicRule,
    Retry,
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
const ACTIONS: [(Action, Option<Feature>, u64); 9] = [
    (Action::Permission, Some(Feature::Withdrawals), 80),
    (Action::Policy, Some(Feature::Policies), 10),
    (Action::TopicRule, Some(Feature::TopicRules), 10),
    (Action::Retry, Some(Feature::Policies), 10),
    (Action::Absence, Some(Feature::AbsentSessions), 20),
    (Action::Stop, Some(Feature::OrderlyStops), 4),
    (Action::Disk, None, 4),
    (Action::Forget, Some(Feature::GivingUp), 3),
    (Action::Reset, Some(Feature::GivingUp), 2),
];

/// How a client loses its permission.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Withdrawal {
    /// Its role allows nothing.
    Role,
    Block,
    /// Its credential is disabled.
    Credential,
}

pub(super) struct Actions {
    seed: Seed,
    /// The expected number of each in the storm.
    rates: Vec<(Action, u64)>,
    /// Whether policies are only edited, so that no message may be dropped.
    keeps_policies: bool,
    shares: Vec<String>,
    /// By client.
    withdrawn: BTreeMap<String, Withdrawal>,
    changes: Changes,
    retries: Retries,
    pub(super) stops: Stops,
    pub(super) giving_up: GivingUp,
}

impl Actions {
    /// Draws the actions of a simulation, and requests the roles, credentials and policies that it begins with.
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
            seed,
            rates,
            shares: shares.into_iter().collect(),
            withdrawn: BTreeMap::new(),
            changes: Changes::default(),
            retries: Retries::default(),
            stops: Stops::default(),
            giving_up: GivingUp::default(),
        };
        if features.controls_access() {
            let settings = [CREDENTIALS_IN_USE, PASSWORDLESS_IN_USE];
            let settings = settings.map(|name| row(AccessKind::Setting, name, Some(json!(true))));
            let roles = world.clients.iter().map(|client| role(&client.name, false));
            actions.changes.push(Change { rows: roles.chain(settings).collect(), ends: Vec::new() });
            for client in &world.clients {
                actions
                    .changes
                    .push(Change { rows: vec![credential(&client.name, false)], ends: Vec::new() });
            }
        }
        let now = world.recorder.at();
        for share in actions.shares.clone() {
            world.recorder.ledger.begin(Condition::NoPolicy(share.clone()), now);
            if features.has(Feature::Policies) {
                actions.set_policy(world, share);
            }
        }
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
        self.finish(world);
    }

    /// Goes on with what was requested. Returns whether all changes are answered.
    pub(super) fn finish(&mut self, world: &mut World) -> bool {
        self.retries.advance(world);
        self.changes.advance(world);
        self.giving_up.advance(world);
        self.changes.is_empty() && self.giving_up.are_all_forgotten()
    }

    /// Returns all permissions, and removes the topic rule.
    pub(super) fn undo_all(&mut self, world: &mut World) {
        for (client, withdrawal) in std::mem::take(&mut self.withdrawn) {
            self.change_permission(world, &client, withdrawal, false);
        }
        let ends = vec![Condition::Expiring, Condition::Dropping];
        self.changes.push(Change { rows: vec![row(AccessKind::TopicRule, RULE, None)], ends });
    }

    fn act(&mut self, world: &mut World, action: Action) {
        match action {
            // A condition must not begin before the change that ends its last period is answered.
            Action::Permission | Action::Policy | Action::TopicRule if !self.changes.is_empty() => {}
            Action::Permission => self.toggle_permission(world),
            Action::Policy => self.edit_policy(world),
            Action::TopicRule => self.edit_rule(world),
            Action::Retry => self.retries.begin(world),
            Action::Absence => self.toggle_absence(world),
            Action::Stop => self.stops.begin(world),
            Action::Forget => self.giving_up.forget(world, &mut self.seed),
            Action::Reset => self.giving_up.reset(world, &mut self.seed),
            Action::Disk => {
                let host = self.seed.below(world.hosts.len() as u64) as usize;
                let full = world.hosts.iter().position(|host| host.full);
                world.set_full(full.unwrap_or(host), full.is_none());
            }
        }
    }

    fn toggle_permission(&mut self, world: &mut World) {
        // What a plain subscriber loses is owed to nobody, so members are the better target.
        let weight = |name: &str, role: &Role| match role {
            Role::Consumer(consumer) if consumer.share.is_some() => 6,
            Role::Consumer(_) => usize::from(!name.starts_with(COLLECTOR)),
            _ => usize::from(name == DELAYER || name == OLD_DEVICE),
        };
        let names =
            world.clients.iter().flat_map(|one| std::iter::repeat_n(&one.name, weight(&one.name, &one.role)));
        let names: Vec<_> = names.collect();
        let client = names[self.seed.below(names.len() as u64) as usize].clone();
        if let Some(withdrawal) = self.withdrawn.remove(&client) {
            return self.change_permission(world, &client, withdrawal, false);
        }
        let withdrawal = match self.seed.below(6) {
            0 => Withdrawal::Block,
            1 => Withdrawal::Credential,
            _ => Withdrawal::Role,
        };
        world.counts.add("withdrawn permissions");
        self.change_permission(world, &client, withdrawal, true);
        self.withdrawn.insert(client, withdrawal);
    }

    fn change_permission(
        &mut self,
        world: &mut World,
        client: &str,
        withdrawal: Withdrawal,
        is_withdrawn: bool,
    ) {
        let what = if is_withdrawn { "loses" } else { "regains" };
        let now = world
            .recorder
            .record(EventKind::Struck(format!("{client} {what} its permission: {withdrawal:?}")));
        let changed = match withdrawal {
            Withdrawal::Role => role(client, is_withdrawn),
            Withdrawal::Credential => credential(client, is_withdrawn),
            Withdrawal::Block => {
                let name = BlockKind::ClientId.row_name(client).expect("a client has a name");
                row(AccessKind::Block, &name, is_withdrawn.then(|| json!({})))
            }
        };
        // A consumer that may not connect keeps its session, and all that it is owed. A delayed message is checked when it is due.
        // Any other message is owed once it is acknowledged, whatever its publisher may do.
        let ends_entitlement = withdrawal == Withdrawal::Role && client != OLD_DEVICE || client == DELAYER;
        let mut condition = ends_entitlement.then(|| Condition::Slipped(client.to_owned()));
        if let Some(condition) = condition.take_if(|_| is_withdrawn) {
            world.recorder.ledger.begin(condition, now);
        }
        self.changes.push(Change { rows: vec![changed], ends: condition.into_iter().collect() });
    }

    fn edit_policy(&mut self, world: &mut World) {
        let Some(share) = self.shares.get(self.seed.below(self.shares.len() as u64) as usize).cloned() else {
            return;
        };
        world.counts.add("edited policies");
        if self.keeps_policies || self.seed.below(3) > 0 {
            return self.set_policy(world, share);
        }
        let now = world.recorder.record(EventKind::Struck(format!("the policy of {share} is removed")));
        self.changes
            .push(Change { rows: vec![row(AccessKind::SharePolicy, &share, None)], ends: Vec::new() });
        world.recorder.ledger.begin(Condition::NoPolicy(share), now);
    }

    fn set_policy(&mut self, world: &mut World, share: String) {
        let ack_timeout = [None, Some("2s")][self.seed.below(2) as usize];
        let attempts_max = [None, Some(1), Some(2)][self.seed.below(3) as usize];
        let strategy = [None, None, Some("hash_topic"), Some("hash_clientid"), Some("sticky")]
            [self.seed.below(5) as usize];
        let policy =
            json!({ "ack_timeout": ack_timeout, "attempts_max": attempts_max, "strategy": strategy });
        world.recorder.record(EventKind::Struck(format!("the policy of {share} is {policy}")));
        let rows = vec![row(AccessKind::SharePolicy, &share, Some(policy))];
        self.changes.push(Change { rows, ends: vec![Condition::NoPolicy(share)] });
    }

    fn edit_rule(&mut self, world: &mut World) {
        let filter = format!("{RULED}#");
        let mut refusing = json!({ "filter": filter, "require": "levels[2] == '0'" });
        let (rule, condition) = match self.seed.below(6) {
            0 => (Some(json!({ "filter": filter, "expiry": "2s" })), Some(Condition::Expiring)),
            1 => {
                refusing["dead_letter"] = json!("drop");
                (Some(refusing), Some(Condition::Dropping))
            }
            3 | 4 => (Some(refusing), None),
            2 => (Some(json!({ "filter": "#", "add": ["client_id", "time"] })), None),
            _ => (None, None),
        };
        world.counts.add("edited topic rules");
        let now = world.recorder.record(EventKind::Struck(format!("the topic rule is {}", json!(rule))));
        let mut ends = vec![Condition::Expiring, Condition::Dropping];
        if let Some(condition) = condition {
            ends.retain(|other| *other != condition);
            world.recorder.ledger.begin(condition, now);
        }
        self.changes.push(Change { rows: vec![row(AccessKind::TopicRule, RULE, rule)], ends });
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

fn row(kind: AccessKind, name: &str, document: Option<Value>) -> AccessChange {
    AccessChange::new(kind, name, document.map(|document| document.to_string()))
}

/// Each client has a role of its own name.
fn role(client: &str, is_withdrawn: bool) -> AccessChange {
    let filters = ["#", "$dead_letter/#", "$dead_letter_shared/#"].into_iter().filter(|_| !is_withdrawn);
    let mut rules: Vec<Value> = filters.map(|filter| json!({ "allow": "both", "topic": filter })).collect();
    rules.extend(forbidden_topic(client).map(|topic| json!({ "deny": "publish", "topic": topic })));
    let mount_point = Some(mount_point_of(client)).filter(|prefix| !prefix.is_empty());
    row(AccessKind::Role, client, Some(json!({ "rules": rules, "mount_point": mount_point })))
}

/// It needs no password, because no thread of a simulated node would verify one.
fn credential(client: &str, is_disabled: bool) -> AccessChange {
    let name = CredentialId { user: None, client_id: Some(client.into()) }.row_name();
    row(
        AccessKind::Credential,
        &name,
        Some(json!({ "no_password": true, "roles": [client], "disabled": is_disabled })),
    )
}
