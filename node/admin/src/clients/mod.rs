//! Routes about single clients, and MQTT on the HTTP port.

use crate::auth::routes::Routes;

pub(crate) mod drops;
mod lists;
mod listed;
mod mqtt;
pub(crate) mod actions;
mod rates;
mod events;

/// Adds the routes of this folder.
pub(crate) fn add(routes: &mut Routes) {
    drops::add(routes);
    actions::add(routes);
    events::add(routes);
    lists::add(routes);
    mqtt::add(routes);
    rates::add(routes);
}
