//! The tests and files that documents name exist, and the manual stays short.

use std::collections::BTreeSet;

use crate::source::{Source, none, root, tree};

/// Texts between single backticks in a line.
fn quoted(line: &str) -> impl Iterator<Item = &str> {
    line.split('`').skip(1).step_by(2)
}

/// Names of all Rust and Python tests. The prefix `test_` is not part of the name.
fn tests(sources: &[Source]) -> BTreeSet<String> {
    let word = |rest: &str| -> String {
        rest.chars().take_while(|c| c.is_ascii_alphanumeric() || *c == '_').collect()
    };
    let mut names = BTreeSet::new();
    for source in sources {
        if source.path.starts_with("node/tests/clients/") {
            names.extend(source.text.lines().filter_map(|line| line.strip_prefix("def test_")).map(word));
        }
        // Other attributes may follow `#[test]`.
        for part in source.text.split("#[test]").skip(1).filter(|_| source.path.ends_with(".rs")) {
            let mut lines = part.lines().map(str::trim_start);
            names.extend(lines.find_map(|line| line.strip_prefix("fn ")).map(word));
        }
    }
    names
}

/// Lines that must name a test and do not name an existing one.
fn unproved(
    path: &str,
    text: &str,
    tests: &BTreeSet<String>,
    promises: impl Fn(&str) -> bool,
) -> Vec<String> {
    let mut faults = Vec::new();
    for (number, line) in (1..).zip(text.lines()).filter(|(_, line)| promises(line)) {
        // The list of tests follows the last colon or column.
        let list = line.trim_end_matches(['|', ' ']).rsplit(['|', ':']).next().unwrap_or_default();
        let mut named = 0;
        for name in quoted(list) {
            named += 1;
            if !tests.contains(name) {
                faults.push(format!("{path}:{number} names the test {name}, which does not exist"));
            }
        }
        if named == 0 && list.trim() != "open" {
            faults.push(format!("{path}:{number} names no test"));
        }
    }
    faults
}

#[test]
fn documents_name_tests_that_exist() {
    let sources = tree();
    let tests = tests(&sources);
    let text = |path: &str| {
        let found = sources.iter().find(|source| source.path == path);
        found.unwrap_or_else(|| panic!("{path} is missing")).text.as_str()
    };
    let invariant = |line: &str| line.starts_with("- ");
    // A row of the table begins with its number.
    let failure =
        |line: &str| line.strip_prefix("| ").is_some_and(|row| row.starts_with(|c: char| c.is_ascii_digit()));
    let invariants = "docs/internals/invariants.md";
    let mut faults = unproved(invariants, text(invariants), &tests, invariant);
    // Each numbered promise has a line there.
    let headings = text("docs/reference/guarantees.md").lines().filter_map(|line| line.strip_prefix("## "));
    let promises = headings.filter_map(|heading| heading.split(' ').next()?.parse::<u32>().ok());
    let untested = promises.filter(|number| !text(invariants).contains(&format!("\n- Promise {number}, ")));
    faults.extend(untested.map(|number| format!("{invariants} lacks promise {number}")));
    let failures = "docs/internals/failures.md";
    faults.extend(unproved(failures, text(failures), &tests, failure));
    none(faults);
}

#[test]
fn an_invariant_without_its_test_is_detected() {
    let tests = BTreeSet::from(["it_holds".to_owned()]);
    let check = |line: &str| unproved("x", line, &tests, |_| true).len();
    assert_eq!(check("**Invariant** Holds: `it_holds`."), 0);
    assert_eq!(check("**Invariant** Holds: `it_held`."), 1);
    assert_eq!(check("**Invariant** `holds`, they say: trust us."), 1);
    assert_eq!(check("| 3 | crash | X #1 | open |"), 0);
    assert_eq!(check("| 3 | crash | X #1 | `it_holds`, `it_held` |"), 1);
    assert_eq!(check("| 3 | crash | X #1 | |"), 1);
}

/// Whether a quoted text is the path of a file or folder of the source. Topics and routes have slashes too.
fn is_source_path(name: &str) -> bool {
    const FOLDERS: [&str; 8] =
        ["chaos/", "codec/", "cluster/src", "docs/", "log/src", "node/", "packaging/", "scripts/"];
    let is_rust = name.ends_with(".rs") && name.contains('/');
    let is_one_path = !name.contains([' ', '*', '{']);
    is_one_path && (is_rust || FOLDERS.iter().any(|folder| name.starts_with(folder)))
}

/// Source paths that a page names and that do not exist.
fn missing_paths(page: &Source) -> Vec<String> {
    let mut faults = Vec::new();
    for (number, line) in (1..).zip(page.text.lines()) {
        let missing = quoted(line).filter(|name| is_source_path(name) && !root().join(name).exists());
        faults
            .extend(missing.map(|name| format!("{}:{number} names {name}, which does not exist", page.path)));
    }
    faults
}

#[test]
fn pages_name_source_paths_that_exist() {
    none(tree().iter().filter(|source| source.path.ends_with(".md")).flat_map(missing_paths).collect());
}

#[test]
fn a_missing_source_path_is_detected() {
    let check = |text: &str| missing_paths(&Source { path: "x".to_owned(), text: text.to_owned() }).len();
    assert_eq!(check("`log/src/lib.rs`, `node/web`, `kelp/forest`, `cluster/events`"), 0);
    assert_eq!(check("`log/src/gone.rs`, `node/gone/`, `src/lib.rs`"), 3);
}

#[test]
fn the_manual_has_at_most_70_000_words() {
    let is_for_users = |path: &str| {
        let is_page = path.starts_with("docs/") && path.ends_with(".md");
        path == "README.md" || (is_page && !path.starts_with("docs/internals/"))
    };
    let pages = tree().into_iter().filter(|source| is_for_users(&source.path));
    let words: usize = pages.map(|page| page.text.split_whitespace().count()).sum();
    assert!((1..=70_000).contains(&words), "the manual has {words} words");
}
