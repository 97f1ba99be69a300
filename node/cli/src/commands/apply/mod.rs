//! `holdfast apply`: makes the stored resources match a file.

mod plan;
mod input;
mod origin;

use std::collections::BTreeSet;
use std::path::PathBuf;

use clap::Args;
use holdfast_node_api::format::{counted, printable};
use holdfast_node_api::harm::Harm;
use holdfast_node_api::resources::{
    ApplyAction, ApplyRequest, ApplyResult, Document, Resource, ResourceKind,
};
use serde_json::{Value, json};

use super::access::pending;
use crate::client::{ApiClient, CallError};
use crate::harm::print_harm;
use crate::warning::warn;
use input::Input;
use plan::{Plan, Step, batches, send};

/// Mistakes that are printed.
const MISTAKES_MAX: usize = 50;

/// Arguments of `holdfast apply`.
#[derive(Debug, Args)]
pub struct ApplyArgs {
    /// A TOML or JSON file as `holdfast export` prints it, a directory of such files, or - for standard input
    #[arg(value_name = "FILE")]
    input: PathBuf,
    /// Print the difference and change nothing; the exit code is 3 if there is one
    #[arg(long)]
    dry_run: bool,
    /// Also remove what the input lacks, of the kinds that it names
    #[arg(long)]
    prune: bool,
    /// Refuse a plan that does harm, or whose harm is not known, and change nothing; also with --yes
    #[arg(long)]
    safe: bool,
}

/// An apply that is not complete. The command prints it and ends.
#[derive(Debug, thiserror::Error)]
pub enum ApplyError {
    /// The node refused a check, or does not answer. Nothing was changed.
    #[error(transparent)]
    Call(#[from] CallError),
    /// The input has these mistakes, or its plan is refused.
    #[error("nothing was changed:\n{0}")]
    Refused(String),
    /// A part of the changes is made.
    #[error("stopped after {done} of {total} changes; run the command again for the rest. {cause}")]
    Interrupted {
        /// The changes that were printed.
        done: usize,
        /// All that were planned.
        total: usize,
        /// Why it has stopped.
        cause: String,
    },
}

/// The end of a successful command.
#[derive(Debug)]
pub struct Applied {
    /// The last line.
    pub summary: String,
    /// Whether a dry run has found a difference.
    pub differs: bool,
}

impl ApplyArgs {
    /// Runs the command. `report` gets each change as text and as JSON as soon as it is made, so the output of an interrupted command is true.
    ///
    /// # Errors
    /// [`ApplyError`]. The caller prints it and ends.
    pub fn run(&self, api: &ApiClient, report: &mut dyn FnMut(&str, &Value)) -> Result<Applied, ApplyError> {
        let mut input = Input::read(&self.input);
        let is_empty = input.kinds.is_empty() || self.prune && input.resources.is_empty();
        if is_empty && input.mistakes.is_empty() {
            input.mistakes.push(format!("{} has no resources", self.input.display()));
        }
        refuse(&input.mistakes)?;
        let plan = Plan::new(api, &input, self.prune)?;
        refuse(&plan.mistakes)?;
        input.warnings.iter().chain(&plan.kept).chain(&plan.warnings(api)).for_each(|line| warn(line));
        let harm = plan.harm(api);
        let count = plan.steps.len();
        let mut done = counted(count as u64, "change");
        let mut result = json!({ "changes": count, "unchanged": plan.unchanged, "dry_run": self.dry_run });
        if self.dry_run {
            plan.steps.iter().for_each(|step| print_change(step.resource.kind, &step.result, false, report));
            print_harm(&harm);
            self.check_safe(&harm)?;
            done.push_str(" to make");
        } else {
            print_harm(&harm);
            self.check_safe(&harm)?;
            confirm(api, &harm, &plan.steps)?;
            let mut unconfirmed = make_changes(api, plan.steps, report)?;
            // An earlier run may have made the changes that this one finds done.
            if plan.unchanged > 0 || self.prune {
                unconfirmed.extend(unconfirmed_nodes(api));
            }
            if !unconfirmed.is_empty() {
                result["pending"] = json!(unconfirmed);
            }
            done = pending(api, &result, &format!("{done} made"));
        }
        api.set_result(result);
        Ok(Applied {
            summary: format!("{} unchanged, {done}", plan.unchanged),
            differs: self.dry_run && count > 0,
        })
    }

    fn check_safe(&self, harm: &Harm) -> Result<(), ApplyError> {
        if !self.safe || harm.is_none() {
            return Ok(());
        }
        let reason = if harm.effects.is_empty() { "its harm is not known" } else { "it does harm" };
        Err(ApplyError::Refused(format!("--safe refuses this plan, because {reason}")))
    }
}

fn confirm(api: &ApiClient, harm: &Harm, steps: &[Step]) -> Result<(), CallError> {
    let question = format!("Make {}?", counted(steps.len() as u64, "change"));
    // A node of 0.7.0 does not ask for the yes that the removal of an integration or a view needs.
    let removes_reader =
        steps.iter().any(|step| step.resource.document.is_none() && step.resource.kind.has_backlog());
    if removes_reader { api.confirm(&question) } else { api.confirm_harm(harm, &question) }
}

fn refuse(mistakes: &[String]) -> Result<(), ApplyError> {
    let mut lines: Vec<_> = mistakes.iter().take(MISTAKES_MAX).map(|line| printable(line)).collect();
    lines.extend(
        (mistakes.len() > MISTAKES_MAX).then(|| format!("and {} more", mistakes.len() - MISTAKES_MAX)),
    );
    if lines.is_empty() { Ok(()) } else { Err(ApplyError::Refused(lines.join("\n"))) }
}

/// Returns the nodes that have not confirmed all that is stored. The changes are made, so a failure is only a warning.
fn unconfirmed_nodes(api: &ApiClient) -> Vec<u64> {
    let request = ApplyRequest { resources: Vec::new(), dry_run: false, planned_roles: Document::new() };
    send(api, &request).map(|answer| answer.pending).unwrap_or_else(|error| {
        warn(&format!("cannot tell whether all nodes use the stored resources: {error}"));
        Vec::new()
    })
}

/// Returns the nodes that have not confirmed a change.
fn make_changes(
    api: &ApiClient,
    steps: Vec<Step>,
    report: &mut dyn FnMut(&str, &Value),
) -> Result<BTreeSet<u64>, ApplyError> {
    let resources: Vec<Resource> = steps.into_iter().map(|step| step.resource).collect();
    let total = resources.len();
    let mut done = 0;
    let mut unconfirmed = BTreeSet::new();
    for batch in batches(&resources) {
        let kind = batch[0].kind;
        let request =
            ApplyRequest { resources: batch.to_vec(), dry_run: false, planned_roles: Document::new() };
        let answer = send(api, &request).map_err(|error| {
            let is_refused = matches!(&error, CallError::Refused { status, .. } if status.starts_with('4'));
            let fate = if is_refused { "were refused" } else { "may have been made or not" };
            ApplyError::Interrupted {
                done,
                total,
                cause: format!("The next changes, of {}, {fate}: {error}", kind.table()),
            }
        })?;
        for result in answer.results.iter().filter(|result| result.action != ApplyAction::None) {
            print_change(kind, result, true, report);
            done += 1;
        }
        if let Some((name, error)) =
            answer.results.iter().find_map(|result| Some((&result.name, result.error.as_ref()?)))
        {
            return Err(ApplyError::Interrupted {
                done,
                total,
                cause: printable(&format!("The {}: {error}", kind.label(name))),
            });
        }
        unconfirmed.extend(answer.pending);
    }
    Ok(unconfirmed)
}

fn print_change(
    kind: ResourceKind,
    result: &ApplyResult,
    is_made: bool,
    report: &mut dyn FnMut(&str, &Value),
) {
    let verb = match result.action {
        ApplyAction::Create => "create",
        ApplyAction::Remove => "remove",
        ApplyAction::Update | ApplyAction::None => "update",
    };
    let mut lines = vec![format!("{verb}{} {}", if is_made { "d" } else { "" }, kind.label(&result.name))];
    for difference in &result.differences {
        let values = [('-', &difference.before), ('+', &difference.after)];
        lines.extend(values.into_iter().filter_map(|(sign, value)| {
            Some(format!("  {sign} {} = {}", difference.field, value.as_ref()?))
        }));
    }
    let text = lines.iter().map(|line| printable(line)).collect::<Vec<_>>().join("\n");
    report(
        &text,
        &json!({ "kind": kind, "name": result.name, "action": result.action, "differences": result.differences }),
    );
}
