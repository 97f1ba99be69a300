//! Settings file: a TOML file as a flat list of dotted keys with their lines.

use toml::de::{DeTable, DeValue};

use crate::toml_text::{check_depth, line_and_message, line_of};

/// One key of a file. `texts` are the values in the form of a flag; a list has several.
#[derive(Debug)]
pub(crate) struct Entry {
    pub(crate) key: String,
    pub(crate) line: usize,
    pub(crate) found: Found,
}

/// A value of the file.
#[derive(Debug)]
pub(crate) enum Found {
    Text(String),
    Number(String),
    Switch(bool),
    List(Vec<String>),
    /// An array of numbers, or of numbers and strings.
    Numbers(Vec<String>),
    /// A type that no setting has, by its name in TOML.
    Other(&'static str),
}

/// Reads all keys of `text`, and its syntax errors as line and message.
pub(crate) fn read(text: &str) -> (Vec<Entry>, Vec<(usize, String)>) {
    let (table, errors) = DeTable::parse_recoverable(text);
    if let Err(too_deep) = check_depth(text, table.get_ref()) {
        return (Vec::new(), vec![too_deep]);
    }
    let mut entries = Vec::new();
    flatten(text, "", table.get_ref(), &mut entries);
    entries.sort_by_key(|entry| entry.line);
    (entries, errors.iter().map(|error| line_and_message(text, error)).collect())
}

/// The value of an entry that lacks its quotes. Removes the syntax error about it, which names neither key nor value.
pub(crate) fn take_unquoted<'a>(errors: &mut Vec<(usize, String)>, entry: &'a Entry) -> Option<&'a str> {
    let Found::Text(text) = &entry.found else { return None };
    // The parser says the same of a missing value, which quotes would not mend.
    if text.is_empty() {
        return None;
    }
    let is_about_it =
        |(line, error): &(usize, String)| *line == entry.line && error.contains("must be quoted");
    errors.remove(errors.iter().position(is_about_it)?);
    Some(text)
}

/// Whether a text has one of the usual directives of a mosquitto.conf, and no line of TOML.
pub(crate) fn is_of_mosquitto(text: &str) -> bool {
    const USUAL: &str = "listener port allow_anonymous persistence include_dir password_file acl_file log_dest pid_file connection plugin";
    let mut directives = text
        .lines()
        .filter_map(|line| line.trim().split_once(char::is_whitespace))
        .filter(|(name, _)| !name.starts_with('#'));
    directives.clone().all(|(_, value)| !value.trim_start().starts_with('='))
        && directives.any(|(name, _)| USUAL.split(' ').any(|usual| usual == name))
}

fn flatten(text: &str, prefix: &str, table: &DeTable<'_>, entries: &mut Vec<Entry>) {
    for (name, value) in table {
        let key = if prefix.is_empty() {
            name.get_ref().to_string()
        } else {
            format!("{prefix}.{}", name.get_ref())
        };
        if let DeValue::Table(table) = value.get_ref() {
            flatten(text, &key, table, entries);
            continue;
        }
        let line = line_of(text, name.span().start);
        entries.push(Entry { key, line, found: found(value.get_ref()) });
    }
}

fn found(value: &DeValue<'_>) -> Found {
    match value {
        DeValue::String(text) => Found::Text(text.to_string()),
        DeValue::Integer(number) if number.radix() == 10 => Found::Number(number.as_str().to_owned()),
        DeValue::Boolean(switch) => Found::Switch(*switch),
        DeValue::Array(items) => {
            let text = |item: &DeValue<'_>| match found(item) {
                Found::Text(text) | Found::Number(text) => Some(text),
                _ => None,
            };
            let texts: Option<Vec<String>> = items.iter().map(|item| text(item.get_ref())).collect();
            match texts {
                Some(texts) if items.iter().all(|item| item.get_ref().as_str().is_some()) => {
                    Found::List(texts)
                }
                Some(texts) => Found::Numbers(texts),
                None => Found::Other("array of values that are not strings"),
            }
        }
        other => Found::Other(other.type_str()),
    }
}
