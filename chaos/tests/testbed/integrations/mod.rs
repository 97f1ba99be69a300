//! Integrations in the real runner.

mod backlog_limits;
mod bridge_flow;
mod bridge_mapping;
mod bridge_options;
mod bridge_sessions;
mod copies;
mod delivery;
mod failover;
mod files;
mod formats;
mod full_disk;
mod given_up_backlogs;
mod http;
mod http_logins;
mod operation;
mod owed_dead_letters;
mod republish;

mod peer;
mod numbered;
mod site;
mod values;
