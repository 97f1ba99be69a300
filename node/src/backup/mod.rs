//! `holdfast backup`: copies all groups of a running cluster to a directory or an archive, with which a new cluster can be started.

use std::io::{self, Write};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use holdfast_node_api::backup::BackupResult;
use holdfast_node_cli::client::{ApiArgs, ApiClient};
use serde_json::json;

use archive::ArchiveWriter;
use attempt::Attempt;
use download::{Copied, copy_all};
use holdfast_node_base::error_chain::chain;
use interrupt::COPY_GRACE;

pub use directory::NewDirectory;
pub use error::BackupError;
pub use interrupt::{catch_interrupts, is_interrupted};
pub use list::list;
pub use location::Location;
pub use restore::{restore, verify};
pub(crate) use source::BackupSource;
pub use source::{requested_groups, send_groups};
pub use stream::{Record, RecordReader};
pub use summary::Summary;

mod list;
mod restore;
mod attempt;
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

/// Makes the clients of the node that `args` name, and of the nodes at `other_addresses`.
///
/// # Errors
/// [`BackupError`] if one cannot be made. The first node is told that, if it is not the cause.
pub fn connect(args: &ApiArgs, other_addresses: &[String]) -> Result<Vec<ApiClient>, BackupError> {
    // A list of addresses is probed, which takes seconds for each silent one.
    let client = |args: ApiArgs| interrupt::abandonable(COPY_GRACE, move || Ok(ApiClient::new(&args)?));
    let mut apis = vec![client(args.clone())?];
    for http in other_addresses {
        let other = client(ApiArgs { http: http.clone(), ..args.clone() });
        apis.push(other.inspect_err(|error| report_failed_start(&apis, &chain(error)))?);
    }
    Ok(apis)
}

/// Tells the cluster of a backup that has failed before it had a destination.
pub fn report_failed_start(apis: &[ApiClient], cause: &str) {
    let result = BackupResult { destination: "nowhere".to_owned(), bytes: 0, error: Some(cause.to_owned()) };
    // The command prints the cause, which matters more than a failure of this report.
    let _ = Attempt::begin(apis.into(), Arc::default()).end(&result);
}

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

/// The same for any location. It tells the cluster that the backup runs, and how it has ended.
///
/// # Errors
/// As [`save`]. What was written of an archive lacks its end, and an upload is cancelled.
pub fn save_to(apis: &[ApiClient], out: &Location) -> Result<Summary, BackupError> {
    // The copy has all secrets of the cluster.
    crate::umask::restrict_to_owner();
    let out = out.dated();
    let apis: Arc<[ApiClient]> = apis.into();
    let progress = Arc::new(AtomicU64::new(0));
    let attempt = Attempt::begin(Arc::clone(&apis), Arc::clone(&progress));
    let destination = out.clone();
    let copied = interrupt::abandonable(COPY_GRACE, move || write_to(&apis, &destination, &progress));
    let result = BackupResult {
        destination: out.to_string(),
        bytes: copied.as_ref().map_or(0, |copied| copied.bytes),
        error: copied.as_ref().err().map(|error| chain(error)),
    };
    let recorded = attempt.end(&result);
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

fn write_to(apis: &[ApiClient], out: &Location, progress: &AtomicU64) -> Result<Copied, BackupError> {
    match out {
        Location::Path(dir) => {
            let mut directory = NewDirectory::new(dir)?;
            let copied = copy_all(apis, progress, &mut |record| directory.put(record))?;
            interrupt::whole_step(|| directory.finish(copied.identity.clone()))?;
            Ok(copied)
        }
        Location::Standard => {
            write_archive(apis, io::stdout().lock(), out, progress).map(|(copied, _)| copied)
        }
        Location::Object(object) => {
            let failed = BackupError::of("write to", out);
            let part_size = match object.part_bytes {
                Some(bytes) => s3::PartSize::Fixed(bytes),
                None => s3::PartSize::estimate(&apis[0].get("/api/v1/cluster")?),
            };
            let upload = s3::Upload::begin(object, part_size, progress).map_err(&failed)?;
            let (copied, upload) = write_archive(apis, upload, out, progress)?;
            upload.complete().map_err(failed)?;
            Ok(copied)
        }
    }
}

fn write_archive<W: Write>(
    apis: &[ApiClient],
    output: W,
    out: &Location,
    progress: &AtomicU64,
) -> Result<(Copied, W), BackupError> {
    let failed = BackupError::of("write to", out);
    let mut archive = ArchiveWriter::new(output).map_err(&failed)?;
    let copied = copy_all(apis, progress, &mut |record| archive.put(&record).map_err(&failed))?;
    let output = archive.finish(&copied.identity).map_err(failed)?;
    Ok((copied, output))
}
