//! Parses TOML with a limit on its depth.
//!
//! The library limits brackets and dotted keys to 80 levels each. Together they nest 6,400 deep, which its conversions follow by recursion.

use serde::Deserialize;
use toml::de::{DeTable, DeValue, Deserializer};

/// Levels of tables and arrays, with the document itself. JSON has the same limit, and is the stored form of what a file has.
const DEPTH_MAX: usize = 127;

/// Parses a document.
///
/// # Errors
/// A sentence that begins with the number of the line. It does not quote the line, which may have a secret.
pub fn parse(text: &str) -> Result<toml::Table, String> {
    let describe = |(line, message): (usize, String)| format!("line {line}: {message}");
    let of_library = |error| describe(line_and_message(text, &error));
    let table = DeTable::parse(text).map_err(of_library)?;
    check_depth(text, table.get_ref()).map_err(describe)?;
    toml::Table::deserialize(Deserializer::from(table)).map_err(of_library)
}

/// Fails with the line of a value that is too deep, and a message.
pub(crate) fn check_depth(text: &str, document: &DeTable<'_>) -> Result<(), (usize, String)> {
    let mut open = Vec::from_iter(document.values().map(|value| (value, 2)));
    while let Some((value, depth)) = open.pop() {
        match value.get_ref() {
            DeValue::Table(_) | DeValue::Array(_) if depth > DEPTH_MAX => {
                let message = format!("tables and arrays are nested deeper than {DEPTH_MAX} levels");
                return Err((line_of(text, value.span().start), message));
            }
            DeValue::Table(table) => open.extend(table.values().map(|inner| (inner, depth + 1))),
            DeValue::Array(items) => open.extend(items.iter().map(|inner| (inner, depth + 1))),
            _ => {}
        }
    }
    Ok(())
}

pub(crate) fn line_and_message(text: &str, error: &toml::de::Error) -> (usize, String) {
    (error.span().map_or(1, |span| line_of(text, span.start)), error.message().to_owned())
}

pub(crate) fn line_of(text: &str, offset: usize) -> usize {
    1 + text.as_bytes().iter().take(offset).filter(|byte| **byte == b'\n').count()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dotted_keys_and_brackets_count_together() {
        let nested = |arrays: usize| {
            let key = ["a"; 64].join(".");
            parse(&format!("b = 1\n{key} = {}{}", "[".repeat(arrays), "]".repeat(arrays)))
        };
        assert!(nested(DEPTH_MAX - 64).is_ok());
        let error = nested(DEPTH_MAX - 63).unwrap_err();
        assert_eq!(error, "line 2: tables and arrays are nested deeper than 127 levels");
    }
}
