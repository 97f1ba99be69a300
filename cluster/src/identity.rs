//! The identity file of a data directory. It binds the directory to one node of one cluster permanently.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use holdfast_log::ReplicaId;
use serde::{Deserialize, Serialize};

use crate::shape::{ClusterShape, SealedPartitions};

/// Version of the data directory's layout, written to each JSON file in it.
pub const FORMAT: u32 = 3;

const FILE: &str = "IDENTITY";

/// Name of the marker file that exists once the log has been opened.
const STARTED: &str = "STARTED";
/// Name of the marker file that exists once the node was removed from its cluster.
const REMOVED: &str = "REMOVED";
/// Name of the marker file that exists while a recovery in place changes the directory.
const RECOVERING: &str = "RECOVERING";
/// Name of the folder that exists while `holdfast set-aside` moves the files of the directory into it.
pub const SETTING_ASIDE: &str = "set-aside-unfinished";

/// Cluster and node that a data directory belongs to, and the shape of that cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    /// Version of the layout.
    pub format: u32,
    /// UUID of the cluster.
    pub cluster_id: String,
    /// Number of the node in the cluster.
    pub node_id: u64,
    /// UUID of the node, drawn for this directory.
    pub node_uuid: String,
    /// Number of partitions, with the sealed ones.
    pub partitions: u16,
    /// Number of session groups.
    pub session_groups: u16,
    /// Routing rules, sorted.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub routing_rules: Vec<String>,
    /// UUIDs of the cluster before each recovery, oldest first.
    #[serde(rename = "former", default, skip_serializing_if = "Vec::is_empty")]
    pub former_cluster_ids: Vec<String>,
    /// Numbers of the nodes that the last recovery of this directory has given up. The meta group may not know them all.
    #[serde(rename = "lost", default, skip_serializing_if = "Vec::is_empty")]
    pub lost_nodes: Vec<u64>,
    /// The partitions that reshapes have sealed, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub sealed: Vec<SealedPartitions>,
}

/// A member of the cluster: number, directory and address.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Member {
    /// Number of the node in the cluster.
    #[prost(uint64, tag = "1")]
    pub node: u64,
    /// UUID of its data directory.
    #[prost(string, tag = "2")]
    pub uuid: String,
    /// `HOST:PORT` of the node's cluster link, as written in the seed list.
    #[prost(string, tag = "3")]
    pub address: String,
    /// Id of its replica of the meta group. `None`: its number. From feature level 17 on.
    #[prost(uint64, optional, tag = "4")]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub meta_replica: Option<u64>,
}

impl Member {
    /// Id of its replica of the meta group.
    pub fn meta_replica_id(&self) -> ReplicaId {
        ReplicaId::new(self.meta_replica.unwrap_or(self.node))
    }
}

/// Content of the identity file: the identity, and the settings and members that the founding decided.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ClusterRecord {
    /// Cluster and node that the directory belongs to.
    #[serde(flatten)]
    pub identity: Identity,
    /// Requested replicas per group, not capped by the number of nodes. 0 if the file does not have the field.
    #[serde(default)]
    pub replicas: u16,
    /// The founders in address order, or the members at the time when this node joined or was recovered. Empty for a
    /// cluster of one.
    #[serde(default)]
    pub members: Vec<Member>,
    /// Whether the node joined an existing cluster. Such a node votes only in the groups that promoted it later.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub joined: bool,
}

/// Reasons why a data directory cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    /// A file or folder cannot be read or written.
    #[error("cannot use {path}")]
    Io {
        /// File or folder.
        path: PathBuf,
        /// Error of the operating system.
        source: io::Error,
    },
    /// The file is not valid JSON of its layout.
    #[error("{path} is damaged: {detail}; restore it, the data cannot be used without it")]
    Damaged {
        /// The file.
        path: PathBuf,
        /// Description of the fault.
        detail: String,
    },
    /// A newer version of the program wrote the file.
    #[error("{path} has layout {found}; this version of holdfast reads layout {FORMAT}")]
    Newer {
        /// The file.
        path: PathBuf,
        /// Layout version of the file.
        found: u32,
    },
    /// A version before the first release wrote the file.
    #[error(
        "{path} has layout {found}, which this version of holdfast no longer reads (it reads layout {FORMAT}); \
         give this node an empty directory, or start the version that wrote this one"
    )]
    Older {
        /// The file.
        path: PathBuf,
        /// Layout version of the file.
        found: u32,
    },
    /// The directory belongs to another node.
    #[error(
        "{path} belongs to node {found}, not to node {wanted}; start it with --node-id {found}, or give this node a directory \
         of its own. If node {found} is no longer needed, run `holdfast set-aside --data-dir {path}`"
    )]
    OtherNode {
        /// The directory.
        path: PathBuf,
        /// Number of the node that owns the directory.
        found: u64,
        /// Number given by the operator.
        wanted: u64,
    },
    /// The log has been opened before and is missing now.
    #[error(
        "{path} was in use, but its log is missing; a node that lost acknowledged data must not start under its old node id"
    )]
    LogMissing {
        /// The directory.
        path: PathBuf,
    },
    /// The node was removed from its cluster.
    #[error(
        "{path} was node {node}, which was removed from its cluster; to rejoin as a new node, run \
         `holdfast set-aside --data-dir {path}` and start it again"
    )]
    Removed {
        /// The directory.
        path: PathBuf,
        /// Number that the node had.
        node: u64,
    },
    /// A recovery in place was interrupted.
    #[error("the recovery of {path} is not complete; run `holdfast recover` again, with the same lists")]
    Recovering {
        /// The directory.
        path: PathBuf,
    },
    /// `holdfast set-aside` was interrupted.
    #[error(
        "only a part of the data in {path} is set aside; run `holdfast set-aside --data-dir {path}` again"
    )]
    SettingAside {
        /// The directory.
        path: PathBuf,
    },
    /// The directory has data but no identity file.
    #[error("{path} has data but no {FILE} file; restore the file or use an empty directory")]
    IdentityMissing {
        /// The directory.
        path: PathBuf,
    },
}

impl ClusterRecord {
    /// Reads the identity file of `dir`. `None` if the directory is empty or missing.
    ///
    /// # Errors
    /// [`IdentityError`] if the file cannot be read, is damaged or of another layout, or is missing beside existing data. The
    /// caller must not start the node.
    pub fn read(dir: &Path) -> Result<Option<Self>, IdentityError> {
        if dir.join(SETTING_ASIDE).exists() {
            return Err(IdentityError::SettingAside { path: dir.to_owned() });
        }
        match read_json(&dir.join(FILE))? {
            Some(record) => Ok(Some(record)),
            None if dir.join("log").exists() || dir.join("state").exists() => {
                Err(IdentityError::IdentityMissing { path: dir.to_owned() })
            }
            None => Ok(None),
        }
    }

    /// Writes and syncs the identity file of a new directory. Never overwrites a file.
    ///
    /// # Errors
    /// [`IdentityError`] if the directory or file cannot be created, or the file exists. The caller must not start
    /// the node.
    pub fn create(&self, dir: &Path) -> Result<(), IdentityError> {
        let path = dir.join(FILE);
        let failed = |source| IdentityError::Io { path: path.clone(), source };
        let temp_file = write_temp_file(dir, FILE, self)?;
        fs::hard_link(&temp_file, &path).map_err(failed)?;
        fs::remove_file(&temp_file).map_err(failed)?;
        sync_dir(dir)
    }

    /// Makes the node of `dir` the only member of a new cluster, after the majority of the old one was lost.
    ///
    /// The cluster gets a new UUID, so the link refuses nodes of the old cluster. The file is replaced atomically
    /// and synced.
    ///
    /// # Errors
    /// [`IdentityError`] if the file cannot be written. The caller can repeat the call.
    pub fn recover_as_single_node(mut self, dir: &Path) -> Result<Self, IdentityError> {
        self.members = vec![self.own_member()];
        self.identity
            .former_cluster_ids
            .push(std::mem::replace(&mut self.identity.cluster_id, Identity::new_uuid()));
        self.replace(dir)?;
        Ok(self)
    }

    /// Makes this record that of `dir`, as the first step of a recovery in place. [`Identity::check_node`] refuses the
    /// directory until [`ClusterRecord::end_recovery`].
    ///
    /// # Errors
    /// [`IdentityError`] if a file cannot be written. The caller can repeat the call.
    pub fn begin_recovery(&self, dir: &Path) -> Result<(), IdentityError> {
        create_marker(dir, RECOVERING)?;
        self.replace(dir)
    }

    /// Records that the recovery of `dir` is complete, if one was begun.
    ///
    /// # Errors
    /// [`IdentityError::Io`] if the marker file cannot be removed. The caller can repeat the call.
    pub fn end_recovery(dir: &Path) -> Result<(), IdentityError> {
        let path = dir.join(RECOVERING);
        match fs::remove_file(&path) {
            Err(source) if source.kind() != io::ErrorKind::NotFound => {
                Err(IdentityError::Io { path, source })
            }
            _ => sync_dir(dir),
        }
    }

    /// The node of this directory. Its address is empty in a cluster of one.
    pub fn own_member(&self) -> Member {
        let node = self.identity.node_id;
        let listed = self.members.iter().find(|member| member.node == node).cloned().unwrap_or_default();
        Member { node, uuid: self.identity.node_uuid.clone(), ..listed }
    }

    /// Whether other nodes know an address of a member. A cluster of one has none, and neither has a backup.
    pub fn is_open_to_others(&self) -> bool {
        self.members.iter().any(|member| !member.address.is_empty())
    }

    /// Makes the node of a cluster of one the first member of a cluster that other nodes can join. `address` is that of
    /// its cluster link. The file is replaced atomically and synced.
    ///
    /// # Errors
    /// [`IdentityError`] if the file cannot be written. The caller can repeat the call.
    pub fn open_to_others(mut self, dir: &Path, address: String) -> Result<Self, IdentityError> {
        self.members = vec![Member { address, ..self.own_member() }];
        self.replace(dir)?;
        Ok(self)
    }

    /// Writes the new shape of its cluster into the identity file of `dir`. The file is replaced atomically and synced.
    ///
    /// # Errors
    /// [`IdentityError`] if the file cannot be read or written. The next start of the node tries again.
    pub fn write_shape(dir: &Path, shape: &ClusterShape) -> Result<(), IdentityError> {
        let missing = || IdentityError::IdentityMissing { path: dir.to_owned() };
        let mut record = Self::read(dir)?.ok_or_else(missing)?;
        record.identity.set_shape(shape);
        record.replace(dir)
    }

    fn replace(&self, dir: &Path) -> Result<(), IdentityError> {
        replace_json(dir, FILE, self)
    }
}

/// Writes a JSON file atomically, and syncs it.
pub(crate) fn replace_json<T: Serialize>(dir: &Path, file: &str, value: &T) -> Result<(), IdentityError> {
    let path = dir.join(file);
    let temp_file = write_temp_file(dir, file, value)?;
    fs::rename(&temp_file, &path).map_err(|source| IdentityError::Io { path, source })?;
    sync_dir(dir)
}

/// Reads a JSON file with the layout version [`FORMAT`]. `None` if it does not exist.
pub(crate) fn read_json<T: serde::de::DeserializeOwned>(path: &Path) -> Result<Option<T>, IdentityError> {
    let bytes = match fs::read(path) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(source) => return Err(IdentityError::Io { path: path.to_owned(), source }),
    };
    let damaged = |detail: String| IdentityError::Damaged { path: path.to_owned(), detail };
    let value: serde_json::Value =
        serde_json::from_slice(&bytes).map_err(|error| damaged(error.to_string()))?;
    let found = value.get("format").and_then(serde_json::Value::as_u64);
    match found.and_then(|format| u32::try_from(format).ok()) {
        Some(FORMAT) => {}
        Some(found) if found > FORMAT => {
            return Err(IdentityError::Newer { path: path.to_owned(), found });
        }
        Some(found) if found > 0 => return Err(IdentityError::Older { path: path.to_owned(), found }),
        _ => return Err(damaged("it has no layout version".to_owned())),
    }
    serde_json::from_value(value).map(Some).map_err(|error| damaged(error.to_string()))
}

/// Writes and syncs a temporary file beside `file` and returns its path. The caller links or renames it to `file`,
/// so that a crash leaves either the old file or the new one.
pub(crate) fn write_temp_file<T: Serialize>(
    dir: &Path,
    file: &str,
    value: &T,
) -> Result<PathBuf, IdentityError> {
    let temp_file = dir.join(format!("{file}.new"));
    let failed = |source| IdentityError::Io { path: temp_file.clone(), source };
    holdfast_log::store::create_dir_synced(dir).map_err(failed)?;
    let text = serde_json::to_vec_pretty(value).expect("plain fields");
    let mut made = File::create(&temp_file).map_err(failed)?;
    made.write_all(&text).and_then(|()| made.sync_all()).map_err(failed)?;
    Ok(temp_file)
}

/// Creates an empty file, and syncs it and its directory.
fn create_marker(dir: &Path, name: &str) -> Result<(), IdentityError> {
    let path = dir.join(name);
    File::create(&path)
        .and_then(|file| file.sync_all())
        .map_err(|source| IdentityError::Io { path, source })?;
    sync_dir(dir)
}

/// Syncs the directory, which makes links, renames and removals in it durable.
pub(crate) fn sync_dir(dir: &Path) -> Result<(), IdentityError> {
    let failed = |source| IdentityError::Io { path: dir.to_owned(), source };
    File::open(dir).and_then(|dir| dir.sync_all()).map_err(failed)
}

impl Identity {
    /// Reads the identity of `dir`. `None` if the directory is empty or missing.
    ///
    /// # Errors
    /// [`IdentityError`], as [`ClusterRecord::read`]. The caller must not start the node.
    pub(crate) fn read(dir: &Path) -> Result<Option<Self>, IdentityError> {
        Ok(ClusterRecord::read(dir)?.map(|cluster| cluster.identity))
    }

    /// Writes and syncs the identity file of a new cluster of one. Never overwrites a file.
    ///
    /// # Errors
    /// [`IdentityError`], as [`ClusterRecord::create`]. The caller must not start the node.
    pub fn create(&self, dir: &Path) -> Result<(), IdentityError> {
        ClusterRecord { identity: self.clone(), replicas: 0, members: Vec::new(), joined: false }.create(dir)
    }

    /// Checks that the log exists if it has ever been opened. A node that lost its log must not start with an
    /// empty one.
    ///
    /// # Errors
    /// [`IdentityError::LogMissing`] if the log is gone. The caller must not start the node.
    pub fn check_log(dir: &Path) -> Result<(), IdentityError> {
        if dir.join(STARTED).exists() && !dir.join("log").join("CURRENT").exists() {
            return Err(IdentityError::LogMissing { path: dir.to_owned() });
        }
        Ok(())
    }

    /// Whether the log of the directory has ever been opened.
    pub fn was_started(dir: &Path) -> bool {
        dir.join(STARTED).exists()
    }

    /// Records that the log of the directory has been opened. [`Identity::check_log`] requires it from then on.
    ///
    /// # Errors
    /// [`IdentityError::Io`] if the marker file cannot be written. The caller must stop the node.
    pub fn mark_started(dir: &Path) -> Result<(), IdentityError> {
        if Self::was_started(dir) { Ok(()) } else { create_marker(dir, STARTED) }
    }

    /// Records that the node was removed from its cluster. [`Identity::check_node`] refuses the directory from
    /// then on.
    ///
    /// # Errors
    /// [`IdentityError::Io`] if the marker file cannot be written. The caller can ignore it: the cluster refuses
    /// the node too.
    pub fn mark_removed(dir: &Path) -> Result<(), IdentityError> {
        create_marker(dir, REMOVED)
    }

    /// Checks that the node was not removed, that no recovery is half done, and that `node_id`, if the operator set one, is the owner of the
    /// directory.
    ///
    /// # Errors
    /// [`IdentityError::Removed`], [`IdentityError::Recovering`] or [`IdentityError::OtherNode`]. The caller must not start the node.
    pub fn check_node(&self, dir: &Path, node_id: Option<u64>) -> Result<(), IdentityError> {
        match node_id {
            _ if dir.join(REMOVED).exists() => {
                Err(IdentityError::Removed { path: dir.to_owned(), node: self.node_id })
            }
            _ if dir.join(RECOVERING).exists() => Err(IdentityError::Recovering { path: dir.to_owned() }),
            Some(wanted) if wanted != self.node_id => {
                Err(IdentityError::OtherNode { path: dir.to_owned(), found: self.node_id, wanted })
            }
            _ => Ok(()),
        }
    }

    /// The shape of the cluster, as far as this directory knows it.
    pub fn shape(&self) -> ClusterShape {
        ClusterShape {
            partitions: self.partitions.into(),
            session_groups: self.session_groups.into(),
            routing_rules: self.routing_rules.clone(),
            sealed: self.sealed.clone(),
        }
    }

    /// Takes the shape that the meta group has committed.
    pub fn set_shape(&mut self, shape: &ClusterShape) {
        let narrow = |number: u32| u16::try_from(number).expect("the meta group limits its groups");
        self.partitions = narrow(shape.partitions);
        self.session_groups = narrow(shape.session_groups);
        self.routing_rules.clone_from(&shape.routing_rules);
        self.sealed.clone_from(&shape.sealed);
    }

    /// Draws a UUID for a cluster or a node.
    pub fn new_uuid() -> String {
        uuid::Uuid::new_v4().to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn identity() -> Identity {
        Identity {
            format: FORMAT,
            cluster_id: Identity::new_uuid(),
            node_id: 3,
            node_uuid: Identity::new_uuid(),
            partitions: 16,
            session_groups: 8,
            routing_rules: vec!["device/+".to_owned()],
            former_cluster_ids: Vec::new(),
            lost_nodes: Vec::new(),
            sealed: Vec::new(),
        }
    }

    #[test]
    fn an_identity_is_read_back_and_never_overwritten() {
        let dir = tempfile::tempdir().expect("a folder");
        assert_eq!(Identity::read(dir.path()).expect("empty"), None);
        let own = identity();
        own.create(dir.path()).expect("created");
        assert_eq!(Identity::read(dir.path()).expect("read"), Some(own.clone()));
        assert!(matches!(identity().create(dir.path()), Err(IdentityError::Io { .. })));
        assert_eq!(Identity::read(dir.path()).expect("read"), Some(own));
    }

    #[test]
    fn members_are_stored_and_a_file_without_them_is_read() {
        let dir = tempfile::tempdir().expect("a folder");
        let member =
            Member { node: 3, uuid: "u".to_owned(), address: "a:1".to_owned(), meta_replica: Some(5) };
        let cluster =
            ClusterRecord { identity: identity(), replicas: 3, members: vec![member], joined: true };
        cluster.create(dir.path()).expect("created");
        assert_eq!(ClusterRecord::read(dir.path()).expect("read"), Some(cluster));

        let first = r#"{"format": 3, "cluster_id": "c", "node_id": 1, "node_uuid": "u",
            "partitions": 16, "session_groups": 8}"#;
        fs::write(dir.path().join(FILE), first).expect("written");
        let cluster = ClusterRecord::read(dir.path()).expect("read").expect("there");
        assert_eq!((cluster.identity.partitions, cluster.replicas, cluster.members.len()), (16, 0, 0));
    }

    #[test]
    fn single_node_recovery_draws_a_new_cluster_id_and_keeps_the_former_one() {
        let dir = tempfile::tempdir().expect("a folder");
        let member = |node: u64| Member {
            node,
            uuid: format!("u{node}"),
            address: format!("a:{node}"),
            meta_replica: None,
        };
        let old = ClusterRecord {
            identity: identity(),
            replicas: 3,
            members: vec![member(1), member(3)],
            joined: false,
        };
        old.create(dir.path()).expect("created");
        let new = old.clone().recover_as_single_node(dir.path()).expect("written");
        assert_eq!(ClusterRecord::read(dir.path()).expect("read"), Some(new.clone()));
        let uuid = old.identity.node_uuid.clone();
        assert_eq!(new.members, [Member { uuid, ..member(3) }]);
        assert_ne!(new.identity.cluster_id, old.identity.cluster_id);
        assert_eq!(new.identity.former_cluster_ids, [old.identity.cluster_id]);
        let again = new.clone().recover_as_single_node(dir.path()).expect("written");
        assert_eq!(again.identity.former_cluster_ids.last(), Some(&new.identity.cluster_id));
    }

    #[test]
    fn a_directory_of_another_node_is_refused() {
        let dir = tempfile::tempdir().expect("a folder");
        let error = identity().check_node(dir.path(), Some(4)).expect_err("other node");
        assert!(error.to_string().contains("belongs to node 3, not to node 4"), "{error}");
        identity().check_node(dir.path(), None).expect("no number given");
    }

    #[test]
    fn a_damaged_file_and_another_layout_are_different_errors() {
        let dir = tempfile::tempdir().expect("a folder");
        fs::write(dir.path().join(FILE), b"{\"format\": 9}").expect("written");
        assert!(matches!(Identity::read(dir.path()), Err(IdentityError::Newer { found: 9, .. })));
        fs::write(dir.path().join(FILE), b"{\"format\": 1}").expect("written");
        assert!(matches!(Identity::read(dir.path()), Err(IdentityError::Older { found: 1, .. })));
        fs::write(dir.path().join(FILE), b"not json").expect("written");
        assert!(matches!(Identity::read(dir.path()), Err(IdentityError::Damaged { .. })));
    }

    #[test]
    fn a_started_directory_without_its_log_is_refused() {
        let dir = tempfile::tempdir().expect("a folder");
        Identity::check_log(dir.path()).expect("never started");
        fs::create_dir(dir.path().join("log")).expect("made");
        fs::write(dir.path().join("log/CURRENT"), b"").expect("written");
        Identity::mark_started(dir.path()).expect("marked");
        Identity::check_log(dir.path()).expect("it is there");
        fs::remove_dir_all(dir.path().join("log")).expect("removed");
        assert!(matches!(Identity::check_log(dir.path()), Err(IdentityError::LogMissing { .. })));
    }

    #[test]
    fn a_directory_with_data_but_no_identity_is_refused() {
        let dir = tempfile::tempdir().expect("a folder");
        fs::create_dir(dir.path().join("log")).expect("made");
        assert!(matches!(Identity::read(dir.path()), Err(IdentityError::IdentityMissing { .. })));
    }
}
