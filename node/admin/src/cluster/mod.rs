//! Routes about the whole cluster: health, rates, events, settings and backups.

use crate::auth::routes::Routes;

mod probes;
mod reshape;
pub(crate) mod client_moves;
mod nodes;
mod settings;
mod rates;
mod health;
mod mutes;
mod attention;
mod integration_backlogs;
mod forgotten_consumers;
mod retention;
mod kept_history;
mod letter_findings;
mod removals;
mod delay_findings;
mod thread_findings;
mod trust_findings;
mod placement_findings;
mod replication_findings;
mod bottlenecks;
mod events;
pub(crate) mod backup;

/// Adds the routes of this folder.
pub(crate) fn add(routes: &mut Routes) {
    backup::add(routes);
    client_moves::add(routes);
    events::add(routes);
    health::add(routes);
    mutes::add(routes);
    nodes::add(routes);
    probes::add(routes);
    rates::add(routes);
    reshape::add(routes);
    retention::add(routes);
    settings::add(routes);
}
