//! Access control of a running `holdfast`: what many credentials cost, and what a changed role costs its clients.

use std::fmt::Write;
use std::path::Path;
use std::time::{Duration, Instant};
use std::{fs, io, thread};

use holdfast_chaos_load::process;
use holdfast_chaos_load::{Figures, LoadArgs};
use holdfast_node_cli::client::{ApiArgs, ApiClient};
use holdfast_node_cli::commands::access;
use holdfast_node_cli::commands::access_import::{plan_mosquitto, store};
use holdfast_node_cli::passwd;
use holdfast_node_cli::passwd::Change;

use super::metrics;
use crate::wait::wait_until;

/// Changes of the role.
const CHANGES: usize = 20;
/// Time that the clients have to connect.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(120);
/// The role of clients without a user name, before and after a change.
const ROLES: [&str; 2] = [
    r##"{"rules":[{"allow":"both","topic":"load/#"}]}"##,
    r##"{"rules":[{"allow":"both","topic":"load/#"},{"deny":"both","topic":"private/#"}]}"##,
];

fn client(api: &ApiArgs) -> io::Result<ApiClient> {
    ApiClient::new(api).map_err(io::Error::other)
}

/// Stores `count` credentials with generated passwords, and measures time and memory.
pub(super) fn import(api: &ApiArgs, pid: u32, count: usize) -> io::Result<Figures> {
    let folder = tempfile::tempdir()?;
    let users = write_users(folder.path(), count)?;
    let (before, start) = (memory(api, pid)?, Instant::now());
    store(&client(api)?, plan_mosquitto(&users, None), false).map_err(io::Error::other)?;
    let (time, after) = (start.elapsed(), memory(api, pid)?);
    let mut figures = Figures::default();
    figures.set("credentials", count);
    figures.set_round("imported_per_second", count as f64 / time.as_secs_f64());
    figures.set_round("rss_growth_bytes_per_credential", (after - before) / count as f64);
    Ok(figures)
}

/// Resident memory of a node without the write buffer of its store, which any writes fill up to `storage.memtable_bytes`. Unit:
/// bytes.
pub fn memory(api: &ApiArgs, pid: u32) -> io::Result<f64> {
    let buffer = metrics::metric(api, "holdfast_rocksdb_bytes{part=\"memtable\"}")?;
    Ok(process::usage(&[pid])?.rss_bytes as f64 - buffer)
}

/// A password file in which all users have the same password.
fn write_users(folder: &Path, count: usize) -> io::Result<std::path::PathBuf> {
    let path = folder.join("users");
    passwd::change(&path, "user", Change::Generate).map_err(io::Error::other)?;
    let entry = fs::read_to_string(&path)?;
    let hash = entry.trim().strip_prefix("user:").unwrap_or_default();
    let mut text = String::new();
    for user in 0..count {
        // Writing to a string does not fail.
        let _ = writeln!(text, "user-{user}:{hash}");
    }
    fs::write(&path, text)?;
    Ok(path)
}

/// Changes the role of all clients of a load again and again. Measures the time until a change is in force, and the synced
/// writes that it costs.
pub(super) fn change_roles(api: &ApiArgs, load: &LoadArgs) -> io::Result<Figures> {
    let folder = tempfile::tempdir()?;
    let files = [0, 1].map(|number| folder.path().join(format!("role-{number}")));
    for (file, role) in files.iter().zip(ROLES) {
        fs::write(file, role)?;
    }
    let client = client(api)?;
    let set =
        |number: usize| access::set_role(&client, "anonymous", &files[number % 2]).map_err(io::Error::other);
    set(1)?;
    let clients = load.subscribers.unwrap_or_default() as f64;
    thread::scope(|scope| {
        let idle = scope.spawn(|| load.measure());
        let connected = || metrics::metric(api, "holdfast_connections").is_ok_and(|count| count >= clients);
        if !wait_until(CONNECT_TIMEOUT, || idle.is_finished() || connected()) {
            return Err(io::Error::other("not all clients could connect"));
        }
        let syncs = || metrics::metric(api, "holdfast_fsync_seconds_count");
        let (before, start) = (syncs()?, Instant::now());
        (0..CHANGES).try_for_each(|number| set(number).map(drop))?;
        let (time, after) = (start.elapsed(), syncs()?);
        idle.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;
        let mut figures = Figures::default();
        figures.set("connections", clients);
        figures.set_round("change_ms", time.as_secs_f64() * 1e3 / CHANGES as f64);
        figures.set_round("syncs_per_change", (after - before) / CHANGES as f64);
        Ok(figures)
    })
}
