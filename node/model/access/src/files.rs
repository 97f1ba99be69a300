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

use std::collections::HashMap;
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
    for (line, entry) in password_lines(text) {
        match entry {
            Err(text) => faults.push(FileFault { line, text }),
            Ok((name, _)) if users.contains_key(name) => faults
                .push(FileFault { line, text: format!("`{name}` already has an entry on an earlier line") }),
            Ok((name, hash)) => drop(users.insert(name.into(), Arc::new(hash))),
        }
    }
    if faults.is_empty() { Ok(users) } else { Err(faults) }
}

/// The entries of a password file, or what is wrong with them, by their lines.
pub fn password_lines(text: &str) -> impl Iterator<Item = (usize, Result<(&str, PasswordHash), String>)> {
    lines(text).map(|(line, entry)| {
        let entry = match entry.split_once(':').map(|(name, hash)| (name.trim(), hash.trim())) {
            None => Err("is not NAME:HASH".to_owned()),
            Some(("", _)) => Err("has no name before the colon".to_owned()),
            Some((name, hash)) => PasswordHash::parse(hash)
                .map(|hash| (name, hash))
                .map_err(|fault| format!("`{name}` {fault}")),
        };
        (line, entry)
    })
}

/// The clients for which a line of an ACL file counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum AclScope<'a> {
    /// Those without a user name.
    Anonymous,
    /// One user.
    User(&'a str),
    /// All: it is a `pattern`, which may have placeholders.
    Everybody,
}

/// A rule of an ACL file.
#[derive(Clone, Debug)]
pub struct AclLine<'a> {
    /// Number of the line, from 1.
    pub line: usize,
    /// Its clients.
    pub scope: AclScope<'a>,
    /// The rule as it is written.
    pub rule: Rule,
}

/// The rules of an ACL file, or all its faults.
pub fn acl_lines(text: &str) -> Result<Vec<AclLine<'_>>, Vec<FileFault>> {
    let (mut rules, mut faults, mut scope) = (Vec::new(), Vec::new(), AclScope::Anonymous);
    for (line, entry) in lines(text) {
        let found = match split_word(entry) {
            ("user", "") => Err("has no name after `user`".to_owned()),
            ("user", name) => {
                scope = AclScope::User(name);
                Ok(())
            }
            ("topic", rest) => rule(rest).map(|rule| rules.push(AclLine { line, scope, rule })),
            ("pattern", rest) => {
                rule(rest).map(|rule| rules.push(AclLine { line, scope: AclScope::Everybody, rule }))
            }
            _ => Err("does not begin with `topic`, `user` or `pattern`".to_owned()),
        };
        faults.extend(found.err().map(|text| FileFault { line, text }));
    }
    if faults.is_empty() { Ok(rules) } else { Err(faults) }
}

/// Placeholders of an ACL file.
const MARKS: Marks<'_> = Marks { client_id: "%c", user: "%u", common_name: None };

/// Reads an ACL file.
///
/// # Errors
/// All [`FileFault`]s in the order of their lines. The caller must not use the file.
pub fn parse_acl_file(text: &str) -> Result<Acl, Vec<FileFault>> {
    let (mut acl, mut sections) = (Acl::default(), HashMap::<_, Vec<Rule>>::new());
    for AclLine { scope, rule, .. } in acl_lines(text)? {
        match Template::parse(&rule, MARKS).filter(|_| scope == AclScope::Everybody) {
            Some(template) => acl.templates.push(template),
            None => sections.entry(scope).or_default().push(rule),
        }
    }
    for (scope, rules) in sections {
        let role = Role::new(rules, Default::default());
        match scope {
            AclScope::Anonymous => acl.anonymous = role.into(),
            AclScope::User(name) => drop(acl.users.insert(name.into(), role.into())),
            AclScope::Everybody => acl.everybody = role,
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
        _ => return Err(format!("`{access}` is not read, write, readwrite or deny")),
    };
    if !is_filter(filter) {
        return Err(format!("`{filter}` is not a valid topic filter"));
    }
    Ok(Rule { allows, actions, filter: filter.into() })
}
