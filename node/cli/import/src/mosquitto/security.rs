//! Users and rules of a listener. Password and ACL files stay files, and dynamic security becomes stored users.

use std::collections::{HashMap, HashSet};
use std::path::PathBuf;
use std::rc::Rc;

use holdfast_node_access::{AclScope, acl_lines, parse_password_file};

use super::access_files::read_acl;
use super::conf::{Conf, Directive, Section};
use super::dynamic_security;
use super::file_plugins::{ACL, PASSWORDS};
use super::roots::{Roots, unreadable};
use super::settings::{Settings, inside};
use crate::plan::AccessPlan;
use crate::report::Outcome;
use crate::source::Source;

type Names = Rc<HashSet<Box<str>>>;

/// How a listener knows the user of a client.
#[derive(Clone, Default, PartialEq)]
pub(super) enum Users {
    /// Not at all: each client is anonymous.
    #[default]
    Unverified,
    /// With the value of `password_file`.
    File(String, Names),
    Stored(Names),
    Certificates,
}

#[derive(Clone, Default, PartialEq)]
pub(super) struct Security {
    pub(super) users: Users,
    pub(super) acl_file: Option<String>,
    pub(super) allows_anonymous: bool,
}

/// Reads each file once, however many listeners name it.
pub(super) struct SecurityReader<'a> {
    pub(super) roots: Roots<'a>,
    pub(super) settings: &'a mut Settings,
    pub(super) plan: &'a mut AccessPlan,
    /// The path of each copy, and the users in it.
    copies: HashMap<(&'static str, PathBuf), Option<(String, Names)>>,
    dynamic: Option<(PathBuf, Names)>,
}

impl<'a> SecurityReader<'a> {
    pub(super) fn new(roots: Roots<'a>, settings: &'a mut Settings, plan: &'a mut AccessPlan) -> Self {
        Self { roots, settings, plan, copies: HashMap::new(), dynamic: None }
    }

    fn source(&mut self, directive: &Directive) -> Option<Source> {
        let path = self.roots.locate(&directive.value);
        directive.ok(path.metadata().map_err(|error| unreadable(&path, &error)))?;
        Source::read(&path, Some(b'#'), &mut self.plan.report)
    }

    /// Checks and copies a file. `name` is `passwords` or `acl`. Returns its value and its users.
    fn copy(&mut self, directive: &Directive, name: &'static str) -> Option<(String, Names)> {
        let key = (name, self.roots.locate(&directive.value));
        if !self.copies.contains_key(&key) {
            let copy = self.source(directive).map(|source| {
                let report = &mut self.plan.report;
                let users = if name == "acl" {
                    read_acl(&source, report)
                        .iter()
                        .filter_map(|line| match line.scope {
                            AclScope::User(name) => Some(name.into()),
                            AclScope::Everybody if line.rule.filter.contains("%u") => Some("%u".into()),
                            _ => None,
                        })
                        .collect()
                } else {
                    let users = parse_password_file(&source.text).map_err(|faults| {
                        faults
                            .iter()
                            .for_each(|fault| report.error(&source.place.at(fault.line), &fault.text))
                    });
                    users.unwrap_or_default().into_keys().collect()
                };
                (self.settings.add_file("access", name, source.text.into()), Rc::new(users))
            });
            self.copies.insert(key.clone(), copy);
        }
        let (path, users) = self.copies[&key].clone()?;
        directive.taken(format!("copied to {path}"));
        Some((inside(&path), users))
    }

    fn dynamic_security(&mut self, plugin: &Directive) -> Option<Names> {
        let options = plugin
            .taken("stored users and roles; `holdfast user` and `holdfast role` replace mosquitto_ctrl")
            .options
            .borrow();
        let file = plugin.ok(options
            .get("plugin_opt_config_file auth_opt_config_file")
            .ok_or("plugin_opt_config_file is missing"))?;
        let path = self.roots.locate(&file.taken("stored users and roles").value);
        if self.dynamic.is_none() {
            dynamic_security::read(&self.source(file)?, self.plan);
            self.dynamic = Some((
                path.clone(),
                Rc::new(self.plan.users.iter().filter_map(|user| user.id.user.clone()).collect()),
            ));
        }
        file.ok(self
            .dynamic
            .clone()
            .filter(|(first, _)| *first == path)
            .map(|(_, names)| names)
            .ok_or("a cluster has one set of stored users, and this is a second file"))
    }

    /// The backend `files` of mosquitto-go-auth, for a listener without files of its own.
    fn plugin_files(&mut self, plugin: &Directive, security: &mut Security) -> Option<()> {
        let options = plugin.options.borrow();
        let backends = options
            .get("auth_opt_backends plugin_opt_backends")
            .filter(|backends| backends.value.contains("files"))?;
        let (file, names) = self.copy(
            options
                .get("auth_opt_files_password_path plugin_opt_files_password_path auth_opt_password_path")?,
            "passwords",
        )?;
        security.users = Users::File(file, names);
        let acl = options.get("auth_opt_files_acl_path plugin_opt_files_acl_path auth_opt_acl_path");
        if security.acl_file.is_none() && (acl.is_some() || backends.value != "files") {
            // The plugin gives a `deny` more weight than mosquitto does, and knows further words.
            let is_same = |source: &Source| {
                acl_lines(&source.text).is_ok_and(|lines| lines.iter().all(|line| line.rule.allows))
            };
            let source = acl.and_then(|acl| self.source(acl)).filter(is_same);
            let (outcome, text) =
                source.map_or((Outcome::NotSupported, String::new()), |source| (Outcome::Taken, source.text));
            let path = self.settings.add_file("access", "acl", text.into());
            acl.unwrap_or(backends).mark(
                outcome,
                format!("users may do only what {path} allows; add there what else the plugin allowed"),
            );
            security.acl_file = Some(inside(&path));
        }
        Some(())
    }

    /// `is_local`: the configuration names no listener, so mosquitto served anybody on its own machine.
    pub(super) fn read(
        &mut self,
        conf: &Conf,
        listener: &Section,
        has_certificates: bool,
        is_local: bool,
    ) -> Security {
        let section = if conf.is_per_listener { listener } else { &conf.global };
        let loaded = listener.all("plugin_use").filter_map(|used| {
            conf.global.all("plugin_load").find(|load| load.word() == used.word()).inspect(|_| {
                used.taken("see its plugin_load");
            })
        });
        let plugins = section.all("plugin auth_plugin").chain(conf.global.all("global_plugin")).chain(loaded);
        let (dynamic, others): (Vec<_>, Vec<_>) =
            plugins.partition(|plugin| plugin.value.contains("mosquitto_dynamic_security"));
        let passwords = PASSWORDS.find(section, &others);
        let acl = ACL.find(section, &others);
        let anonymous = listener
            .switch("listener_allow_anonymous", "allow_anonymous")
            .or_else(|| section.switch("allow_anonymous", "allow_anonymous"));
        let is_open = is_local && dynamic.is_empty() && others.is_empty() && passwords.is_none();
        let mut security = Security { allows_anonymous: anonymous.unwrap_or(is_open), ..Security::default() };
        let identity = listener
            .get("use_identity_as_username")
            .filter(|directive| directive.is_on() && has_certificates);
        for plugin in &dynamic {
            security.users = Users::Stored(self.dynamic_security(plugin).unwrap_or_default());
            for other in [passwords.as_deref(), acl.as_deref(), identity].into_iter().flatten() {
                other.mark(
                    Outcome::NeedsConsent,
                    "with dynamic security, this setting is not used; move these users and rules into dynamic security",
                );
            }
        }
        if !dynamic.is_empty() {
            return security;
        }
        let (acl_file, named) = acl.as_ref().and_then(|directive| self.copy(directive, "acl")).unzip();
        security.acl_file = acl_file;
        if let Some(identity) = identity {
            identity.taken("user_from_certificate");
            (security.users, security.allows_anonymous) = (Users::Certificates, false);
        } else if let Some((file, names)) =
            passwords.as_ref().and_then(|directive| self.copy(directive, "passwords"))
        {
            security.users = Users::File(file, names);
        } else if others.iter().find_map(|plugin| self.plugin_files(plugin, &mut security)).is_none()
            && let Some(acl) =
                acl.filter(|_| security.allows_anonymous && named.is_some_and(|names| !names.is_empty()))
        {
            self.plan.report.add(
                &acl.place,
                Outcome::NeedsConsent,
                "user names without a password_file: such clients are anonymous here; give them passwords",
            );
        }
        security
    }
}

impl Security {
    /// Who may do what, for the report.
    pub(super) fn describe(&self) -> String {
        let users = match &self.users {
            Users::Unverified if self.allows_anonymous => "anybody".to_owned(),
            Users::Unverified => {
                return "it admits nobody, as in mosquitto 2; `allow_anonymous true` was the default of 1.6"
                    .to_owned();
            }
            Users::File(_, names) | Users::Stored(names) => format!(
                "{} users{}",
                names.len(),
                if self.allows_anonymous { " and anonymous clients" } else { "" }
            ),
            Users::Certificates => "the owners of certificates".to_owned(),
        };
        let has_rules = self.acl_file.is_some() || matches!(self.users, Users::Stored(_));
        format!("{users} may do {}", if has_rules { "what the rules allow" } else { "everything" })
    }
}
