//! The users, roles and certificate rules that an import is going to store.

use std::collections::{BTreeMap, HashMap};

use holdfast_node_access::first_match::{FirstMatchRule, Permission};
use holdfast_node_access::{
    CertificateRuleDocument, Credential, CredentialId, PasswordHash, RoleDocument, RoleRefused3x, StoredRole,
};
use holdfast_node_api::secret::SecretDigest;
use holdfast_node_state::access::AccessKind;
use serde::Serialize;

use crate::report::{Place, Report};

/// Roles into which one list of rules is cut, at most. Each CONNECT looks at all their rules.
const PARTS_MAX: usize = 32;
/// Room in a document for what is added later, such as a hash.
const SPARE_BYTES: usize = 256;

/// A credential of the source.
pub struct User {
    /// Where it stands.
    pub place: Place,
    /// Its names.
    pub id: CredentialId,
    /// What is stored.
    pub credential: Credential,
    /// A password that is still to be hashed.
    pub plain_password: Option<String>,
}

impl User {
    pub(crate) fn new(place: Place, id: CredentialId, credential: Credential) -> Self {
        Self { place, id, credential, plain_password: None }
    }

    /// Its names, for the report.
    pub(crate) fn label(&self) -> String {
        let names = [("user", &self.id.user), ("client id", &self.id.client_id)];
        Vec::from_iter(
            names.into_iter().filter_map(|(kind, name)| Some(format!("the {kind} {:?}", name.as_ref()?))),
        )
        .join(" with ")
    }
}

/// What is to be stored. It is valid only if the report has no error.
#[derive(Default)]
pub struct AccessPlan {
    /// By name.
    pub roles: BTreeMap<String, RoleDocument>,
    /// In the order of the source.
    pub users: Vec<User>,
    /// By name.
    pub certificate_rules: BTreeMap<String, CertificateRuleDocument>,
    /// The findings.
    pub report: Report,
    /// Whether the source acknowledges the messages of MQTT 3.x clients that it refuses.
    pub acknowledges_refused_3x: bool,
    indices: HashMap<CredentialId, usize>,
}

pub(crate) fn to_json(document: &impl Serialize) -> String {
    serde_json::to_string(document).expect("its keys are text")
}

/// A name that follows from the content, so that no import changes the rights of an earlier one's users.
pub(crate) fn content_name(prefix: &str, content: &impl Serialize) -> String {
    format!("{prefix}-{}", &SecretDigest::of(&to_json(content)).to_hex()[..12])
}

pub(crate) fn role_of(first_match: Vec<FirstMatchRule>) -> RoleDocument {
    RoleDocument { first_match, ..RoleDocument::default() }
}

/// Whether a node takes a role. The error has one line.
pub(crate) fn check_role(role: &RoleDocument) -> Result<(), String> {
    StoredRole::new(role, 0).map(drop).map_err(one_line)
}

/// The error of a regular expression without its drawing.
pub(crate) fn one_line(fault: impl ToString) -> String {
    Vec::from_iter(fault.to_string().split_whitespace().filter(|word| word.contains(|char| char != '^')))
        .join(" ")
}

impl AccessPlan {
    pub(crate) fn add_role(&mut self, place: &Place, name: String, role: RoleDocument) -> Box<str> {
        if !self.roles.contains_key(&name) {
            self.report.ok(place, check_role(&role));
            if to_json(&role).len() > AccessKind::Role.document_bytes_max() {
                self.report.error(place, format!("the rules of the role {name:?} take more than 64 KiB"));
            } else if self.roles.len() == AccessKind::Role.rows_max() {
                self.report.error(place, format!("the rules need more than {} roles", self.roles.len()));
            }
            self.roles.insert(name.clone(), role);
        }
        name.into()
    }

    /// Adds rules as one role, or as several if they are many. Returns the names in their order.
    pub(crate) fn add_shared(
        &mut self,
        place: &Place,
        prefix: &str,
        mut role: RoleDocument,
    ) -> Vec<Box<str>> {
        let rules = std::mem::take(&mut role.first_match);
        let (mut bytes, mut parts) = (to_json(&role).len(), vec![role]);
        for rule in rules {
            let more = to_json(&rule).len() + 1;
            if bytes + more + SPARE_BYTES > AccessKind::Role.document_bytes_max() {
                parts.push(RoleDocument::default());
                bytes = 0;
            }
            bytes += more;
            parts.last_mut().expect("there is a first").first_match.push(rule);
        }
        if parts.len() > PARTS_MAX {
            self.report.error(place, "the rules that apply to one client, or to no particular user, take more than 2 MiB; use placeholders");
            return Vec::new();
        }
        parts.into_iter().map(|part| self.add_role(place, content_name(prefix, &part), part)).collect()
    }

    /// Adds a role that allows everything.
    pub(crate) fn add_unlimited(&mut self, place: &Place, name: &str) -> Box<str> {
        self.add_role(
            place,
            name.to_owned(),
            role_of(vec![FirstMatchRule::new(true, &[Permission::Publish, Permission::Read], None)]),
        )
    }

    /// Checks and adds a user. If its own rules are too many, they become its first roles.
    pub(crate) fn add_user(&mut self, mut user: User) {
        let (label, User { place, id, credential, .. }) = (user.label(), &mut user);
        if id.group_name().is_empty() {
            return self.report.error(place, "there is neither a user name nor a client id");
        } else if !id.is_valid() {
            return self.report.error(place, "a name must have 1 to 1024 bytes and must not contain U+0000");
        } else if let Some(first) = self.indices.get(id) {
            return self.report.error(place, format!("{label} is also in {}", self.users[*first].place));
        } else if let Some(Err(fault)) = credential.password.as_deref().map(PasswordHash::parse) {
            return self.report.error(place, format!("{label} {fault}"));
        }
        let fits = |credential: &Credential, bytes_max| to_json(credential).len() + SPARE_BYTES <= bytes_max;
        if let Some(rules) =
            credential.rules.as_ref().filter(|_| fits(credential, Credential::WITH_RULES_BYTES_MAX))
        {
            self.report.ok(place, check_role(rules));
        } else {
            let own = credential.rules.take().map(|rules| self.add_shared(place, "user", *rules));
            credential.roles.splice(..0, own.unwrap_or_default());
            if !fits(credential, AccessKind::Credential.document_bytes_max()) {
                return self.report.error(
                    place,
                    format!("{label} takes more than 4 KiB with its description and the names of its roles"),
                );
            }
        }
        self.indices.insert(id.clone(), self.users.len());
        self.users.push(user);
    }

    /// A file from which nothing is taken was probably misread.
    pub(crate) fn require_users(&mut self, place: &Place) {
        if self.users.is_empty() && self.certificate_rules.is_empty() && !self.report.has_errors() {
            self.report.error(place, "it has no credentials");
        }
    }

    /// Gives all roles `refused_3x = "acknowledge"`. Each user of mosquitto and EMQX has one of them.
    pub fn acknowledge_refused_3x(&mut self) {
        self.roles.values_mut().for_each(|role| role.refused_3x = Some(RoleRefused3x::Acknowledge));
    }

    /// Hashes the plain passwords on all cores. The same cluster gets the same hashes again, so a repeat closes no connection.
    pub fn hash_passwords(&mut self, cluster_id: &str) {
        let mut users = Vec::from_iter(
            self.users.iter_mut().filter_map(|user| Some((user.plain_password.take()?, user))),
        );
        let each = 1 + users.len() / std::thread::available_parallelism().map_or(1, usize::from);
        std::thread::scope(|scope| {
            for part in users.chunks_mut(each) {
                scope.spawn(move || {
                    for (password, user) in part {
                        let unique = [cluster_id, &user.id.row_name()].concat();
                        user.credential.password =
                            Some(PasswordHash::of_imported(password.as_bytes(), &unique).to_text());
                    }
                });
            }
        });
    }
}
