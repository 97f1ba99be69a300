//! Gives the nodes tiny thresholds, and publishes until their files and logs show that they have crossed each.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use holdfast_chaos_net::seed::Seed;

use super::site::StormSite;
use crate::audit::{Auditor, Site};
use crate::cluster::{INDEXED, Node};
use crate::wait::wait_until;

/// Added to the seed, to get another random stream.
const STREAM: u64 = 0x7469_6e79;
/// Words of the line that a node logs when it takes tiny sizes.
const TAKES_TINY_SIZES: &str = "thresholds are tiny";
/// Nodes that have to cross their thresholds, if there are as many. A routing rule may send all messages to one partition.
const REPLICAS: usize = 3;
/// Time in which the nodes have to cross their thresholds.
const CROSS_MAX: Duration = Duration::from_secs(60);
/// Messages between two looks at the files, and the bytes that make each of them a blob.
const LARGE_MESSAGES: u64 = 8;
const LARGE_BYTES: usize = 16_384;
/// The topic of those messages. No search or replay asks for it.
const LARGE_TOPIC: &str = "$audit/large";
/// Offsets of the largest tiny segment, and small messages between two looks at the partitions.
const SMALL_MESSAGES: u64 = 64;
/// Offsets of a segment in a node without tiny sizes.
const USUAL_SEGMENT: u64 = 65_536;
/// Such a node is given this long to index it. An earlier release does not log that.
const USUAL_INDEXING_MAX: Duration = Duration::from_secs(30);
/// The index is complete when no segment was added for this long.
const INDEX_QUIET: Duration = Duration::from_millis(600);

/// What has happened to a cluster before its audit.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::storm) enum Past {
    /// The faults of the standard scenario.
    Faults,
    /// Also reshapes and full disks.
    Crossings,
    /// It is restored from a backup.
    Restore,
}

/// The variables of all nodes.
pub(in crate::storm) fn variables(seed: u64) -> [(String, String); 2] {
    let log_filter = std::env::var("HOLDFAST_LOG").unwrap_or_else(|_| "info".to_owned());
    let variables = [
        ("HOLDFAST_TINY_SIZES", Seed::new(seed ^ STREAM).bits().to_string()),
        ("HOLDFAST_LOG", log_filter + ",holdfast_node_reader::index=debug"),
    ];
    variables.map(|(name, value)| (name.to_owned(), value))
}

/// Publishes until [`REPLICAS`] members have crossed each threshold anew. Returns that in words.
///
/// # Errors
/// Description of the threshold that a node does not cross. The caller reports it.
pub(super) fn cross(site: &mut StormSite<'_>, auditor: &Auditor, past: Past) -> Result<String, String> {
    let context = site.context;
    let members: Vec<&Node> = context.cluster.members().into_iter().map(|node| context.node(node)).collect();
    let mut index = IndexWatch::new(&members)?;
    if !members.iter().all(|node| node.log().contains(TAKES_TINY_SIZES)) {
        auditor.fill(site, SMALL_MESSAGES, None, 0)?;
        if past != Past::Restore {
            return Ok("not crossed, because only a debug build takes tiny sizes".to_owned());
        }
        auditor.fill(site, USUAL_SEGMENT, Some(LARGE_TOPIC), 0)?;
        wait_until(USUAL_INDEXING_MAX, || index.look().is_none());
        return Ok(format!("with the usual sizes, {} new segments of the index", index.new_segments));
    }
    let deadline = Instant::now() + CROSS_MAX;
    let mut stores: Vec<StoreWatch> = members.iter().map(|node| StoreWatch::new(node)).collect();
    while let Some(missing) = too_many(stores.iter_mut().map(StoreWatch::look).collect()) {
        if Instant::now() > deadline {
            return Err(missing);
        }
        auditor.fill(site, LARGE_MESSAGES, Some(LARGE_TOPIC), LARGE_BYTES)?;
    }
    // Where disks are small, retention may delete a message of any age.
    site.small_since = (past == Past::Faults).then(|| site.now());
    // A node indexes the partitions in turns, so many segments in one of them would take long.
    let before = partition_ends(&members)?;
    let has_segment =
        |ends: Vec<u64>| ends.iter().zip(&before).any(|(end, old)| *end >= old + SMALL_MESSAGES);
    loop {
        auditor.fill(site, SMALL_MESSAGES, None, 0)?;
        if has_segment(partition_ends(&members)?) || Instant::now() > deadline {
            break;
        }
    }
    while let Some(missing) = index.look_when_quiet() {
        if Instant::now() > deadline {
            return Err(missing);
        }
        auditor.fill(site, SMALL_MESSAGES, None, 0)?;
    }
    let written: usize = stores.iter().map(|store| store.new_files.len()).sum();
    let segments = index.new_segments;
    let nodes = members.len().min(REPLICAS);
    Ok(format!(
        "crossed on at least {nodes} of {} nodes: flushes of log and state, a blob file, a compaction and a segment of the index \
         ({written} files, {segments} segments)",
        members.len()
    ))
}

/// Takes for each member what it has not crossed yet. Returns one of these if too few members have crossed everything.
fn too_many(missing: Vec<Option<String>>) -> Option<String> {
    let spare = missing.len().saturating_sub(REPLICAS);
    missing.into_iter().flatten().nth(spare)
}

/// The next offset of each partition.
fn partition_ends(members: &[&Node]) -> Result<Vec<u64>, String> {
    let mut view = None;
    wait_until(CROSS_MAX, || {
        view = members.iter().find_map(|node| node.view().ok());
        view.is_some()
    });
    let partitions = view.ok_or("no node returns the state of the cluster")?.partitions;
    Ok(partitions.iter().map(|partition| partition.next_offset).collect())
}

/// Looks for segments of the index that were not full at its creation.
struct IndexWatch<'a> {
    members: &'a [&'a Node],
    /// The next offset of each partition at that time.
    ends: Vec<u64>,
    /// Such segments of all members, at the last look.
    new_segments: usize,
    /// All segments that they have indexed.
    segments: usize,
}

impl<'a> IndexWatch<'a> {
    fn new(members: &'a [&'a Node]) -> Result<Self, String> {
        Ok(Self { members, ends: partition_ends(members)?, new_segments: 0, segments: 0 })
    }

    /// Reads the logs of the nodes. Describes one that has no new segment, if too many have none.
    fn look(&mut self) -> Option<String> {
        let mut missing = Vec::new();
        (self.new_segments, self.segments) = (0, 0);
        for node in self.members {
            let log = node.log();
            let segments: Vec<(usize, u64)> = log.lines().filter_map(indexed_segment).collect();
            let is_new =
                |(partition, end): &&(usize, u64)| self.ends.get(*partition).is_some_and(|old| end > old);
            let new = segments.iter().filter(is_new).count();
            missing.push(
                (new == 0).then(|| format!("node {} has indexed no new segment", node.id().unwrap_or(0))),
            );
            self.new_segments += new;
            self.segments += segments.len();
        }
        too_many(missing)
    }

    /// The same, when the nodes have indexed all that is full.
    fn look_when_quiet(&mut self) -> Option<String> {
        loop {
            let before = self.segments;
            std::thread::sleep(INDEX_QUIET);
            let missing = self.look();
            if self.segments == before {
                return missing;
            }
        }
    }
}

/// Partition and end of the segment that a line of a log names.
fn indexed_segment(line: &str) -> Option<(usize, u64)> {
    let (_, rest) = line.split_once(INDEXED)?;
    let mut numbers = rest.split(|c: char| !c.is_ascii_digit()).filter(|digits| !digits.is_empty());
    Some((numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?))
}

/// Looks for files of RocksDB that a node has written since its creation.
struct StoreWatch<'a> {
    node: &'a Node,
    old_files: BTreeSet<String>,
    new_files: BTreeSet<String>,
}

impl<'a> StoreWatch<'a> {
    fn new(node: &'a Node) -> Self {
        Self { node, old_files: store_files(node), new_files: BTreeSet::new() }
    }

    /// Describes a threshold that the node has not crossed yet.
    fn look(&mut self) -> Option<String> {
        let files = store_files(self.node);
        self.new_files.extend(files.difference(&self.old_files).cloned());
        let is = |name: &&String, folder, extension| name.starts_with(folder) && name.ends_with(extension);
        let has_new = |folder, extension| self.new_files.iter().any(|name| is(&name, folder, extension));
        let steps = [
            (has_new("log", ".sst"), "flushed no memtable of its log"),
            (has_new("log", ".blob"), "written no blob file"),
            (has_new("state", ".sst"), "not flushed its state"),
            (
                self.new_files.difference(&files).any(|name| is(&name, "log", ".sst")),
                "compacted no new table",
            ),
        ];
        let (_, missing) = steps.into_iter().find(|(is_done, _)| !is_done)?;
        Some(format!("node {} has {missing}", self.node.id().unwrap_or(0)))
    }
}

/// The tables and blob files of a node, each as its folder and name.
fn store_files(node: &Node) -> BTreeSet<String> {
    let data = node.data_directories().pop().unwrap_or_default();
    let names = ["log", "state"].into_iter().flat_map(|folder| {
        let files = fs::read_dir(data.join(folder)).into_iter().flatten().flatten();
        files.map(move |file| Path::new(folder).join(file.file_name()).display().to_string())
    });
    names.filter(|name| name.ends_with(".sst") || name.ends_with(".blob")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn as_many_nodes_as_a_group_has_replicas_have_to_cross() {
        let is_enough = |nodes: usize, lagging: usize| {
            too_many((0..nodes).map(|node| (node < lagging).then(String::new)).collect()).is_none()
        };
        assert!(is_enough(1, 0) && is_enough(3, 0) && is_enough(5, 2));
        assert!(!is_enough(1, 1) && !is_enough(3, 1) && !is_enough(5, 3));
    }

    #[test]
    fn a_line_of_the_log_names_partition_and_end_of_a_segment() {
        let line = "2027-01-04T08:00:00Z DEBUG indexed a segment of partition 12 below offset 4294967360";
        assert_eq!([line, "ready"].map(indexed_segment), [Some((12, 4_294_967_360)), None]);
    }
}
