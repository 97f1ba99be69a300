//! Access control over HTTP: credentials, roles and blocks under `/api/v1/access`.
//!
//! A change is answered when it is in force on all nodes. `ETag` is the version of a row; `If-Match` and `If-None-Match: *`
//! protect a change against others.

use crate::auth::routes::Routes;

mod provider_test;
mod block_matches;
pub(crate) mod blocks;
pub(crate) mod import;
pub(crate) mod limits;
pub(crate) mod warnings;
pub(crate) mod topic_rules;
pub(crate) mod role_warnings;
pub(crate) mod unusable_providers;
pub(crate) mod providers;
pub(crate) mod roles;
mod test;
mod connect_test;
pub(crate) mod users;
pub(crate) mod grants;
mod credential_answers;
pub(crate) mod refusals;
pub(crate) mod resource;
pub(crate) mod rows;

/// Adds the routes of this folder.
pub(crate) fn add(routes: &mut Routes) {
    provider_test::add(routes);
    blocks::add(routes);
    block_matches::add(routes);
    import::add(routes);
    limits::add(routes);
    resource::add_routes::<providers::Providers>(routes);
    resource::add_routes::<providers::CertificateRules>(routes);
    refusals::add(routes);
    resource::add_routes::<roles::Roles>(routes);
    test::add(routes);
    users::add(routes);
    warnings::add(routes);
    topic_rules::add(routes);
}
