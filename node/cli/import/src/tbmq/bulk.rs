//! The CSV file of TBMQ's bulk import, with plain passwords.

use std::collections::HashMap;

use holdfast_node_access::{Credential, CredentialId};

use super::rules::AuthRules;
use crate::plan::User;
use crate::report::Report;
use crate::source::Source;
use crate::table::{filled, rows};

const COLUMNS: [&str; 8] = [
    "Name",
    "Description",
    "Client type|Type",
    "Client ID",
    "Username",
    "Password",
    "Sub auth rule patterns|Subscribe auth rule patterns|Subscribe authorization rule patterns",
    "Pub auth rule patterns|Publish auth rule patterns|Publish authorization rule patterns",
];

/// As in TBMQ, a missing column allows everything, and an empty cell nothing.
fn patterns(cell: Option<String>) -> Option<Vec<String>> {
    let patterns = cell.as_deref().unwrap_or(".*").split(';').map(str::trim);
    Some(patterns.filter(|pattern| !pattern.is_empty()).map(str::to_owned).collect())
}

pub(super) fn read(source: &Source, report: &mut Report) -> Vec<(User, AuthRules)> {
    let (mut users, mut names) = (Vec::new(), HashMap::new());
    for (place, [name, description, _, client_id, user, password, subscribe, publish]) in
        rows(source, COLUMNS, report)
    {
        if let Some(first) = filled(&name).and_then(|name| names.insert(name.to_owned(), place.clone())) {
            report.error(
                &place,
                format!("its Name is also in {first}, and TBMQ keeps one credential for each"),
            );
        }
        let id = CredentialId {
            user: filled(&user).map(Into::into),
            client_id: filled(&client_id).map(Into::into),
        };
        let note = Vec::from_iter([&name, &description].into_iter().filter_map(filled)).join(": ");
        let plain_password = password.filter(|password| !password.is_empty());
        let credential = Credential { note, no_password: plain_password.is_none(), ..Credential::default() };
        let user = User { place, id, credential, plain_password };
        if user.plain_password.as_ref().is_some_and(|password| password.trim() != password) {
            report.note(
                &user.place,
                format!("the spaces around the password of {} are part of the password", user.label()),
            );
        }
        users.push((user, AuthRules { publish: patterns(publish), subscribe: patterns(subscribe) }));
    }
    users
}
