//! Topic rules, delayed messages and requests.

mod dead_letters;
mod delayed;
mod device_requests;
mod entrances;
mod expressions;
mod sparkplug;
mod topic_rules;

mod remote_broker;
mod site;
