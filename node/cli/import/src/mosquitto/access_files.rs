//! A password file and an ACL file as stored users. The parser is that of `access.acl_file`.

use std::collections::HashMap;

use holdfast_node_access::first_match::{FirstMatchRule, Permission};
use holdfast_node_access::{
    ANONYMOUS_ROLE, AclLine, AclScope, Action, Actions, Credential, CredentialId, Partial, RoleDocument,
    acl_lines, password_lines,
};

use crate::patterns::literal;
use crate::plan::{AccessPlan, User, role_of};
use crate::report::{Outcome, Report};
use crate::source::Source;

pub(super) fn read_acl<'a>(source: &'a Source, report: &mut Report) -> Vec<AclLine<'a>> {
    let faults = |faults: Vec<holdfast_node_access::FileFault>| {
        faults.iter().for_each(|fault| report.error(&source.place.at(fault.line), &fault.text))
    };
    acl_lines(&source.text).map_err(faults).unwrap_or_default()
}

/// The rules of one section. A `deny` counts wherever it stands in it.
fn section(mut lines: Vec<AclLine<'_>>) -> Vec<FirstMatchRule> {
    lines.sort_by_key(|line| line.rule.allows);
    let rules = lines.into_iter().map(|AclLine { scope, rule, .. }| {
        let permissions: &[Permission] = match rule.actions {
            Actions::Only(Action::Publish) => &[Permission::Publish],
            Actions::Only(Action::Subscribe) => &[Permission::Read],
            Actions::Both => &[Permission::Publish, Permission::Read],
        };
        let topic = literal(&rule.filter);
        let topic = if scope == AclScope::Everybody {
            topic.replace("%c", "${client_id}").replace("%u", "${user}")
        } else {
            topic
        };
        FirstMatchRule::new(rule.allows, permissions, Some(topic))
    });
    rules.collect()
}

/// Adds the users of a password file, with the rights that the ACL file gives them and the anonymous clients.
pub fn read_access_files(passwords: &Source, acl: Option<&Source>, plan: &mut AccessPlan) {
    let mut sections: HashMap<_, Vec<_>> = HashMap::new();
    let roles = if let Some(acl) = acl {
        read_acl(acl, &mut plan.report)
            .into_iter()
            .for_each(|line| sections.entry(line.scope).or_default().push(line));
        let [anonymous, patterns] = [AclScope::Anonymous, AclScope::Everybody]
            .map(|scope| section(sections.remove(&scope).unwrap_or_default()));
        let role = |rules| RoleDocument { partial: Partial::Filter, ..role_of(rules) };
        plan.add_role(&acl.place, ANONYMOUS_ROLE.to_owned(), role([anonymous, patterns.clone()].concat()));
        plan.add_shared(&acl.place, "mosquitto", role(patterns))
    } else {
        plan.report.note(&passwords.place, "without an ACL file all users may do everything");
        vec![plan.add_unlimited(&passwords.place, "mosquitto:open")]
    };
    for (line, entry) in password_lines(&passwords.text) {
        let place = passwords.place.at(line);
        let Some((name, hash)) = plan.report.ok(&place, entry) else { continue };
        if acl.is_some() && name.contains(['+', '#']) {
            plan.report.note(
                &place,
                format!("each `pattern` without %u applies to {name:?}; in mosquitto none did"),
            );
        }
        let own = sections.remove(&AclScope::User(name));
        if own.as_ref().is_some_and(|own| {
            own.iter().all(|line| line.rule.allows)
                && own.iter().any(|line| line.rule.actions == Actions::Both && &*line.rule.filter == "#")
        }) {
            plan.report.note(&place, format!("the user {name:?} may do everything"));
        }
        let credential = Credential {
            password: Some(hash.to_text()),
            roles: roles.clone(),
            rules: own.map(|lines| role_of(section(lines)).into()),
            ..Credential::default()
        };
        plan.add_user(User::new(place, CredentialId::of_user(name), credential));
    }
    let Some(acl) = acl else { return plan.require_users(&passwords.place) };
    let mut unused = Vec::from_iter(sections.values().filter_map(|lines| lines.first()));
    unused.sort_unstable_by_key(|first| first.line);
    for AclLine { line, scope, .. } in unused {
        if let AclScope::User(name) = scope {
            plan.report.add(
                &acl.place.at(*line),
                Outcome::NotNeeded,
                format!("the rules of {name:?}, who is not in the password file"),
            );
        }
    }
}
