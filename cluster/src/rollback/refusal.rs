//! The file `REFUSED`: a data directory does not fit its cluster, because it or another one was rolled back.
//!
//! The node stays out also when the peers that could tell are down. A recovery gives the cluster a new id, which ends the refusal.

use std::fs;
use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::identity::{read_json, replace_json};
use crate::{FORMAT, Identity, IdentityError};

const FILE: &str = "REFUSED";

#[derive(Serialize, Deserialize)]
struct RefusalRecord {
    format: u32,
    cluster_id: String,
    reason: String,
}

/// Records that the directory must not take part in its cluster.
///
/// # Errors
/// [`IdentityError::Io`] if the file cannot be written. The caller can ignore it: the peers still know.
pub fn write(dir: &Path, reason: String) -> Result<(), IdentityError> {
    let Some(Identity { cluster_id, .. }) = Identity::read(dir)? else { return Ok(()) };
    replace_json(dir, FILE, &RefusalRecord { format: FORMAT, cluster_id, reason })
}

/// The reason for which the directory is refused, if it is.
///
/// # Errors
/// [`IdentityError`] if the file cannot be read. The caller must not start the node.
pub fn read(dir: &Path, identity: &Identity) -> Result<Option<String>, IdentityError> {
    let record = read_json::<RefusalRecord>(&dir.join(FILE))?;
    Ok(record.filter(|record| record.cluster_id == identity.cluster_id).map(|record| record.reason))
}

/// Deletes the file, if a recovery has ended the refusal.
pub fn remove_ended(dir: &Path, identity: &Identity) {
    if matches!(read(dir, identity), Ok(None)) {
        // A file that stays has no effect.
        let _ = fs::remove_file(dir.join(FILE));
    }
}
