//! Recovery after the permanent loss of a majority: reports what data the directory of a stopped node has, and lets the
//! cluster continue. Either all remaining nodes recover the affected groups in place, or one node continues alone: with its
//! own directory, or with a new one into which the best replicas of several are merged.
//!
//! Only an operator starts this, who confirms that the other nodes are lost. The cluster gets a new id, so nodes of the
//! old cluster cannot connect to it.

mod damaged_wal;
mod restore;
mod in_place;
mod plan;
mod list;
mod dates;
mod member_names;

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use holdfast_cluster::founding::DirectoryState;
use holdfast_cluster::rollback::refusal;
use holdfast_cluster::shape::ClusterShape;
use holdfast_cluster::{ClusterRecord, Identity, IdentityError};
use holdfast_log::{
    Continuation, CopyError, GroupId, GroupReport, GroupWriter, KeptGroup, LogError, Members, NodeId,
    Recovery, RecoveryOutcome, RocksConfig, RocksStore, Standing, StoreError, read_groups,
};
use holdfast_node_base::offsets::RECOVERY_GAP;
use holdfast_node_base::routing::{META, Partition, Routing};
use holdfast_node_cli::commands::status::columns;

use dates::Dates;

pub use in_place::{recover_in_place, report_in_place, write_list};
pub use list::ListError;
pub use restore::restore_if_backup;
pub(crate) use restore::{PAUSE_MARKER, may_be_backup, read_whole};

/// Report for the operator.
#[derive(Debug)]
pub struct RecoveryReport {
    /// Text of the report.
    pub text: String,
    /// Whether all groups of the cluster can continue.
    pub whole: bool,
}

/// Reason why there is no report, or nothing was changed.
#[derive(Debug, thiserror::Error)]
pub enum RecoverError {
    /// The directory has no data.
    #[error("{path} holds no data of a node; a node with an empty directory can only join a cluster")]
    Blank {
        /// The directory.
        path: PathBuf,
    },
    /// The directory belongs to another node, is damaged, or cannot be used.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The node runs.
    #[error("{path} is in use; stop its node first")]
    InUse {
        /// The directory.
        path: PathBuf,
    },
    /// The file that pauses the integrations of a backup cannot be written.
    #[error("cannot write {path}")]
    Marker {
        /// The file.
        path: PathBuf,
        /// The error.
        source: std::io::Error,
    },
    /// The store cannot be opened.
    #[error("cannot open the store")]
    Store(#[from] StoreError),
    /// The log is damaged.
    #[error("cannot read the log")]
    Log(#[from] LogError),
    /// The node already is the only member of its cluster.
    #[error("{path} already is the only member of its cluster; just start the node")]
    Alone {
        /// The directory.
        path: PathBuf,
    },
    /// The directory has only its share of the groups.
    #[error(
        "{path} has no replica of {group}; recover all remaining nodes with --lists, or merge their directories with --other-dir; nothing was changed"
    )]
    Elsewhere {
        /// The directory.
        path: PathBuf,
        /// Name of the group.
        group: String,
    },
    /// What precedes the damage of the write-ahead log lacks a group.
    #[error(
        "before its damage, {path} has no replica of {group}; recover from the other nodes, or restore a backup"
    )]
    IncompleteAfterCut {
        /// The directory.
        path: PathBuf,
        /// Name of the group.
        group: String,
    },
    /// No directory has a group.
    #[error("{0} cannot continue from any of the directories; nothing was changed")]
    Missing(String),
    /// The directories belong to different clusters.
    #[error("{0} belongs to another cluster")]
    OtherCluster(PathBuf),
    /// The new directory is in use.
    #[error("{0} is not empty; name a new directory")]
    NotEmpty(PathBuf),
    /// A list of replicas cannot be used.
    #[error(transparent)]
    List(#[from] ListError),
    /// The groups cannot be copied.
    #[error("cannot copy the groups")]
    Copy(#[from] CopyError),
    /// The meta group cannot continue. Without it no node may serve.
    #[error("the meta group cannot continue from {path}, so no node could serve; nothing was changed")]
    NoMeta {
        /// The directory.
        path: PathBuf,
    },
}

impl RecoverError {
    /// Whether the command was given a wrong directory.
    pub fn is_misuse(&self) -> bool {
        match self {
            Self::Blank { .. } | Self::Identity(_) | Self::InUse { .. } | Self::Alone { .. } => true,
            Self::Elsewhere { .. } | Self::OtherCluster(_) | Self::NotEmpty(_) | Self::List(_) => true,
            Self::IncompleteAfterCut { .. } | Self::Marker { .. } => false,
            Self::Missing(_) | Self::Copy(_) | Self::Store(_) | Self::Log(_) | Self::NoMeta { .. } => false,
        }
    }
}

/// Reports what data `dir` has of each group. Changes nothing.
///
/// # Errors
/// [`RecoverError`] if the directory has no data, or cannot be read. The command prints it.
pub fn report(dir: &Path) -> Result<RecoveryReport, RecoverError> {
    let Directory { record, recovery, .. } = match open(dir) {
        Err(RecoverError::Store(StoreError::WalDamaged { detail, .. })) => {
            return damaged_wal::report(dir, &detail);
        }
        opened => opened?,
    };
    let table = GroupTable::new(&record, recovery.reports());
    let mut text = table.text(&record.identity, dir, &Dates::read(&recovery));
    if table.elsewhere().is_some() {
        let _ = write!(text, "\n{MEANING}\n\n{SHARE_ADVICE}\n");
    } else if table.is_single_node() {
        text +=
            "\nIt has the only replica of every group: there is nothing to recover, just start the node.\n";
    } else {
        let _ = write!(text, "\n{MEANING}\n\n{ADVICE}\n\n  {}\n", command(dir));
    }
    Ok(RecoveryReport { text, whole: table.whole })
}

/// Makes the node of `dir` the only member of its cluster. All data that the directory does not have is lost.
///
/// # Errors
/// [`RecoverError`] if the directory has no data, cannot be read or written, or could not serve. The command prints it.
pub fn recover_as_single_node(dir: &Path) -> Result<RecoveryReport, RecoverError> {
    let Directory { record, recovery, .. } = match open(dir) {
        Err(RecoverError::Store(StoreError::WalDamaged { detail, .. })) => {
            return damaged_wal::recover(dir, &detail);
        }
        opened => opened?,
    };
    let table = GroupTable::new(&record, recovery.reports());
    if let Some(group) = table.elsewhere() {
        return Err(RecoverError::Elsewhere { path: dir.to_owned(), group: name(group) });
    }
    // The identity is changed first: after a crash in between, the command can be repeated.
    if table.is_single_node() && record.members.len() <= 1 {
        return Err(RecoverError::Alone { path: dir.to_owned() });
    }
    make_single_node(dir, record, recovery, Source::RemainingNodes)
}

/// Chooses for each group the replica with the highest term and last entry among `dirs`, which are not changed. With `out`
/// it copies them to that new directory, which continues as the only member of a new cluster.
///
/// # Errors
/// [`RecoverError`] if a directory cannot be read or written, or no directory has a group. The command prints it.
pub fn merge(dirs: &[PathBuf], out: Option<&Path>) -> Result<RecoveryReport, RecoverError> {
    let opened: Vec<Directory> = dirs.iter().map(|dir| open(dir)).collect::<Result<_, _>>()?;
    let first = &opened[0].record.identity;
    if let Some(at) = opened.iter().position(|one| one.record.identity.cluster_id != first.cluster_id) {
        return Err(RecoverError::OtherCluster(dirs[at].clone()));
    }
    let dates: Vec<Dates> = opened.iter().map(|one| Dates::read(&one.recovery)).collect();
    let (mut sources, mut rows) = (Vec::new(), Vec::new());
    // A directory that has missed a reshape lacks the new groups, and may still have the best replica of an old one.
    let shapes = opened.iter().map(|one| one.record.identity.shape());
    let shape = shapes.max_by_key(ClusterShape::groups).expect("there is a directory");
    let mut newest = first.clone();
    newest.set_shape(&shape);
    for group in Routing::new(newest.partitions, newest.session_groups).all_groups() {
        let replicas = opened.iter().enumerate().rev().filter_map(|(at, one)| {
            let report =
                one.recovery.reports().iter().find(|report| report.group == group && can_continue(report))?;
            kept(report)
                .filter(|kept| kept.lost_below.is_none())
                .map(|kept| ((kept.term, kept.last), at, report))
        });
        let (_, at, report) =
            replicas.max_by_key(|(end, ..)| *end).ok_or_else(|| RecoverError::Missing(name(group)))?;
        sources.push((group, &opened[at]));
        rows.push([vec![dirs[at].display().to_string()], row(group, Some(report), &dates[at])].concat());
    }
    let text = columns(&[&["directory"][..], &COLUMNS].concat(), rows);
    let Some(out) = out else {
        return Ok(RecoveryReport { text: format!("{text}\n{MEANING}\n\n{MERGE_ADVICE}"), whole: true });
    };
    if std::fs::read_dir(out).is_ok_and(|mut files| files.next().is_some()) {
        return Err(RecoverError::NotEmpty(out.to_owned()));
    }
    // The copy has all secrets of the cluster.
    crate::umask::restrict_to_owner();
    let (mut writer, mut written) = (GroupWriter::create(out)?, Ok(()));
    for (group, source) in &sources {
        read_groups(&source.store.view()?, &[*group], &mut |space, key, value| {
            written = writer.put(space, key, value.to_vec());
            written.is_ok()
        })?;
        std::mem::replace(&mut written, Ok(()))?;
    }
    writer.finish()?;
    // The meta group is the first, and it knows the node of its directory.
    let mut identity = sources[0].1.record.identity.clone();
    identity.set_shape(&shape);
    separate_copy(out, identity, Source::Merge)
}

/// Origin of the groups of a directory that continues alone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Source {
    /// Any group may lack entries to which another one refers.
    RemainingNodes,
    /// The same, also for a group with one replica: the directories may be snapshots of different moments.
    Merge,
    /// Session groups were copied first, and the meta group last. The partitions get their gap from [`restore_if_backup`].
    Backup,
    /// All groups may lack their last entries.
    DamagedWal,
}

/// Makes copied groups the only member of a new cluster. `identity` is that of the node whose meta group was copied.
///
/// # Errors
/// As for [`recover_as_single_node`].
pub(crate) fn separate_copy(
    dir: &Path,
    mut identity: Identity,
    source: Source,
) -> Result<RecoveryReport, RecoverError> {
    // Even a copy that is not complete must never be taken for a node of the living cluster.
    identity.former_cluster_ids.push(std::mem::replace(&mut identity.cluster_id, Identity::new_uuid()));
    ClusterRecord { identity, replicas: 0, members: Vec::new(), joined: false }.create(dir)?;
    Identity::mark_started(dir)?;
    let Directory { record, recovery, .. } = open(dir)?;
    make_single_node(dir, record, recovery, source)
}

fn make_single_node(
    dir: &Path,
    mut record: ClusterRecord,
    mut recovery: Recovery,
    source: Source,
) -> Result<RecoveryReport, RecoverError> {
    let table = GroupTable::new(&record, recovery.reports());
    if !table.has_meta {
        return Err(RecoverError::NoMeta { path: dir.to_owned() });
    }
    let (mut text, whole) = (table.text(&record.identity, dir, &Dates::read(&recovery)), table.whole);
    let former = record.identity.cluster_id.clone();
    let members = recovery.reports().iter().flat_map(|report| &report.configurations).flat_map(Members::all);
    let others: BTreeSet<u64> =
        members.map(|(_, node, _)| node.get()).filter(|node| *node != record.identity.node_id).collect();
    record.identity.lost_nodes = others.into_iter().collect();
    let record = record.recover_as_single_node(dir)?;
    for report in recovery.reports().to_vec() {
        let is_session_group = report.group != META && Partition::of_group(report.group).is_none();
        let may_lack_entries = match source {
            Source::RemainingNodes => kept(&report).is_some_and(|kept| !kept.alone),
            Source::Backup => is_session_group,
            Source::Merge | Source::DamagedWal => true,
        };
        recovery.keep(
            report.group,
            Continuation { gap: may_lack_entries.then_some(RECOVERY_GAP), ..Continuation::default() },
        );
    }
    recovery.forget_peers();
    recovery.accept_data_loss()?;
    // A recovery in place may have been interrupted before.
    ClusterRecord::end_recovery(dir)?;
    refusal::remove_ended(dir, &record.identity);
    let Identity { node_id, cluster_id, .. } = record.identity;
    let _ = write!(
        text,
        "\n{MEANING}\n\nNode {node_id} continues as a single node, as cluster {cluster_id} (before: {former}).\n{AFTERWARDS}\n"
    );
    Ok(RecoveryReport { text, whole })
}

const MEANING: &str = "\
The directory has all data up to the last entry. Entries after the committed one, and offsets from the safe one on,
may differ from what was acknowledged. Data that was acknowledged after the last entry is lost, unless another remaining
directory has it. A recovered partition continues 2^32 offsets later, so no offset is used twice.";

const ADVICE: &str = "\
Nothing was changed. If a majority of the nodes can still be started, start them instead: no data is lost. Otherwise run
this command for every remaining directory, and choose the one with the highest term and last entry. Make a copy of it
first. Then run, for this directory only:";

const SHARE_ADVICE: &str = "\
Nothing was changed. This node has only its share of the groups. Run this command with --write-list FILE on each
remaining node, and then with --lists and --lost. Or copy their directories to this machine, and name them with --other-dir.";

const MERGE_ADVICE: &str = "\
Nothing was changed. If a majority of each group can still be started, start those nodes instead: no data is lost.
Otherwise add --out NEW --i-accept-data-loss. The new directory gets these replicas, and continues as a single node.";

const COLUMNS: [&str; 8] =
    ["group", "term", "last entry", "committed", "next offset", "safe", "until", "remark"];

const AFTERWARDS: &str = "\
Start the node with the same command line as before. Do not start the other nodes with their old directories: they
have to join as new nodes, after `holdfast set-aside`.";

fn command(dir: &Path) -> String {
    format!("holdfast recover --data-dir {} --i-accept-data-loss", dir.display())
}

/// The data directory of a stopped node.
struct Directory {
    record: ClusterRecord,
    recovery: Recovery,
    store: Arc<RocksStore>,
}

fn read_record(dir: &Path) -> Result<ClusterRecord, RecoverError> {
    let record = match DirectoryState::read(dir)? {
        DirectoryState::Founded(record) if Identity::was_started(dir) => record,
        DirectoryState::Founded(_) | DirectoryState::Promised(_) | DirectoryState::Blank { .. } => {
            return Err(RecoverError::Blank { path: dir.to_owned() });
        }
    };
    Identity::check_log(dir)?;
    Ok(record)
}

fn open_store(dir: &Path) -> Result<(ClusterRecord, Arc<RocksStore>), RecoverError> {
    let record = read_record(dir)?;
    let store = RocksStore::open(dir, &RocksConfig::offline()).map_err(|error| match error {
        StoreError::InUse { .. } => RecoverError::InUse { path: dir.to_owned() },
        error => error.into(),
    })?;
    Ok((record, Arc::new(store)))
}

fn open(dir: &Path) -> Result<Directory, RecoverError> {
    let (record, store) = open_store(dir)?;
    let recovery = Recovery::plan(store.clone(), NodeId::new(record.identity.node_id))?;
    Ok(Directory { record, recovery, store })
}

/// All groups of a cluster, with the data that a directory has of them.
struct GroupTable<'a> {
    groups: Vec<(GroupId, Option<&'a GroupReport>)>,
    has_meta: bool,
    whole: bool,
}

impl<'a> GroupTable<'a> {
    fn new(record: &ClusterRecord, reports: &'a [GroupReport]) -> Self {
        let route = Routing::new(record.identity.partitions, record.identity.session_groups);
        let of = |group| reports.iter().find(|report: &&GroupReport| report.group == group);
        let groups: Vec<_> = route.all_groups().map(|group| (group, of(group))).collect();
        let can_continue = |(_, report): &(GroupId, Option<&GroupReport>)| report.is_some_and(can_continue);
        Self { has_meta: can_continue(&groups[0]), whole: groups.iter().all(can_continue), groups }
    }

    fn is_single_node(&self) -> bool {
        let mut kept = self.groups.iter().filter_map(|(_, report)| kept((*report)?));
        self.whole && kept.all(|kept| kept.alone)
    }

    fn text(&self, identity: &Identity, dir: &Path, dates: &Dates) -> String {
        let Identity { node_id, cluster_id, .. } = identity;
        let head = format!("{}: node {node_id} of cluster {cluster_id}\n\n", dir.display());
        let rows = self.groups.iter().map(|(group, report)| row(*group, *report, dates)).collect();
        head + &columns(&COLUMNS, rows)
    }

    /// The first group of which the directory has no replica.
    fn elsewhere(&self) -> Option<GroupId> {
        self.groups.iter().find(|(_, report)| report.is_none()).map(|(group, _)| *group)
    }
}

fn kept(report: &GroupReport) -> Option<&KeptGroup> {
    if let RecoveryOutcome::Kept(kept) = &report.outcome { Some(kept) } else { None }
}

/// Whether a group can continue from this replica. It cannot if the replica was removed from the group, which exists on
/// other nodes.
fn can_continue(report: &GroupReport) -> bool {
    kept(report).is_some_and(|kept| kept.standing.is_some())
}

fn name(group: GroupId) -> String {
    match Partition::of_group(group) {
        Some(partition) => format!("partition {}", partition.get()),
        None if group == META => "meta".to_owned(),
        None => format!("session group {}", group.get()),
    }
}

fn row(group: GroupId, report: Option<&GroupReport>, dates: &Dates) -> Vec<String> {
    let (partition, name) = (Partition::of_group(group), name(group));
    let Some(kept) = report.and_then(kept) else {
        let why = match report.map(|report| &report.outcome) {
            Some(RecoveryOutcome::Lost(reason)) => format!("cannot continue: {reason}"),
            _ => "cannot continue: the directory has no replica".to_owned(),
        };
        let mut row = vec![name];
        row.extend(std::iter::repeat_n("-".to_owned(), 6));
        row.push(why);
        return row;
    };
    let offset =
        |offset: holdfast_log::Offset| partition.map_or_else(|| "-".to_owned(), |_| offset.get().to_string());
    vec![
        name,
        kept.term.get().to_string(),
        kept.last.get().to_string(),
        kept.committed.get().to_string(),
        offset(kept.next_offset),
        offset(kept.safe_offset),
        dates.text(kept.stamp.get()),
        remark(kept),
    ]
}

fn remark(kept: &KeptGroup) -> String {
    let mut remarks = Vec::new();
    match kept.standing {
        None => remarks.push(
            "cannot continue: this replica was removed from the group, which is on other nodes".to_owned(),
        ),
        Some(Standing::Voter) => {}
        Some(_) => remarks.push("was not a full voter, and may lack many entries".to_owned()),
    }
    if let Some(below) = kept.lost_below {
        remarks
            .push(format!("offsets below {} are lost, because copying them was not complete", below.get()));
    }
    remarks.join("; ")
}
