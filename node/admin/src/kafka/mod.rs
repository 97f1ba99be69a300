//! Kafka consumers: views, consumer groups and listeners.

mod findings;
mod groups;
mod views;

use crate::auth::routes::Routes;

pub(crate) use findings::sample_groups;

/// Adds the routes of this folder.
pub(crate) fn add(routes: &mut Routes) {
    views::add(routes);
    groups::add(routes);
}
