//! `integrations.dir`: one TOML file for each integration. Each node reads it, and compares it with the rows.
//!
//! A node writes a file to its row if no other node has another content; otherwise the leader of the meta group decides.
//! A row is deleted only when all nodes answer and none has its file, because its cursor goes with it. One with a backlog
//! is paused instead, until its file returns or an operator removes it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::Path;
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use axum::http::StatusCode;
use holdfast_node_base::housekeeping;
use holdfast_node_base::names::RESOLVER;
use holdfast_node_base::routing::hash;
use holdfast_node_base::text;
use holdfast_node_base::topic::DEAD_LETTERS;
use holdfast_node_channel::query::Query;
use holdfast_node_channel::query::nodes::NodeAnswers;
use holdfast_node_integration::row::{IntegrationRow, PauseCause};
use holdfast_node_state::access::{AccessChange, Author};
use serde_json::{Map, Value};
use tokio::time::Instant;

use super::pauses::pause;
use super::rows::{KIND, NewSettings, StoredIntegration, all, check_name, facts, outbound};
use crate::auth::changes::document_change;
use crate::backlog::Backlog;
use crate::context::answers::NodeFiles;
use crate::context::files::FileReader;
use crate::context::nodes::NodeQuestion;
use crate::context::state::ApiState;
use crate::http::problem::Problem;

/// Interval between two reads of the directory.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// The same while the cluster cannot take a change.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// Time for which a file must be missing before its integration is deleted or paused, unless an operator sends SIGHUP.
const MISSING_MIN: Duration = Duration::from_secs(60);
/// Time for the count of a backlog.
const COUNT_MAX: Duration = Duration::from_secs(1);
/// Wait for the look-up of a node's name. A slower one serves the next check.
const RESOLVE_MAX: Duration = Duration::from_secs(1);

impl NodeFiles {
    fn may_have(&self, name: &str) -> bool {
        self.files.as_ref().map_or(self.has_dir, |files| files.contains_key(name))
    }
}

/// Integrations whose file no node has. An editor or a mount may remove a file for a moment.
#[derive(Default)]
struct MissingFiles {
    /// By name and version of the row.
    since: BTreeMap<(String, u64), Instant>,
    /// Whether an operator has asked for this check.
    is_requested: bool,
}

impl MissingFiles {
    /// Takes all integrations whose file is gone, and returns those that have waited long enough for it.
    fn due<'a>(&mut self, gone: impl Iterator<Item = &'a StoredIntegration>) -> Vec<&'a StoredIntegration> {
        let before = std::mem::take(&mut self.since);
        let is_due = |stored: &&StoredIntegration| {
            // A new version starts the time again, so that an operator can resume it to send its backlog.
            let row = (stored.name.clone(), stored.version);
            let since = before.get(&row).copied().unwrap_or_else(|| {
                let integration = &stored.name;
                tracing::warn!(
                    integration,
                    "its file is missing; it will be deleted, or paused while it has a backlog"
                );
                Instant::now()
            });
            self.since.insert(row, since);
            self.is_requested || since.elapsed() >= MISSING_MIN
        };
        gone.filter(is_due).collect()
    }
}

/// The answer of this node.
pub(crate) fn local_files(api: &ApiState) -> NodeFiles {
    let own = &api.integrations;
    let files = own.files.lock().unwrap_or_else(PoisonError::into_inner).clone();
    NodeFiles { has_dir: own.dir.is_some(), files, addresses: own.addresses.clone() }
}

/// Nodes whose files differed from the rows at the last check.
pub(crate) fn differing_files(api: &ApiState) -> Vec<u64> {
    api.integrations.differing.lock().unwrap_or_else(PoisonError::into_inner).clone()
}

/// Whether a node that answers may have the file of an integration.
pub(super) async fn has_file(api: &ApiState, name: &str) -> Result<bool, Problem> {
    let nodes = api.ask_nodes(NodeQuestion::IntegrationFiles, ()).await?;
    Ok(nodes.answers.iter().any(|(_, node)| node.may_have(name)))
}

/// Follows the files and the addresses of the nodes, from when this node serves. It never returns.
pub(crate) async fn watch(api: Arc<ApiState>) {
    let own = &api.integrations;
    own.reload.notified().await;
    let (mut logged, mut missing) = (BTreeSet::new(), MissingFiles::default());
    loop {
        let mut faults = BTreeSet::new();
        let checked = async {
            check(&api, &mut missing, &mut faults).await?;
            // The files come first, so that their new integrations are paused too.
            super::restored::pause_all(&api).await
        };
        let interval = checked.await.map_or(RETRY_INTERVAL, |()| housekeeping::period(CHECK_INTERVAL));
        faults.difference(&logged).for_each(|fault| tracing::error!("integrations.dir: {fault}"));
        logged = faults;
        own.checked.store(true, std::sync::atomic::Ordering::Release);
        missing.is_requested = tokio::time::timeout(interval, own.reload.notified()).await.is_ok();
    }
}

/// Reads the files and changes the rows. `faults` gets the mistakes that an operator has to correct.
async fn check(
    api: &ApiState,
    missing: &mut MissingFiles,
    faults: &mut BTreeSet<String>,
) -> Result<(), Problem> {
    let files = read_files(api, faults).await;
    let digest_of = |(name, new): (&String, &Option<NewSettings>)| {
        (name.clone(), new.as_ref().map(|new| digest(&new.document)))
    };
    let digests = files.as_ref().map(|files| files.iter().map(digest_of).collect());
    *api.integrations.files.lock().unwrap_or_else(PoisonError::into_inner) = digests;
    // The rows come first: the node that has written one of them had its file before.
    let rows = all(api).await?;
    let nodes = api.ask_nodes(NodeQuestion::IntegrationFiles, ()).await?;
    set_own_addresses(api, &nodes).await?;
    if let Some(files) = files {
        let author = Author { name: "integrations.dir".to_owned(), address: String::new() };
        let mut changes = changes_of_missing(api, &rows, &nodes, missing).await?;
        changes.extend(changes_of_files(api, files, &rows, &nodes, faults).await?);
        for change in changes {
            let name = change.name.clone();
            match api.change(Some(&author), vec![change]).await {
                Err(problem) if problem.status() == StatusCode::CONFLICT => {
                    faults.insert(format!("{name}.toml: {}", problem.detail()));
                }
                // Another node has written the row.
                Err(problem) if problem.status() == StatusCode::PRECONDITION_FAILED => {}
                Err(problem) => return Err(problem),
                Ok(_) => tracing::info!(integration = name, "a change in integrations.dir is in effect"),
            }
        }
    }
    let in_files = all(api).await?.into_iter().filter(|stored| stored.row.in_file);
    let stored = Some(in_files.map(|stored| (stored.name, Some(digest(&stored.row.settings)))).collect());
    let differing = nodes.answers.iter().filter(|(_, node)| node.has_dir && node.files != stored);
    *api.integrations.differing.lock().unwrap_or_else(PoisonError::into_inner) =
        differing.map(|(number, _)| *number).collect();
    Ok(())
}

/// Deletes or pauses the integrations whose file no node has.
async fn changes_of_missing(
    api: &ApiState,
    rows: &[StoredIntegration],
    nodes: &NodeAnswers<NodeFiles>,
    missing: &mut MissingFiles,
) -> Result<Vec<AccessChange>, Problem> {
    let is_gone =
        |name: &str| nodes.missing.is_empty() && !nodes.answers.iter().any(|(_, node)| node.may_have(name));
    let mut changes = Vec::new();
    for stored in missing.due(rows.iter().filter(|stored| stored.row.in_file && is_gone(&stored.name))) {
        // While its backlog is unknown, the next check decides.
        let Ok(has_backlog) = has_backlog(api, stored).await else { continue };
        if !has_backlog {
            changes.push(AccessChange::new(KIND, &stored.name, None).expecting(Some(stored.version)));
        } else if !stored.row.paused {
            changes.push(pause(stored, PauseCause::MissingFile));
        }
    }
    Ok(changes)
}

/// Whether messages wait for an integration, or dead letters that its removal would give up. A count that does not end in time says yes.
async fn has_backlog(api: &ApiState, stored: &StoredIntegration) -> Result<bool, Problem> {
    let letter_source = format!("{DEAD_LETTERS}{}", stored.name);
    if api.shared().await?.dead_letters.get().sources.contains_key(&letter_source) {
        return Ok(true);
    }
    let backlog = Backlog::of_integration(api, &stored.name, &stored.row).await?;
    Ok(!backlog.count(api, Instant::now() + COUNT_MAX).await?.is_none())
}

/// The changes of rows that this node has to make for its files.
async fn changes_of_files(
    api: &ApiState,
    files: BTreeMap<String, Option<NewSettings>>,
    rows: &[StoredIntegration],
    nodes: &NodeAnswers<NodeFiles>,
    faults: &mut BTreeSet<String>,
) -> Result<Vec<AccessChange>, Problem> {
    let mut changes = Vec::new();
    for (name, new) in files {
        let old = rows.iter().find(|stored| stored.name == name);
        let has_returned = old.is_some_and(|old| old.row.paused_by == Some(PauseCause::MissingFile));
        let is_stored = |new: &NewSettings| {
            !has_returned && old.is_some_and(|old| old.row.in_file && old.row.settings == new.document)
        };
        let Some(new) = new.filter(|new| !is_stored(new)) else { continue };
        let own = digest(&new.document);
        let is_agreed = nodes
            .answers
            .iter()
            .filter_map(|(_, node)| *node.files.as_ref()?.get(&name)?)
            .all(|other| other == own);
        if is_agreed || facts(api).await?.leads_meta {
            let row = match new.into_row(api, old).await {
                Err(problem) if problem.status() == StatusCode::CONFLICT => {
                    faults.insert(format!("{name}.toml: {}", problem.detail()));
                    continue;
                }
                row if has_returned => {
                    IntegrationRow { in_file: true, paused: false, paused_by: None, ..row? }
                }
                row => IntegrationRow { in_file: true, ..row? },
            };
            changes
                .push(document_change(KIND, &name, &row).expecting(Some(old.map_or(0, |old| old.version))));
        }
    }
    Ok(changes)
}

fn digest(settings: &Map<String, Value>) -> u64 {
    hash(&serde_json::to_vec(settings).expect("it has only texts as keys"))
}

/// The settings in each file, or `None` for an invalid file. `None` as a whole: there is no directory to read.
async fn read_files(
    api: &ApiState,
    faults: &mut BTreeSet<String>,
) -> Option<BTreeMap<String, Option<NewSettings>>> {
    static READER: FileReader = FileReader::new();
    let dir = api.integrations.dir.clone()?;
    let texts = READER.read(api, move || read_dir(&dir)).await;
    let texts = texts.unwrap_or_else(|_| Err(std::io::ErrorKind::TimedOut.into()));
    let texts = texts.map_err(|error| faults.insert(format!("cannot read the directory: {error}"))).ok()?;
    let files = texts.into_iter().map(|(name, text)| {
        let parsed = text.map_err(|error| error.to_string()).and_then(|text| parse(api, &name, &text));
        let parsed = parsed.map_err(|fault| faults.insert(format!("{name}.toml is not used: {fault}")));
        (name, parsed.ok())
    });
    Some(files.collect())
}

/// Name and content of each TOML file. Names with a dot in front do not count: a mounted directory has some.
fn read_dir(dir: &Path) -> std::io::Result<Vec<(String, std::io::Result<String>)>> {
    let mut files = Vec::new();
    for entry in std::fs::read_dir(dir)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        if let Some(name) = name.strip_suffix(".toml").filter(|_| !name.starts_with('.')) {
            files.push((name.to_owned(), text::read(entry.path())));
        }
    }
    Ok(files)
}

fn parse(api: &ApiState, name: &str, text: &str) -> Result<NewSettings, String> {
    let mut table = holdfast_node_config::toml_text::parse(text)?;
    if let Some(toml::Value::Datetime(time)) = table.get("start") {
        table.insert("start".to_owned(), time.to_string().into());
    }
    let document = table.try_into().map_err(|error: toml::de::Error| error.message().to_owned())?;
    let checked = check_name(name).and_then(|()| NewSettings::check(api, document, None));
    checked.map_err(|problem| problem.detail().to_owned())
}

/// Tells the connections to targets the addresses of all nodes. Those of a node that does not answer, or whose name does not resolve, stay.
async fn set_own_addresses(api: &ApiState, nodes: &NodeAnswers<NodeFiles>) -> Result<(), Problem> {
    let (cluster, outbound) = (api.ask(|reply| Query::Cluster { reply }).await?, outbound(api)?);
    let mut own = BTreeSet::from_iter(api.integrations.addresses.iter().copied());
    let mut is_complete = nodes.missing.is_empty();
    for member in cluster.nodes.iter().filter(|member| member.id != cluster.node_id) {
        let resolved = tokio::time::timeout(RESOLVE_MAX, RESOLVER.resolve_address(&member.address)).await;
        let hosts: Vec<SocketAddr> = resolved.into_iter().flatten().flatten().collect();
        let answer = nodes.answers.iter().filter(|(number, _)| *number == member.id);
        for address in answer.flat_map(|(_, node)| &node.addresses) {
            if address.ip().is_unspecified() {
                is_complete &= !hosts.is_empty();
                own.extend(hosts.iter().map(|host| SocketAddr::new(host.ip(), address.port())));
            } else {
                own.insert(*address);
            }
        }
    }
    if !is_complete {
        own.extend(outbound.own_addresses());
    }
    outbound.set_own_addresses(own.into_iter().collect());
    Ok(())
}
