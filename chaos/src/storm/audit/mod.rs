//! The audit of a storm over nodes of its own. During the faults a patient client of each node publishes, and its waits are those
//! that the health has to report. Afterwards the audit crosses the thresholds of the nodes, and asks the readers.

mod thresholds;
mod site;

use std::thread::{self, Scope};
use std::time::Duration;

pub(super) use self::thresholds::{Past, variables};

use holdfast_chaos_net::seed::Seed;

use self::site::StormSite;
use super::context::StormContext;
use super::health::HealthWatch;
use super::side_client::is_running;
use crate::audit::{Auditor, Questions, Site};
use crate::workload::recorder::Signals;

/// Time between two messages of a patient client.
const PUBLISH_INTERVAL: Duration = Duration::from_millis(250);

/// Creates the absent session.
///
/// # Errors
/// As [`Auditor::begin`].
pub(super) fn begin(context: &StormContext<'_>) -> Result<Auditor, String> {
    Auditor::begin(&mut StormSite::new(context, Seed::new(0)))
}

/// Starts the patient clients. They end with the other clients of the storm.
pub(super) fn start<'scope>(
    scope: &'scope Scope<'scope, '_>,
    context: &'scope StormContext<'_>,
    auditor: &'scope Auditor,
    health: &'scope HealthWatch<'_>,
) {
    for node in 0..context.cluster.nodes().len() {
        scope.spawn(move || publish_patiently(context, auditor, health, node));
    }
}

/// The other clients give up after seconds. This one stays with its node, which therefore sees it wait.
fn publish_patiently(context: &StormContext<'_>, auditor: &Auditor, health: &HealthWatch<'_>, node: usize) {
    let name = format!("audit-patient-{}", node + 1);
    let mut site = StormSite::of_node(context, node);
    let mut connection = None;
    let mut waits_since = None;
    while is_running(context) {
        let has_work = Signals::on(&context.signals.publish) && context.addresses.has(node as u16);
        let mut is_served = false;
        if has_work {
            waits_since.get_or_insert(context.now());
            match &mut connection {
                None => connection = site.connect(&name, false).ok(),
                Some(open) => {
                    if auditor.publish(&mut site, open, 1, None, 0).is_err() {
                        connection = None;
                    }
                }
            }
            is_served = connection.is_some();
        }
        if let Some(since) = waits_since.take_if(|_| is_served || !has_work) {
            health.add_wait(&name, Some(node), since);
        }
        thread::sleep(PUBLISH_INTERVAL);
    }
    if let Some(since) = waits_since {
        health.add_wait(&name, Some(node), since);
    }
}

/// Crosses the thresholds, and asks the readers. Returns a line for each check, up to the first violation: each further one would
/// take its whole time limit. `other_filter` is as in [`Questions`].
pub(super) fn finish(
    context: &StormContext<'_>,
    auditor: &Auditor,
    past: Past,
    other_filter: Option<&str>,
    seed: Seed,
) -> Vec<Result<String, String>> {
    let mut site = StormSite::new(context, seed);
    let crossed = thresholds::cross(&mut site, auditor, past);
    let mut lines = Vec::new();
    let answers = Questions { auditor, site: &mut site, other_filter }.ask();
    for (name, line) in [("thresholds", crossed)].into_iter().chain(answers) {
        let named = |text| format!("{name}: {text}");
        lines.push(line.map(named).map_err(named));
        if lines.iter().any(Result::is_err) {
            break;
        }
    }
    lines
}
