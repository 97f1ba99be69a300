//! Messages as rows. Each value is a text that the server reads with the input function of its column's type.

use std::borrow::Cow;

use holdfast_node_base::clock::format_rfc_3339;

use super::names::{TableNames, quoted};
use crate::failure::Failure;
use crate::format::epoch_time::parse_nanos;
use crate::format::template::TextTemplate;
use crate::format::values::{Placeholder, Value, Values};

/// The types of columns whose text is not simply that of the value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Conversion {
    /// Any other type.
    Text,
    /// `21.0` is 21.
    Integer,
    /// A number is a time since 1970.
    Time,
    /// A text becomes a string, unless it is the payload or a constant.
    Json,
    /// The bytes of the value.
    Bytes,
}

impl Conversion {
    /// The conversion for a type with this output function. A domain has that of its base type.
    pub fn of(output_function: &str) -> Self {
        match output_function {
            "int2out" | "int4out" | "int8out" => Self::Integer,
            "timestamptz_out" | "timestamp_out" | "date_out" => Self::Time,
            "json_out" | "jsonb_out" => Self::Json,
            "byteaout" => Self::Bytes,
            _ => Self::Text,
        }
    }
}

/// A column of the settings.
#[derive(Debug)]
pub struct Column {
    /// Its name, without quotes.
    pub name: String,
    /// Whether `key` names it.
    pub is_key: bool,
    pub(super) template: TextTemplate,
}

/// Tables and columns of an integration.
#[derive(Debug)]
pub struct RowFormat {
    /// The tables.
    pub tables: TableNames,
    /// At least one column.
    pub columns: Vec<Column>,
}

impl Column {
    /// Whether it gets the time at which the log took the message.
    pub fn is_time(&self) -> bool {
        self.template.is_time()
    }

    /// Its text for a message; `None` is NULL.
    pub fn text<'a>(
        &'a self,
        conversion: Conversion,
        values: &'a Values<'_>,
    ) -> Result<Option<Cow<'a, str>>, Failure> {
        if conversion == Conversion::Bytes && self.template.is_payload() {
            return Ok(Some(hex(values.message.payload).into()));
        }
        Ok(Some(match (conversion, self.template.value(values)?) {
            (_, Value::Json("null")) if self.is_key => {
                return Err(Failure::refused(format!("the value for the key {} is null", self.name)));
            }
            (_, Value::Json("null")) => return Ok(None),
            (Conversion::Time, Value::Number(ms)) => format_rfc_3339(ms).into(),
            (Conversion::Time, value) => {
                let text = value.into_text();
                time_of_number(&text).map_or(text, Cow::from)
            }
            (Conversion::Integer, Value::Json(number)) => number.strip_suffix(".0").unwrap_or(number).into(),
            (Conversion::Json, Value::Text(text))
                if self.template.varies() && !self.template.is_payload() =>
            {
                serde_json::Value::from(text).to_string().into()
            }
            (Conversion::Bytes, value) => hex(value.into_text().as_bytes()).into(),
            (_, value) => value.into_text(),
        }))
    }

    fn likely_type(&self) -> &'static str {
        match self.template.single().map(|variable| &variable.placeholder) {
            Some(Placeholder::Timestamp | Placeholder::Time) => "timestamptz",
            Some(Placeholder::PayloadPath(_)) if !self.is_key => "double precision",
            Some(Placeholder::Qos) => "smallint",
            Some(Placeholder::Retain) => "boolean",
            _ => "text",
        }
    }
}

impl RowFormat {
    pub(crate) fn needs_names(&self) -> bool {
        self.columns.iter().any(|column| column.template.needs_names())
    }

    /// The quoted names of some columns, with commas between them.
    pub fn names(&self, is_wanted: impl Fn(&Column) -> bool) -> String {
        self.columns
            .iter()
            .filter(|column| is_wanted(column))
            .map(|column| quoted(&column.name))
            .collect::<Vec<_>>()
            .join(", ")
    }

    /// A statement that creates a table for these columns. It takes each field of the payload for a number.
    pub fn create_table(&self) -> String {
        let key = Some(self.names(|column| column.is_key)).filter(|names| !names.is_empty());
        let columns =
            self.columns.iter().map(|column| format!("{} {}", quoted(&column.name), column.likely_type()));
        format!(
            "CREATE TABLE {} ({});",
            self.tables.rows,
            columns.chain(key.map(|names| format!("PRIMARY KEY ({names})"))).collect::<Vec<_>>().join(", ")
        )
    }

    /// Appends a line in the text format of COPY, or nothing if it fails.
    pub fn write_line(
        &self,
        conversions: &[Conversion],
        values: &Values<'_>,
        out: &mut Vec<u8>,
    ) -> Result<(), Failure> {
        let start = out.len();
        for (column, conversion) in self.columns.iter().zip(conversions) {
            match column.text(*conversion, values).inspect_err(|_| out.truncate(start))? {
                Some(text) => write_escaped(text.as_bytes(), out),
                None => out.extend_from_slice(b"\\N"),
            }
            out.push(b'\t');
        }
        out.pop();
        out.push(b'\n');
        Ok(())
    }
}

fn write_escaped(mut text: &[u8], out: &mut Vec<u8>) {
    while let Some(at) = text.iter().position(|byte| matches!(byte, b'\\' | b'\t' | b'\n' | b'\r')) {
        out.extend_from_slice(&text[..at]);
        out.extend_from_slice(match text[at] {
            b'\t' => b"\\t",
            b'\n' => b"\\n",
            b'\r' => b"\\r",
            _ => b"\\\\",
        });
        text = &text[at + 1..];
    }
    out.extend_from_slice(text);
}

fn time_of_number(text: &str) -> Option<String> {
    let micros = parse_nanos(text)?.unsigned_abs() / 1_000;
    Some(format_rfc_3339(micros / 1_000).replace('Z', &format!("{:03}Z", micros % 1_000)))
}

fn hex(bytes: &[u8]) -> String {
    let digits = bytes
        .iter()
        .flat_map(|byte| [byte >> 4, byte & 15])
        .map(|digit| char::from(b"0123456789abcdef"[usize::from(digit)]));
    "\\x".chars().chain(digits).collect()
}
