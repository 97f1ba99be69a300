//! Routes about single clients, and MQTT on the HTTP port.

use crate::auth::routes::Routes;

pub(crate) mod drops;
mod lists;
mod listed;
mod mqtt;
pub(crate) mod actions;
pub(crate) mod capture;
mod events;
pub(crate) mod findings;
pub(crate) mod refused_publishers;
mod rates;

/// Adds the routes of this folder.
pub(crate) fn add(routes: &mut Routes) {
    drops::add(routes);
    actions::add(routes);
    capture::add(routes);
    events::add(routes);
    lists::add(routes);
    mqtt::add(routes);
    rates::add(routes);
}
