//! Routes about shared subscriptions: their state and their policies.

use crate::access::resource::add_routes;
use crate::auth::routes::Routes;

mod give_up;
mod health;
mod policies;
mod subscriptions;

pub(crate) use health::sample_health;
pub(crate) use policies::SharePolicies;
pub(crate) use subscriptions::{find_shares, full_name, reset_offsets, subscriptions_of};

/// Adds the routes of this folder.
pub(crate) fn add(routes: &mut Routes) {
    give_up::add(routes);
    add_routes::<SharePolicies>(routes);
    subscriptions::add(routes);
}
