//! `holdfast reshape`: says what will happen, begins the reshape, and waits until the cluster serves again.

use std::time::{Duration, Instant};

use clap::{ArgGroup, Args};
use holdfast_node_api::answer::{Cluster, NodeState, ReshapeAnswer, Shape};
use holdfast_node_api::format::{duration, printable};
use serde_json::{Value, json};
use ureq::http::Method;

use super::status::ready;
use crate::client::{ApiArgs, ApiClient, CallError};
use crate::harm::print_harm;
use crate::times;
use crate::warning::warn;

const ROUTE: &str = "/api/v1/cluster/reshape";
/// Time limit of a request. The node lists all shared subscriptions for it.
const REQUEST_MAX: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Time after a request without an answer in which the reshape may still begin.
const BEGIN_MAX: Duration = Duration::from_secs(15);

const QUESTION: &str = "Reshape the cluster?";

/// Time without an answer that is no news, because each node starts anew once.
const RESTART_MAX: Duration = Duration::from_secs(15);

/// Arguments of `holdfast reshape`.
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("shape").required(true).multiple(true)))]
pub struct ReshapeArgs {
    /// Number of partitions for new messages; it can only rise
    #[arg(long, value_name = "N", group = "shape")]
    partitions: Option<u32>,
    /// Number of session groups; a multiple of the present one
    #[arg(long, value_name = "N", group = "shape")]
    session_groups: Option<u32>,
    /// All routing rules; '' removes them
    #[arg(long, value_name = "RULE,...", value_delimiter = ',', group = "shape")]
    routing_rules: Option<Vec<String>>,
    /// Raise both numbers if they are too low for so many nodes
    #[arg(long, value_name = "N", group = "shape")]
    nodes_expected: Option<u32>,
    /// Check and say what would happen, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Maximum time to wait for completion
    #[arg(long, value_name = "TIME", value_parser = times::seconds, default_value = "30m")]
    wait: u64,
}

/// A reshape that is not complete. The command prints it and ends.
#[derive(Debug, thiserror::Error)]
pub enum ReshapeError {
    /// The request was refused, or the node does not answer.
    #[error(transparent)]
    Call(#[from] CallError),
    /// The checks have failed, for these reasons.
    #[error("the reshape cannot begin now. {0}")]
    Obstacles(String),
    /// It takes longer than the time limit. This is its last state.
    #[error(
        "the reshape is not complete yet, and continues in the background; see `holdfast status`. Last state: {0}"
    )]
    Late(String),
}

impl ReshapeArgs {
    /// Runs the command through the node of `api`, which `args` name. `report` gets the lines before the result.
    ///
    /// # Errors
    /// [`ReshapeError`] if it is refused or declined, or takes too long.
    pub fn run(
        &self,
        api: &ApiClient,
        args: &ApiArgs,
        report: &mut dyn FnMut(&str),
    ) -> Result<String, ReshapeError> {
        let mut plan: ReshapeAnswer =
            api.decode(&api.post_within(ROUTE, &self.body(true), REQUEST_MAX)?.to_string())?;
        if plan.from == plan.to {
            return Ok(format!("nothing to do: the cluster has {}", plan.from));
        }
        plan.warnings.iter().for_each(|warning| warn(warning));
        if !plan.obstacles.is_empty() {
            report(&description(&plan));
            return Err(ReshapeError::Obstacles(plan.obstacles.join(" ")));
        }
        if self.dry_run {
            return Ok(format!("{}\nNothing was changed.", description(&plan)));
        }
        report(&description(&plan));
        let harm = api.harm_of(&Method::POST, ROUTE, Some(&self.body(false)))?;
        if harm.needs_confirmation {
            print_harm(&harm);
            api.confirm(QUESTION)?;
        } else {
            api.ask_person(QUESTION)?;
        }
        let began = Instant::now();
        let doubt = match api.post_within(ROUTE, &self.body(false), REQUEST_MAX) {
            Ok(_) => None,
            Err(CallError::Refused { status, address, detail }) if !status.starts_with("503") => {
                return Err(CallError::Refused { status, address, detail }.into());
            }
            // The pause may have swallowed the answer.
            Err(error) => Some(error),
        };
        self.wait_for(&plan.to, args, doubt, report)?;
        plan.begun = true;
        api.set_result(json!(plan));
        Ok(format!(
            "the cluster serves again after {}, with {}",
            duration(began.elapsed().as_secs().max(1)),
            plan.to
        ))
    }

    fn body(&self, dry_run: bool) -> Value {
        let rules = self.routing_rules.as_ref().map(|rules| {
            rules.iter().map(|rule| rule.trim()).filter(|rule| !rule.is_empty()).collect::<Vec<_>>()
        });
        json!({
            "partitions": self.partitions,
            "session_groups": self.session_groups,
            "routing_rules": rules,
            "nodes_expected": self.nodes_expected,
            "dry_run": dry_run,
        })
    }

    /// `doubt` is the error of a request that may have had no effect.
    fn wait_for(
        &self,
        shape: &Shape,
        args: &ApiArgs,
        mut doubt: Option<CallError>,
        report: &mut dyn FnMut(&str),
    ) -> Result<(), ReshapeError> {
        let (began, mut state) = (Instant::now(), "the reshape has not begun".to_owned());
        let mut answered_at = began;
        while began.elapsed().as_secs() < self.wait {
            let found = serving_shape(args);
            if matches!(found, Ok(_) | Err(CallError::NotReady(_))) {
                answered_at = Instant::now();
            }
            match found {
                Ok(found) if found == *shape => return Ok(()),
                Ok(_) if began.elapsed() > BEGIN_MAX => doubt.take().map_or(Ok(()), Err)?,
                Err(CallError::NotReady(reason)) if reason.contains("reshaped") => {
                    let step = reason.split("; ").find(|part| part.contains("reshaped")).unwrap_or_default();
                    if step != state {
                        report(step);
                        step.clone_into(&mut state);
                    }
                }
                Err(error) if answered_at.elapsed() > RESTART_MAX && error.to_string() != state => {
                    state = error.to_string();
                    report(&format!("still waiting: {state}"));
                }
                Ok(_) | Err(_) => {}
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        Err(ReshapeError::Late(state))
    }
}

/// The shape with which a node serves. The client is new each time, because a node writes a new key when it starts.
fn serving_shape(args: &ApiArgs) -> Result<Shape, CallError> {
    let api = ApiClient::new(args)?;
    let readiness = ready(&api);
    let cluster: Cluster = match api.get("/api/v1/cluster") {
        Ok(cluster) => cluster,
        Err(error) => return Err(readiness.err().unwrap_or(error)),
    };
    let is_drained =
        cluster.nodes.iter().any(|node| node.id == cluster.node_id && node.state == NodeState::Draining);
    if cluster.reshape.is_some() {
        return Err(readiness.err().unwrap_or(CallError::NotReady(String::new())));
    }
    readiness.map(drop).or_else(|error| if is_drained { Ok(()) } else { Err(error) })?;
    Ok(Shape::of(&cluster))
}

fn description(plan: &ReshapeAnswer) -> String {
    let pause = format!("The cluster pauses for about {}.", duration(plan.pause_seconds));
    let lines = [format!("From: {}", plan.from), format!("To:   {}", plan.to), pause];
    lines.iter().chain(&plan.effects).map(|line| printable(line)).collect::<Vec<_>>().join("\n")
}
