//! `HOLDFAST_LOG` names modules by their paths in `holdfast_node`, also those that live in the crates below it.

/// Modules of `holdfast_node` that log, and their targets after `holdfast_node_`. A module comes before its parent.
const TARGETS: &[(&str, &str)] = &[
    ("admin::backup", "admin::cluster::backup"),
    ("admin::first_admin", "admin::accounts::first_admin"),
    ("admin::login", "admin::accounts::login"),
    ("admin::requester", "admin::auth::requester"),
    ("admin", "admin"),
    ("authentication", "authentication"),
    ("driver", "driver"),
    ("hub::access_control", "hub::access::control"),
    ("hub::barriers", "hub::delivery::barriers"),
    ("hub::disk_space", "hub::storage::disk_space"),
    ("hub::feeds", "hub::delivery::feeds"),
    ("hub::group_time", "hub::groups::group_time"),
    ("hub::groups", "hub::groups::table"),
    ("hub::replicas", "hub::membership::replicas"),
    ("hub::sync_times", "hub::storage::sync_times"),
    ("hub::takeover", "hub::sessions::takeover"),
    ("hub", "hub"),
    ("integration", "integration"),
    ("log_reader", "reader"),
    ("runner", "runner"),
    ("task", "worker::task"),
    ("worker", "worker::worker"),
];

/// The filter with the targets that its modules log under.
pub(crate) fn translate(filter: &str) -> String {
    let translated = |directive: &str| {
        let path = directive.trim_start().strip_prefix("holdfast_node::")?;
        TARGETS.iter().find_map(|(module, target)| {
            Some(format!("holdfast_node_{target}{}", path.strip_prefix(module)?))
        })
    };
    let directives =
        filter.split(',').map(|directive| translated(directive).unwrap_or_else(|| directive.to_owned()));
    directives.collect::<Vec<_>>().join(",")
}
