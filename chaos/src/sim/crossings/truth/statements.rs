//! What the API states about a receiver that is away: how many messages wait, what giving them up would cost, and where one of them is.

use std::time::Duration;

use holdfast_chaos_checkers::history::{Message, SubscriberFacts};
use holdfast_chaos_net::seed::Seed;
use serde_json::Value;

use super::arrivals::Round;
use crate::sim::consumer::INTEGRATION;
use crate::sim::crossings::commands::{Command, encoded};
use crate::sim::crossings::questions::{get, respond};
use crate::sim::crossings::{giving_up, integration};
use crate::sim::world::World;

/// The topics that a trace may be about. No rule concerns them.
const TRACED: [&str; 4] = ["d/0", "d/1", "d/2", "d/3"];

pub(super) struct Statement {
    receiver: String,
    claim: Claim,
}

enum Claim {
    /// So many messages wait.
    Waiting(u64),
    /// To forget, reset or remove it gives up so many.
    Harm(u64),
    /// The sentence of the trace of a message.
    Trace(Message, String),
}

/// Asks for all that the API can state exactly. The receiver has been away `since`.
pub(super) fn ask(world: &mut World, receiver: &str, since: Duration, seed: &mut Seed) -> Vec<Statement> {
    let mut all = world.recorder.history.subscribers.iter();
    let facts =
        all.find(|facts| facts.group.as_ref().unwrap_or(&facts.name) == receiver).expect("it is one").clone();
    let waiting = ask_waiting(world, &facts).map(Claim::Waiting);
    let harm = ask_harm(world, &facts).map(Claim::Harm);
    let trace = ask_trace(world, &facts, since, seed);
    let claims = [waiting, harm, trace].into_iter().flatten();
    claims.map(|claim| Statement { receiver: receiver.to_owned(), claim }).collect()
}

fn ask_waiting(world: &mut World, facts: &SubscriberFacts) -> Option<u64> {
    if facts.name == INTEGRATION {
        let lag = get(world, &format!("{}/status", integration::PATH))?["lag"].take();
        return lag["messages"].as_u64().filter(|_| lag["messages_are_more"] == false);
    }
    let shown = match &facts.group {
        None => get(world, &format!("clients/{}/rates", facts.name))?,
        Some(share) => {
            let page = get(world, "shared_subscriptions")?;
            page["items"].as_array()?.iter().find(|item| item["share"] == **share)?.clone()
        }
    };
    let sent = shown["unacknowledged"].as_u64().unwrap_or(0);
    let is_exact = shown["waiting_is_more"] != true;
    is_exact.then_some(shown["waiting"].as_u64()? + sent)
}

fn ask_harm(world: &mut World, facts: &SubscriberFacts) -> Option<u64> {
    let command = match facts.group {
        _ if facts.name == INTEGRATION => {
            Command::change("DELETE", integration::PATH.to_owned(), Value::Null)
        }
        None => giving_up::forget(&facts.name),
        Some(_) => giving_up::reset(facts),
    };
    let harm = respond(world, &command.harm_request())?;
    let is_exact = harm["messages_are_more"] == false && harm["unknown"] == Value::Array(Vec::new());
    harm["messages"].as_u64().filter(|_| is_exact)
}

fn ask_trace(world: &mut World, facts: &SubscriberFacts, since: Duration, seed: &mut Seed) -> Option<Claim> {
    let name = TRACED[seed.below(TRACED.len() as u64) as usize];
    let history = &world.recorder.history;
    let topic = history.topics.iter().position(|topic| topic == name)? as u16;
    let message = Round::last_on(history, topic, since)?;
    let trace = get(world, &format!("clients/{}/trace?topic={}", encoded(&facts.name), encoded(name)))?;
    Some(Claim::Trace(message, trace["sentence"].as_str()?.to_owned()))
}

impl Statement {
    /// Its name in the sums.
    pub(super) fn kind(&self) -> &'static str {
        match self.claim {
            Claim::Waiting(_) => "counts of waiting messages that were judged",
            Claim::Harm(_) => "harms that were judged",
            Claim::Trace(..) => "traces that were judged",
        }
    }

    pub(super) fn judge(&self, round: &Round<'_>) -> Option<String> {
        match &self.claim {
            Claim::Waiting(count) => self.judge_count(round, "`waiting`", *count),
            Claim::Harm(count) => self.judge_count(round, "the harm", *count),
            Claim::Trace(message, sentence) => self.judge_trace(round, *message, sentence),
        }
    }

    fn judge_count(&self, round: &Round<'_>, what: &str, stated: u64) -> Option<String> {
        let backlog = || round.backlog_of(&self.receiver);
        let arrived = backlog().count();
        let messages = backlog().filter_map(|arrival| arrival.message);
        let retried = messages.filter(|message| round.is_retry(&self.receiver, *message)).count();
        let expired = round.expired_for(&self.receiver);
        let witness = format!(
            "{what} of {} was {stated}, and {arrived} arrived; {retried} of them are retries, and {expired} others expired",
            self.receiver
        );
        (stated != arrived as u64).then_some(witness)
    }

    fn judge_trace(&self, round: &Round<'_>, message: Message, sentence: &str) -> Option<String> {
        let has_arrived = round.backlog_of(&self.receiver).any(|arrival| arrival.message == Some(message));
        let is_said_to_wait =
            sentence.starts_with("The message waits") || sentence.starts_with("No member of");
        let is_true = has_arrived == is_said_to_wait && !sentence.contains("has received");
        let outcome = if has_arrived { "arrived" } else { "never arrived" };
        let described = round.history.describe(message);
        let witness = format!("{described} {outcome} at {}, after the trace \"{sentence}\"", self.receiver);
        (!is_true).then_some(witness)
    }
}
