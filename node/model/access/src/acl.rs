//! The rules of an ACL file.

use std::collections::HashMap;
use std::sync::Arc;

use foldhash::fast::RandomState;

use crate::role::{Role, Rule};
use crate::template::{Names, Template};

/// Rules from a file. The rules of the user decide first; the rules for all clients count only if none of them matches.
#[derive(Debug, Default)]
pub struct Acl {
    /// Rules of users, by user name.
    pub users: HashMap<Box<str>, Arc<Role>, RandomState>,
    /// Rules of clients without a user name.
    pub anonymous: Arc<Role>,
    /// Rules for all clients.
    pub everybody: Role,
    /// Rules for all clients, with placeholders.
    pub templates: Vec<Template>,
}

impl Acl {
    /// The rules of a user, or those of anonymous clients.
    pub(crate) fn own_role(&self, user: Option<&str>) -> Arc<Role> {
        match user {
            Some(user) => self.users.get(user).map(Arc::clone).unwrap_or_default(),
            None => Arc::clone(&self.anonymous),
        }
    }

    /// Rules with placeholders, filled in for one client.
    pub(crate) fn fill(&self, names: Names<'_>) -> Box<[Rule]> {
        self.templates.iter().filter_map(|template| template.fill_safely(names)).collect()
    }
}
