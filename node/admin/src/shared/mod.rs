//! Routes about shared subscriptions: their state, policies and dead letters.

use crate::access::resource::add_routes;
use crate::auth::routes::Routes;

mod dead_letters;
mod give_up;
mod health;
mod policies;
mod subscriptions;

pub(crate) use health::sample_health;
pub(crate) use policies::SharePolicies;
pub(crate) use subscriptions::{find_shares, full_name, reset_offsets};

/// Adds the routes of this folder.
pub(crate) fn add(routes: &mut Routes) {
    dead_letters::add(routes);
    give_up::add(routes);
    add_routes::<SharePolicies>(routes);
    subscriptions::add(routes);
}
