//! The roles, providers and blocks that the cluster stores, as they are applied.

use std::collections::HashMap;
use std::sync::Arc;

use foldhash::fast::RandomState;

use crate::blocks::Blocks;
use crate::document::StoredDocument;
use crate::mount_point::MountPoint;
use crate::provider::{CertificateRule, ClusterSecret, Provider, Secrets};
use crate::stored_role::StoredRole;

/// Role of clients without a name.
pub const ANONYMOUS_ROLE: &str = "anonymous";

/// Everything about access that the cluster stores and that each node needs for each client.
#[derive(Clone, Debug, Default)]
pub struct Stored {
    roles: HashMap<Box<str>, Arc<StoredRole>, RandomState>,
    /// All authentication providers in their order, also those that are switched off.
    providers: Vec<Arc<Provider>>,
    /// Certificate rules in their order.
    certificate_rules: Vec<Arc<CertificateRule>>,
    /// Key of the cluster for salts.
    pub secret: ClusterSecret,
    blocks: Blocks,
    /// Credentials are or were stored, so clients may authenticate by them.
    pub(crate) has_credentials: bool,
    /// Credentials without a password are or were stored.
    pub has_passwordless: bool,
}

impl Stored {
    /// Replaces the roles. Those that have not changed are kept as they are.
    pub fn set_roles<'a>(&mut self, rows: impl Iterator<Item = StoredDocument<'a>>) {
        let new = rows.map(|row| {
            let old = self.roles.get(row.name).filter(|role| role.version == row.version);
            let role = old.map_or_else(|| StoredRole::from_row(row.version, row.document).into(), Arc::clone);
            (row.name.into(), role)
        });
        self.roles = new.collect();
    }

    /// Replaces the authentication providers. Those that have not changed are kept as they are.
    pub fn set_providers<'a>(&mut self, rows: impl Iterator<Item = StoredDocument<'a>>, secrets: &Secrets) {
        let new = rows.map(|StoredDocument { name, version, document }| {
            let is_same = |old: &&Arc<Provider>| **old.name() == *name && old.is_current(version, secrets);
            let old = self.providers.iter().find(is_same).map(Arc::clone);
            old.unwrap_or_else(|| {
                let new = Provider::from_row(name, version, document, secrets);
                self.providers.iter().for_each(|old| new.keep_keys_of(old));
                new.into()
            })
        });
        let mut new: Vec<_> = new.collect();
        new.sort_by(|one, other| one.order().cmp(&other.order()));
        self.providers = new;
    }

    /// Replaces the certificate rules. One that cannot be read admits nobody.
    pub fn set_certificate_rules<'a>(&mut self, rows: impl Iterator<Item = StoredDocument<'a>>) {
        let new = rows.filter_map(|row| CertificateRule::from_row(row.name, row.version, row.document));
        let mut new: Vec<_> = new.map(Arc::new).collect();
        new.sort_by(|one, other| one.order().cmp(&other.order()));
        self.certificate_rules = new;
    }

    /// Replaces the blocks.
    pub fn set_blocks<'a>(&mut self, rows: impl Iterator<Item = StoredDocument<'a>>) {
        self.blocks = Blocks::new(rows, &self.blocks);
    }

    /// Notes whether credentials are or were stored.
    pub fn set_has_credentials(&mut self, has_credentials: bool) {
        self.has_credentials = has_credentials;
    }

    /// The blocked clients.
    pub fn blocks(&self) -> &Blocks {
        &self.blocks
    }

    /// Whether nothing is stored that concerns clients.
    pub fn is_empty(&self) -> bool {
        self.roles.is_empty() && self.blocks.is_empty() && !self.authenticates()
    }

    /// Whether clients authenticate by what is stored.
    pub(crate) fn authenticates(&self) -> bool {
        self.has_credentials || !self.providers.is_empty()
    }

    /// The providers that are asked, in their order. If none is stored, passwords of stored credentials are verified.
    pub(crate) fn asked_providers(&self) -> Arc<[Arc<Provider>]> {
        if self.providers.is_empty() && self.has_credentials {
            return [Arc::new(Provider::stored_passwords())].into();
        }
        self.providers.iter().filter(|provider| provider.is_enabled()).map(Arc::clone).collect()
    }

    pub(crate) fn disabled_providers(&self) -> impl Iterator<Item = &Arc<Provider>> {
        self.providers.iter().filter(|provider| !provider.is_enabled())
    }

    /// The certificate rules in their order.
    pub(crate) fn certificate_rules(&self) -> &[Arc<CertificateRule>] {
        &self.certificate_rules
    }

    /// The roles with these names. One that does not exist gives no rights.
    pub(crate) fn roles(&self, names: &[Box<str>]) -> Box<[Arc<StoredRole>]> {
        names.iter().filter_map(|name| self.roles.get(name)).map(Arc::clone).collect()
    }

    /// The role with this name.
    pub(crate) fn role(&self, name: &str) -> Option<&Arc<StoredRole>> {
        self.roles.get(name)
    }

    pub(crate) fn mount_points(&self) -> impl Iterator<Item = &MountPoint> {
        self.roles.values().filter_map(|role| role.mount_point.as_ref())
    }

    pub(crate) fn ambiguous_roles(&self) -> impl Iterator<Item = &str> {
        self.roles.iter().filter(|(_, role)| role.is_ambiguous).map(|(name, _)| &**name)
    }
}
