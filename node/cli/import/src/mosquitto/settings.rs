//! holdfast.toml and the files that it names, before they have a directory.

use std::collections::BTreeMap;
use std::path::Path;

use toml::{Table, Value};

/// Stands for the directory. No text of a file has this character.
const DIRECTORY: char = '\0';

/// The settings of the new node.
#[derive(Default)]
pub struct Settings {
    /// By dotted key.
    values: BTreeMap<String, Value>,
    /// By path within the directory.
    pub files: BTreeMap<String, Vec<u8>>,
}

/// A path within the directory, as a value.
pub(super) fn inside(path: &str) -> String {
    format!("{DIRECTORY}{path}")
}

/// A name with the characters that files of secrets and integrations may have.
pub(super) fn plain_name(name: &str) -> String {
    name.trim_start_matches('.')
        .chars()
        .take(48)
        .map(|char| if char.is_ascii_alphanumeric() || "._-".contains(char) { char } else { '_' })
        .collect()
}

fn locate(value: &Value, directory: &Path) -> Value {
    match value {
        Value::String(text) if text.starts_with(DIRECTORY) => {
            directory.join(&text[DIRECTORY.len_utf8()..]).display().to_string().into()
        }
        Value::Array(items) => Value::Array(items.iter().map(|item| locate(item, directory)).collect()),
        other => other.clone(),
    }
}

impl Settings {
    pub(super) fn set(&mut self, key: impl Into<String>, value: impl Into<Value>) {
        self.values.insert(key.into(), value.into());
    }

    /// Adds a file, unless it is there with this name and content. Returns its path within the directory.
    pub(super) fn add_file(&mut self, folder: &str, name: &str, content: Vec<u8>) -> String {
        let mut paths = [String::new()]
            .into_iter()
            .chain((2..).map(|number| format!("{number}-")))
            .map(|number| format!("{folder}/{number}{name}"));
        let path = paths
            .find(|path| self.files.get(path).is_none_or(|other| *other == content))
            .expect("the numbers do not end");
        self.files.insert(path.clone(), content);
        path
    }

    /// The text of holdfast.toml in this directory.
    pub fn to_toml(&self, directory: &Path) -> String {
        let mut root = Table::new();
        for (key, value) in &self.values {
            let mut names = key.split('.');
            let last = names.next_back().unwrap_or_default();
            let table = names.fold(&mut root, |table, name| {
                table.entry(name).or_insert(Table::new().into()).as_table_mut().expect("no key is a table")
            });
            table.insert(last.to_owned(), locate(value, directory));
        }
        root.to_string()
    }
}
