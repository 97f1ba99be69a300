//! Checks all resources of the input, alone and against each other, and finds the changes in their order.

use std::collections::BTreeSet;
use std::time::Duration;

use holdfast_node_access::ANONYMOUS_ROLE;
use holdfast_node_api::harm::{Harm, HarmRequest};
use holdfast_node_api::resources::{
    ApplyAction, ApplyAnswer, ApplyRequest, ApplyResult, BATCH_MAX, Document, IMPLIED_PROVIDER, Resource,
    ResourceKind,
};
use holdfast_node_state::access::AccessKind;
use serde_json::{Value, json};

use super::super::access::encode;
use super::super::export::stored_resources;
use super::input::Input;
use crate::client::{ApiClient, CallError};

/// Bytes of documents from which a request is full. A node takes 2 MiB.
const BATCH_BYTES: usize = 512 * 1024;
/// Changes that are checked for likely mistakes. Each takes a request.
const WARNED_MAX: usize = 200;
/// Time limit of a request. The node ends it after half of that.
const REQUEST_MAX: Duration = Duration::from_secs(60);

/// A resource that is to change, and what the node has said about it.
pub(super) struct Step {
    pub(super) resource: Resource,
    pub(super) result: ApplyResult,
}

/// What an apply would do.
#[derive(Default)]
pub(super) struct Plan {
    /// All that is saved comes first, so that nothing names a resource that is gone.
    pub(super) steps: Vec<Step>,
    pub(super) unchanged: usize,
    /// Resources that `--prune` leaves alone, each with its reason.
    pub(super) kept: Vec<String>,
    pub(super) mistakes: Vec<String>,
}

impl Plan {
    pub(super) fn new(api: &ApiClient, input: &Input, prune: bool) -> Result<Self, CallError> {
        let prunes_users = prune && input.kinds.contains(&ResourceKind::Users);
        let mut stored = stored_resources(api, prunes_users, true)?;
        let mut plan = Self::default();
        let named = plan.check_each(api, input)?;
        let is_surplus = |one: &&Resource| {
            prune && input.kinds.contains(&one.kind) && !named.contains(&(one.kind, one.name.clone()))
        };
        plan.add_removals(stored.iter().rev().filter(is_surplus), input);
        // A role may deny something, so a user that loses one can gain permissions.
        let removes_role =
            |step: &Step| step.resource.kind == ResourceKind::Roles && step.resource.document.is_none();
        if !prunes_users && plan.steps.iter().any(removes_role) {
            stored = stored_resources(api, true, true)?;
        }
        plan.check_roles(input, &stored);
        plan.check_room(&stored);
        Ok(plan)
    }

    /// Lets the node check the resources. Returns their names as it stores them.
    fn check_each(
        &mut self,
        api: &ApiClient,
        input: &Input,
    ) -> Result<BTreeSet<(ResourceKind, String)>, CallError> {
        let resource = |(kind, name): &(ResourceKind, String), document: &Document| Resource {
            kind: *kind,
            name: name.clone(),
            document: Some(document.clone()),
            version: None,
        };
        let all: Vec<_> =
            input.resources.iter().map(|(key, declared)| resource(key, &declared.document)).collect();
        let mut named = BTreeSet::new();
        for batch in batches(&all) {
            let request = ApplyRequest {
                resources: batch.to_vec(),
                dry_run: true,
                planned_roles: roles_for(batch, input),
            };
            for (resource, result) in batch.iter().zip(send(api, &request)?.results) {
                let is_first = named.insert((resource.kind, result.name.clone()));
                match result.error.as_deref().or((!is_first).then_some("it is named twice")) {
                    Some(error) => self.add_mistake(input, resource.kind, &resource.name, error),
                    None if result.action == ApplyAction::None => self.unchanged += 1,
                    None => self.steps.push(Step {
                        resource: Resource { version: Some(result.version), ..resource.clone() },
                        result,
                    }),
                }
            }
        }
        Ok(named)
    }

    fn add_mistake(&mut self, input: &Input, kind: ResourceKind, name: &str, error: &str) {
        let label = kind.label(name);
        self.mistakes.push(match input.resources.get(&(kind, name.to_owned())) {
            Some(declared) => declared.origin.describe(Some(&label), &declared.without_secrets(error)),
            None => format!("{label}: {error}"),
        });
    }

    /// The likely mistakes that the command for each of the first changes would warn about.
    pub(super) fn warnings(&self, api: &ApiClient) -> Vec<String> {
        let mut warnings = Vec::new();
        let steps = self.steps.iter().filter(|step| step.resource.kind != ResourceKind::Users);
        for Resource { kind, name, document, .. } in steps.take(WARNED_MAX).map(|step| &step.resource) {
            let levels = if *kind == ResourceKind::Blocks { 2 } else { 1 };
            let name_in_path = name.splitn(levels, '/').map(encode).collect::<Vec<_>>().join("/");
            let found = api.warnings(
                &format!("/api/v1/{}/{name_in_path}", kind.path()),
                document.as_ref().map(|fields| json!(fields)).as_ref(),
            );
            // The node does not know the roles that are still to be saved, and `check_roles` has found the missing ones.
            let found = found.into_iter().filter(|warning| !warning.starts_with("there is no role"));
            warnings.extend(found.map(|warning| format!("{}: {warning}", kind.label(name))));
        }
        warnings
    }

    /// What all steps together would do. A failure is harm that is not known.
    pub(super) fn harm(&self, api: &ApiClient) -> Harm {
        // A new user does harm only as the first one, from which on clients have to authenticate. So one stands for all.
        let is_new_user = |step: &&Step| {
            step.resource.kind == ResourceKind::Users && step.result.action == ApplyAction::Create
        };
        let steps =
            self.steps.iter().filter(|step| !is_new_user(step)).chain(self.steps.iter().find(is_new_user));
        let resources: Vec<_> = steps.map(|step| step.resource.clone()).collect();
        if resources.is_empty() {
            return Harm::default();
        }
        api.harm(&HarmRequest { resources, request: None }, REQUEST_MAX).unwrap_or_else(|error| {
            let cause = match error {
                CallError::Refused { status, .. } if status.starts_with("413") => {
                    "the plan is too large to check; apply it in parts".to_owned()
                }
                error => format!("the plan could not be checked: {error}"),
            };
            let needs_confirmation = self.steps.iter().any(|step| step.result.action != ApplyAction::Create);
            Harm { unknown: vec![cause], needs_confirmation, ..Harm::default() }
        })
    }

    /// Plans the removal of these resources, except those that a cluster needs.
    fn add_removals<'a>(&mut self, surplus: impl Iterator<Item = &'a Resource>, input: &Input) {
        let is_basic = |provider: &Document| provider.contains_key("basic");
        let providers = || input.resources.iter().filter(|((kind, _), _)| *kind == ResourceKind::Providers);
        // Each of these walks the whole input, so none may be repeated for each resource.
        let has_providers = providers().next().is_some();
        let has_basic = providers().any(|(_, provider)| is_basic(&provider.document));
        let saves_basic = self.steps.iter().any(|Step { resource, .. }| {
            resource.kind == ResourceKind::Providers && resource.document.as_ref().is_some_and(is_basic)
        });
        for stored in surplus {
            let Resource { kind, name, .. } = stored;
            let reason = match kind {
                ResourceKind::Roles if name == ANONYMOUS_ROLE => {
                    "without it, clients without a user name may do everything"
                }
                ResourceKind::Providers if !has_providers => {
                    "without any provider, clients may not have to authenticate"
                }
                ResourceKind::Providers if name == IMPLIED_PROVIDER && !has_basic => "stored users need it",
                // The node itself removes it when it saves another provider for passwords.
                ResourceKind::Providers if name == IMPLIED_PROVIDER && saves_basic => continue,
                _ => {
                    let result = ApplyResult {
                        name: name.clone(),
                        action: ApplyAction::Remove,
                        ..ApplyResult::default()
                    };
                    self.steps.push(Step { resource: Resource { document: None, ..stored.clone() }, result });
                    continue;
                }
            };
            self.kept.push(format!("{} is kept: {reason}", kind.label(name)));
        }
    }

    /// No change may leave a resource with a role that does not exist. One that has lacked it before may stay as it is.
    fn check_roles(&mut self, input: &Input, stored: &[Resource]) {
        let key = |resource: &Resource| (resource.kind, resource.name.clone());
        let steps =
            |is_removal| self.steps.iter().filter(move |step| step.resource.document.is_none() == is_removal);
        let removed: BTreeSet<_> = steps(true).map(|step| key(&step.resource)).collect();
        let changed: BTreeSet<_> = steps(false).map(|step| key(&step.resource)).collect();
        let existing: BTreeSet<_> =
            stored.iter().filter(|one| one.kind == ResourceKind::Roles).map(key).collect();
        let others = stored.iter().filter_map(|one| Some((key(one), one.document.as_ref()?)));
        let others = others.filter(|(key, _)| !removed.contains(key) && !input.resources.contains_key(key));
        for (owner, document) in
            input.resources.iter().map(|(key, declared)| (key.clone(), &declared.document)).chain(others)
        {
            for name in named_roles(owner.0, document) {
                let role = (ResourceKind::Roles, name.to_owned());
                if removed.contains(&role) {
                    self.add_mistake(
                        input,
                        owner.0,
                        &owner.1,
                        &format!("it has the role \"{name}\", which --prune would remove"),
                    );
                } else if changed.contains(&owner)
                    && !existing.contains(&role)
                    && !input.resources.contains_key(&role)
                {
                    self.add_mistake(input, owner.0, &owner.1, &format!("there is no role \"{name}\""));
                }
            }
        }
    }

    /// New resources are saved before others are removed, so both need room.
    fn check_room(&mut self, stored: &[Resource]) {
        let limited = [
            (ResourceKind::Views, AccessKind::View),
            (ResourceKind::Blocks, AccessKind::Block),
            (ResourceKind::TopicRules, AccessKind::TopicRule),
            (ResourceKind::SharedPolicies, AccessKind::SharePolicy),
            (ResourceKind::Roles, AccessKind::Role),
            (ResourceKind::CertificateRules, AccessKind::CertificateRule),
            (ResourceKind::Providers, AccessKind::Provider),
            (ResourceKind::Integrations, AccessKind::Integration),
        ];
        for (kind, rows) in limited {
            let new = self
                .steps
                .iter()
                .filter(|step| step.result.action == ApplyAction::Create)
                .map(|step| &step.resource);
            let count = stored.iter().chain(new).filter(|resource| resource.kind == kind).count();
            if count > rows.rows_max() {
                let (table, max) = (kind.table(), rows.rows_max());
                self.mistakes.push(format!(
                    "{table}: the stored and the new ones are {count}, and a cluster stores at most {max}"
                ));
            }
        }
    }
}

fn named_roles(kind: ResourceKind, document: &Document) -> Vec<&str> {
    let list =
        |field| document.get(field).and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_str);
    match kind {
        ResourceKind::Integrations => Vec::from_iter(document.get("role").and_then(Value::as_str)),
        ResourceKind::Views => list("readers").filter_map(|reader| reader.strip_prefix("role:")).collect(),
        ResourceKind::Roles => list("replaceable_sessions").collect(),
        _ => list("roles").collect(),
    }
}

/// The roles of the input against which the node has to check these resources.
fn roles_for(batch: &[Resource], input: &Input) -> Document {
    let integrations = batch.iter().filter(|resource| resource.kind == ResourceKind::Integrations);
    let names = integrations.flat_map(|resource| {
        resource.document.iter().flat_map(|document| named_roles(resource.kind, document))
    });
    let role = |name: &str| input.resources.get(&(ResourceKind::Roles, name.to_owned()));
    names.filter_map(|name| Some((name.to_owned(), role(name)?.document.clone().into()))).collect()
}

/// Divides resources into requests. Each has one kind, and either saves or removes.
pub(super) fn batches(resources: &[Resource]) -> impl Iterator<Item = &[Resource]> {
    let mut count = 0;
    let mut bytes = 0;
    resources.chunk_by(move |last, next| {
        count += 1;
        bytes += json!(last).to_string().len();
        // An integration may come with a role of 64 KiB.
        let count_max = if last.kind == ResourceKind::Integrations { 16 } else { BATCH_MAX };
        let is_alike = last.kind == next.kind && last.document.is_some() == next.document.is_some();
        let goes_on = is_alike && count < count_max && bytes < BATCH_BYTES;
        if !goes_on {
            (count, bytes) = (0, 0);
        }
        goes_on
    })
}

pub(super) fn send(api: &ApiClient, request: &ApplyRequest) -> Result<ApplyAnswer, CallError> {
    api.decode(&api.post_within("/api/v1/apply", &json!(request), REQUEST_MAX)?.to_string())
}
