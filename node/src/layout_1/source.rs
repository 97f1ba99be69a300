//! Reads old directories through copies, because RocksDB writes to what it opens. The log itself has today's format.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use holdfast_cluster::{ClusterRecord, Identity, IdentityError};
use holdfast_log::{
    Continuation, GroupId, GroupReport, Members, NodeId, Reader, Recovery, RecoveryOutcome, ReplicaId,
    RocksConfig, RocksStore, Startup, StoreError,
};
use holdfast_node_base::routing::Routing;
use rustix::fs::{FlockOperation, fcntl_lock};

use super::folders::{Folders, HALVES, IDENTITY};
use super::{ConvertError, READ_BYTES, StateMachine, io_error, unreadable_entry};

/// The directories of one cluster.
pub(super) struct Sources {
    /// The identity of the first.
    pub(super) record: ClusterRecord,
    directories: Vec<Directory>,
    /// The directory with the most recent log of each group.
    chosen: BTreeMap<GroupId, usize>,
}

struct Directory {
    store: Arc<RocksStore>,
    reports: Vec<GroupReport>,
    /// Keeps the old program from starting meanwhile.
    _lock: File,
}

pub(super) fn has_layout_1(dir: &Path) -> bool {
    matches!(ClusterRecord::read(dir), Err(IdentityError::Older { found: 1, .. }))
        && Identity::was_started(dir)
}

impl Sources {
    pub(super) fn open(dir: &Path, others: &[PathBuf], folders: &Folders) -> Result<Self, ConvertError> {
        let (record, mut directories) = (read_record(dir)?, Vec::new());
        for (number, dir) in [dir].into_iter().chain(others.iter().map(PathBuf::as_path)).enumerate() {
            let identity = read_record(dir)?.identity;
            if identity.cluster_id != record.identity.cluster_id {
                return Err(ConvertError::OtherCluster(dir.to_owned()));
            }
            directories.push(Directory::open(dir, NodeId::new(identity.node_id), &folders.copy(number))?);
        }
        let route = Routing::new(record.identity.partitions, record.identity.session_groups);
        let chosen = route.all_groups().map(|group| Ok((group, choose(group, &directories)?)));
        Ok(Self { chosen: chosen.collect::<Result<_, ConvertError>>()?, record, directories })
    }

    /// Passes the flushed rows and all later entries of a group to `machine`. Returns a reader of its log.
    pub(super) fn replay(
        &self,
        group: GroupId,
        machine: &mut impl StateMachine,
    ) -> Result<Reader, ConvertError> {
        let store = &self.directories[self.chosen[&group]].store;
        let specs = Startup::groups(&**store)?.into_iter().filter(|spec| spec.id == group).collect();
        let (mut startup, mut unreadable) =
            (Startup::new(store.clone(), Default::default(), 0, specs)?, None);
        startup.state(group, &mut |key, value| {
            if machine.load(key, value).is_none() {
                unreadable = Some(format!("the row {} cannot be read", key.escape_ascii()));
            }
        })?;
        unreadable.map_or(Ok(()), |detail| Err(ConvertError::Damaged(group, detail)))?;
        while let Some(entries) = startup.replay(group, READ_BYTES)? {
            entries
                .iter()
                .try_for_each(|entry| machine.apply(entry).ok_or_else(|| unreadable_entry(entry)))?;
        }
        Ok(startup.reader())
    }
}

impl Directory {
    /// Opens a copy of `dir` in which every entry counts as committed.
    fn open(dir: &Path, node: NodeId, copy: &Path) -> Result<Self, ConvertError> {
        let path = dir.join("log/LOCK");
        let lock = File::open(&path).or_else(|_| File::create_new(&path)).map_err(io_error(&path))?;
        fcntl_lock(&lock, FlockOperation::NonBlockingLockShared)
            .map_err(|_| StoreError::InUse { path: dir.to_owned() })?;
        for half in HALVES.into_iter().filter(|half| dir.join(half).exists()) {
            copy_database(&dir.join(half), &copy.join(half)).map_err(io_error(dir))?;
        }
        let store =
            Arc::new(RocksStore::open(copy, &RocksConfig::offline()).map_err(|error| match error {
                // `recover` does not read this layout.
                StoreError::WalDamaged { detail, .. } => StoreError::Damaged { path: dir.to_owned(), detail },
                error => error,
            })?);
        let mut recovery = Recovery::plan(store.clone(), node)?;
        for report in recovery.reports().to_vec() {
            recovery.keep(report.group, Continuation::default());
        }
        Ok(Self { store, reports: recovery.accept_data_loss()?, _lock: lock })
    }
}

fn read_record(dir: &Path) -> Result<ClusterRecord, ConvertError> {
    if !has_layout_1(dir) {
        return Err(ConvertError::OtherLayout(dir.to_owned()));
    }
    let path = dir.join(IDENTITY);
    let record = serde_json::from_slice::<ClusterRecord>(&fs::read(&path).map_err(io_error(&path))?);
    let record = record.map_err(|error| IdentityError::Damaged { path, detail: error.to_string() })?;
    record.identity.check_node(dir, None)?;
    Identity::check_log(dir)?;
    Ok(record)
}

/// Tables and blob files never change, so a link is enough. To read the file of the lock would release it.
fn copy_database(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir_all(to)?;
    for file in from.read_dir()? {
        let name = file?.file_name();
        let (from, to) = (from.join(&name), to.join(&name));
        let is_linked = from.extension().is_some_and(|end| end == "sst" || end == "blob")
            && fs::hard_link(&from, &to).is_ok();
        if !is_linked && name != "LOCK" && from.is_file() {
            io::copy(&mut File::open(from)?, &mut File::create(to)?)?;
        }
    }
    Ok(())
}

/// The directory whose replica would win an election. Among a majority of the voters it has all that was acknowledged.
fn choose(group: GroupId, directories: &[Directory]) -> Result<usize, ConvertError> {
    let (mut usable, mut fault) = (Vec::new(), ConvertError::NoMajority);
    for (at, directory) in directories.iter().enumerate() {
        for report in directory.reports.iter().filter(|report| report.group == group) {
            match &report.outcome {
                RecoveryOutcome::Kept(kept) if kept.lost_below.is_none() => {
                    usable.push(((kept.term, kept.last), at, report))
                }
                RecoveryOutcome::Kept(_) => {}
                RecoveryOutcome::Lost(reason) => fault = ConvertError::Damaged(group, reason.clone()),
            }
        }
    }
    let is_present = |voter: &&ReplicaId| usable.iter().any(|(.., report)| report.replica == **voter);
    let has_majority = |members: &Members| {
        members.voter_sets().iter().all(|voters| 2 * voters.iter().filter(is_present).count() > voters.len())
    };
    let best = usable.iter().max_by_key(|(end, ..)| *end);
    best.filter(|(.., report)| report.configurations.iter().all(has_majority))
        .map(|(_, at, _)| *at)
        .ok_or(fault)
}
