//! Rules for each file: a module comment, plain ASCII, and no path of a developer's machine.

use crate::source::{none, rust, tree};

#[test]
fn every_rust_file_begins_with_a_module_comment() {
    let faults = rust().into_iter().filter(|source| !source.text.starts_with("//!"));
    none(faults.map(|source| format!("{} does not begin with //!", source.path)).collect());
}

#[test]
fn text_is_ascii() {
    let texts = [".rs", ".toml", ".md", ".json", ".py", ".html", ".css", ".js", ".yml", ".yaml", ".sh"];
    let mut faults = Vec::new();
    for source in tree().iter().filter(|source| texts.iter().any(|end| source.path.ends_with(end))) {
        for (number, line) in (1..).zip(source.text.lines()) {
            if let Some(strange) = line.chars().find(|c| !c.is_ascii()) {
                faults.push(format!("{}:{number} holds U+{:04X}", source.path, u32::from(strange)));
            }
        }
    }
    none(faults);
}

#[test]
fn no_file_names_a_path_of_a_developers_machine() {
    // In two parts, so that the test does not find itself.
    let traces = [
        concat!("/wo", "rk/"),
        concat!("/ro", "ot/"),
        concat!("index", "-url"),
        concat!("replace", "-with"),
        concat!("[sour", "ce."),
        concat!("[regis", "tries"),
    ];
    let mut faults = Vec::new();
    for source in tree() {
        for (number, line) in (1..).zip(source.text.lines()) {
            let found = traces.iter().filter(|trace| {
                let before = line.find(**trace).and_then(|at| line[..at].chars().next_back());
                line.contains(**trace) && !before.is_some_and(|c| c.is_alphanumeric() || c == '}' || c == '.')
            });
            faults.extend(found.map(|trace| format!("{}:{number} says {trace}", source.path)));
        }
        if source.path == "Cargo.lock" {
            let sources = source.text.lines().filter(|line| line.starts_with("source ="));
            // All packages have the same source, and it is a registry.
            let first = sources.clone().next().unwrap_or_default();
            let strange = sources.filter(|line| *line != first || !line.contains("\"registry+"));
            faults.extend(strange.map(|line| format!("Cargo.lock: {line}")));
        }
    }
    none(faults);
}

/// A simulation moves only the clock of the runtime. With another one, the speed of the machine would change its course.
#[test]
fn the_admin_api_and_the_runner_read_the_clock_of_their_runtime() {
    let is_simulated =
        |path: &str| path.starts_with("node/admin/src/") || path.starts_with("node/runner/src/");
    let names_instant = |line: &str| line.contains("std::time::") && line.contains("Instant");
    let sources = rust().into_iter().filter(|source| is_simulated(&source.path) && !source.is_test());
    let faults = sources.filter(|source| source.shipped().lines().any(names_instant));
    none(faults.map(|source| format!("{}: use tokio::time::Instant", source.path)).collect());
}
