//! Routes about administrators, API tokens, logins and the audit log.

use crate::auth::routes::Routes;

mod sso;
mod oidc;
mod received_groups;
mod administrators;
mod tokens;
pub(crate) mod expired;
mod login;
mod audit;
pub(crate) mod first_admin;

/// Adds the routes of this folder.
pub(crate) fn add(routes: &mut Routes) {
    sso::add(routes);
    administrators::add(routes);
    audit::add(routes);
    login::add(routes);
    tokens::add(routes);
}
