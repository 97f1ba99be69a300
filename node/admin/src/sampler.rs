//! Feeds the monitor: it samples this node once a second, and asks the other nodes once in a step.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use holdfast_node_api::answer::{Client, NodeState, SharedSubscription};
use holdfast_node_api::findings::{Health, Level};
use holdfast_node_api::page::PageQuery;
use holdfast_node_base::metrics::{
    IntegrationState, cpu_seconds, resident_bytes, set_certificate_end, set_findings, set_findings_muted,
};
use holdfast_node_base::pem;
use holdfast_node_channel::query::Query;
use holdfast_node_channel::query::integration::IntegrationQuery;
use holdfast_node_channel::query::status::{NodeSample, SlowConsumerSearch, StatusQuery};
use holdfast_node_state::access::AccessKind;
use x509_parser::parse_x509_certificate;

use crate::backlog::MessageCount;
use crate::clients::findings::{sample_backlogs, sample_reconnects};
use crate::cluster::backup;
use crate::context::files::FileReader;
use crate::context::sessions::id_and_node;
use crate::context::state::ApiState;
use crate::findings::{FindingCode, Risk};
use crate::http::problem::Problem;
use crate::integrations::count_waiting;
use crate::monitor::{CertificateEnd, FailingIntegration, MonitorState, STEP};
use crate::simulation;

/// Interval between two samples. Unit: ms.
const INTERVAL: u64 = 1_000;
/// Connections that a worker looks at in one turn.
const SEARCHED_MAX: u32 = 4_096;
/// Slow consumers that a node reports.
const SLOW_MAX: usize = 16;

/// Integrations of a node, and shared subscriptions, that have series; and the bytes of their names.
const SERIES_MAX: usize = 32;
const SERIES_NAME_MAX: usize = 128;

/// Samples this node. It never returns.
pub(crate) async fn run(api: Arc<ApiState>) {
    let mut is_restored = false;
    loop {
        let began = tokio::time::Instant::now();
        let time = sample(&api).await.unwrap_or_else(|_| {
            api.monitor.state().latest = None;
            api.health_of_stuck_hub().iter().for_each(export_findings);
            0
        });
        if let Some((health, _)) = api.monitor.state().latest.as_deref() {
            export_findings(health);
        }
        if !is_restored
            && time > 0
            && let Ok(shared) = api.shared().await
        {
            is_restored = true;
            let api = Arc::clone(&api);
            tokio::spawn(async move { api.monitor.restore(shared, time).await });
        }
        // Samples follow whole seconds of group time, so that a step ends on all nodes at once.
        tokio::time::sleep_until(began + Duration::from_millis(INTERVAL - time % INTERVAL + 5)).await;
    }
}

/// Shows the findings in the metrics. Muted ones are counted too, so that their history has no gap.
fn export_findings(health: &Health) {
    for code in FindingCode::ALL {
        let shown = health.findings.iter().filter(|finding| code.matches(finding)).count();
        let mute = health.muted.iter().find(|mute| mute.code == code.name());
        set_findings(code.name().to_owned(), shown + mute.map_or(0, |mute| mute.findings.len()));
        if code.risk() == Risk::Acceptable {
            set_findings_muted(code.name(), mute.is_some() && shown == 0);
        }
    }
}

/// Forgets old captures and connects, and judges the remaining connects.
async fn sample_connections(api: Arc<ApiState>, now: u64) -> Result<(), Problem> {
    let shared = api.shared().await?;
    shared.captures.prune(now);
    shared.reconnects.prune(now);
    sample_reconnects(&api).await
}

/// Takes one sample, and returns its time.
async fn sample(api: &Arc<ApiState>) -> Result<u64, Problem> {
    let mut sample = api.ask(|reply| Query::Status(StatusQuery::Sample { reply })).await?;
    // A node that has no state of the meta group keeps what it knew.
    let _ = crate::auth::scrapers::remember(api).await;
    for node in sample.cluster.nodes.iter().filter(|node| node.state == NodeState::Alive) {
        sample.slow.extend(api.monitor.state().slow.get(&node.id).into_iter().flatten().cloned());
    }
    let sample = Arc::new(sample);
    let is_due = {
        let mut state = api.monitor.state();
        let before = std::mem::replace(&mut state.sample, Arc::clone(&sample));
        state.events.sample(&sample);
        state.held_bytes.sample(sample.time, &sample.retention);
        state.client_balance.sample(sample.time, &sample.cluster);
        state.missing_links.sample(sample.time, &sample.cluster);
        if sample.time / STEP != before.time / STEP && !simulation::is_running() {
            sample_process(&mut state);
        }
        let has_ended = state.rates.sample(&sample);
        if has_ended {
            tokio::spawn(sample_shares(Arc::clone(api), sample.cluster.node_id));
            tokio::spawn(sample_integrations(Arc::clone(api), sample.cluster.node_id));
            tokio::spawn(crate::kafka::sample_groups(Arc::clone(api)));
            tokio::spawn(crate::shared::sample_health(Arc::clone(api)));
            tokio::spawn(crate::access::unusable_providers::sample(Arc::clone(api)));
            tokio::spawn(crate::accounts::expired::delete_old(Arc::clone(api)));
            tokio::spawn(sample_connections(Arc::clone(api), sample.time));
            tokio::spawn(sample_clients(Arc::clone(api), Arc::clone(&sample)));
        }
        has_ended || sample.is_serving && !before.is_serving
    };
    tokio::spawn(backup::status::sample(Arc::clone(api), sample.cluster.cluster_id.clone()));
    if is_due {
        api.monitor.state().seeds.look_up(&sample.cluster);
        tokio::spawn(backup::results::export_last(Arc::clone(api)));
        tokio::spawn(sample_certificate_ends(Arc::clone(api), Arc::clone(&sample)));
        tokio::spawn(complete_step(Arc::clone(api), Arc::clone(&sample)));
    }
    let (health, cluster) = (api.health().await?, api.with_down_times(sample.cluster.clone()));
    let mut state = api.monitor.state();
    if sample.is_serving && health.findings.iter().any(|finding| finding.level <= Level::Warn) {
        state.last_finding = Some(sample.time);
    }
    state.latest = Some(Arc::new((health, cluster)));
    Ok(sample.time)
}

/// Fetches the last step from the other nodes, when they have had time to end it.
async fn complete_step(api: Arc<ApiState>, sample: Arc<NodeSample>) -> Result<(), Problem> {
    tokio::time::sleep(Duration::from_millis(INTERVAL.saturating_sub(sample.time % STEP))).await;
    api.fetch_reports().await?;
    {
        let rates = &mut api.monitor.state().rates;
        rates.complete = rates.complete.max(sample.time / STEP * STEP);
    }
    api.monitor.save(false).await;
    Ok(())
}

/// Records the failing integrations that this node runs.
async fn sample_integrations(api: Arc<ApiState>, node: u64) -> Result<(), Problem> {
    let statuses =
        api.ask(|reply| Query::Integration(IntegrationQuery::Status { name: None, reply })).await?;
    let mut series = Vec::new();
    for (name, status) in &statuses {
        if let Some(progress) = status.progress.as_ref().filter(|_| series.len() < SERIES_MAX) {
            let row = api.document(AccessKind::Integration, name).await?.unwrap_or_default();
            let lag = count_waiting(&api, name, &row, progress.lag).await;
            let lag = (lag != MessageCount::UNCOUNTED).then_some(lag.messages as f64);
            series.push((name.clone(), [("rate", Some(progress.mean_rate)), ("lag", lag)]));
        }
    }
    let mut state = api.monitor.state();
    let before = state.integrations.remove(&node).unwrap_or_default();
    let now = state.sample.time;
    set_series(&mut state, "integration", series.into_iter());
    let failing = statuses.into_iter().filter_map(|(name, status)| {
        let needs_attention = match status.progress.as_ref()?.state {
            IntegrationState::Running => {
                // Errors that become dead letters look like refusals of the target.
                let when_errors = status.condition_errors.finding(now);
                let has_when_errors = when_errors.is_some();
                let reason = when_errors.or_else(|| status.refusal_of_all(now))?;
                return Some((name, FailingIntegration { reason, needs_attention: true, has_when_errors }));
            }
            IntegrationState::Misconfigured => true,
            IntegrationState::Retrying => before.get(&name).is_some_and(|failing| !failing.has_when_errors),
            _ => return None,
        };
        Some((
            name,
            FailingIntegration { reason: status.waiting?.reason, needs_attention, has_when_errors: false },
        ))
    });
    state.integrations.insert(node, failing.collect());
    Ok(())
}

/// Records the certificate of this node that ends first.
async fn sample_certificate_ends(api: Arc<ApiState>, sample: Arc<NodeSample>) -> Result<(), Problem> {
    static READER: FileReader = FileReader::new();
    let paths = api.monitor.certificates.clone();
    if paths.is_empty() {
        return Ok(());
    }
    let now = holdfast_node_base::cluster_time::date_of(sample.time);
    let read = move || {
        let ends = paths.iter().filter_map(|path| sample_certificates(path));
        ends.min_by_key(|end| (!end.is_near(now), end.time))
    };
    let first_end = READER.read(&api, read).await?;
    api.monitor.state().certificates.insert(sample.cluster.node_id, first_end);
    Ok(())
}

/// Finds the first end of a certificate in a file, and shows it in the metrics.
fn sample_certificates(path: &Path) -> Option<CertificateEnd> {
    let certificates = pem::certificates(&std::fs::read(path).ok()?).ok()?;
    let periods =
        certificates.iter().filter_map(|der| Some(parse_x509_certificate(der).ok()?.1.validity().clone()));
    let first = periods.min_by_key(|period| period.not_after)?;
    let is_long_lived = first.not_after.timestamp() - first.not_before.timestamp() >= 365 * 86_400;
    let seconds = u64::try_from(first.not_after.timestamp()).unwrap_or(0);
    set_certificate_end(path.display().to_string(), seconds);
    Some(CertificateEnd {
        time: seconds * 1_000,
        file: path.file_name()?.to_string_lossy().into_owned(),
        is_long_lived,
    })
}

/// Slow consumers of this node whose sessions end with their connections.
async fn slow_consumers(api: &ApiState) -> Result<Vec<Client>, Problem> {
    let (mut client_ids, mut first, mut has_more) = (Vec::new(), 0, true);
    while has_more && client_ids.len() < SLOW_MAX {
        let (found, mut parts) = tokio::sync::mpsc::unbounded_channel();
        let search = SlowConsumerSearch { slots: first..first + SEARCHED_MAX, found };
        (api.broker.send)(Query::Status(StatusQuery::SlowConsumers(search)));
        (first, has_more) = (first + SEARCHED_MAX, false);
        while let Ok(Some(part)) = tokio::time::timeout(api.answer_max, parts.recv()).await {
            client_ids.extend(part);
            has_more = true;
        }
    }
    client_ids.truncate(SLOW_MAX);
    let sessions = api.recorded_sessions(client_ids, None).await?;
    let mut clients: Vec<Client> = sessions.into_iter().map(|session| session.client).collect();
    api.complete_clients(&mut clients).await?;
    Ok(clients)
}

async fn sample_clients(api: Arc<ApiState>, sample: Arc<NodeSample>) -> Result<(), Problem> {
    let slow = slow_consumers(&api).await?;
    api.monitor.state().slow.insert(sample.cluster.node_id, slow);
    let page = PageQuery { limit: 1_000, after: None };
    let behind = api.page(page, |page, reply| Query::FurthestBehind { page, reply }).await?;
    let furthest = behind.unwrap_or_default().items;
    tokio::spawn(sample_backlogs(Arc::clone(&api), Arc::clone(&sample), furthest.clone()));
    let mut found = [furthest, sample.slow.clone()].concat();
    let requested = api.monitor.state().clients.requested(sample.time);
    for client_ids in requested.chunks(20) {
        found.extend(
            api.recorded_sessions(client_ids.to_vec(), None).await?.into_iter().map(|one| one.client),
        );
    }
    let clients: BTreeMap<_, _> = found.iter().map(|client| (&client.client_id, client)).collect();
    let here = clients.values().filter(|client| client.node == Some(sample.cluster.node_id));
    let local = api.local_connections(here.filter_map(|client| id_and_node(client)).collect(), None).await?;
    let local: BTreeMap<_, _> = local.iter().map(|status| (&status.client_id, status)).collect();
    let rates = &mut api.monitor.state().clients;
    for (client_id, client) in clients {
        rates.sample(sample.time, client, local.get(client_id).copied());
    }
    rates.prune(sample.time);
    Ok(())
}

/// Replaces the series of one kind. A figure that is not known leaves a gap.
fn set_series<'a, Figure: Into<Option<f64>>, const FIGURES: usize>(
    state: &mut MonitorState,
    kind: &str,
    all: impl Iterator<Item = (String, [(&'a str, Figure); FIGURES])>,
) {
    state.rates.series.retain(|name, _| !name.starts_with(kind));
    for (name, figures) in all.filter(|(name, _)| name.len() <= SERIES_NAME_MAX).take(SERIES_MAX) {
        let known = figures.into_iter().filter_map(|(figure, value)| Some((figure, value.into()?)));
        state.rates.series.extend(known.map(|(figure, value)| (format!("{kind}/{name}/{figure}"), value)));
    }
}

fn sample_process(state: &mut MonitorState) {
    let (node, now) = (state.sample.cluster.node_id.to_string(), state.sample.time);
    let Some((used, memory)) = cpu_seconds().zip(resident_bytes()) else { return };
    if let Some((then, before)) = state.cpu.replace((now, used)).filter(|(then, _)| *then < now) {
        let cores = ((used - before) * 1e6 / (now - then) as f64).round() / 1e3;
        set_series(state, "node", [(node, [("cpu", cores), ("memory", memory)])].into_iter());
    }
}

/// The first node that serves samples the shared subscriptions of all.
async fn sample_shares(api: Arc<ApiState>, node: u64) {
    let first = api
        .monitor
        .state()
        .sample
        .cluster
        .nodes
        .iter()
        .find(|node| node.state == NodeState::Alive)
        .map(|node| node.id);
    let page = PageQuery { limit: SERIES_MAX, after: None };
    let found = if first == Some(node) {
        api.page(page, |page, reply| Query::SharedSubscriptions { page, reply }).await.ok().flatten()
    } else {
        None
    };
    let state = &mut *api.monitor.state();
    let series = |mut share: SharedSubscription| {
        let name = format!("{}/{}", share.share, share.filter);
        state.shares.unread(&format!("$share/{name}")).complete(&mut share);
        let figures =
            [("behind", share.behind), ("waiting", share.waiting), ("unacknowledged", share.unacknowledged)];
        (name, figures.map(|(figure, value)| (figure, value as f64)))
    };
    let shares: Vec<_> = found.into_iter().flat_map(|page| page.items).map(series).collect();
    set_series(state, "shared", shares.into_iter());
}
