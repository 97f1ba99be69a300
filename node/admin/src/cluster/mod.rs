//! Routes about the whole cluster: health, rates, events, settings and backups.

pub(crate) mod settings;
pub(crate) mod rates;
pub(crate) mod health;
mod attention;
mod placement_findings;
mod events;
pub(crate) mod backup;
