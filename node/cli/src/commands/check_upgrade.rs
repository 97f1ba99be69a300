//! `holdfast check-upgrade`: what the defaults of 0.7.0 will refuse in a cluster that runs 0.6.0. It changes nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use holdfast_node_access::{DatabaseUrl, TokenSettings, is_self_asserted};
use holdfast_node_api::format::{listed, printable};
use holdfast_node_base::feature::{Feature, PREVIOUS_LEVEL};
use serde_json::{Value, json};

use super::access::encode;
use crate::client::{ApiClient, CallError};

/// What the API of 0.6.0 does not show.
const NOT_CHECKED: [&str; 6] = [
    "clients that replay with `holdfast-from`: with access control, they need `replay` in a role or `access.replay_users` after the upgrade",
    "MQTT 3.x publishes that were dropped before a node's last start, or before its latest refusals",
    "the start of the nodes: a holdfast.toml without --config, a misspelled HOLDFAST_ variable and a link key that all users can read are refused",
    "subscribers of single topics below `$delayed/`, and commands that send an operator.key to another machine without TLS",
    "subscriptions at QoS 0 beyond the first 10,000 clients and subscriptions, and absent subscribers of wills and retained messages of QoS 0",
    "your scripts: see \"Upgrade steps\" in the changelog",
];

/// Clients and subscriptions that are read. A cluster can have millions.
const SAMPLE_ITEMS: usize = 10_000;

/// What is not checked in an older cluster.
const NEEDS_PREVIOUS_LEVEL: &str =
    "what the new defaults will refuse: see \"Upgrade steps\" in the changelog";

/// Returns the report, and whether it lists anything.
///
/// # Errors
/// [`CallError`] if the node refuses a request or does not answer. The check needs the role `admin`.
pub(crate) fn check_upgrade(api: &ApiClient) -> Result<(String, bool), CallError> {
    let cluster: Value = api.get("/api/v1/cluster")?;
    if cluster["feature_level"].as_u64() >= Some(Feature::ClosedDefaults.level().into()) {
        api.set_result(json!({ "items": [], "not_checked": [] }));
        return Ok(("The cluster is already upgraded.".to_owned(), false));
    }
    // The releases before 0.6.0 lack some of the routes below.
    if let Some(level) = cluster["feature_level"].as_u64().filter(|level| *level < PREVIOUS_LEVEL.into()) {
        let effect = format!(
            "The cluster is at feature level {level}, and a rolling upgrade needs level {PREVIOUS_LEVEL}"
        );
        let cure =
            "stop all nodes before you start the new version; or upgrade to 0.6.0 first, and check again";
        api.set_result(
            json!({ "items": [{ "effect": effect, "cure": cure }], "not_checked": [NEEDS_PREVIOUS_LEVEL] }),
        );
        return Ok((format!("{effect}\n  Cure: {cure}\n\nNot checked: {NEEDS_PREVIOUS_LEVEL}"), true));
    }
    let mut check = Check { api, settings: api.get("/api/v1/settings")?, found: Vec::new() };
    let providers = check.list("access/providers")?;
    check.nodes(&cluster);
    check.clients(&providers)?;
    check.administrators()?;
    providers.iter().for_each(|provider| check.provider(provider));
    check.integrations()?;
    check.publishes()?;
    check.subscriptions()?;

    let found = check.found;
    let mut lines: Vec<_> = found
        .iter()
        .map(|(effect, cure)| format!("{}\n  Cure: {}", printable(effect), printable(cure)))
        .collect();
    if found.is_empty() {
        lines.push("Found nothing that the new defaults will refuse.".to_owned());
    }
    lines.push(format!(
        "\nNot checked, because the cluster does not show it:\n- {}",
        NOT_CHECKED.join("\n- ")
    ));
    let items: Value = found.iter().map(|(effect, cure)| json!({ "effect": effect, "cure": cure })).collect();
    api.set_result(json!({ "items": items, "not_checked": NOT_CHECKED }));
    Ok((lines.join("\n"), !found.is_empty()))
}

struct Check<'a> {
    api: &'a ApiClient,
    /// The response of `/api/v1/settings`.
    settings: Value,
    /// Each effect of the upgrade, with its cure.
    found: Vec<(String, String)>,
}

impl Check<'_> {
    fn add(&mut self, effect: impl Into<String>, cure: &str) {
        self.found.push((effect.into(), cure.to_owned()));
    }

    /// Adds an effect that concerns these names, if there are any.
    fn add_for(&mut self, names: &[String], effect: &str, cure: &str) {
        if !names.is_empty() {
            self.add(format!("{effect}: {}", listed(names)), cure);
        }
    }

    fn list(&self, path: &str) -> Result<Vec<Value>, CallError> {
        Ok(items(&self.api.pages(&format!("/api/v1/{path}"), usize::MAX)?["items"]).cloned().collect())
    }

    fn has_any(&self, path: &str) -> Result<bool, CallError> {
        Ok(items(&self.api.pages(&format!("/api/v1/{path}"), 1)?["items"]).next().is_some())
    }

    /// The entries of all nodes for the settings whose keys are chosen.
    fn entries(&self, is_chosen: impl Fn(&str) -> bool) -> impl Iterator<Item = &Value> {
        let chosen = items(&self.settings["items"]).filter(move |item| is_chosen(text(&item["key"])));
        chosen.flat_map(|item| items(&item["values"]))
    }

    /// The value of a setting on a node; empty if it has none.
    fn setting(&self, node: &Value, key: &str) -> &str {
        self.entries(|one| one == key)
            .find(|entry| entry["node"] == *node)
            .map_or("", |entry| text(&entry["value"]))
    }

    fn any_node(&self, is_met: impl Fn(&Value) -> bool) -> bool {
        items(&self.settings["nodes"]).any(is_met)
    }

    fn is_default_somewhere(&self, key: &str) -> bool {
        self.entries(|one| one == key).any(|entry| entry["source"] == "default")
    }

    /// Whether a node or a listener has a setting with one of these ends.
    fn has_setting(&self, ends: &[&str]) -> bool {
        let mut entries = self.entries(|key| ends.iter().any(|end| key.ends_with(end)));
        entries.any(|entry| !matches!(text(&entry["value"]), "" | "false"))
    }

    /// Whether a node leaves anonymous access to the default, and only named listeners have users or rules.
    fn is_open_beside_a_guarded_listener(&self, node: &Value) -> bool {
        let of_node = ["allow_anonymous", "access.password_file", "access.acl_file"];
        of_node.iter().all(|key| self.setting(node, key).is_empty())
            && self.has_setting(&[".password_file", ".acl_file", ".user_from_certificate"])
    }

    fn nodes(&mut self, cluster: &Value) {
        let silent: Vec<_> = items(&self.settings["missing_nodes"]).map(Value::to_string).collect();
        self.add_for(
            &silent,
            "These nodes did not respond, and are not checked",
            "start them, and check again",
        );
        if self.entries(|key| key == "mqtt.drop_outdated_wills").any(|entry| entry["source"] == "file") {
            self.add(
                "A node will not start with `mqtt.drop_outdated_wills` in its file of settings",
                "remove that line as you upgrade each node; late wills need no setting",
            );
        }
        if items(&cluster["nodes"]).count() > 1
            && !self.has_setting(&["cluster.link_key_file", "cluster.tls.cert"])
        {
            self.add(
                "The nodes have no link key, so those of 0.7.0 will not connect to those of 0.6.0",
                "stop all nodes before you start the new version; give them --link-key-file if they run as different Unix users",
            );
        }
    }

    fn clients(&mut self, providers: &[Value]) -> Result<(), CallError> {
        let has_accounts = !providers.is_empty() || self.has_any("access/users")?;
        let has_anonymous_role = self.api.find("/api/v1/access/roles/anonymous")?.is_some();
        let has_rules =
            self.has_setting(&[".password_file", ".acl_file", ".mount_point", ".user_from_certificate"]);
        let refuses_strangers =
            self.entries(|key| key.ends_with("allow_anonymous")).any(|one| one["value"] == "false");
        if (has_accounts || has_anonymous_role || has_rules || refuses_strangers)
            && !self.has_any("admins")?
        {
            self.add(
                "There is no administrator, and the console and the admin API will need a login or token",
                "`holdfast admin add NAME`, and `holdfast token new NAME --role ROLE` for each program",
            );
        }
        // With stored users or a provider, 0.6.0 refuses these clients too.
        if !has_accounts && self.any_node(|node| self.is_open_beside_a_guarded_listener(node)) {
            self.add(
                "A listener has its own users or rules, so the others will refuse clients without a user name",
                "`allow_anonymous = true` in a named listener for those clients, or for the whole node",
            );
        }
        let is_open = self.any_node(|node| {
            self.setting(node, "allow_anonymous") == "true"
                && self.setting(node, "access.acl_file").is_empty()
        });
        let has_other_source = self.has_setting(&[".password_file", ".user_from_certificate"])
            || providers
                .iter()
                .any(|one| one["enabled"] != false && one["basic"].is_null() && one["scram"].is_null());
        // There can be a million users, so they are read only if they matter.
        let mut users = if is_open || has_other_source { self.list("access/users")? } else { Vec::new() };
        users.retain(|user| user["source"] != "file");
        if is_open && !has_anonymous_role && !(providers.is_empty() && users.is_empty()) {
            self.add(
                "Clients without a user name will be allowed no topic",
                "`holdfast role set anonymous --allow FILTER`",
            );
        }
        let disabled = users.iter().filter(|user| has_other_source && user["disabled"] == true);
        let disabled: Vec<_> = disabled
            .map(|user| user["user"].as_str().unwrap_or(text(&user["client_id"])).to_owned())
            .collect();
        self.add_for(
            &disabled,
            "These disabled users will be refused, also if a provider or file knows them",
            "enable or remove those that should still connect",
        );
        Ok(())
    }

    fn administrators(&mut self) -> Result<(), CallError> {
        let tokens = self.list("tokens")?;
        let is_plain = self.any_node(|node| {
            let address = self.setting(node, "listeners.http").parse::<SocketAddr>();
            !address.is_ok_and(|address| address.ip().is_loopback())
                && ["http.tls", "http.plain_login"].iter().all(|key| self.setting(node, key) != "true")
        });
        self.add_for(
            &names(tokens.iter().filter(|token| is_plain && token["role"] != "metrics")),
            "The HTTP port has no TLS, so these tokens will be refused from other machines",
            "`http.tls = true`, which the new Helm chart sets, or `http.plain_login = true` behind a proxy with TLS",
        );
        let admins = self.list("admins")?;
        let operators =
            admins.iter().chain(&tokens).filter(|one| one["role"] == "operator" && one["payloads"] != true);
        let mut operators = names(operators.filter(|one| items(&one["topic_roles"]).next().is_none()));
        let node = self.settings["nodes"][0].clone();
        let groups =
            |key| self.setting(&node, key).split(',').map(str::trim).filter(|group| !group.is_empty());
        let lacks_payloads = |group: &&str| !groups("oidc.payloads_groups").any(|other| other == *group);
        operators.extend(
            groups("oidc.operator_groups").filter(lacks_payloads).map(|group| format!("the group {group}")),
        );
        self.add_for(
            &operators,
            "These operators will not be able to add users, set passwords or grant topics",
            "give the permission `payloads` to those who have to",
        );
        let claim = self.setting(&node, "oidc.groups_claim").to_owned();
        if self.has_setting(&["oidc.issuer"]) && is_self_asserted(&claim) {
            self.add(
                format!(
                    "Single sign-on will refuse people for whom the issuer does not send `{claim}_verified`"
                ),
                "let the issuer send it, or set `oidc.groups_claim` to groups, roles or `sub`",
            );
        }
        Ok(())
    }

    fn provider(&mut self, provider: &Value) {
        let label = format!("Provider {}", text(&provider["name"]));
        self.database(&label, &provider["postgres"], "ca");
        let jwt = &provider["jwt"];
        if jwt.is_null() {
            return;
        }
        let settings: TokenSettings = serde_json::from_value(jwt.clone()).unwrap_or_default();
        if let Some(claim) = settings.address_claims().next() {
            self.add(
                format!("{label} will refuse tokens without `{claim}_verified`"),
                "let the issuer send it, or allow `null` for it in `jwt.require` after the upgrade",
            );
        }
        let required = items(&jwt["require"]).filter(|required| required["claim"] == "aud");
        let audiences: Vec<_> = required.chain(jwt["claims"].get("aud")).map(Value::to_string).collect();
        if audiences.is_empty() {
            self.add(
                format!("{label} will refuse tokens that have an audience"),
                r#"add "claims": {"aud": "AUDIENCE"} to `jwt`"#,
            );
        }
        if audiences.iter().any(|audience| !audience.contains("${")) {
            return;
        }
        if jwt.get("roles_claim").is_none() {
            self.add(format!("{label} will ignore the claim `roles`"), r#"add "roles_claim": true to `jwt`"#);
        }
        self.add(
            format!("{label} will refuse tokens with rules in `acl`, `pub` or `sub`"),
            "require a fixed audience now, or set `jwt.rules_claims` after the upgrade",
        );
    }

    /// `tls_field` is the setting that turns TLS on in 0.6.0.
    fn database(&mut self, label: &str, settings: &Value, tls_field: &str) {
        let Ok(url) = DatabaseUrl::parse(text(&settings["url"]), !settings[tls_field].is_null()) else {
            return;
        };
        let proxy = text(&settings["proxy"]).parse::<ureq::http::Uri>().ok();
        let url = url.through(proxy.as_ref().and_then(|proxy| Some(proxy.host()?.trim_matches(['[', ']']))));
        if url.chosen_tls.is_none() && url.has_tls() {
            self.add(
                format!("{label} will need verified TLS to PostgreSQL"),
                &format!("add `?sslmode=verify-full` to its URL and test it, with `{tls_field}` for a private CA; or add `?sslmode=disable`"),
            );
        }
    }

    fn integrations(&mut self) -> Result<(), CallError> {
        let all: Value = self.api.get("/api/v1/integrations")?;
        let drops_oldest = self.any_node(|node| self.setting(node, "retention.when_full") == "drop_oldest");
        self.add_for(
            &names(items(&all["items"]).filter(|_| drops_oldest)),
            "On a full disk, these integrations will lose their oldest messages if they are paused or failing",
            "remove `retention.when_full` if they must lose none",
        );
        for summary in items(&all["items"]) {
            let name = text(&summary["name"]);
            let settings: Value = self.api.get(&format!("/api/v1/integrations/{}", encode(name)))?;
            self.database(&format!("Integration {name}"), &settings, "tls");
            if settings["when_error"].is_null() && summary["status"]["when_errors"].as_u64() > Some(0) {
                let end = if settings["dead_letter"] == "stop" { "stop it" } else { "be dead letters" };
                self.add(
                    format!("Integration {name} skips messages for which `when` fails, and they will {end}"),
                    r#"correct `when`, or set `when_error = "skip"`"#,
                );
            }
        }
        Ok(())
    }

    fn subscriptions(&mut self) -> Result<(), CallError> {
        if !self.is_default_somewhere("mqtt.queue_qos0_subscriptions") {
            return Ok(());
        }
        let subscriptions = self.api.pages("/api/v1/subscriptions", SAMPLE_ITEMS)?;
        let at_qos0 = items(&subscriptions["items"]).filter(|one| one["qos"] == 0 && one["share"].is_null());
        let subscribers: BTreeSet<_> = at_qos0.map(|one| text(&one["client_id"])).collect();
        let clients = self.api.pages("/api/v1/clients", SAMPLE_ITEMS)?;
        let durable = items(&clients["items"]).filter(|client| client["session_expiry_seconds"] != 0);
        let affected = durable.map(|client| text(&client["client_id"])).filter(|id| subscribers.contains(id));
        self.add_for(
            &Vec::from_iter(affected.map(str::to_owned)),
            "These durable sessions subscribe at QoS 0, and will not get what they miss or have missed while they are offline",
            "subscribe at QoS 1, or set `mqtt.queue_qos0_subscriptions = true`; set it to false if they need no backlog",
        );
        Ok(())
    }

    fn publishes(&mut self) -> Result<(), CallError> {
        let refusals: Value = self.api.get("/api/v1/access/refusals")?;
        let mut dropped = BTreeMap::new();
        for refusal in items(&refusals["items"]).filter(|refusal| refusal["client_id"] != "") {
            let reason = items(&refusal["reasons"])
                .find(|one| one["result"] == "dropped" && one["provider"] == "roles");
            dropped.extend(reason.map(|reason| (text(&refusal["client_id"]), text(&reason["reason"]))));
        }
        let is_affected = self.is_default_somewhere("access.refused_3x");
        for (client_id, reason) in dropped.into_iter().filter(|_| is_affected) {
            // A client that has left no session may have any version.
            let client = self.api.find(&format!("/api/v1/clients/{}", encode(client_id)))?;
            if !client.is_some_and(|client| text(&client["protocol"]).starts_with('5')) {
                self.add(
                    format!("Client {client_id} will be disconnected if it uses MQTT 3.x and QoS 1 or 2, because {reason}"),
                    r#"correct its topic or its role, or set `access.refused_3x = "acknowledge"`"#,
                );
            }
        }
        if self.is_default_somewhere("mqtt.delayed_publish")
            && (self.has_any("retained?filter=$delayed/%23")?
                || self.has_any("subscriptions?filter=$delayed/%23")?)
        {
            self.add(
                "Clients use `$delayed/` as an ordinary topic, and its messages will be delayed or refused",
                "`mqtt.delayed_publish = false`",
            );
        }
        Ok(())
    }
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn names<'a>(resources: impl Iterator<Item = &'a Value>) -> Vec<String> {
    resources.map(|resource| text(&resource["name"]).to_owned()).collect()
}
