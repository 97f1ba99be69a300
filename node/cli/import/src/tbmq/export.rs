//! The table `mqtt_client_credentials` as `psql` copies it: basic, SCRAM and X.509 credentials.

use std::collections::BTreeMap;

use holdfast_node_access::first_match::{ClientCondition, FirstMatchRule, Permission};
use holdfast_node_access::{CertificateRuleDocument, Credential, CredentialId, RoleDocument, ScramKeys};
use holdfast_node_state::access::AccessKind;
use serde::Deserialize;

use super::rules::AuthRules;
use crate::patterns::translate;
use crate::plan::{AccessPlan, User, content_name, one_line, to_json};
use crate::report::{Outcome, Place};
use crate::source::{Source, json_fault};
use crate::table::{filled, rows};

const COLUMNS: [&str; 9] = [
    "name",
    "credentials_type",
    "credentials_value",
    "additional_info",
    "id",
    "created_time",
    "client_type",
    "credentials_id",
    "search_text",
];
/// TBMQ does not store the number.
const SCRAM_ITERATIONS: u32 = 4_096;
/// Each installation has this user for the client in its web page.
const WEB_USER: &str = "tbmq_websockets_username";

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Basic {
    client_id: Option<Box<str>>,
    user_name: Option<Box<str>>,
    password: Option<String>,
    auth_rules: Option<AuthRules>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Scram {
    user_name: String,
    salt: String,
    server_key: String,
    stored_key: String,
    algorithm: String,
    auth_rules: Option<AuthRules>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Certificate {
    #[serde(alias = "certCommonName")]
    cert_cn_pattern: String,
    cert_cn_is_regex: Option<bool>,
    client_id_pattern: Option<String>,
    client_id_is_regex: Option<bool>,
    /// By a pattern for the Common Name of the client's own certificate.
    auth_rules_mapping: BTreeMap<String, AuthRules>,
}

fn parse<'a, T: Deserialize<'a>>(value: &'a str) -> Result<T, String> {
    serde_json::from_str(value).map_err(|error| format!("credentials_value: {}", json_fault(&error)))
}

/// Returns the users, and adds the certificate rules to the plan.
pub(super) fn read(source: &Source, plan: &mut AccessPlan) -> Vec<(User, AuthRules)> {
    let mut users = Vec::new();
    for (place, [name, kind, value, more, ..]) in rows(source, COLUMNS, &mut plan.report) {
        let value = filled(&value).unwrap_or_default();
        let found = match &*filled(&kind).unwrap_or_default().to_uppercase() {
            "MQTT_BASIC" => parse(value).map(|basic: Basic| Some(basic.into_user(&place))),
            "SCRAM" => parse(value).and_then(|scram: Scram| scram.into_user(&place)).map(Some),
            "X_509" | "SSL" => {
                parse(value).and_then(|certificate: Certificate| certificate.add(&place, plan)).map(|()| None)
            }
            _ => Err("credentials_type must be MQTT_BASIC, SCRAM or X_509".to_owned()),
        };
        let Some((mut user, rules)) = plan.report.ok(&place, found).flatten() else { continue };
        if user.credential.no_password && user.id == CredentialId::of_user(WEB_USER) {
            plan.report.add(
                &place,
                Outcome::NotNeeded,
                format!("{WEB_USER}, which has no password and is for the web page of TBMQ"),
            );
            continue;
        }
        let more: serde_json::Value = filled(&more).and_then(|more| parse(more).ok()).unwrap_or_default();
        user.credential.note = Vec::from_iter(
            filled(&name).into_iter().chain(more["description"].as_str()).filter(|text| !text.is_empty()),
        )
        .join(": ");
        users.push((user, rules));
    }
    users
}

impl Basic {
    fn into_user(self, place: &Place) -> (User, AuthRules) {
        let [user, client_id] =
            [self.user_name, self.client_id].map(|name| name.filter(|name| !name.is_empty()));
        let credential = Credential {
            no_password: self.password.is_none(),
            password: self.password,
            ..Credential::default()
        };
        (
            User::new(place.clone(), CredentialId { user, client_id }, credential),
            self.auth_rules.unwrap_or_default(),
        )
    }
}

impl Scram {
    fn into_user(self, place: &Place) -> Result<(User, AuthRules), String> {
        let Self { user_name, salt, server_key, stored_key, algorithm, auth_rules } = self;
        let keys = ScramKeys {
            mechanism: format!("SCRAM-{}", algorithm.replace('_', "-")),
            salt,
            iterations: SCRAM_ITERATIONS,
            stored_key,
            server_key,
        };
        if !keys.is_usable() {
            return Err("the keys are not those of SHA_256 or SHA_512".to_owned());
        }
        let credential = Credential { scram: vec![keys], ..Credential::default() };
        Ok((
            User::new(place.clone(), CredentialId::of_user(&user_name), credential),
            auth_rules.unwrap_or_default(),
        ))
    }
}

impl Certificate {
    /// The rules of all patterns that are found in the client's name add up. If none is found, TBMQ refuses the client.
    fn role(&self, place: &Place, plan: &mut AccessPlan) -> Result<RoleDocument, String> {
        let mut role = RoleDocument::default();
        for (pattern, rules) in &self.auth_rules_mapping {
            let who = Some(ClientCondition::CommonNamePattern(translate(pattern)?));
            role.first_match.extend(rules.role(who.as_ref())?.first_match);
            role.first_match
                .push(FirstMatchRule { who, ..FirstMatchRule::new(true, &[Permission::Connect], None) });
            rules.report_extremes(
                place,
                &format!("the certificates {pattern:?} of {:?}", self.cert_cn_pattern),
                &mut plan.report,
            );
        }
        role.first_match.push(FirstMatchRule::new(false, &[Permission::Connect], None));
        Ok(role)
    }

    fn add(self, place: &Place, plan: &mut AccessPlan) -> Result<(), String> {
        let (rules_max, role) = (AccessKind::CertificateRule.rows_max(), self.role(place, plan)?);
        // TBMQ tries its patterns before its exact names, and finds a pattern anywhere in a name.
        let (position, common_name) = if self.cert_cn_is_regex == Some(true) {
            let pattern = translate(&self.cert_cn_pattern)?;
            regex::Regex::new(&pattern).map_err(one_line)?;
            (plan.certificate_rules.len(), format!(".*(?:{pattern}).*"))
        } else {
            (rules_max, regex::escape(&self.cert_cn_pattern))
        };
        let client_id = match self.client_id_pattern.as_deref().unwrap_or_default() {
            "" => ".*".to_owned(),
            "${cn}" => "${cn}".to_owned(),
            pattern if pattern.contains("${") => {
                return Err("clientIdPattern may have ${cn} only by itself".to_owned());
            }
            pattern if self.client_id_is_regex == Some(true) => translate(pattern)?,
            text => regex::escape(text),
        };
        let name = content_name("tbmq", &(&common_name, &client_id));
        let rule = CertificateRuleDocument {
            position: position as u32,
            common_name,
            client_id,
            roles: plan.add_shared(place, "tbmq", role),
        };
        CertificateRuleDocument::parse(&to_json(&rule)).map_err(one_line)?;
        if to_json(&rule).len() > AccessKind::CertificateRule.document_bytes_max() {
            Err("its patterns take more than 4 KiB".to_owned())
        } else if plan.certificate_rules.insert(name, rule).is_some() {
            Err("an earlier row has the same Common Name".to_owned())
        } else if plan.certificate_rules.len() == rules_max + 1 {
            Err(format!(
                "at most {rules_max} certificate credentials are supported; create one for their CA, with ${{cn}} in its rules"
            ))
        } else {
            Ok(())
        }
    }
}
