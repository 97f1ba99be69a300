//! Files of the founding.
//!
//! | file | content |
//! | --- | --- |
//! | `FOUNDING` | JSON: `format`, `node_uuid`, `proposal`. Removed once `IDENTITY` exists |
//! | `JOINING` | JSON: `format`, `node_uuid` of a node that has asked to join, so that it asks with the same UUID after a restart |
//! | `IDENTITY` | JSON: the [`ClusterRecord`] |

use std::fs;
use std::io;
use std::path::Path;

use serde::{Deserialize, Serialize};

use super::Proposal;
use crate::identity::{read_json, sync_dir, write_temp_file};
use crate::{ClusterRecord, FORMAT, Identity, IdentityError};

const FILE: &str = "FOUNDING";
const JOINING: &str = "JOINING";

/// Content of the file `JOINING`.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct JoinIdentity {
    format: u32,
    node_uuid: String,
}

/// Promise of a node to found this cluster and no other. Only the proposer can replace it, by a later round, or
/// end it, by its decision.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Promise {
    format: u32,
    /// UUID of the node that promised.
    pub node_uuid: String,
    /// The promised proposal.
    pub proposal: Proposal,
}

/// A record that must be synced before the next effect is performed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FoundingRecord {
    /// A promise. Replaces an earlier one.
    Promise(Promise),
    /// The founded cluster. Replaces the promise.
    Cluster(ClusterRecord),
}

/// State of the founding in a data directory when the process starts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DirectoryState {
    /// No promise and no identity. The UUID is new, or that of an earlier join request.
    Blank {
        /// UUID of the node.
        uuid: String,
    },
    /// The node has promised, and does not know whether the cluster was founded.
    Promised(Promise),
    /// The node belongs to a cluster.
    Founded(ClusterRecord),
}

/// Writes and syncs the UUID that the node asks to join with.
pub(super) fn write_join_identity(dir: &Path, uuid: &str) -> Result<(), IdentityError> {
    let temp_file =
        write_temp_file(dir, JOINING, &JoinIdentity { format: FORMAT, node_uuid: uuid.to_owned() })?;
    let path = dir.join(JOINING);
    fs::rename(&temp_file, &path).map_err(|source| IdentityError::Io { path, source })?;
    sync_dir(dir)
}

impl Promise {
    pub(super) fn new(node_uuid: String, proposal: Proposal) -> Self {
        Self { format: FORMAT, node_uuid, proposal }
    }
}

impl DirectoryState {
    /// Reads the state of `dir`. A missing directory is blank.
    ///
    /// # Errors
    /// [`IdentityError`] if a file cannot be read, is damaged or of another layout, or if there is data without an identity.
    /// The caller must not start the node.
    pub fn read(dir: &Path) -> Result<Self, IdentityError> {
        if let Some(cluster) = ClusterRecord::read(dir)? {
            return Ok(Self::Founded(cluster));
        }
        let path = dir.join(FILE);
        let Some(promise) = read_json::<Promise>(&path)? else {
            let asked = read_json::<JoinIdentity>(&dir.join(JOINING))?;
            return Ok(Self::Blank { uuid: asked.map_or_else(Identity::new_uuid, |asked| asked.node_uuid) });
        };
        if !promise.proposal.is_valid() || promise.proposal.member(&promise.node_uuid).is_none() {
            let detail = "its proposal for a new cluster is invalid or does not include this node".to_owned();
            return Err(IdentityError::Damaged { path, detail });
        }
        Ok(Self::Promised(promise))
    }
}

impl FoundingRecord {
    /// Writes the record to `dir` and syncs it. A crash leaves either the earlier state or the record.
    ///
    /// # Errors
    /// [`IdentityError`] if writing failed. The caller must end the process, because the state of the disk is
    /// unknown.
    pub fn write(&self, dir: &Path) -> Result<(), IdentityError> {
        let path = dir.join(FILE);
        let failed = |source| IdentityError::Io { path: path.clone(), source };
        match self {
            Self::Promise(promise) => {
                let temp_file = write_temp_file(dir, FILE, promise)?;
                fs::rename(&temp_file, &path).map_err(failed)?;
            }
            Self::Cluster(cluster) => {
                cluster.create(dir)?;
                for path in [path.clone(), dir.join(JOINING)] {
                    match fs::remove_file(&path) {
                        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(failed(error)),
                        _ => {}
                    }
                }
            }
        }
        sync_dir(dir)
    }
}
