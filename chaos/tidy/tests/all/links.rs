//! No link is dead: neither a Markdown link, nor the name of a page in code, a message, the console or a script.

use std::collections::BTreeSet;

use crate::source::{Source, none, root, tree};

/// Numbered lines of a page, without its fenced code.
fn prose(text: &str) -> Vec<(usize, &str)> {
    let mut lines = Vec::new();
    let mut in_code = false;
    for (number, line) in (1..).zip(text.lines()) {
        if line.trim_start().starts_with("```") {
            in_code = !in_code;
        } else if !in_code {
            lines.push((number, line));
        }
    }
    lines
}

/// Anchors of the headings of a page: small letters, hyphens for spaces, and no punctuation.
fn anchors(text: &str) -> BTreeSet<String> {
    let mut anchors = BTreeSet::new();
    for (_, line) in prose(text).into_iter().filter(|(_, line)| line.starts_with('#')) {
        let mut anchor = line.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
        anchor.retain(|c| c.is_ascii_alphanumeric() || "-_".contains(c));
        anchors.insert(anchor);
    }
    anchors
}

/// Target of a relative link of a page, as a path from the root with its anchor.
fn resolve(page: &str, link: &str) -> String {
    if link.starts_with('#') {
        return format!("{page}{link}");
    }
    let mut parts: Vec<&str> = page.split('/').collect();
    parts.pop();
    for part in link.split('/').filter(|part| *part != ".") {
        if part == ".." && !parts.is_empty() {
            parts.pop();
        } else {
            parts.push(part);
        }
    }
    parts.join("/")
}

/// Targets of the relative links and pictures in a line of a page.
fn markdown_links(page: &str, line: &str) -> Vec<String> {
    let without_code: String = line.split('`').step_by(2).collect();
    let links = without_code.split("](").skip(1).filter_map(|rest| rest.split([')', ' ']).next());
    links.filter(|link| !link.contains(':')).map(|link| resolve(page, link)).collect()
}

/// Pages below `docs/` that a line of any file names, with their anchors.
fn mentions(line: &str) -> Vec<String> {
    let words = line.split(|c: char| !c.is_ascii_alphanumeric() && !"/.#-_".contains(c));
    // After its scheme, the address of another site begins with two slashes.
    let local = words.filter(|word| !word.starts_with("//"));
    let paths = local.filter_map(|word| word.find("docs/").map(|at| word[at..].trim_end_matches('.')));
    paths.filter(|path| path.ends_with(".md") || path.contains(".md#")).map(str::to_owned).collect()
}

fn exists(target: &str, sources: &[Source]) -> bool {
    match target.split_once('#') {
        Some((path, anchor)) => {
            sources.iter().any(|page| page.path == path && anchors(&page.text).contains(anchor))
        }
        None => root().join(target).exists(),
    }
}

fn dead_links(source: &Source, sources: &[Source]) -> Vec<String> {
    let mut targets: BTreeSet<(usize, String)> = BTreeSet::new();
    for (number, line) in (1..).zip(source.text.lines()).filter(|(_, line)| line.contains("docs/")) {
        targets.extend(mentions(line).into_iter().map(|target| (number, target)));
    }
    if source.path.ends_with(".md") {
        for (number, line) in prose(&source.text) {
            targets.extend(markdown_links(&source.path, line).into_iter().map(|target| (number, target)));
        }
    }
    let dead = targets.into_iter().filter(|(_, target)| !exists(target, sources));
    dead.map(|(number, target)| format!("{}:{number} links to {target}, which does not exist", source.path))
        .collect()
}

#[test]
fn every_link_leads_to_a_file_and_its_heading() {
    let sources = tree();
    // This file has dead links on purpose, and `dist` has the notes of a release, away from the pages.
    let checked = sources
        .iter()
        .filter(|source| source.path != "chaos/tidy/tests/all/links.rs" && !source.path.starts_with("dist/"));
    none(checked.flat_map(|source| dead_links(source, &sources)).collect());
}

#[test]
fn a_dead_link_is_detected() {
    let file = |path: &str, text: &str| Source { path: path.to_owned(), text: text.to_owned() };
    let pages = [file("docs/a.md", "## Signed `tokens` (JWT)\n```sh\n# comment\n```\n")];
    for (path, text, dead) in [
        ("docs/a.md", "[a](#signed-tokens-jwt) [b](../LICENSE) [c](https://example.org/docs/gone.md)", 0),
        ("docs/internals/b.md", "[`a`](../a.md#signed-tokens-jwt) `[code](gone.md)`", 0),
        ("docs/internals/b.md", "[a](a.md#signed-tokens-jwt)", 1),
        ("docs/a.md", "[a](#gone) [b](#comment)", 2),
        ("README.md", "[![a](gone.png)](docs/gone.md)", 2),
        ("x.rs", "/// See docs/a.md#signed-tokens-jwt.", 0),
        ("x.rs", "#[error(\"see docs/a.md#gone\")]", 1),
        ("x.js", "const help = '../docs/gone.md';", 1),
        ("x.sh", "cat \"$root/docs/gone.md\" # or docs/lost.md.", 2),
    ] {
        assert_eq!(dead_links(&file(path, text), &pages).len(), dead, "{text}");
    }
}
