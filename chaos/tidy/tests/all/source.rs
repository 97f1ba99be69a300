//! The text files of the workspace.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

/// A source file: its path from the root, and its text.
pub(crate) struct Source {
    pub(crate) path: String,
    pub(crate) text: String,
}

impl Source {
    /// The text before the first inline test module.
    pub(crate) fn shipped(&self) -> &str {
        match self.text.find("#[cfg(test)]\nmod tests {") {
            Some(at) => &self.text[..at],
            None => &self.text,
        }
    }

    pub(crate) fn is_test(&self) -> bool {
        self.path.contains("/tests/") || self.path.ends_with("tests.rs") || self.path.contains("/benches/")
    }
}

/// Root of the workspace in which the test runs. It may differ from the one in which it was built.
pub(crate) fn root() -> PathBuf {
    let own = std::env::var_os("CARGO_MANIFEST_DIR").unwrap_or_else(|| env!("CARGO_MANIFEST_DIR").into());
    Path::new(&own).ancestors().nth(2).expect("the crate lies in the workspace").to_owned()
}

/// Reads all text files below a directory, except build output and downloads.
fn files(below: &Path, found: &mut Vec<Source>) {
    const SKIPPED: [&str; 5] = [".git", ".venv", ".tools", "__pycache__", "node_modules"];
    for entry in fs::read_dir(below).into_iter().flatten().flatten() {
        let path = entry.path();
        let name = entry.file_name().to_string_lossy().into_owned();
        let is_build_output = name == "target" && below.join("Cargo.toml").exists();
        if is_build_output || SKIPPED.contains(&name.as_str()) || path.is_symlink() {
            continue;
        }
        if path.is_dir() {
            files(&path, found);
        } else if let Ok(text) = fs::read_to_string(&path) {
            let path = path.strip_prefix(root()).expect("all files are below the root");
            found.push(Source { path: path.display().to_string(), text });
        }
    }
}

pub(crate) fn tree() -> Vec<Source> {
    let mut found = Vec::new();
    files(&root(), &mut found);
    assert!(found.len() > 20, "the workspace was not found");
    found.sort_by(|a, b| a.path.cmp(&b.path));
    found
}

pub(crate) fn rust() -> Vec<Source> {
    tree().into_iter().filter(|source| source.path.ends_with(".rs")).collect()
}

#[track_caller]
pub(crate) fn none(faults: Vec<String>) {
    assert!(faults.is_empty(), "{} faults:\n{}", faults.len(), faults.join("\n"));
}

/// The `Cargo.toml` in a folder of the workspace.
pub(crate) fn manifest(folder: &str) -> toml::Table {
    let text = fs::read_to_string(root().join(folder).join("Cargo.toml")).expect("a manifest");
    text.parse().expect("TOML")
}

/// Folders of all packages of the workspace.
pub(crate) fn members() -> impl Iterator<Item = &'static str> {
    static WORKSPACE: LazyLock<toml::Table> = LazyLock::new(|| manifest("."));
    let members = WORKSPACE["workspace"]["members"].as_array().expect("a list");
    members.iter().map(|member| member.as_str().expect("a folder"))
}

/// Folders of the packages that have a library.
pub(crate) fn libraries() -> impl Iterator<Item = &'static str> {
    members().filter(|folder| root().join(folder).join("src/lib.rs").exists())
}
