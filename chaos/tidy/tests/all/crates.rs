//! Rules for the packages of the workspace: what they may depend on, and what keeps their builds short.

use std::collections::BTreeSet;

use crate::source::{manifest, members, none, rust};

/// Each crate, by the last name of its folder, and the crates right below it. It may also use what these may use.
const BELOW: &[(&str, &[&str])] = &[
    ("tidy", &[]),
    ("chaos", &["checkers", "load"]),
    ("load", &["net"]),
    ("net", &[]),
    ("checkers", &["node"]),
    ("node", &["admin", "cli", "hub", "driver", "kafka"]),
    ("admin", &["runner", "config"]),
    ("cli", &["import", "config"]),
    ("import", &["state", "api", "integration"]),
    ("hub", &["feed", "takeover", "time"]),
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
/// Lines below `src` of one crate, at most. A change compiles its whole crate again.
const CRATE_LINES_MAX: usize = 25_000;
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
        // The checkers see the broker as other programs do.
        ("chaos", "holdfast-chaos-checkers" | "holdfast-chaos-load")
        | ("chaos" | "load", "holdfast-chaos-net") => true,
        ("chaos" | "checkers", ours) if ours.starts_with("holdfast-") => {
            matches!(ours, "holdfast-node" | "holdfast-codec")
        }
        _ => dependency
            .strip_prefix("holdfast-")
            .is_none_or(|name| is_below(name.trim_start_matches("node-"), user)),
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
fn no_crate_exceeds_the_line_limit() {
    let sources = rust();
    let lines = |folder: &str| -> usize {
        sources
            .iter()
            .filter(|source| source.path.starts_with(&format!("{folder}/src/")))
            .map(|source| source.text.lines().count())
            .sum()
    };
    none(
        members()
            .filter(|folder| lines(folder) > CRATE_LINES_MAX)
            .map(|folder| format!("{folder} has {} lines", lines(folder)))
            .collect(),
    );
}

#[test]
fn three_crates_use_each_module_of_base() {
    let sources = rust();
    let lib = sources.iter().find(|source| source.path == "node/model/base/src/lib.rs").expect("it exists");
    let users = |module: &str| {
        let using =
            sources.iter().filter(|source| source.text.contains(&format!("holdfast_node_base::{module}")));
        using.filter_map(|source| source.path.split("/src/").next()).collect::<BTreeSet<_>>().len()
    };
    let modules = lib.text.lines().filter_map(|line| line.strip_prefix("pub mod ")?.strip_suffix(';'));
    none(
        modules
            .filter(|module| users(module) < 3)
            .map(|module| format!("{module} belongs to its users"))
            .collect(),
    );
}
