//! Users, roles, quotas and sessions.

mod acl_files;
mod connect_guards;
mod device_tokens;
mod full_tables;
mod leaks;
mod listener_rules;
mod login_services;
mod pending_nodes;
mod quotas;
mod refused_3x;
mod replaceable_sessions;
mod session_ids;
mod warnings;

mod site;
