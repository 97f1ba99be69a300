//! Flipped bits on the disk of one node, in entries of its logs, which are found when they are read again.
//!
//! It is always the same disk, because an entry that is damaged on all disks is lost. The random numbers have a stream
//! of their own, so that they do not change the rest of the storm.

use std::collections::BTreeMap;

use holdfast_chaos_checkers::history::EventKind;
use holdfast_chaos_net::seed::Seed;
use holdfast_log::Store;
use holdfast_log::store::{Range, Space};

use super::Sim;
use super::disk::SimDisk;
use super::world::World;

/// Flipped bits in a storm, at most.
const FLIPS_MAX: u64 = 6;
/// Only the last entries of a log are damaged: this many.
const ENTRIES_FROM_END: u64 = 40;

/// State of the damage in one storm.
pub(super) struct Rot {
    seed: Seed,
    host: usize,
    times: u64,
}

impl Rot {
    /// Half of all storms over several nodes have damage.
    pub(super) fn draw(sim: &Sim) -> Rot {
        let (mut seed, nodes) = (Seed::new(sim.seed ^ 0x0072_6f74), sim.nodes);
        let host = seed.below(u64::from(nodes)) as usize;
        let some = nodes > 1 && seed.below(2) == 0;
        let times = if some { 1 + seed.below(FLIPS_MAX) } else { 0 };
        Rot { seed, host, times }
    }

    /// Index of the node whose disk is damaged.
    pub(super) fn host(&self) -> usize {
        self.host
    }

    /// Damages an entry at random. Called once in each of the `steps` of a storm.
    pub(super) fn inject(&mut self, world: &mut World, steps: u32) {
        if self.times == 0 || self.seed.below(u64::from(steps)) >= self.times {
            return;
        }
        let disk = &world.hosts[self.host].environment.disk;
        let Some((group, index)) = rot_entry(disk, &mut self.seed) else { return };
        let what = format!("entry {index} of group {group} rots on the disk of node {}", self.host + 1);
        world.counts.add("flipped bits on disks");
        world.recorder.record(EventKind::Struck(what));
    }
}

/// Damages one of the last entries of any group. Returns group and index.
fn rot_entry(disk: &SimDisk, seed: &mut Seed) -> Option<(u32, u64)> {
    let mut groups: BTreeMap<[u8; 5], Vec<Vec<u8>>> = BTreeMap::new();
    let range = Range { space: Space::Entry, from: &[], to: &[0xff] };
    disk.scan(range, &mut |key, _| {
        if let Some(group) = key.first_chunk() {
            groups.entry(*group).or_default().push(key.to_vec());
        }
        true
    })
    .ok()?;
    let keys = groups.values().nth(seed.below(groups.len() as u64) as usize)?;
    let back = 1 + seed.below(ENTRIES_FROM_END.min(keys.len() as u64)) as usize;
    let key = &keys[keys.len() - back];
    let (group, index) = (key.get(1..5)?.try_into().ok()?, key.get(5..13)?.try_into().ok()?);
    disk.rot(Space::Entry, key).then(|| (u32::from_be_bytes(group), u64::from_be_bytes(index)))
}
