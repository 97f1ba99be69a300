//! One rule of EMQX, and the rules that decide the same here.
//!
//! Its versions differ in whether a wildcard stands for a level with `$`, and `+` for `#`. Here they do only in a `deny`.

use holdfast_node_access::first_match::{ClientCondition, Comparison, FirstMatchRule, Permission};

use crate::patterns::literal;
use crate::plan::{check_role, role_of};

const PLACEHOLDERS: [(&str, &str); 4] = [
    ("${username}", "${user}"),
    ("${clientid}", "${client_id}"),
    ("${cert_common_name}", "${cn}"),
    ("${$}", "${$}"),
];

#[derive(Default)]
pub(super) struct Rule<'a> {
    pub(super) permission: &'a str,
    pub(super) who: Option<ClientCondition>,
    pub(super) action: &'a str,
    pub(super) qos: Option<Vec<u8>>,
    pub(super) retain: Option<bool>,
    /// `eq ` may come before each. `None`: all.
    pub(super) topics: Option<Vec<String>>,
}

fn with_placeholders(topic: &str) -> Result<String, String> {
    if PLACEHOLDERS.iter().fold(topic.to_owned(), |rest, (known, _)| rest.replace(known, "")).contains("${") {
        return Err(format!(
            "{topic:?} has a placeholder other than ${{username}}, ${{clientid}} and ${{cert_common_name}}"
        ));
    } else if topic.split('/').any(|level| ["%u", "%c"].contains(&level)) {
        return Err(format!(
            "{topic:?} has an EMQX 4 placeholder, which is literal text in EMQX 5 and later; write ${{username}} or ${{clientid}}"
        ));
    }
    Ok(PLACEHOLDERS.iter().fold(topic.to_owned(), |topic, (theirs, ours)| topic.replace(theirs, ours)))
}

impl Rule<'_> {
    pub(super) fn translate(self) -> Result<Vec<FirstMatchRule>, String> {
        let allows = match self.permission {
            "allow" => true,
            "deny" => false,
            other => return Err(format!("{other:?} is neither allow nor deny")),
        };
        let permissions: &[Permission] = match self.action {
            "publish" | "pub" => &[Permission::Publish],
            "subscribe" | "sub" => &[Permission::Subscribe],
            "all" | "pubsub" => &[Permission::Publish, Permission::Subscribe],
            other => return Err(format!("the action {other:?} is not publish, subscribe or all")),
        };
        let qos = self.qos.filter(|levels| *levels != [0, 1, 2]);
        let common = FirstMatchRule {
            qos,
            retain: self.retain,
            who: self.who,
            ..FirstMatchRule::new(allows, permissions, None)
        };
        let mut rules = Vec::from_iter(self.topics.is_none().then(|| common.clone()));
        for topic in self.topics.iter().flatten() {
            let (compare, topic) = match topic.strip_prefix("eq ") {
                Some(exact) => (Comparison::Exact, literal(exact)),
                None => {
                    (if allows { Comparison::Filter } else { Comparison::Words }, with_placeholders(topic)?)
                }
            };
            if topic.starts_with("$share/") || topic.starts_with("$queue/") {
                return Err(format!(
                    "{topic:?} names a shared subscription, but only the filter after the share name is checked"
                ));
            }
            rules.push(FirstMatchRule { compare, topic: Some(topic), ..common.clone() });
        }
        // EMQX checks no delivery: a granted subscription brings all that it matches.
        let mut deliveries = Vec::new();
        for rule in rules.iter_mut().filter(|rule| rule.allow.contains(&Permission::Subscribe)) {
            if rule.compare == Comparison::Exact {
                deliveries.push(FirstMatchRule {
                    allow: vec![Permission::Receive],
                    compare: Comparison::Filter,
                    ..rule.clone()
                });
            } else {
                rule.allow.push(Permission::Receive);
            }
        }
        let role = role_of([rules, deliveries].concat());
        check_role(&role).map(|()| role.first_match)
    }
}
