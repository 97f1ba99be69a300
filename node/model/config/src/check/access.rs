//! Users and rules: their settings, and whether their files can be used.

use std::path::PathBuf;

use holdfast_node_access::{AnonymousClients, FileFault, parse_acl_file, parse_password_file};
use holdfast_node_base::refused_3x::Refused3x;
use holdfast_node_base::text;

use crate::Access;
use crate::key::LISTENER;
use crate::layers::Layers;
use crate::mistake::{Mistakes, Origin};

const FILES: [&str; 2] = ["access.password_file", "access.acl_file"];
/// Faults of one file that are reported. A file of another kind has one in each line.
const FAULTS_MAX: usize = 20;

/// The settings; `None` if one was given badly.
pub(super) fn finish(layers: &Layers) -> Option<Access> {
    let [password_file, acl_file] = FILES.map(|key| layers.text(key).map(PathBuf::from));
    Some(Access {
        password_file,
        acl_file,
        replay_users: layers.list("access.replay_users").unwrap_or_default(),
        admin_password_file: layers.text("access.admin_password_file").map(PathBuf::from),
        key_file: layers.text("access.key_file").map(PathBuf::from),
        secrets_dir: layers.text("access.secrets_dir").map(PathBuf::from),
        grant_parts: layers.text("access.partial")? == "filter",
        anonymous: match layers.switch("allow_anonymous") {
            Some(true) => AnonymousClients::Allowed,
            None if is_anonymous_allowed(layers) => AnonymousClients::AllowedWithoutCredentials,
            _ => AnonymousClients::Refused,
        },
        refused_3x: match layers.text("access.refused_3x")? {
            "acknowledge" => Refused3x::Acknowledge,
            "close" => Refused3x::Close,
            _ => Refused3x::Auto,
        },
    })
}

/// Whether users or rules are configured.
pub(super) fn is_configured(layers: &Layers) -> bool {
    FILES.iter().any(|key| layers.text(key).is_some())
}

/// Whether clients without a user name are let in. Beside a listener with users or rules, they could read all of its topics.
pub(super) fn is_anonymous_allowed(layers: &Layers) -> bool {
    layers.switch("allow_anonymous").unwrap_or_else(|| !is_configured(layers) && !has_listener_access(layers))
}

/// Whether a named listener has users or rules of its own.
fn has_listener_access(layers: &Layers) -> bool {
    layers.values.keys().filter(|key| key.starts_with(LISTENER)).any(|key| match key.rsplit('.').next() {
        Some("password_file" | "acl_file") => layers.text(key).is_some(),
        Some("user_from_certificate") => layers.switch(key) == Some(true),
        _ => false,
    })
}

/// Reads the files of a table, and adds what is wrong with them.
pub(super) fn check(layers: &Layers, table: &str, mistakes: &mut Mistakes) {
    check_file(layers, &format!("{table}.password_file"), |text| parse_password_file(text).err(), mistakes);
    check_file(layers, &format!("{table}.acl_file"), |text| parse_acl_file(text).err(), mistakes);
}

fn check_file(
    layers: &Layers,
    key: &str,
    faults: impl Fn(&str) -> Option<Vec<FileFault>>,
    mistakes: &mut Mistakes,
) {
    let Some(path) = layers.text(key).map(PathBuf::from) else { return };
    let text = match text::read(&path) {
        Ok(text) => text,
        Err(error) => {
            return mistakes.add(layers.origin(key), key, format!("cannot read {}: {error}", path.display()));
        }
    };
    let faults = faults(&text).unwrap_or_default();
    for fault in faults.iter().take(FAULTS_MAX) {
        mistakes.add(Origin::File(path.clone(), Some(fault.line)), "", fault.text.as_str());
    }
    if let Some(more) = faults.len().checked_sub(FAULTS_MAX + 1) {
        mistakes.add(Origin::File(path, None), "", format!("{} more lines are invalid", more + 1));
    }
}
