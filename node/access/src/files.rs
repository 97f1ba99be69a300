//! Parsers for the `password_file` and the `acl_file` of mosquitto, versions 1.x and 2.x.
//!
//! ```text
//! password_file   NAME:HASH
//! acl_file        topic [read|write|readwrite|deny] FILTER      for clients without a user name
//!                 user NAME                                     the next rules are for this user
//!                 pattern [read|write|readwrite|deny] FILTER    for all clients; %u: user name, %c: client id
//! ```
//! Lines that begin with `#` are comments. Mosquitto ignores invalid entries. Here the whole file is refused, so that
//! no mistake changes permissions without notice.

use std::fmt::Display;
use std::sync::Arc;

use holdfast_node_base::topic::is_filter;

use crate::acl::Acl;
use crate::action::{Action, Actions};
use crate::listener::Users;
use crate::password::PasswordHash;
use crate::role::{Role, Rule};
use crate::template::{Marks, Template};

/// An error in a line of a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileFault {
    /// Number of the line, from 1.
    pub line: usize,
    /// Description of the error. It never contains the line itself, which may hold a password.
    pub text: String,
}

/// Lines that are neither empty nor comments, with their numbers.
fn lines(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let text = text.strip_prefix('\u{feff}').unwrap_or(text);
    let lines = (1..).zip(text.lines().map(str::trim));
    lines.filter(|(_, line)| !line.is_empty() && !line.starts_with('#'))
}

/// Parses a password file.
///
/// # Errors
/// All [`FileFault`]s in the order of their lines. The caller must not use the file.
pub fn parse_password_file(text: &str) -> Result<Users, Vec<FileFault>> {
    let (mut users, mut faults) = (Users::default(), Vec::new());
    for (line, entry) in lines(text) {
        let mut wrong = |text: &dyn Display| faults.push(FileFault { line, text: text.to_string() });
        let Some((name, hash)) = entry.split_once(':') else {
            wrong(&"is not NAME:HASH");
            continue;
        };
        let name = name.trim();
        match PasswordHash::parse(hash.trim()) {
            _ if name.is_empty() => wrong(&"has no name before the colon"),
            Err(fault) => wrong(&format_args!("`{name}` {fault}")),
            Ok(_) if users.contains_key(name) => wrong(&format_args!("`{name}` has an entry above")),
            Ok(hash) => drop(users.insert(name.into(), Arc::new(hash))),
        }
    }
    if faults.is_empty() { Ok(users) } else { Err(faults) }
}

/// Placeholders of an ACL file.
const MARKS: Marks<'_> = Marks { client_id: "%c", user: "%u", common_name: None };

/// Reads an ACL file.
///
/// # Errors
/// All [`FileFault`]s in the order of their lines. The caller must not use the file.
pub fn parse_acl_file(text: &str) -> Result<Acl, Vec<FileFault>> {
    let mut faults = Vec::new();
    let mut users: Vec<(Option<&str>, Vec<Rule>)> = vec![(None, Vec::new())];
    let (mut own, mut everybody, mut templates) = (0, Vec::new(), Vec::new());
    for (line, entry) in lines(text) {
        let (word, rest) = split_word(entry);
        let found = match word {
            "user" if rest.is_empty() => Err("has no name after `user`".to_owned()),
            "user" => {
                own = users.iter().position(|(name, _)| *name == Some(rest)).unwrap_or(users.len());
                if own == users.len() {
                    users.push((Some(rest), Vec::new()));
                }
                Ok(())
            }
            "topic" => rule(rest).map(|rule| users[own].1.push(rule)),
            "pattern" => rule(rest).map(|rule| match Template::parse(&rule, MARKS) {
                Some(template) => templates.push(template),
                None => everybody.push(rule),
            }),
            _ => Err("begins with none of `topic`, `user` and `pattern`".to_owned()),
        };
        faults.extend(found.err().map(|text| FileFault { line, text }));
    }
    if !faults.is_empty() {
        return Err(faults);
    }
    let role = |rules| Arc::new(Role::new(rules, Default::default()));
    let mut acl = Acl { everybody: Role::new(everybody, Default::default()), templates, ..Acl::default() };
    for (name, rules) in users {
        match name {
            Some(name) => drop(acl.users.insert(name.into(), role(rules))),
            None => acl.anonymous = role(rules),
        }
    }
    Ok(acl)
}

fn split_word(text: &str) -> (&str, &str) {
    text.split_once(char::is_whitespace).map_or((text, ""), |(word, rest)| (word, rest.trim_start()))
}

/// Parses `[ACCESS] FILTER`.
fn rule(text: &str) -> Result<Rule, String> {
    let (word, rest) = split_word(text);
    let (access, filter) = if rest.is_empty() { ("readwrite", word) } else { (word, rest) };
    let (allows, actions) = match access {
        "read" => (true, Actions::Only(Action::Subscribe)),
        "write" => (true, Actions::Only(Action::Publish)),
        "readwrite" => (true, Actions::Both),
        "deny" => (false, Actions::Both),
        _ => return Err(format!("`{access}` is none of read, write, readwrite and deny")),
    };
    if !is_filter(filter) {
        return Err(format!("`{filter}` is no topic filter"));
    }
    Ok(Rule { allows, actions, filter: filter.into() })
}
