//! Authentication providers and certificate rules. Both are stored as they were written, but for the claims of tokens.

use holdfast_node_access::{CertificateRuleDocument, ProviderDocument, mark_named_claims};
use holdfast_node_api::page::PageQuery;
use holdfast_node_api::resources::{IMPLIED_PROVIDER, ResourceKind};
use holdfast_node_api::rights::ADMIN;
use holdfast_node_channel::query::Query;
use holdfast_node_state::access::{AccessChange, AccessKind, CREDENTIALS_IN_USE};
use serde_json::Value;

use super::resource::{NamedResource, ResourceRoutes, within_limit, without_nulls};
use super::rows::shown_fields;
use crate::context::state::ApiState;
use crate::http::problem::Problem;
use crate::http::typed::parse_json;

/// Characters of a name, at most.
const NAME_MAX: usize = 64;

const PROVIDER: AccessKind = AccessKind::Provider;

pub(crate) struct Providers;

impl NamedResource for Providers {
    const KIND: ResourceKind = ResourceKind::Providers;
    const ROUTES: ResourceRoutes = ResourceRoutes {
        path: "/api/v1/access/providers/{name}",
        readers: ADMIN,
        list: ["providers", "Authentication providers in the order of their names."],
        show: ["provider", "One provider."],
        save: [
            "putProvider",
            "Creates or replaces an authentication provider. If it changes, the clients that it admitted are disconnected.",
        ],
        remove: ["removeProvider", "Removes an authentication provider, and disconnects its clients."],
    };
    type Document = ProviderDocument;

    async fn stored_form(
        _: &ApiState,
        name: &str,
        text: &str,
        stored: Option<&str>,
    ) -> Result<String, Problem> {
        ProviderDocument::parse(text)
            .and_then(|provider| provider.check_new())
            .map_err(|fault| Problem::bad_request(fault.to_string()))?;
        let text = match stored.filter(|stored| is_same_provider(stored, text)) {
            Some(stored) => stored.to_owned(),
            None => with_named_claims(text)?,
        };
        verbatim(Self::KIND, name, &text, None)
    }

    /// Adds the provider for passwords to the first other one. It was implied so far, and stored users would be locked out without it.
    /// The operator's own provider for passwords replaces it, because that one may admit fewer.
    async fn complete(api: &ApiState, mut changes: Vec<AccessChange>) -> Result<Vec<AccessChange>, Problem> {
        let providers = || changes.iter().filter(|change| change.kind() == PROVIDER);
        let new: Vec<_> = providers()
            .filter_map(|change| ProviderDocument::parse(change.document.as_ref()?).ok())
            .collect();
        if new.is_empty() || providers().any(|change| change.name == IMPLIED_PROVIDER) {
            return Ok(changes);
        }
        let implied = if new.iter().any(|provider| provider.basic.is_some()) {
            api.row(PROVIDER, IMPLIED_PROVIDER)
                .await?
                .map(|_| AccessChange::new(PROVIDER, IMPLIED_PROVIDER, None))
        } else {
            let is_needed = stored_names(api).await?.is_empty()
                && api.row(AccessKind::Setting, CREDENTIALS_IN_USE).await?.is_some();
            is_needed
                .then(|| AccessChange::new(PROVIDER, IMPLIED_PROVIDER, Some(r#"{"basic":{}}"#.to_owned())))
        };
        changes.extend(implied);
        Ok(changes)
    }
}

/// Whether the text is that of the stored provider, or what is shown of it. Saving it again would disconnect its clients.
fn is_same_provider(stored: &str, text: &str) -> bool {
    let settings = |mut provider: Value| {
        // Unlike other settings, this one is not the same as a missing one.
        if let Some(claim) = provider.pointer_mut("/jwt/roles_claim").filter(|claim| claim.is_null()) {
            *claim = false.into();
        }
        without_nulls(provider)
    };
    let parse = |text| serde_json::from_str(text).map(settings).unwrap_or_default();
    let written = parse(text);
    written == parse(stored) || written == settings(shown_fields(stored).into())
}

/// The text to store for a valid provider, so that it takes only the claims that it names.
pub(super) fn with_named_claims(text: &str) -> Result<String, Problem> {
    let mut provider: Value = parse_json(text)?;
    let is_marked = mark_named_claims(&mut provider);
    Ok(if is_marked { provider.to_string() } else { text.to_owned() })
}

/// The names of all providers.
pub(crate) async fn stored_names(api: &ApiState) -> Result<Vec<String>, Problem> {
    let page = PageQuery { limit: PROVIDER.rows_max(), after: None };
    let stored =
        api.ask(|reply| Query::AccessRows { kind: PROVIDER, prefix: String::new(), page, reply }).await?;
    Ok(stored.items.into_iter().map(|row| row.name).collect())
}

pub(crate) struct CertificateRules;

impl NamedResource for CertificateRules {
    const KIND: ResourceKind = ResourceKind::CertificateRules;
    const ROUTES: ResourceRoutes = ResourceRoutes {
        path: "/api/v1/access/certificates/{name}",
        readers: ADMIN,
        list: ["certificateRules", "Certificate rules in the order of their names."],
        show: ["certificateRule", "One certificate rule."],
        save: [
            "putCertificateRule",
            "Creates or replaces a certificate rule. If it changes, the clients that it admitted are disconnected.",
        ],
        remove: ["removeCertificateRule", "Removes a certificate rule, and disconnects its clients."],
    };
    type Document = CertificateRuleDocument;

    async fn stored_form(
        _: &ApiState,
        name: &str,
        text: &str,
        stored: Option<&str>,
    ) -> Result<String, Problem> {
        CertificateRuleDocument::parse(text).map_err(Problem::bad_request)?;
        verbatim(Self::KIND, name, text, stored)
    }
}

/// The text as it was written, or the stored one if that says the same.
fn verbatim(kind: ResourceKind, name: &str, text: &str, stored: Option<&str>) -> Result<String, Problem> {
    let is_good = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_');
    if name.len() > NAME_MAX || !name.chars().all(is_good) {
        let detail =
            format!("a name may have up to {NAME_MAX} letters, digits, dots, hyphens and underscores");
        return Err(Problem::bad_request(detail));
    }
    let settings = |text| serde_json::from_str(text).ok().map(without_nulls);
    within_limit(kind, stored.filter(|stored| settings(stored) == settings(text)).unwrap_or(text).to_owned())
}
