//! Access control on this node: users, rules and credentials in force, and changes that an operator waits for.
//!
//! Files and stored rows become one [`Policy`], which every worker gets. A worker answers each change when it uses it. An
//! operator is answered when all nodes that serve clients use the change, so that no message is allowed by old rules then.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use holdfast_log::GroupId;
use holdfast_node_access::{
    ClusterSecret, CredentialId, FileAccess, FoundCredential, Policy, Stored, StoredDocument,
};
use holdfast_node_base::limits::{LIMITS_SETTING, Limits};
use holdfast_node_channel::kafka::KafkaEvent;
use holdfast_node_channel::share_policy::SharePolicies;
use holdfast_node_channel::shared_state::SharedState;
use holdfast_node_channel::view::load_views;
use holdfast_node_channel::{AccessChanged, Event};
use holdfast_node_state::access::PASSWORDLESS_IN_USE;
use holdfast_node_state::access::{AccessChange, AccessKind, AccessTable, CREDENTIALS_IN_USE};
use holdfast_node_state::meta::Meta;

use super::quotas::QuotaExchange;
use crate::integrations::Integrations;
use crate::proposals::confirmations::{Confirmations, Confirmed};
use crate::worker_queues::WorkerQueues;

/// Time for which changes of credentials are collected.
const COLLECT_TIME: Duration = Duration::from_millis(50);

/// Changes that operators may make in the meta group through one node.
const CHANGES_PER_SECOND: u32 = 20;

/// Access control of one node.
pub(crate) struct AccessControl {
    shared: Arc<SharedState>,
    files: Arc<FileAccess>,
    stored: Stored,
    /// Number of the last change that the workers were told of.
    sent: u64,
    /// Number of the last change that each worker uses.
    in_force: Vec<u64>,
    /// Credentials that have changed, with their new state; `None`: deleted or unusable.
    credentials: BTreeMap<CredentialId, Option<FoundCredential>>,
    sent_at: Duration,
    /// Start of the second in which changes of the meta group are counted, and their number.
    changes_since: Duration,
    changes: u32,
    /// Number of the change that brought new files, until all workers use it.
    files_sent: Option<u64>,
    pub(crate) confirmations: Confirmations,
    pub(crate) quotas: QuotaExchange,
}

impl AccessControl {
    /// Access control with the files of this node. Nothing is in force before [`AccessControl::load`].
    pub(crate) fn new(shared: Arc<SharedState>, files: Arc<FileAccess>, workers: usize) -> Self {
        shared.set_secrets(files.secrets.clone());
        Self {
            shared,
            files,
            stored: Stored::default(),
            sent: 0,
            in_force: vec![0; workers],
            credentials: BTreeMap::new(),
            sent_at: Duration::ZERO,
            changes_since: Duration::ZERO,
            changes: 0,
            files_sent: None,
            confirmations: Confirmations::default(),
            quotas: QuotaExchange::default(),
        }
    }

    /// Puts the rows of the meta group in force.
    pub(crate) fn load(&mut self, meta: &Meta, integrations: &mut Integrations, workers: &mut WorkerQueues) {
        let table = meta.access();
        self.stored.set_roles(documents(table, AccessKind::Role));
        self.stored.set_providers(documents(table, AccessKind::Provider), &self.files.secrets);
        self.stored.set_certificate_rules(documents(table, AccessKind::CertificateRule));
        self.stored.secret = ClusterSecret::new(&meta.secret("access"));
        self.stored.set_blocks(documents(table, AccessKind::Block));
        self.stored.set_has_credentials(table.get(AccessKind::Setting, CREDENTIALS_IN_USE).is_some());
        self.stored.has_passwordless = table.get(AccessKind::Setting, PASSWORDLESS_IN_USE).is_some();
        let views = Arc::new(load_views(table));
        let views_changed = views != integrations.views;
        workers.send_to_kafka(KafkaEvent::Views(
            Arc::clone(&views),
            table.audit(u64::MAX).next().map_or(0, |(version, _)| version),
        ));
        integrations.views = views;
        integrations.load(table, &self.shared);
        self.shared.topic_rules.load(documents(table, AccessKind::TopicRule));
        let limits_changed = self.load_limits(table);
        let shares_changed = self.shared.share_policies.set(SharePolicies::load(table));
        if !self.publish(workers) && (limits_changed || views_changed || shares_changed) {
            self.send(None, &[], workers);
        }
    }

    /// The policy that would be in force after `changes`. Nothing is changed.
    pub(crate) fn planned_policy(&self, changes: &[AccessChange], meta: &Meta) -> Arc<Policy> {
        let of_kind = |kind| changes.iter().filter(move |change| change.kind() == kind);
        let rows = |kind| {
            // The plan of an apply can change thousands of blocks.
            let changed: BTreeSet<&str> = of_kind(kind).map(|change| &*change.name).collect();
            let kept = documents(meta.access(), kind).filter(move |row| !changed.contains(row.name));
            kept.chain(of_kind(kind).filter_map(|change| {
                Some(StoredDocument {
                    name: &change.name,
                    version: u64::MAX,
                    document: change.document.as_ref()?,
                })
            }))
        };
        let mut stored = self.stored.clone();
        stored.set_roles(rows(AccessKind::Role));
        stored.set_providers(rows(AccessKind::Provider), &self.files.secrets);
        stored.set_certificate_rules(rows(AccessKind::CertificateRule));
        stored.set_blocks(rows(AccessKind::Block));
        if of_kind(AccessKind::Credential).next().is_some() {
            stored.set_has_credentials(true);
        }
        Arc::new(Policy::new(Arc::clone(&self.files), stored))
    }

    /// Puts the limits of the cluster in force, and those of the settings where the cluster has none. Returns whether they have
    /// changed.
    fn load_limits(&self, table: &AccessTable) -> bool {
        let stored =
            table.get(AccessKind::Setting, LIMITS_SETTING).map(|row| serde_json::from_str(&row.document));
        let stored: Limits = stored
            .transpose()
            .unwrap_or_else(|error| {
                tracing::error!(%error, "the stored limits cannot be read; the limits from the configuration apply");
                None
            })
            .unwrap_or_default();
        let limits = stored.or(&self.files.limits);
        let changed = *self.shared.limits().get() != limits;
        if changed {
            self.shared.limits().set(Arc::new(limits));
        }
        changed
    }

    /// Puts changed files in force.
    pub(crate) fn files_changed(
        &mut self,
        files: Arc<FileAccess>,
        meta: &Meta,
        integrations: &mut Integrations,
        workers: &mut WorkerQueues,
    ) {
        self.shared.set_secrets(files.secrets.clone());
        self.files = files;
        self.load(meta, integrations, workers);
        self.files_sent = Some(self.sent);
    }

    /// Sends users and rules to the workers. Returns whether there are any.
    fn publish(&mut self, workers: &mut WorkerQueues) -> bool {
        if self.files.is_open() && self.stored.is_empty() && self.shared.policy().is_none() {
            return false;
        }
        let policy = Arc::new(Policy::new(Arc::clone(&self.files), self.stored.clone()));
        self.shared.set_policy(Arc::clone(&policy));
        self.send(Some(policy), &[], workers);
        true
    }

    fn send(&mut self, policy: Option<Arc<Policy>>, stale: &[GroupId], workers: &mut WorkerQueues) {
        self.sent += 1;
        let credentials: Arc<[_]> = std::mem::take(&mut self.credentials).into_iter().collect();
        let change = AccessChanged { number: self.sent, policy, credentials, stale_groups: stale.into() };
        // In the order of the other events: a credential that was found before must not follow its change.
        workers.send_to_all(|| Event::AccessChanged(Box::new(change.clone())));
        workers.send_to_kafka(Event::AccessChanged(Box::new(change)));
    }

    /// Whether one more change may be proposed to the meta group, which also carries the leases of all nodes.
    pub(crate) fn admit_change(&mut self, now: Duration) -> bool {
        if now >= self.changes_since + Duration::from_secs(1) {
            (self.changes_since, self.changes) = (now, 0);
        }
        self.changes += 1;
        self.changes <= CHANGES_PER_SECOND
    }

    /// Notes a changed credential. The workers are told with the next collection.
    pub(crate) fn credential_changed(&mut self, id: CredentialId, now: Option<FoundCredential>) {
        self.credentials.insert(id, now);
    }

    /// Disconnects the clients whose credentials are in these groups.
    pub(crate) fn credentials_stale(&mut self, groups: &[GroupId], workers: &mut WorkerQueues) {
        self.send(None, groups, workers);
    }

    /// Tells the workers of changed credentials, if it is time.
    pub(crate) fn send_credentials(&mut self, now: Duration, workers: &mut WorkerQueues) {
        if !self.credentials.is_empty() && now >= self.sent_at + COLLECT_TIME {
            self.sent_at = now;
            self.send(None, &[], workers);
        }
    }

    /// A worker uses the change with this number, and all before it.
    pub(crate) fn worker_follows(&mut self, worker: u32, number: u64) {
        self.in_force[worker as usize] = number;
        if self.files_sent.is_some_and(|sent| sent <= self.in_force()) {
            self.files_sent = None;
            tracing::info!("reloaded the changed password and ACL files");
        }
    }

    /// The Kafka thread confirms changes from now on, as a worker does.
    pub(crate) fn add_kafka(
        &mut self,
        meta: &Meta,
        integrations: &mut Integrations,
        workers: &mut WorkerQueues,
    ) {
        self.in_force.push(self.sent);
        self.load(meta, integrations, workers);
    }

    /// Number of the last change that all workers use.
    fn in_force(&self) -> u64 {
        self.in_force.iter().copied().min().unwrap_or(self.sent)
    }

    /// Changes that are in force on this node since the last call. `is_known`: whether the hub has a version of a group.
    pub(crate) fn confirm(&mut self, is_known: impl Fn(GroupId, u64) -> bool) -> Vec<Confirmed> {
        if self.confirmations.is_idle() {
            return Vec::new();
        }
        let next = self.sent + u64::from(!self.credentials.is_empty());
        let in_force = self.in_force();
        self.confirmations.take_confirmed(is_known, next, in_force)
    }
}

fn documents(table: &AccessTable, kind: AccessKind) -> impl Iterator<Item = StoredDocument<'_>> {
    let rows = table.rows_of(kind, std::ops::Bound::Unbounded);
    rows.map(|(name, row)| StoredDocument { name, version: row.version, document: &row.document })
}
