//! What the operator does with the one integration, which sends `d/#` to the [target](crate::sim::webhook).

use holdfast_chaos_net::seed::Seed;
use serde_json::{Value, json};

use super::commands::{Command, Commands, Repeat};
use crate::sim::consumer::INTEGRATION;
use crate::sim::features::{Feature, Features, INTEGRATION_FILTER};
use crate::sim::ledger::Condition;
use crate::sim::webhook::HOST;
use crate::sim::world::World;

/// Its path in the API.
pub(super) const PATH: &str = "integrations/out";

pub(super) struct Integration {
    drops_letters: bool,
    /// Whether it is removed, paused, or has a condition that fails.
    is_impaired: bool,
}

impl Integration {
    pub(super) fn new(features: &Features) -> Self {
        Self { drops_letters: features.has(Feature::IntegrationDrops), is_impaired: false }
    }

    /// Makes it as it was at first.
    pub(super) fn repair(&mut self, seed: &mut Seed, commands: &mut Commands) {
        let mut save = self.save(seed, Value::Null).unasked();
        save.ends = [Condition::Withdrawn, Condition::Slipped, Condition::Asked]
            .map(|of| of(INTEGRATION.to_owned()))
            .into();
        commands.push(save);
        commands.push(action("resume", json!({})).unasked().repeated());
        self.is_impaired = false;
    }

    pub(super) fn change(&mut self, world: &mut World, seed: &mut Seed, commands: &mut Commands) {
        if commands.has(PATH) {
            return;
        }
        world.counts.add("commands for the integration");
        if self.is_impaired && seed.below(3) > 0 {
            return self.repair(seed, commands);
        }
        self.is_impaired = true;
        let mut command = match seed.below(8) {
            0 | 1 => action("pause", json!({})),
            2 => action("dead_letters/retry", json!({})),
            3 => action("dead_letters/discard", json!({})),
            4 => return commands.push(giving_up(action("seek", json!({ "to": "now" })))),
            5 => return commands.push(giving_up(Command::change("DELETE", PATH.to_owned(), Value::Null))),
            // The payloads are no JSON, so the condition fails on each.
            _ => self.save(seed, json!("payload.celsius > 20")),
        };
        if command.repeat == Repeat::WithVersion && self.drops_letters {
            command.harms = Some(INTEGRATION.to_owned());
        }
        commands.push(command);
    }

    fn save(&self, seed: &mut Seed, when: Value) -> Command {
        let mut settings = json!({
            "kind": "http",
            "url": format!("http://{HOST}/"),
            "topics": [INTEGRATION_FILTER],
            "format": "raw",
            "qos0": "skip",
            "timeout": "2s",
            "concurrency": 1 + seed.below(8),
            "retry": { "delay": "50ms", "delay_max": "500ms" },
            "dead_letter": if self.drops_letters { "drop" } else { "publish" },
        });
        if self.drops_letters {
            // Otherwise a target that fails for long would be a reason to drop.
            settings["attempts_max"] = 1_000.into();
        }
        if !when.is_null() {
            settings["when"] = when;
        }
        Command::change("PUT", PATH.to_owned(), settings)
    }
}

pub(super) fn action(name: &str, body: Value) -> Command {
    let mut command = Command::action("POST", format!("{PATH}/{name}"), body);
    command.subject = PATH.to_owned();
    command
}

/// The same as a command whose purpose is to give up the backlog.
fn giving_up(mut command: Command) -> Command {
    command.begins.push(Condition::Withdrawn(INTEGRATION.to_owned()));
    command
}
