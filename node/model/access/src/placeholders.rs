//! The spellings of placeholders in the filters of roles.
//!
//! A role is stored with `${user}`, `${client_id}` and `${cn}` alone. The spellings of other brokers are translated when it is
//! saved: as text they would match no topic, and a `deny` would deny nothing.

/// Each placeholder with its other spellings: of EMQX, HiveMQ and AWS IoT in any case, then of mosquitto and EMQX 4.
const SPELLINGS: [(&str, &[&str], &str); 3] = [
    ("${user}", &["${username}", "${{username}}", "${mqtt-username}"], "%u"),
    ("${client_id}", &["${clientid}", "${{clientid}}", "${mqtt-clientid}", "${iot:clientid}"], "%c"),
    ("${cn}", &["${cert_common_name}", "${common_name}", "${commonname}"], "%C"),
];
/// Escapes and their characters. `$` is replaced last, so that no replacement forms another escape.
const ESCAPES: [(&str, &str); 2] = [("${%}", "%"), ("${$}", "$")];

/// The filter with the spellings that are stored. The error is an unknown placeholder.
pub(crate) fn translate(filter: &str) -> Result<String, &str> {
    let (mut translated, mut rest) = (String::new(), filter);
    while let Some(at) = rest.find(['$', '%']) {
        let (text, marked) = rest.split_at(at);
        let (stored, bytes) = match known_prefix(marked) {
            Some(known) => known,
            None if marked.starts_with("${") => {
                return Err(marked.split_inclusive('}').next().unwrap_or(marked));
            }
            None => (&marked[..1], 1),
        };
        translated.extend([text, stored]);
        rest = &marked[bytes..];
    }
    Ok(translated + rest)
}

/// The stored spelling of the placeholder or escape with which `text` begins, and its length in `text`.
fn known_prefix(text: &str) -> Option<(&'static str, usize)> {
    let begins_with =
        |mark: &&str| text.get(..mark.len()).is_some_and(|head| head.eq_ignore_ascii_case(mark));
    // `%c3` is a byte in the encoding of URLs.
    let is_encoded_byte =
        text.get(1..3).is_some_and(|digits| digits.bytes().all(|digit| digit.is_ascii_hexdigit()));
    let placeholder = SPELLINGS.into_iter().find_map(|(stored, others, short)| {
        let short = Some(short).filter(|short| text.starts_with(short) && !is_encoded_byte);
        Some((stored, others.iter().copied().chain([stored]).find(begins_with).or(short)?.len()))
    });
    placeholder.or_else(|| {
        ESCAPES.into_iter().map(|(escape, _)| escape).find(begins_with).map(|escape| (escape, escape.len()))
    })
}

/// What a filter that was never translated may also mean, if anything. A level with an unknown placeholder may be any.
pub(crate) fn other_reading(filter: &str) -> Option<String> {
    let levels: Vec<String> =
        filter.split('/').map(|level| translate(level).unwrap_or_else(|_| "+".to_owned())).collect();
    Some(levels.join("/")).filter(|other| other != filter || has_escapes(other))
}

/// Whether a filter has a placeholder in any spelling, an unknown one, or an escape.
pub fn has_placeholder(filter: &str) -> bool {
    translate(filter).map_or(true, |stored| stored.contains("${"))
}

pub(crate) fn has_escapes(filter: &str) -> bool {
    ESCAPES.iter().any(|(escape, _)| filter.contains(escape))
}

/// Replaces the escapes in a text without placeholders.
pub(crate) fn unescape(text: &str) -> Box<str> {
    ESCAPES.iter().fold(text.to_owned(), |text, (escape, character)| text.replace(escape, character)).into()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use serde_json::json;

    use super::*;
    use crate::stored_role::ClientRoles;
    use crate::{Action, Names, RoleDocument, StoredRole, Verdict};

    fn role(effect: &str, filter: &str) -> RoleDocument {
        serde_json::from_value(json!({ "rules": [{ effect: "both", "topic": filter }] })).unwrap()
    }

    fn applies(role: &RoleDocument, user: Option<&str>, topic: &str) -> bool {
        let names = Names { user, client_id: "c7", common_name: Some("pump") };
        let roles =
            ClientRoles::new([Arc::new(StoredRole::new(role, 0).unwrap())].into(), names, None).unwrap();
        roles.decide(Action::Publish, topic) != Verdict::NoRule
    }

    #[test]
    fn a_saved_rule_means_what_other_brokers_mean() {
        for (filter, topic) in [
            ("v/${username}/cmd", "v/ann/cmd"),
            ("v/%u/%c-%C", "v/ann/c7-pump"),
            ("${clientId}/${{username}}/${cert_common_name}", "c7/ann/pump"),
            ("${%}u/${$}{user}/${user}", "%u/${user}/ann"),
            ("v/${$}{%}", "v/${%}"),
            ("$SYS/100%/%c3%a4/%\u{e4}", "$SYS/100%/%c3%a4/%\u{e4}"),
        ] {
            let saved = role("deny", filter).translated().unwrap();
            assert!(applies(&saved, Some("ann"), topic), "{filter}");
            assert_eq!(applies(&saved, Some("ann"), filter), filter == topic);
            assert_eq!(saved.clone().translated().unwrap(), saved);
        }
        assert_eq!(["v/${zone}/x", "v/${user"].map(translate), [Err("${zone}"), Err("${user")]);
    }

    #[test]
    fn a_placeholder_is_found_inside_a_level_and_an_encoded_byte_is_none() {
        assert_eq!(["v/pump-%u/cmd", "v/${user}", "v/${zone}"].map(has_placeholder), [true; 3]);
        assert_eq!(["v/%c3%a4", "$v/100%"].map(has_placeholder), [false; 2]);
    }

    #[test]
    fn of_untranslated_rules_an_allow_keeps_its_meaning_and_a_deny_has_both() {
        for filter in ["v/${username}/cmd", "v/%u/cmd", "v/${zone}/cmd"] {
            let readings = |effect| {
                [filter, "v/ann/cmd", "v/ann/x"]
                    .map(|topic| applies(&role(effect, filter), Some("ann"), topic))
            };
            assert_eq!([readings("allow"), readings("deny")], [[true, false, false], [true, true, false]]);
            assert!(
                applies(&role("deny", filter), None, filter),
                "a client without that name is still admitted"
            );
        }
    }
}
