//! Rules for the packages of the workspace: what they may depend on, and what keeps their builds short.

use std::collections::BTreeSet;

use crate::source::{manifest, members, none, rust};

/// Each crate, by the last name of its folder, and the crates right below it. It may also use what these may use.
const BELOW: &[(&str, &[&str])] = &[
    ("tidy", &[]),
    ("chaos", &["checkers", "load", "node"]),
    ("load", &["net"]),
    ("net", &[]),
    ("checkers", &["base"]),
    ("node", &["admin", "cli", "hub", "driver", "kafka"]),
    ("admin", &["runner", "config"]),
    ("cli", &["import", "config"]),
    ("import", &["state", "api", "integration"]),
    ("hub", &["feed", "retention", "takeover"]),
    ("retention", &["channel", "time"]),
    ("feed", &["channel"]),
    ("takeover", &["channel"]),
    ("driver", &["worker", "transport"]),
    ("worker", &["authentication", "backlog"]),
    ("backlog", &["context", "tail", "order"]),
    ("context", &["channel"]),
    ("tail", &["session"]),
    ("session", &["channel"]),
    ("kafka", &["transport", "authentication", "reader"]),
    ("authentication", &["channel"]),
    ("transport", &["channel"]),
    ("reader", &["channel"]),
    ("runner", &["channel"]),
    ("channel", &["state", "api", "ingress", "sieve"]),
    ("ingress", &["integration"]),
    ("integration", &["access"]),
    ("config", &["access"]),
    ("access", &["base"]),
    ("api", &["base"]),
    ("state", &["base"]),
    ("time", &["base"]),
    ("order", &["base"]),
    ("sieve", &["base"]),
    ("base", &["codec", "cluster"]),
    ("cluster", &["log"]),
    ("log", &[]),
    ("codec", &[]),
];
/// The package that unifies features. It has no code.
const HACK: &str = "node/workspace-hack";
/// Integration test programs, at most. Each is linked by itself.
const TEST_PROGRAMS_MAX: usize = 10;

fn is_below(name: &str, upper: &str) -> bool {
    let (_, below) = BELOW.iter().find(|(known, _)| *known == upper).expect("each crate is in BELOW");
    below.iter().any(|lower| *lower == name || is_below(name, lower))
}

fn may_use(user: &str, dependency: &str) -> bool {
    match (user, dependency) {
        (_, "rocksdb" | "raft") => user == "log",
        ("codec" | "log", "tokio") => false,
        _ => dependency
            .strip_prefix("holdfast-")
            .is_none_or(|name| is_below(name.trim_start_matches("node-").trim_start_matches("chaos-"), user)),
    }
}

fn dependencies(folder: &str, table: &str) -> BTreeSet<String> {
    let manifest = manifest(folder);
    manifest
        .get(table)
        .and_then(toml::Value::as_table)
        .into_iter()
        .flat_map(toml::Table::keys)
        .cloned()
        .collect()
}

#[test]
fn crates_depend_only_on_crates_below_them() {
    let mut faults = Vec::new();
    for folder in members().filter(|folder| *folder != HACK) {
        let user = folder.rsplit('/').next().expect("a folder has a name");
        let mut used = dependencies(folder, "dev-dependencies");
        used.remove("holdfast-workspace-hack");
        // The tests of the server read its answers with the command `status`.
        used.retain(|dependency| (user, dependency.as_str()) != ("admin", "holdfast-node-cli"));
        used.extend(dependencies(folder, "dependencies"));
        used.extend(dependencies(folder, "build-dependencies"));
        let forbidden = used.iter().filter(|dependency| !may_use(user, dependency));
        faults.extend(forbidden.map(|dependency| format!("{folder} may not use {dependency}")));
    }
    none(faults);
}

#[test]
fn the_workspace_hack_has_every_library_of_the_workspace() {
    let users = members().filter(|folder| ![HACK, "chaos/tidy"].contains(folder));
    let used = users
        .flat_map(|folder| ["dependencies", "dev-dependencies"].map(|table| dependencies(folder, table)));
    let unified = dependencies(HACK, "dependencies");
    let missing = used.flatten().filter(|name| !name.starts_with("holdfast-") && !unified.contains(name));
    none(missing.map(|name| format!("{HACK}/Cargo.toml lacks {name}")).collect());
}

#[test]
fn there_are_few_test_programs() {
    let is_program = |path: &String| {
        let inside = members().find_map(|folder| path.strip_prefix(&format!("{folder}/tests/")));
        inside.is_some_and(|inside| inside.split_once('/').is_none_or(|(_, file)| file == "main.rs"))
    };
    let programs: Vec<String> = rust().into_iter().map(|source| source.path).filter(is_program).collect();
    assert!((1..=TEST_PROGRAMS_MAX).contains(&programs.len()), "add a module to one of {programs:?}");
}

#[test]
fn a_crate_inside_another_one_serves_only_that_one() {
    let package = |folder: &str| manifest(folder)["package"]["name"].as_str().expect("a name").to_owned();
    let mut faults = Vec::new();
    for inner in members().filter(|folder| folder.starts_with("node/")) {
        let (outer, _) = inner.rsplit_once('/').expect("it is below node");
        if outer == "node" || !members().any(|folder| folder == outer) {
            continue;
        }
        // The program itself and its simulation may use every crate.
        let strangers =
            members().filter(|folder| !["node", "chaos"].contains(folder) && !folder.starts_with(outer));
        let users = strangers.filter(|folder| dependencies(folder, "dependencies").contains(&package(inner)));
        faults.extend(users.map(|user| format!("{user} uses {inner}, which belongs to {outer}")));
    }
    none(faults);
}
