//! Translates between a provider for tokens as operators write it and as the cluster stores it.
//!
//! A written provider takes only the claims that it names. A stored one with an audience and without `rules_claims` is from an
//! earlier release, and takes the usual claims. So a new one is stored with an empty list, and an old one is shown with its claims.

use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::claims::RulesClaim;
use super::jwt::TokenSettings;

const ROLES: &str = "roles_claim";
const RULES: &str = "rules_claims";

/// Turns a written provider into its stored form. Returns whether that differs.
pub fn mark_named_claims(provider: &mut Value) -> bool {
    let Some(jwt) = provider.get_mut("jwt").filter(|jwt| implies_claims(jwt)) else { return false };
    jwt[RULES] = json!([]);
    true
}

/// Turns a stored provider into the written one that means the same.
pub fn name_implied_claims(provider: &mut Map<String, Value>) {
    let Some(jwt) = provider.get_mut("jwt") else { return };
    let is_implied = implies_claims(jwt);
    let Some(jwt) = jwt.as_object_mut() else { return };
    if is_implied {
        jwt.entry(ROLES).or_insert(true.into());
        jwt.insert(RULES.to_owned(), json!(RulesClaim::ALL));
    } else if jwt.get(RULES) == Some(&json!([])) {
        jwt.remove(RULES);
    }
}

fn implies_claims(jwt: &Value) -> bool {
    jwt.is_object() && TokenSettings::deserialize(jwt).is_ok_and(|settings| settings.implies_claims())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(mut stored: Value) -> Value {
        name_implied_claims(stored.as_object_mut().unwrap());
        stored
    }

    #[test]
    fn a_new_provider_is_shown_as_it_was_written_and_an_old_one_with_its_claims() {
        let written = json!({ "jwt": { "claims": { "aud": "a" } } });
        let mut stored = written.clone();
        assert!(mark_named_claims(&mut stored));
        assert_eq!(shown(stored), written);
        let mut named = shown(written);
        let all = ["acl", "pub", "sub"];
        assert_eq!(
            named["jwt"],
            json!({ "claims": { "aud": "a" }, "roles_claim": true, "rules_claims": all })
        );
        assert!(!mark_named_claims(&mut named));
        assert!(!mark_named_claims(&mut json!({ "jwt": {} })));
    }
}
