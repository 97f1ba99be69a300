//! The assignment of an integration to this node. The hub makes it; the integration thread and a worker carry it out.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use holdfast_node_access::{Action, Grant, Policy, Principal, Proof, Rights, SecurityContext, StoredRole};
use serde_json::json;
use tokio::sync::watch;

use crate::bridge::options::Notifications;
use crate::row::client_id;
use crate::settings::IntegrationSettings;
use crate::status::StatusRecorder;

/// An integration that this node is to run. A change of its row or role ends the assignment.
#[derive(Debug)]
pub struct Assignment {
    /// Name of the integration.
    pub name: String,
    /// Its settings.
    pub settings: Arc<IntegrationSettings>,
    /// Its role; `None`: it may read and publish all topics.
    pub role: Option<IntegrationRole>,
    /// Its status on this node.
    pub status: Arc<StatusRecorder>,
    /// Id of the cluster.
    pub cluster: String,
    /// Number of this node.
    pub node: u64,
    /// Boot epoch of this node.
    pub boot: u64,
    /// Hash of its client id, as records have it.
    pub publisher: u64,
    /// End of the lease of this node by the monotonic clock. Unit: ms.
    pub lease_end: Arc<AtomicU64>,
    /// As in its row.
    pub created_at: Vec<u64>,
    /// Number of partitions of the log.
    pub partitions: u16,
    /// That number before each reshape, oldest first.
    pub former_partitions: Vec<u16>,
    /// Version of its row or of its role, whichever has changed last.
    pub version: u64,
    /// From this version on, its settings and its role have been the same.
    pub unchanged_since: u64,
    /// Whether this process has found its session at an earlier version of its row.
    pub was_reconfigured: bool,
}

/// Starts a run.
#[derive(Debug)]
pub struct StartRun {
    /// The integration.
    pub assignment: Arc<Assignment>,
    /// Becomes true when the run must end. The run drops it when it has ended.
    pub stop: watch::Receiver<bool>,
}

/// The role of an integration as of one time.
#[derive(Clone, Debug)]
pub struct IntegrationRole {
    policy: Arc<Policy>,
    principal: Principal,
}

impl IntegrationRole {
    /// The role that the settings name; `None` if they name none. The name of the integration is the value of the
    /// placeholders `${user}` and `${client_id}`.
    ///
    /// # Errors
    /// A sentence for the operator if the role does not allow all filters. The integration must not run, or its cursor
    /// would pass their messages.
    pub fn of(
        name: &str,
        settings: &IntegrationSettings,
        policy: Option<Arc<Policy>>,
    ) -> Result<Option<Self>, String> {
        let Some(role) = settings.role.as_deref() else { return Ok(None) };
        let policy = policy.filter(|policy| policy.has_role(role));
        let policy = policy.ok_or_else(|| format!("there is no role \"{role}\""))?;
        let retries = json!({ "rules": [{ "allow": "subscribe", "topic": client_id(name) }] });
        let rules = Arc::new(StoredRole::from_text(&retries.to_string()));
        let principal = Principal {
            user: Some(name.into()),
            proof: Proof::Session,
            rights: Rights::Own { rules, roles: [role.into()].into() },
            ..Principal::anonymous(name.into())
        };
        let context = SecurityContext::new(&policy, principal.clone())
            .map_err(|refusal| format!("the role \"{role}\" cannot be used: {refusal}"))?;
        if let Some(options) = settings.bridge().map(|bridge| &bridge.options)
            && options.notifications != Notifications::Off
            && !context.decide(Action::Publish, &options.notification_topic)
        {
            return Err(format!("the role \"{role}\" may not publish to {}", options.notification_topic));
        }
        let is_refused = |filter: &&str| context.may_subscribe(filter, false) == Grant::Refused;
        match settings.subscriptions().map(|(filter, _)| filter).find(is_refused) {
            Some(filter) => Err(format!("the role \"{role}\" may not subscribe to {filter}")),
            None => Ok(Some(Self { policy, principal })),
        }
    }

    /// A context that decides about topics.
    pub fn context(&self) -> SecurityContext {
        SecurityContext::new(&self.policy, self.principal.clone()).expect("the same context was made before")
    }
}
