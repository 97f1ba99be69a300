//! Kafka consumers: views, consumer groups and listeners.

mod findings;
mod groups;
mod views;

use crate::access::resource::add_routes;
use crate::auth::routes::Routes;

pub(crate) use findings::sample_groups;
pub(crate) use groups::count_group;
pub(crate) use views::Views;

/// Adds the routes of this folder.
pub(crate) fn add(routes: &mut Routes) {
    add_routes::<Views>(routes);
    groups::add(routes);
}
