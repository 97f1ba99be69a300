//! Converts data directories of layout 1. Only this module knows that layout.
//!
//! It applies all entries by the old rules, closes all boots, and writes a new cluster of one node with the same offsets, epochs
//! and tokens. Invariant: no file of an old directory changes; they move to `layout-1/` when the new ones are complete.

mod source;
mod partitions;
mod sessions;
mod session_rows;
mod wire;
mod folders;

use std::io;
use std::path::{Path, PathBuf};

use holdfast_cluster::{ClusterRecord, FORMAT, Identity, IdentityError, Placement};
use holdfast_log::{
    CopyError, GroupId, GroupImport, GroupWriter, LogError, NodeId, Offset, ReadError, Stamp, StoreError,
};
use holdfast_node_base::clock::{Clock, SystemClock};
use holdfast_node_base::routing::{META, Routing, hash};
use holdfast_node_state::meta::ClusterKey;

use crate::new_state::{Rows, change_rows, meta_rows};
use folders::Folders;
use partitions::{PartitionRows, Publishers};
use sessions::SessionGroup;
use source::Sources;

/// Replicas of a group if neither the directory nor a setting names their number.
const REPLICAS: u32 = 3;
/// Bytes of a log that are read at a time.
const READ_BYTES: u64 = 4 << 20;

/// Reason why a directory was not converted. Its old files are unchanged.
#[derive(Debug, thiserror::Error)]
pub enum ConvertError {
    /// The directory is empty, or has another layout.
    #[error("{0} has no data of layout 1")]
    OtherLayout(PathBuf),
    /// The directories belong to different clusters.
    #[error("{0} belongs to another cluster")]
    OtherCluster(PathBuf),
    /// The directories may lack acknowledged data.
    #[error(
        "this is a cluster of layout 1, and its conversion needs the directories of a majority of its nodes; stop all nodes, and \
         run `holdfast convert --data-dir DIR --other-dir DIR,...` on one of them"
    )]
    NoMajority,
    /// The place for the old files is taken.
    #[error("{0} has the files of an earlier conversion; move it out of the data directory")]
    InTheWay(PathBuf),
    /// A row or an entry is not one of layout 1.
    #[error("group {0} of the old directory is damaged: {1}")]
    Damaged(GroupId, String),
    /// A file cannot be used.
    #[error("cannot use {0}")]
    Io(PathBuf, #[source] io::Error),
    /// The identity cannot be used.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// A store is in use, damaged or full.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// A log is damaged.
    #[error(transparent)]
    Log(#[from] LogError),
    /// Messages cannot be read.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// The new directory cannot be written.
    #[error(transparent)]
    Copy(#[from] CopyError),
}

impl ConvertError {
    /// Whether the wrong directories were named.
    pub fn is_misuse(&self) -> bool {
        matches!(
            self,
            Self::OtherLayout(_)
                | Self::OtherCluster(_)
                | Self::NoMajority
                | Self::InTheWay(_)
                | Self::Identity(_)
                | Self::Store(StoreError::InUse { .. })
        )
    }
}

/// Converts the directory of a single node if it has layout 1, or ends an interrupted conversion.
pub(crate) fn convert_at_start(dir: &Path, replicas: u32) -> Result<(), ConvertError> {
    if source::has_layout_1(dir) || Folders::is_complete(dir) {
        tracing::info!(data_dir = %dir.display(), "converting the data of layout 1");
        run(dir, &[], replicas)?;
        tracing::info!("converted; the old files in {} can be deleted", dir.join(folders::OLD).display());
    }
    Ok(())
}

/// Converts `dir` with the most recent replica of each group among it and `others`. Returns the text for the operator.
pub fn convert(dir: &Path, others: &[PathBuf]) -> Result<String, ConvertError> {
    crate::umask::restrict_to_owner();
    run(dir, others, REPLICAS)?;
    Ok(format!(
        "{} has all data of the cluster now, in layout {FORMAT}. Its old files are in {}/.\nStart its node with the same command \
         line as before, and then the other nodes with empty directories.",
        dir.display(),
        folders::OLD
    ))
}

fn run(dir: &Path, others: &[PathBuf], replicas: u32) -> Result<(), ConvertError> {
    let folders = Folders::lock(dir)?;
    if !Folders::is_complete(dir) {
        let sources = Sources::open(dir, others, &folders)?;
        folders.check_room()?;
        let record = new_record(&sources.record, !others.is_empty());
        write_groups(&sources, &record, replicas, &folders.draft())?;
        record.create(&folders.draft())?;
        folders.complete()?;
    }
    folders.swap()
}

/// The node as the only member. A cluster gets a new id, so two conversions of it never take each other for one.
fn new_record(old: &ClusterRecord, had_others: bool) -> ClusterRecord {
    let cluster_id = if had_others { Identity::new_uuid() } else { old.identity.cluster_id.clone() };
    let identity = Identity { format: FORMAT, cluster_id, ..old.identity.clone() };
    let members = if old.members.is_empty() { Vec::new() } else { vec![old.own_member()] };
    ClusterRecord { identity, members, replicas: old.replicas, joined: false }
}

fn write_groups(
    sources: &Sources,
    record: &ClusterRecord,
    replicas: u32,
    out: &Path,
) -> Result<(), ConvertError> {
    let route = Routing::new(record.identity.partitions, record.identity.session_groups);
    let placement = Placement::of_one(NodeId::new(record.identity.node_id));
    let (mut key, now) = ([0; 32], Stamp::new(SystemClock::new().wall()));
    getrandom::fill(&mut key).map_err(|error| ConvertError::Io("random numbers".into(), error.into()))?;
    let (key, mut writer, mut publishers) =
        (ClusterKey::new(key), GroupWriter::create(out)?, Publishers::new());
    for group in route.all_session_groups() {
        let mut sessions = SessionGroup::new(group);
        sources.replay(group, &mut sessions)?;
        publishers.extend(sessions.client_ids().map(|id| (hash(id.as_bytes()), key.publisher(id))));
        let import = GroupImport::new(&mut writer, placement.spec(group, false), Offset::default());
        import.finish(now, sessions.into_rows(now.get()))?;
    }
    for group in route.all_partitions().map(|partition| partition.group()) {
        let mut partition = PartitionRows::new(&publishers);
        let reader = sources.replay(group, &mut partition)?;
        let (mut next, end) = reader.bounds(group).ok_or(ReadError::Unknown(group))?;
        let mut import = GroupImport::new(&mut writer, placement.spec(group, true), next);
        while next < end {
            for entry in reader.read(group, next, READ_BYTES)?.iter().filter(|entry| entry.count > 0) {
                let payload = partitions::convert_payload(&entry.payload, &publishers);
                import.append(entry, &payload.ok_or_else(|| unreadable_entry(entry))?)?;
                next = entry.end();
            }
        }
        import.finish(now, partition.into_rows())?;
    }
    let import = GroupImport::new(&mut writer, placement.spec(META, false), Offset::default());
    import.finish(now, meta_rows(record, replicas, key, &[]))?;
    Ok(writer.finish()?)
}

/// Rebuilds the state of a group of layout 1. `None`: the input cannot be read.
trait StateMachine {
    fn load(&mut self, key: &[u8], value: &[u8]) -> Option<()>;
    fn apply(&mut self, entry: &holdfast_log::Entry) -> Option<()>;
}

fn unreadable_entry(entry: &holdfast_log::Entry) -> ConvertError {
    ConvertError::Damaged(entry.group, format!("entry {} cannot be read", entry.index.get()))
}

fn io_error(path: &Path) -> impl FnOnce(io::Error) -> ConvertError {
    move |error| ConvertError::Io(path.to_owned(), error)
}
