//! The password file and the ACL file of a listener. Since mosquitto 2.1 a plugin may name each, instead of a directive.

use std::rc::Rc;

use super::conf::{Directive, Section};
use crate::report::Outcome;

/// The ways to name one kind of file.
pub(super) struct FileKind {
    directive: &'static str,
    plugin: &'static str,
    options: &'static str,
}

pub(super) const PASSWORDS: FileKind = FileKind {
    directive: "password_file",
    plugin: "mosquitto_password_file",
    options: "plugin_opt_password_file auth_opt_password_file",
};

pub(super) const ACL: FileKind = FileKind {
    directive: "acl_file",
    plugin: "mosquitto_acl_file",
    options: "plugin_opt_acl_file auth_opt_acl_file",
};

impl FileKind {
    /// The directive or option whose value is the path of the file.
    pub(super) fn find(&self, section: &Section, plugins: &[&Directive]) -> Option<Rc<Directive>> {
        let own = plugins.iter().filter(|plugin| plugin.value.contains(self.plugin));
        let options = own.filter_map(|plugin| {
            let option =
                plugin.taken(format!("read like {}", self.directive)).options.borrow().shared(self.options);
            plugin.ok(option.ok_or_else(|| format!("plugin_opt_{} is missing", self.directive)))
        });
        let mut files = section.shared(self.directive).into_iter().chain(options);
        let first = files.next()?;
        for other in files.filter(|other| other.value != first.value) {
            other.mark(
                Outcome::NeedsConsent,
                format!("a listener has one such file; merge it into {}", first.value),
            );
        }
        Some(first)
    }
}
