//! Certificate rules: which client certificates admit a client, and with which roles.

use std::sync::Arc;

use regex::{Regex, RegexBuilder};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{Identity, ProviderAnswer, RuleVersion};

/// Memory of one compiled pattern, at most. Unit: bytes.
const COMPILED_BYTES_MAX: usize = 256 * 1024;
/// Pattern of a client id that stands for the Common Name itself.
const SAME_AS_NAME: &str = "${cn}";

/// The verified certificate of a client.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClientCertificate {
    /// Common Names of the verified chain: first that of the client, last that of the authority.
    /// Empty if the client has several, so that it is not known who it is.
    pub names: Vec<Option<Box<str>>>,
    /// Serial number, hexadecimal.
    pub serial: Box<str>,
    /// Wall time at which it expires, ms since 1970.
    pub expires_at: u64,
}

/// A certificate rule, as the admin API takes it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = CertificateRule)]
pub struct CertificateRuleDocument {
    /// Position in the list of rules. The lowest is tested first.
    #[serde(default)]
    pub position: u32,
    /// Regular expression for the whole Common Name.
    pub common_name: String,
    /// Regular expression for the whole client id, or `${cn}` to require the Common Name of the client certificate.
    #[serde(default = "any")]
    #[schema(default = ".*")]
    pub client_id: String,
    /// Names of the roles.
    #[serde(default)]
    pub roles: Vec<Box<str>>,
}

fn any() -> String {
    ".*".to_owned()
}

/// A certificate rule, ready to decide.
#[derive(Debug)]
pub(crate) struct CertificateRule {
    version: RuleVersion,
    position: u32,
    common_name: Regex,
    /// `None`: it must be the Common Name.
    client_id: Option<Regex>,
    roles: Vec<Box<str>>,
}

impl CertificateRuleDocument {
    /// Reads and checks a rule.
    ///
    /// # Errors
    /// A description of the fault: the rule must not be saved.
    pub fn parse(text: &str) -> Result<Self, String> {
        let document: Self = serde_json::from_str(text).map_err(|error| error.to_string())?;
        CertificateRule::new("", 0, &document)?;
        Ok(document)
    }
}

impl CertificateRule {
    fn new(name: &str, version: u64, document: &CertificateRuleDocument) -> Result<Self, String> {
        let pattern = |text: &str| whole(text).map_err(|error| error.to_string());
        let is_name = document.client_id == SAME_AS_NAME;
        Ok(Self {
            version: RuleVersion { name: name.into(), version },
            position: document.position,
            common_name: pattern(&document.common_name)?,
            client_id: (!is_name).then(|| pattern(&document.client_id)).transpose()?,
            roles: document.roles.clone(),
        })
    }

    /// A rule from its stored row. `None`: it cannot be read, so it admits nobody.
    pub(crate) fn from_row(name: &str, version: u64, document: &str) -> Option<Self> {
        let document = serde_json::from_str(document).ok()?;
        Self::new(name, version, &document).ok()
    }

    /// Sorts rules by their order: first by position, then by name.
    pub(crate) fn order(&self) -> (u32, &str) {
        (self.position, &self.version.name)
    }

    /// Name and version.
    pub(crate) fn version(&self) -> &RuleVersion {
        &self.version
    }

    fn admits(&self, client_id: &str, certificate: &ClientCertificate) -> bool {
        match &self.client_id {
            Some(pattern) => pattern.is_match(client_id),
            None => certificate.names.first().and_then(Option::as_deref) == Some(client_id),
        }
    }
}

/// Decides about a client by its certificate. The names of the chain are tried from that of the client upwards. If a rule
/// matches a name and none of those admits the client id, the names above it do not count.
pub(crate) fn admit_certificate(
    rules: &[Arc<CertificateRule>],
    certificate: &ClientCertificate,
    client_id: &str,
) -> ProviderAnswer {
    if certificate.names.is_empty() {
        return ProviderAnswer::Failure("the certificate has several Common Names".into());
    }
    for name in certificate.names.iter().flatten() {
        let mut of_name = rules.iter().filter(|rule| rule.common_name.is_match(name)).peekable();
        if of_name.peek().is_none() {
            continue;
        }
        return match of_name.find(|rule| rule.admits(client_id, certificate)) {
            Some(rule) => ProviderAnswer::Success(Box::new(identity(rule, certificate))),
            None => ProviderAnswer::Skipped(
                "the certificate rules do not permit this client id with this certificate".into(),
            ),
        };
    }
    ProviderAnswer::Skipped("no certificate rule matches the names of the certificate".into())
}

fn identity(rule: &CertificateRule, certificate: &ClientCertificate) -> Identity {
    let common_name = certificate.names.first().cloned().flatten();
    Identity {
        subject: common_name.clone().unwrap_or_else(|| certificate.serial.clone()),
        common_name,
        roles: Some(rule.roles.clone()),
        expires_at: Some(certificate.expires_at),
        rule: Some(rule.version.clone()),
        ..Identity::default()
    }
}

/// Compiles a pattern for a whole text.
fn whole(pattern: &str) -> Result<Regex, regex::Error> {
    let build = |pattern: &str| RegexBuilder::new(pattern).size_limit(COMPILED_BYTES_MAX).build();
    // First without brackets around it: `a)|(?:b` would be valid only inside.
    build(pattern)?;
    build(&format!("^(?:{pattern})$"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rules(documents: &[&str]) -> Vec<Arc<CertificateRule>> {
        let rule = |document: &&str| CertificateRule::from_row("r", 7, document).expect("a good rule").into();
        documents.iter().map(rule).collect()
    }

    fn certificate(names: &[&str]) -> ClientCertificate {
        let names = names.iter().map(|name| Some((*name).into())).collect();
        ClientCertificate { names, serial: "07".into(), expires_at: 9 }
    }

    fn roles(rules: &[Arc<CertificateRule>], names: &[&str], client_id: &str) -> Option<String> {
        match admit_certificate(rules, &certificate(names), client_id) {
            ProviderAnswer::Success(identity) => Some(identity.roles.expect("of the rule").join(",")),
            _ => None,
        }
    }

    #[test]
    fn the_name_of_the_client_is_tried_before_those_of_its_authorities() {
        let rules = rules(&[
            r#"{"common_name": "works", "roles": ["any"]}"#,
            r#"{"common_name": "pump-\\d+", "client_id": "${cn}", "roles": ["pump"]}"#,
            r#"{"common_name": "pump-7", "client_id": "spare-.*", "roles": ["spare"]}"#,
        ]);
        assert_eq!(roles(&rules, &["pump-7", "works"], "pump-7").as_deref(), Some("pump"));
        assert_eq!(roles(&rules, &["pump-7", "works"], "spare-1").as_deref(), Some("spare"));
        assert_eq!(roles(&rules, &["pump-7", "works"], "x"), None, "the authority does not count then");
        assert_eq!(roles(&rules, &["eel", "works"], "x").as_deref(), Some("any"));
        assert_eq!(roles(&rules, &["eel", "other works"], "x"), None, "a pattern is for the whole name");
        assert_eq!(roles(&rules, &[], "x"), None);
    }

    #[test]
    fn a_certificate_without_a_name_is_known_by_its_serial_number() {
        let rules = rules(&[r#"{"common_name": "works"}"#]);
        let nameless = ClientCertificate { names: vec![None, Some("works".into())], ..certificate(&[]) };
        let ProviderAnswer::Success(identity) = admit_certificate(&rules, &nameless, "x") else {
            panic!("it is admitted")
        };
        assert_eq!((&*identity.subject, identity.common_name), ("07", None));
    }

    #[test]
    fn a_rule_is_checked_before_it_is_saved() {
        for bad in [
            r#"{"common_name": "("}"#,
            r#"{"common_name": "a)|(?:b"}"#,
            r#"{"common_name": "a", "client_ids": "b"}"#,
            r#"{"client_id": "a"}"#,
            r#"{"common_name": "(\\w{500}){500}"}"#,
        ] {
            assert!(CertificateRuleDocument::parse(bad).is_err(), "{bad}");
        }
    }
}
