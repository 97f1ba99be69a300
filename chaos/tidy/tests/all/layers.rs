//! Inside a crate every dependency goes down the list of modules in `lib.rs`.

use std::collections::{BTreeMap, BTreeSet};

use crate::source::{libraries, none, rust};

/// Modules of a `lib.rs` in their order, and the module of each re-exported name.
fn drawing(lib: &str) -> (Vec<String>, BTreeMap<String, String>) {
    let mut modules = Vec::new();
    let mut faces = BTreeMap::new();
    let flat =
        lib.lines().map(|line| line.split("//").next().unwrap_or_default()).collect::<Vec<_>>().join(" ");
    for statement in flat.split(';').map(str::trim) {
        let statement = statement.rsplit("] ").next().unwrap_or(statement);
        let statement = statement.trim_start_matches("pub ").trim_start_matches("pub(crate) ");
        if let Some(name) = statement.strip_prefix("mod ") {
            modules.push(name.trim().to_owned());
        } else if let Some(path) = statement.strip_prefix("use ") {
            let (module, names) = path.split_once("::").unwrap_or((path, ""));
            for name in names.split(|c: char| !(c.is_alphanumeric() || c == '_')).filter(|n| !n.is_empty()) {
                faces.insert(name.to_owned(), module.to_owned());
            }
        }
    }
    (modules, faces)
}

fn defines(lib: &str, name: &str) -> bool {
    let words: Vec<&str> = lib.split(|c: char| !(c.is_alphanumeric() || c == '_')).collect();
    words
        .windows(2)
        .any(|pair| matches!(pair[0], "struct" | "enum" | "const" | "fn" | "type") && pair[1] == name)
}

/// First names after `crate::` in a text without its comments.
fn uses(text: &str) -> BTreeSet<String> {
    let code =
        text.lines().map(|line| line.split("//").next().unwrap_or_default()).collect::<Vec<_>>().join("\n");
    let mut names = BTreeSet::new();
    let word =
        |text: &str| -> String { text.chars().take_while(|c| c.is_alphanumeric() || *c == '_').collect() };
    for part in code.split("crate::").skip(1) {
        let Some(group) = part.strip_prefix('{') else {
            names.insert(word(part));
            continue;
        };
        let mut depth = 0;
        let mut at_name = true;
        for (at, c) in group.char_indices() {
            match c {
                '}' if depth == 0 => break,
                '{' => depth += 1,
                '}' => depth -= 1,
                ',' if depth == 0 => at_name = true,
                c if at_name && !c.is_whitespace() => {
                    names.insert(word(&group[at..]));
                    at_name = false;
                }
                _ => {}
            }
        }
    }
    names
}

#[test]
fn a_module_uses_only_modules_that_are_listed_below_it() {
    let sources = rust();
    let mut faults = Vec::new();
    for own in libraries() {
        let lib = sources.iter().find(|source| source.path == format!("{own}/src/lib.rs"));
        let lib = &lib.expect("each crate has a lib.rs").text;
        let (modules, faces) = drawing(lib);
        for source in sources.iter().filter(|source| !source.is_test()) {
            let Some(inside) = source.path.strip_prefix(&format!("{own}/src/")) else { continue };
            let module = inside.split(['/', '.']).next().unwrap_or_default();
            let Some(place) = modules.iter().position(|name| name == module) else { continue };
            for name in uses(source.shipped()) {
                let target = faces.get(&name).unwrap_or(&name);
                match modules.iter().position(|module| module == target) {
                    Some(below) if below >= place => {}
                    Some(_) => {
                        faults.push(format!("{}: crate::{name} is listed above {module}", source.path))
                    }
                    // The root defines it, as `Hub`. Its parts use it as they would use the `mod.rs` of their folder.
                    None if defines(lib, &name) => {}
                    // The root exports it from another crate, which lies below all modules.
                    None if target.starts_with("holdfast_") && faces.contains_key(&name) => {}
                    None => faults.push(format!("{}: crate::{name} is no module of lib.rs", source.path)),
                }
            }
        }
    }
    none(faults);
}

#[test]
fn modules_and_uses_are_parsed() {
    let (modules, faces) =
        drawing("//! x\n\npub mod face;\n#[cfg(x)]\nmod ground;\npub use ground::{A, b::C};\n");
    assert_eq!(modules, ["face", "ground"]);
    assert_eq!(faces.get("C").map(String::as_str), Some("ground"));
    let found = uses("use crate::{one, two::{x, y},\n three};\nlet a = crate::four::B; // crate::five\n");
    assert_eq!(found.into_iter().collect::<Vec<_>>(), ["four", "one", "three", "two"]);
}
