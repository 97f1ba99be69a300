//! The audit of a simulation, after its clients have finished.
//!
//! ```text
//! a session leaves -> (messages -> a reshape or a restore) up to twice -> messages, until the index has them -> questions
//! ```
//! It draws no number before its start, and its events do not enter the history. So it changes no storm.

mod changes;
mod site;

use holdfast_chaos_checkers::check::Violation;
use holdfast_chaos_net::seed::Seed;
use holdfast_log::Offset;
use holdfast_node_base::fault::Fault;

use self::site::SimSite;
use super::Sim;
use super::features::Features;
use super::scenario::Scenario;
use super::world::World;
use crate::audit::{Auditor, Questions, Site};
use crate::rows;

/// Added to the seed, to get another random stream.
const STREAM: u64 = 0x6175_6469;
/// Messages before each change, and between two looks at the index.
const BATCH: u64 = 30;
/// Messages after which the index has to have a new segment.
const FILL_MAX: u64 = 3_000;
/// Turns of a log reader for one partition, at most. A damaged entry may keep it from its index.
const TURNS_MAX: u32 = 2_000;
/// The planted faults that the audit has to find. With another one it would only cost time.
const FAULTS: [Fault; 4] =
    [Fault::AckBeforeSync, Fault::ForgetTokens, Fault::ForgetCursor, Fault::StartNotAdded];

/// What an audit has found.
#[derive(Default)]
pub(super) struct Audit {
    /// What it has done, in words.
    pub(super) steps: Vec<&'static str>,
    pub(super) violations: Vec<Violation>,
}

/// Whether a simulation ends with an audit.
pub(super) fn is_due(sim: &Sim) -> bool {
    let admits_auditor = match sim.scenario {
        // Its clients have no credentials.
        Scenario::Crossings => !Features::draw(sim).controls_access(),
        // The messages of the flood would take most of its time.
        Scenario::ThinLink => false,
        _ => true,
    };
    admits_auditor && sim.fault.is_none_or(|fault| FAULTS.contains(&fault))
}

/// Runs the audit. A node that fails meanwhile is among the failures of the world.
pub(super) fn run(world: &mut World, sim: &Sim) -> Audit {
    let events = world.recorder.history.events.len();
    let counts = world.counts.clone();
    for client in 0..world.clients.len() {
        world.clients[client].retired = true;
        world.disconnect(client, true, true);
    }
    let mut audit = Audit::default();
    let mut site = SimSite::new(world, Seed::new(sim.seed ^ STREAM));
    if let Err(why) = audit.run(&mut site, sim) {
        world.failures.push(format!("audit: {why}"));
    }
    world.recorder.history.events.truncate(events);
    world.counts = counts;
    audit
}

impl Audit {
    fn run(&mut self, site: &mut SimSite<'_>, sim: &Sim) -> Result<(), String> {
        let auditor = Auditor::begin(site)?;
        // In the other scenario, rules and delays decide what is stored.
        let other_filter = (sim.scenario != Scenario::Crossings).then_some("plain/+/1");
        if other_filter.is_some() {
            auditor.record().add_history(&site.world.recorder.history);
        }
        for _ in 0..[0, 0, 0, 0, 0, 1, 1, 2][site.seed.below(8) as usize] {
            auditor.fill(site, BATCH, None, 0)?;
            if sim.nodes == 1 && site.seed.below(2) == 0 {
                changes::restore(site.world)?;
                self.steps.push("restored");
            } else {
                changes::reshape(site)?;
                self.steps.push("reshaped");
            }
        }
        site.changed_at = site.now();
        let ends = site.ends();
        auditor.fill(site, BATCH, None, 0)?;
        if site.world.hosts[0].config.read_thresholds.is_some() {
            cross_segment(&auditor, site, &ends)?;
            self.steps.push("crossed a new segment of the index");
        }
        site.wait_for_replicas()?;
        for (promise, result) in (Questions { auditor: &auditor, site, other_filter }).ask() {
            self.violations.extend(result.err().map(|witness| Violation { promise, witness }));
        }
        self.steps.push("audited");
        Ok(())
    }
}

/// Publishes until a node has indexed a segment that was not full at these `ends` of the partitions.
fn cross_segment(auditor: &Auditor, site: &mut SimSite<'_>, ends: &[u64]) -> Result<(), String> {
    for _ in 0..FILL_MAX / BATCH {
        auditor.fill(site, BATCH, None, 0)?;
        site.wait_for_replicas()?;
        let mut is_crossed = false;
        for host in 0..site.world.hosts.len() {
            is_crossed |= index_all(site.world, host, ends);
        }
        if is_crossed {
            return Ok(());
        }
    }
    Err(format!("{FILL_MAX} messages have filled no segment of the index"))
}

/// Gives a log reader idle turns until it has indexed all full segments. Returns whether one of them was not full at `ends`.
fn index_all(world: &mut World, host: usize, ends: &[u64]) -> bool {
    let Some(thresholds) = world.hosts[host].config.read_thresholds else { return false };
    let Some(node) = &world.hosts[host].node else { return false };
    let reader = node.reader.clone();
    let mut is_crossed = false;
    for partition in node.route.all_partitions() {
        let Some((_, next)) = reader.bounds(partition.group()) else { continue };
        let Some(last) = thresholds.segment_of(next.get()).checked_sub(1) else { continue };
        // A segment gets no index if it is deleted, or lies in the gap of a restore.
        let last_offset = Offset::new(thresholds.segment_start(last + 1) - 1);
        if reader.read(partition.group(), last_offset, 1).is_err() {
            continue;
        }
        let is_indexed = || rows::has_index(&reader, thresholds.segment_bits, partition.get(), last);
        for _ in (0..TURNS_MAX).take_while(|_| !is_indexed()) {
            world.run_catchup(host);
        }
        is_crossed |= is_indexed() && last >= thresholds.segment_of(ends[partition.index()]);
    }
    is_crossed
}
