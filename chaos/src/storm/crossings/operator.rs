//! An operator who changes roles, integrations, policies and rules under traffic and faults. Each action undoes itself.

use std::io;
use std::time::Duration;

use holdfast_chaos_net::seed::Seed;
use holdfast_node_base::strategy::SharedStrategy;
use serde_json::{Value, json};

use super::super::api;
use super::super::context::{StormContext, random_duration};
use super::parts::{self, GUARDED, HOOK, Part, QUEUE, RULED, SHARE};
use super::world::World;
use crate::wait::wait_until;

/// An action that ends an entitlement is left out if the earlier messages have not settled within this time.
const SETTLE_MAX: Duration = Duration::from_secs(2);

pub(super) struct Operator<'a> {
    pub(super) world: &'a World,
    pub(super) context: &'a StormContext<'a>,
    pub(super) seed: Seed,
}

impl Operator<'_> {
    /// Carries out a random action on a random part. Returns whether that part has any.
    pub(super) fn act(&mut self) -> io::Result<bool> {
        let Some(part) = self.pick(&self.world.parts).copied() else { return Ok(false) };
        match (part.name, self.seed.below(4)) {
            (GUARDED, _) => self.ending_entitlement(part, |operator| operator.withdraw_role(part))?,
            (QUEUE, 0) => self.set_policy(QUEUE)?,
            (QUEUE, 1) => self.retry(&format!("POST shared_dead_letters/{QUEUE}/retry")),
            (QUEUE, _) => self.withdraw_role(part)?,
            (SHARE, 0) if self.seed.below(2) == 0 => self.set_policy(SHARE)?,
            (SHARE, 0) => self.change(&format!("DELETE shared_policies/{SHARE}"), Value::Null)?,
            (SHARE, _) => self.withdraw_role(part)?,
            (RULED, 0) => self.change("DELETE access/topic_rules/ruled", Value::Null)?,
            (RULED, divisor) => {
                let require = format!("int(payload) % {} != 0", divisor + 4);
                let rule = json!({ "filter": "$cross/ruled/#", "require": require, "add": ["client_id"] });
                self.change("PUT access/topic_rules/ruled", rule)?;
            }
            (HOOK, 0) => self.retry(&format!("POST integrations/{HOOK}/dead_letters/retry")),
            _ => {
                let Some(name) = self.pick(part.integrations) else { return Ok(false) };
                self.change_integration(part, name)?;
            }
        }
        Ok(true)
    }

    /// Asks any node for more groups and other routing rules. Returns whether the reshape has begun.
    pub(super) fn reshape(&mut self) -> bool {
        let node = self.context.random_node(&mut self.seed);
        let Ok((200, text)) = api::send(self.context, node, "GET cluster", &Value::Null) else {
            return false;
        };
        let cluster: Value = serde_json::from_str(&text).unwrap_or_default();
        let count = |kind: &str| cluster[kind].as_array().map_or(0, Vec::len) as u64;
        let open = count("partitions") - cluster["sealed_partitions"].as_u64().unwrap_or(0);
        let shape = json!({
            "partitions": open + 1 + self.seed.below(2),
            "session_groups": count("session_groups") * (1 + self.seed.below(2)),
            "routing_rules": self.pick(&[&[][..], &["+"], &["+/+"]]),
        });
        self.context.note_reshape_request();
        matches!(api::send(self.context, node, "POST cluster/reshape", &shape), Ok((200, _)))
    }

    fn pick<'t, T>(&mut self, items: &'t [T]) -> Option<&'t T> {
        items.get(self.seed.below(items.len() as u64) as usize)
    }

    fn change(&self, request: &str, body: Value) -> io::Result<()> {
        api::change(self.context, request, &body).map(drop)
    }

    fn wait_a_while(&mut self) {
        self.context.sleep(random_duration(&mut self.seed, 50, 1_500));
    }

    fn change_integration(&mut self, part: &Part, name: &str) -> io::Result<()> {
        match self.seed.below(3) {
            0 => self.world.save_integration(self.context, name, self.seed.bits()),
            1 => {
                self.change(&format!("POST integrations/{name}/pause"), Value::Null)?;
                self.wait_a_while();
                self.change(&format!("POST integrations/{name}/resume"), Value::Null)
            }
            _ => self.ending_entitlement(part, |operator| {
                operator.change(&format!("DELETE integrations/{name}"), Value::Null)?;
                operator.wait_a_while();
                operator.world.save_integration(operator.context, name, 0)
            }),
        }
    }

    fn set_policy(&mut self, name: &str) -> io::Result<()> {
        let strategy = self.pick(&SharedStrategy::NAMES).copied();
        let policy = json!({ "attempts_max": 2 + self.seed.below(3), "strategy": strategy });
        self.change(&format!("PUT shared_policies/{name}"), policy)
    }

    /// Nothing is owed for a retry, so one that fails is not repeated.
    fn retry(&mut self, request: &str) {
        let node = self.context.random_node(&mut self.seed);
        api::send(self.context, node, request, &json!({ "from": "-20s" })).ok();
    }

    /// Takes the role from one consumer of a part, and returns it.
    fn withdraw_role(&mut self, part: &Part) -> io::Result<()> {
        let users: Vec<&str> = part.consumers.iter().filter_map(|consumer| consumer.user).collect();
        let user = *self.pick(&users).expect("the part has users");
        let request = format!("PATCH access/users/{user}");
        self.change(&request, json!({ "roles": [] }))?;
        self.wait_a_while();
        self.change(&request, json!({ "roles": [parts::role_of(user)] }))
    }

    /// Carries out an action after which the messages of its time are no longer owed.
    fn ending_entitlement(
        &mut self,
        part: &Part,
        action: impl FnOnce(&mut Self) -> io::Result<()>,
    ) -> io::Result<()> {
        if self.wait_until_settled(part) {
            action(self)?;
            self.world.books().accounts_of(part).for_each(|account| account.excuse_all());
        }
        Ok(())
    }

    /// Waits for the messages that were published so far, so that no later excuse covers their loss.
    fn wait_until_settled(&self, part: &Part) -> bool {
        let end = self.world.next_message();
        wait_until(SETTLE_MAX, || {
            self.world.books().accounts_of(part).all(|account| account.is_settled_below(end))
        })
    }
}
