//! Names of tables and columns in SQL.

use crate::failure::InvalidSetting;

/// PostgreSQL cuts a longer name. Unit: bytes.
const NAME_MAX: usize = 63;

/// A name as an identifier of SQL.
pub fn quoted(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

pub(super) fn check_name(field: &str, name: &str) -> Result<(), InvalidSetting> {
    if name.contains("${") {
        return Err(InvalidSetting::new(field, "a name takes no placeholders"));
    }
    if !(1..=NAME_MAX).contains(&name.len()) || name.contains(char::is_control) {
        return Err(InvalidSetting::new(
            field,
            format!("a name must have 1 to {NAME_MAX} bytes and no control character"),
        ));
    }
    Ok(())
}

/// The quoted names of the user's table, and of Holdfast's own in the same schema.
#[derive(Debug)]
pub struct TableNames {
    /// The table for the messages.
    pub rows: String,
    /// The table with one row for each integration.
    pub positions: String,
    /// The table with the ids of messages that came out of order: retried dead letters and retained messages.
    pub replays: String,
}

impl TableNames {
    pub(super) fn parse(text: &str) -> Result<Self, InvalidSetting> {
        text.splitn(2, '.').try_for_each(|name| check_name("table", name))?;
        let (schema, table) = text
            .split_once('.')
            .map_or((String::new(), text), |(schema, table)| (quoted(schema) + ".", table));
        let [rows, positions, replays] =
            [table, "holdfast_positions", "holdfast_replays"].map(|name| format!("{schema}{}", quoted(name)));
        Ok(Self { rows, positions, replays })
    }
}
