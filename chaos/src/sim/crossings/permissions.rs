//! Each client has a credential and a role of its own name. The operator edits, withdraws and returns them.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_chaos_net::seed::Seed;
use serde_json::{Value, json};

use super::commands::{Command, Commands};
use crate::sim::client::Role;
use crate::sim::features::{COLLECTOR, DELAYER, OLD_DEVICE, forbidden_topic, mount_point_of};
use crate::sim::ledger::Condition;
use crate::sim::world::World;

/// The filters of a role that allows what its client needs.
const ALLOWED: [&str; 3] = ["#", "$dead_letter/#", "$dead_letter_shared/#"];

/// How a client loses its permission.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Withdrawal {
    /// Its role is saved with a typo, and allows nothing that it uses.
    Slip,
    Block,
    /// Its credential is disabled.
    Credential,
}

#[derive(Default)]
pub(super) struct Permissions {
    /// By client.
    withdrawn: BTreeMap<String, Withdrawal>,
    /// The clients that were ever blocked. A block may come back late.
    blocked: BTreeSet<String>,
}

impl Permissions {
    /// Stores the roles. The credentials have to wait for them.
    pub(super) fn create_roles(world: &World, commands: &mut Commands) {
        for client in &world.clients {
            commands.push(save_role(&client.name, &ALLOWED).unasked().repeated());
        }
    }

    /// They need no password, whose hashes would take most of a simulation's time.
    pub(super) fn create_credentials(world: &World, commands: &mut Commands) {
        let line =
            |name: &String| json!({ "client_id": name, "no_password": true, "roles": [name] }).to_string();
        let lines: Vec<String> = world.clients.iter().map(|client| line(&client.name)).collect();
        let import = Command::action("POST", "access/import".to_owned(), lines.join("\n").into());
        commands.push(import.unasked().repeated());
    }

    /// Edits, withdraws or returns the permission of any client.
    pub(super) fn change(&mut self, world: &mut World, seed: &mut Seed, commands: &mut Commands) {
        let client = draw_client(world, seed);
        if commands.has(&client) {
            return;
        }
        if let Some(withdrawal) = self.withdrawn.remove(&client) {
            return commands.push(give_back(&client, withdrawal));
        }
        let withdrawal = match seed.below(7) {
            0 => {
                world.counts.add("roles edited without a slip");
                let wider = format!("more/{}", seed.below(100));
                return commands.push(save_role(&client, &[&ALLOWED[..], &[&wider]].concat()));
            }
            // The ledger could not tell when its last block has ended.
            1 if client != DELAYER => Withdrawal::Block,
            2 => Withdrawal::Credential,
            _ => Withdrawal::Slip,
        };
        world.counts.add("withdrawn permissions");
        self.blocked.extend((withdrawal == Withdrawal::Block).then(|| client.clone()));
        commands.push(withdraw(&client, withdrawal));
        self.withdrawn.insert(client, withdrawal);
    }

    pub(super) fn give_all_back(&mut self, commands: &mut Commands) {
        let blocks = std::mem::take(&mut self.blocked).into_iter().map(|client| (client, Withdrawal::Block));
        for (client, withdrawal) in std::mem::take(&mut self.withdrawn).into_iter().chain(blocks) {
            commands.push(give_back(&client, withdrawal));
        }
    }
}

fn draw_client(world: &World, seed: &mut Seed) -> String {
    // A share keeps what its member loses, so members meet more rules.
    let weight = |name: &str, role: &Role| match role {
        Role::Consumer(consumer) if consumer.share.is_some() => 6,
        Role::Consumer(_) => usize::from(!name.starts_with(COLLECTOR)),
        _ => usize::from(name == DELAYER || name == OLD_DEVICE),
    };
    let names =
        world.clients.iter().flat_map(|one| std::iter::repeat_n(&one.name, weight(&one.name, &one.role)));
    let names: Vec<_> = names.collect();
    names[seed.below(names.len() as u64) as usize].clone()
}

/// A consumer that may not connect keeps its session, and all that it is owed. A delayed message is checked when it is due. Any other
/// message is owed once it is acknowledged, whatever its publisher may do.
fn withdraw(client: &str, withdrawal: Withdrawal) -> Command {
    let mut command = match withdrawal {
        Withdrawal::Slip => save_role(client, &["e/#"]),
        Withdrawal::Block => of_client(client, "PUT", "blocks/client_id", json!({})),
        Withdrawal::Credential => of_client(client, "PATCH", "client_ids", json!({ "disabled": true })),
    };
    if withdrawal == Withdrawal::Slip && client != OLD_DEVICE {
        command.harms = Some(client.to_owned());
    } else if client == DELAYER {
        // To shut a client out is the purpose of the command, so it is a yes.
        command.begins.push(Condition::Withdrawn(client.to_owned()));
    }
    command
}

fn give_back(client: &str, withdrawal: Withdrawal) -> Command {
    let mut command = match withdrawal {
        Withdrawal::Slip => save_role(client, &ALLOWED),
        Withdrawal::Block => return of_client(client, "DELETE", "blocks/client_id", Value::Null).unasked(),
        Withdrawal::Credential => of_client(client, "PATCH", "client_ids", json!({ "disabled": false })),
    };
    command.ends = [Condition::Withdrawn, Condition::Slipped].map(|of| of(client.to_owned())).into();
    command.unasked()
}

fn save_role(client: &str, filters: &[&str]) -> Command {
    let mut rules: Vec<Value> =
        filters.iter().map(|filter| json!({ "allow": "both", "topic": filter })).collect();
    rules.extend(forbidden_topic(client).map(|topic| json!({ "deny": "publish", "topic": topic })));
    let mount_point = Some(mount_point_of(client)).filter(|prefix| !prefix.is_empty());
    of_client(client, "PUT", "roles", json!({ "rules": rules, "mount_point": mount_point }))
}

/// A change of the resource of a client in a collection below `access/`.
fn of_client(client: &str, method: &'static str, collection: &str, body: Value) -> Command {
    let mut command = Command::change(method, format!("access/{collection}/{client}"), body);
    command.subject = client.to_owned();
    command
}
