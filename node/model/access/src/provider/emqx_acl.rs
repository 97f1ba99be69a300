//! The `acl` of EMQX in a token or in the answer of a service: a list of rules, or the lists `pub`, `sub` and `all`.
//!
//! What is not understood refuses the client: an ignored condition would widen an `allow`, and a literal placeholder empty a `deny`.

use holdfast_node_base::topic::is_filter;
use serde::Deserialize;
use serde_json::{Map, Value, json};

use crate::action::ActionsName;
use crate::ordered::{OrderedRule, OrderedRules};
use crate::placeholders::{translate, unescape};
use crate::role::Rule;
use crate::template::{MARKS, Names, Template};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct EmqxRule {
    permission: Permission,
    action: String,
    topic: Option<String>,
    #[serde(default)]
    topics: Vec<String>,
    #[serde(default)]
    qos: Value,
    #[serde(default)]
    retain: Value,
}

#[derive(Deserialize, PartialEq)]
#[serde(rename_all = "snake_case")]
enum Permission {
    Allow,
    Deny,
}

/// The rules of a client, for [`super::Identity::rules`]. A list without `permission` has rules as in a role.
pub(super) fn rules(acl: &Value, names: Names<'_>) -> Result<Value, String> {
    let rules = match acl {
        Value::Array(rules) if rules.iter().any(|rule| rule.get("permission").is_some()) => {
            ordered(rules, names)
        }
        Value::Array(rules) => Ok(json!({ "rules": rules })),
        Value::Object(lists) => of_lists(lists, names),
        _ => Err("it contains neither lists of topics nor rules".to_owned()),
    };
    rules.map_err(|fault| format!("`acl` is invalid: {fault}"))
}

fn of_lists(lists: &Map<String, Value>, names: Names<'_>) -> Result<Value, String> {
    let (mut as_role, mut as_ordered, mut has_exact) = (Vec::new(), Vec::new(), false);
    for (action, topics) in lists {
        if !["pub", "sub", "all"].contains(&action.as_str()) {
            return Err(format!("{action:?} is not pub, sub or all"));
        }
        for topic in
            Vec::<String>::deserialize(topics).map_err(|_| format!("`{action}` is not a list of topics"))?
        {
            has_exact |= topic.starts_with("eq ");
            as_role.push(json!({ "allow": actions(action)?, "topic": topic }));
            as_ordered.push(json!({ "permission": "allow", "action": action, "topic": topic }));
        }
    }
    // Nodes of earlier versions know the form of a role too.
    if has_exact { ordered(&as_ordered, names) } else { Ok(json!({ "rules": as_role })) }
}

fn ordered(rules: &[Value], names: Names<'_>) -> Result<Value, String> {
    let mut ordered = Vec::new();
    for written in rules {
        let written = EmqxRule::deserialize(written).map_err(|error| error.to_string())?;
        if written.topic.is_none() && written.topics.is_empty() {
            return Err("a rule has no `topic`".to_owned());
        }
        for topic in written.topic.iter().chain(&written.topics) {
            let exact = topic.strip_prefix("eq ");
            let rule = OrderedRule {
                allows: written.permission == Permission::Allow,
                to: actions(&written.action)?,
                topic: exact.unwrap_or(topic).into(),
                exact: exact.is_some(),
                qos: qos_levels(&written.qos)?,
                retain: retain_flag(&written.retain)?,
            };
            // Behind `eq` EMQX fills nothing in. A `deny` counts in both readings.
            let filled =
                filled(&rule, names)?.filter(|topic| !rule.exact || !rule.allows && *topic != rule.topic);
            ordered.extend(filled.map(|topic| OrderedRule { topic, ..rule.clone() }));
            ordered.extend(rule.exact.then_some(rule));
        }
    }
    Ok(json!(OrderedRules { ordered }))
}

/// The topic of a rule with the names of the client. `None`: it grants nothing with these names.
fn filled(rule: &OrderedRule, names: Names<'_>) -> Result<Option<Box<str>>, String> {
    let topic = &rule.topic;
    // Rules decide about the filter behind a Share Name.
    if !is_filter(topic) || !rule.allows && (topic.starts_with("$share/") || topic.starts_with("$queue/")) {
        return Err(format!("{topic:?} is not a plain topic filter"));
    }
    let filter = translate(topic).map_err(|unknown| format!("{unknown:?} is not a known placeholder"))?;
    let rule = Rule { allows: rule.allows, actions: rule.to.into(), filter: filter.into() };
    let Some(mut template) = Template::parse(&rule, MARKS) else { return Ok(Some(unescape(&rule.filter))) };
    if template.lacks_name(names) {
        return Err(format!("{topic:?} has a placeholder whose value is missing for this client"));
    }
    template.unescape();
    Ok(template.fill_safely(names).map(|rule| rule.filter))
}

fn actions(name: &str) -> Result<ActionsName, String> {
    match name {
        "pub" | "publish" => Ok(ActionsName::Publish),
        "sub" | "subscribe" => Ok(ActionsName::Subscribe),
        "all" => Ok(ActionsName::Both),
        _ => Err(format!("the action {name:?} is not publish, subscribe or all")),
    }
}

/// A number, a list, or a text such as `0,1`. `None`: all.
fn qos_levels(qos: &Value) -> Result<Option<Vec<u8>>, String> {
    let levels: Option<Vec<u8>> = match qos {
        Value::Null => return Ok(None),
        Value::String(text) => text.split(',').map(|level| level.trim().parse().ok()).collect(),
        Value::Array(_) => Vec::deserialize(qos).ok(),
        _ => u8::deserialize(qos).ok().map(|level| vec![level]),
    };
    let levels = levels.filter(|levels| !levels.is_empty() && levels.iter().all(|level| *level <= 2));
    let levels = levels.ok_or("`qos` must be a list of the values 0, 1 and 2")?;
    Ok((0..=2).any(|level| !levels.contains(&level)).then_some(levels))
}

fn retain_flag(retain: &Value) -> Result<Option<bool>, String> {
    match retain.to_string().trim_matches('"') {
        "null" | "all" => Ok(None),
        "true" | "1" => Ok(Some(true)),
        "false" | "0" => Ok(Some(false)),
        _ => Err("`retain` is neither true nor false".to_owned()),
    }
}
