//! Credentials of TBMQ: the file of its bulk import, or an export of its table `mqtt_client_credentials`.

mod export;
mod bulk;
mod rules;

use std::collections::HashMap;

use crate::plan::{AccessPlan, User};
use crate::source::Source;
use crate::table::has_column;
use rules::AuthRules;

/// Sets of rules that become roles, at most. The others are stored with each of their users.
const ROLES_MAX: usize = 256;

/// Reads either kind of file.
pub fn read(source: &Source, allow_no_password: bool, plan: &mut AccessPlan) {
    let users = if has_column(source, "credentials_value") {
        export::read(source, plan)
    } else {
        bulk::read(source, &mut plan.report)
    };
    let mut counts: HashMap<AuthRules, usize> = HashMap::new();
    users.iter().for_each(|(_, rules)| *counts.entry(rules.clone()).or_default() += 1);
    let mut shared = Vec::from_iter(
        counts.into_iter().filter(|(_, count)| *count > 1).map(|(rules, count)| (count, rules)),
    );
    shared.sort_unstable();
    let shared: HashMap<_, _> =
        shared.into_iter().rev().take(ROLES_MAX).map(|(count, rules)| (rules, count)).collect();
    for (mut user, rules) in users {
        report_risks(&user, &rules, allow_no_password, plan);
        match plan.report.ok(&user.place, rules.role(None)) {
            Some(role) if shared.contains_key(&rules) => {
                user.credential.roles = plan.add_shared(&user.place, "tbmq", role)
            }
            role => user.credential.rules = role.map(Box::new),
        }
        plan.add_user(user);
    }
    plan.require_users(&source.place);
}

fn report_risks(user: &User, rules: &AuthRules, allow_no_password: bool, plan: &mut AccessPlan) {
    let (place, label) = (&user.place, user.label());
    if user.credential.no_password && allow_no_password {
        plan.report.note(place, format!("{label} has no password: anybody can connect with this name"));
    } else if user.credential.no_password && !label.is_empty() {
        plan.report.error(
            place,
            format!(
                "{label} has no password; give it one, or pass --allow-no-password to admit anybody with this name"
            ),
        );
    }
    rules.report_extremes(place, &label, &mut plan.report);
}
