//! Access control over HTTP: credentials, roles and blocks under `/api/v1/access`.
//!
//! A change is answered when it is in force on all nodes. `ETag` is the version of a row; `If-Match` and `If-None-Match: *`
//! protect a change against others.

use crate::auth::routes::Routes;

mod provider_test;
mod blocks;
mod import;
mod limits;
mod warnings;
pub(crate) mod topic_rules;
mod role_warnings;
pub(crate) mod unusable_providers;
pub(crate) mod preview;
mod providers;
mod roles;
mod test;
mod users;
mod credential_answers;
pub(crate) mod refusals;
pub(crate) mod rows;

/// Adds the routes of this folder.
pub(crate) fn add(routes: &mut Routes) {
    provider_test::add(routes);
    blocks::add(routes);
    import::add(routes);
    limits::add(routes);
    preview::add(routes);
    providers::add(routes);
    refusals::add(routes);
    roles::add(routes);
    test::add(routes);
    users::add(routes);
    warnings::add(routes);
    topic_rules::add(routes);
}
