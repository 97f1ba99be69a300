//! `holdfast backup`: copies all groups of a running cluster to a directory or an archive, with which a new cluster can be started.

use std::io::{self, Write};
use std::path::Path;
use std::time::Duration;

use holdfast_node_api::backup::BackupResult;
use holdfast_node_cli::client::ApiClient;
use serde_json::json;

use crate::error_chain::chain;
use archive::ArchiveWriter;
use directory::NewDirectory;
use download::{Copied, copy_all};

pub use error::BackupError;
#[doc(hidden)]
pub use interrupt::catch_interrupts;
#[doc(hidden)]
pub use location::Location;
#[doc(hidden)]
pub use restore::{restore, verify};
pub use source::BackupSource;
#[doc(hidden)]
pub use summary::Summary;

mod restore;
mod directory;
mod download;
mod hold;
mod source;
mod archive;
mod stream;
mod location;
mod s3;
mod interrupt;
mod summary;
mod error;

/// Time limit of the request that records a backup.
const RECORD_MAX: Duration = Duration::from_secs(25);

/// Copies all groups of a cluster from the nodes of `apis`, at least one, to the new directory `dir`. Returns the result
/// for the operator.
///
/// # Errors
/// [`BackupError`] if the copy is not complete. A node refuses to start with the directory then.
pub fn save(apis: &[ApiClient], dir: &Path) -> Result<String, BackupError> {
    let Summary { message, fields } = save_to(apis, &Location::Path(dir.to_owned()))?;
    apis[0].set_result(fields);
    Ok(message)
}

/// The same for any location. It tells the cluster how the backup has ended.
///
/// # Errors
/// As [`save`]. What was written of an archive lacks its end, and an upload is cancelled.
#[doc(hidden)]
pub fn save_to(apis: &[ApiClient], out: &Location) -> Result<Summary, BackupError> {
    // The copy has all secrets of the cluster.
    crate::umask::restrict_to_owner();
    let out = out.dated();
    let copied = write_to(apis, &out);
    let result = BackupResult {
        destination: out.to_string(),
        bytes: copied.as_ref().map_or(0, |copied| copied.bytes),
        error: copied.as_ref().err().map(|error| chain(error)),
    };
    let recorded = apis[0].post_within("/api/v1/backup/result", &json!(result), RECORD_MAX);
    let Copied { identity, records, bytes, warning } = copied?;
    let (node, cluster) = (identity.node_id, identity.cluster_id);
    let mut message =
        format!("Copied {records} records, {bytes} bytes, of node {node} of cluster {cluster}.");
    if !matches!(out, Location::Standard) {
        message.push_str(&format!("\nTo start a new cluster with it: holdfast restore {out} --data-dir NEW"));
    }
    message.extend(warning.map(|warning| format!("\nWarning: {warning}.")));
    message.extend(
        recorded
            .as_ref()
            .err()
            .map(|error| format!("\nThe backup is complete, but the cluster has not recorded it: {error}")),
    );
    let fields = json!({
        "destination": result.destination,
        "directory": matches!(out, Location::Path(_)).then(|| out.to_string()),
        "records": records,
        "bytes": bytes,
        "node_id": node,
        "cluster_id": cluster,
        "warning": warning,
        "recorded": recorded.is_ok(),
    });
    Ok(Summary::new(message, fields))
}

fn write_to(apis: &[ApiClient], out: &Location) -> Result<Copied, BackupError> {
    match out {
        Location::Path(dir) => {
            let mut directory = NewDirectory::new(dir)?;
            let copied = copy_all(apis, &mut |record| directory.put(record))?;
            directory.finish(copied.identity.clone(), false)?;
            Ok(copied)
        }
        Location::Standard => write_archive(apis, io::stdout().lock(), out).map(|(copied, _)| copied),
        Location::Object(object) => {
            let failed = BackupError::of("write to", out);
            let (copied, upload) = write_archive(apis, s3::Upload::begin(object).map_err(&failed)?, out)?;
            upload.complete().map_err(failed)?;
            Ok(copied)
        }
    }
}

fn write_archive<W: Write>(
    apis: &[ApiClient],
    output: W,
    out: &Location,
) -> Result<(Copied, W), BackupError> {
    let failed = BackupError::of("write to", out);
    let mut archive = ArchiveWriter::new(output).map_err(&failed)?;
    let copied = copy_all(apis, &mut |record| archive.put(&record).map_err(&failed))?;
    let output = archive.finish(&copied.identity).map_err(failed)?;
    Ok((copied, output))
}
