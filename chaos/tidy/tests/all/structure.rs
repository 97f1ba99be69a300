//! Modules do not use each other in a circle.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use syn::{Item, UseTree};

use crate::source::{libraries, none, root};

/// One parsed source file: crate, module path without the crate, and its items.
struct Module {
    own: &'static str,
    path: Vec<String>,
    items: Vec<Item>,
}

fn read(dir: &Path, own: &'static str, src: &Path, found: &mut Vec<Module>) {
    let mut entries: Vec<PathBuf> =
        fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path()).collect();
    entries.sort();
    for path in entries {
        let name = path.file_name().expect("an entry has a name").to_string_lossy().into_owned();
        if path.is_dir() {
            if name != "tests" {
                read(&path, own, src, found);
            }
        } else if name.ends_with(".rs") && name != "tests.rs" && name != "main.rs" {
            let inside = path.strip_prefix(src).expect("it was found below").with_extension("");
            let mut module: Vec<String> =
                inside.iter().map(|part| part.to_string_lossy().into_owned()).collect();
            if module.last().is_some_and(|last| last == "mod" || last == "lib") {
                module.pop();
            }
            let text = fs::read_to_string(&path).expect("a source file can be read");
            let file = syn::parse_file(&text).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
            found.push(Module { own, path: module, items: file.items });
        }
    }
}

fn modules() -> Vec<Module> {
    let mut found = Vec::new();
    for own in libraries() {
        let src = root().join(own).join("src");
        read(&src, own, &src, &mut found);
    }
    assert!(found.len() > 100, "the workspace was not found");
    found
}

/// Paths that a `use` names, from its first segment on.
fn paths(tree: &UseTree, before: &[String], found: &mut Vec<Vec<String>>) {
    let with = |name: String| [before, &[name]].concat();
    match tree {
        UseTree::Path(path) => paths(&path.tree, &with(path.ident.to_string()), found),
        UseTree::Name(name) => found.push(with(name.ident.to_string())),
        UseTree::Rename(rename) => found.push(with(rename.ident.to_string())),
        UseTree::Glob(_) => found.push(before.to_vec()),
        UseTree::Group(group) => group.items.iter().for_each(|tree| paths(tree, before, found)),
    }
}

/// The path of a `use` from the root of the crate; `None`: it leads to another crate.
fn absolute(module: &[String], path: &[String]) -> Option<Vec<String>> {
    let mut base = module.to_vec();
    let mut rest = path;
    match path.first()?.as_str() {
        "crate" => {
            base.clear();
            rest = &rest[1..];
        }
        "self" => rest = &rest[1..],
        "super" => {
            while rest.first().is_some_and(|first| first == "super") {
                base.pop()?;
                rest = &rest[1..];
            }
        }
        _ => return None,
    }
    base.extend(rest.iter().cloned());
    Some(base)
}

/// For each folder of modules which of its modules use which others.
fn uses(modules: &[Module]) -> BTreeMap<(String, String), BTreeSet<String>> {
    let known: BTreeSet<(&str, &[String])> =
        modules.iter().map(|module| (module.own, module.path.as_slice())).collect();
    let mut uses: BTreeMap<(String, String), BTreeSet<String>> = BTreeMap::new();
    for module in modules {
        for item in &module.items {
            let Item::Use(one) = item else { continue };
            let mut found = Vec::new();
            paths(&one.tree, &[], &mut found);
            for target in found.iter().filter_map(|path| absolute(&module.path, path)) {
                let common = target.iter().zip(&module.path).take_while(|(a, b)| a == b).count();
                let (Some(own), Some(other)) = (module.path.get(common), target.get(common)) else {
                    continue;
                };
                if known.contains(&(module.own, &target[..=common])) {
                    let folder = format!("{}/{}", module.own, module.path[..common].join("/"));
                    uses.entry((folder, own.clone())).or_default().insert(other.clone());
                }
            }
        }
    }
    uses
}

/// One circle in a graph of modules, if there is any.
fn circle(uses: &BTreeMap<&str, &BTreeSet<String>>) -> Option<Vec<String>> {
    let mut left = uses.clone();
    loop {
        let free: Vec<&str> = left
            .iter()
            .filter(|(_, others)| others.iter().all(|other| !left.contains_key(other.as_str())))
            .map(|(own, _)| *own)
            .collect();
        if free.is_empty() {
            break;
        }
        for own in free {
            left.remove(own);
        }
    }
    let mut at = *left.keys().next()?;
    let mut walked: Vec<&str> = Vec::new();
    while !walked.contains(&at) {
        walked.push(at);
        at = left[at].iter().find(|other| left.contains_key(other.as_str()))?;
    }
    let start = walked.iter().position(|one| *one == at)?;
    Some(walked[start..].iter().map(|one| (*one).to_owned()).collect())
}

#[test]
fn modules_do_not_use_each_other_in_a_circle() {
    let modules = modules();
    let uses = uses(&modules);
    let folders: BTreeSet<&String> = uses.keys().map(|(folder, _)| folder).collect();
    let mut faults = Vec::new();
    for folder in folders {
        let inside = uses.iter().filter(|((of, _), _)| of == folder);
        let graph: BTreeMap<&str, &BTreeSet<String>> =
            inside.map(|((_, own), others)| (own.as_str(), others)).collect();
        if let Some(circle) = circle(&graph) {
            faults.push(format!("{folder}: {} -> {}", circle.join(" -> "), circle[0]));
        }
    }
    none(faults);
}

#[test]
fn a_circle_is_found() {
    let graph = |edges: &[(&'static str, &[&str])]| -> Option<Vec<String>> {
        let sets: Vec<(&str, BTreeSet<String>)> = edges
            .iter()
            .map(|(own, others)| (*own, others.iter().map(ToString::to_string).collect()))
            .collect();
        circle(&sets.iter().map(|(own, others)| (*own, others)).collect())
    };
    assert_eq!(graph(&[("a", &["b", "c"]), ("b", &["c"])]), None);
    assert_eq!(graph(&[("a", &["b"]), ("b", &["c"]), ("c", &["b"])]).map(|found| found.len()), Some(2));
}
