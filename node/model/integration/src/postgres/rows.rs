//! Messages as rows. Each value is a text that the server reads with the input function of its column's type.

use std::borrow::Cow;

use super::conversion::{ColumnType, Conversion, hex};
use super::names::{TableNames, quoted};
use crate::failure::Failure;
use crate::format::elements::Elements;
use crate::format::json_payload;
use crate::format::template::TextTemplate;
use crate::format::values::{Placeholder, Value, Values};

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
    /// The parts of a message that give a row.
    pub elements: Elements,
    /// Index of the column whose highest value wins among the rows of a key.
    pub newest_by: Option<usize>,
}

impl Column {
    /// Whether it gets the time at which the log took the message.
    pub(crate) fn is_time(&self) -> bool {
        self.template.is_time()
    }

    /// Its text for a message; `None` is NULL.
    pub fn text<'a>(
        &'a self,
        column_type: ColumnType,
        values: &'a Values<'_>,
    ) -> Result<Option<Cow<'a, str>>, Failure> {
        if column_type == ColumnType::Scalar(Conversion::Bytes) && self.template.is_payload() {
            return Ok(Some(hex(values.message.payload).into()));
        }
        let text = match (column_type, self.value(values)?) {
            (_, Value::Json("null")) if self.is_key => {
                return Err(Failure::refused(format!("the value for the key {} is null", self.name)));
            }
            (_, Value::Json("null")) => return Ok(None),
            (ColumnType::Scalar(Conversion::Json), value)
                if self.template.is_payload() || !self.template.varies() =>
            {
                Ok(value.into_text())
            }
            // An operator may write a constant such as `today`.
            (ColumnType::Scalar(conversion), Value::Text(text)) if !self.template.varies() => {
                conversion.scalar(Value::Text(text.clone())).or(Ok(text))
            }
            (ColumnType::Scalar(conversion), value) => conversion.scalar(value),
            (ColumnType::Array(conversion), value) => conversion.array(value.into_text()),
        };
        text.map(Some)
            .map_err(|fault| Failure::refused(format!("the value for the column {} {fault}", self.name)))
    }

    /// The server takes neither a byte order mark before JSON nor a NUL behind it.
    fn value<'a>(&'a self, values: &'a Values<'_>) -> Result<Value<'a>, Failure> {
        let payload = values.message.payload;
        let is_framed = || json_payload::unframed(payload).len() < payload.trim_ascii_end().len();
        match (self.template.is_payload() && is_framed()).then(|| values.json_payload()).flatten() {
            Some(json) => Ok(Value::Text(json.into())),
            None => self.template.value(values),
        }
    }

    fn likely_type(&self) -> &'static str {
        match self.template.single().map(|variable| &variable.placeholder) {
            Some(Placeholder::Timestamp | Placeholder::Time) => "timestamptz",
            Some(Placeholder::PayloadPath(_) | Placeholder::Item | Placeholder::ItemPath(_))
                if !self.is_key =>
            {
                "double precision"
            }
            Some(Placeholder::Qos | Placeholder::Index) => "smallint",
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

    /// Appends the rows of a message in the text format of COPY, or nothing if one fails.
    pub fn write_lines(
        &self,
        types: &[ColumnType],
        values: &Values<'_>,
        out: &mut Vec<u8>,
    ) -> Result<(), Failure> {
        let start = out.len();
        let written = self
            .elements
            .for_each(values, |row| self.write_line(types, row, out).map(|()| out.len() - start));
        written.inspect_err(|_| out.truncate(start))
    }

    /// Appends the rows of a message to one array for each column, or nothing if one fails. Returns their size in memory.
    pub fn push_rows(
        &self,
        types: &[ColumnType],
        values: &Values<'_>,
        arrays: &mut [Vec<Option<String>>],
    ) -> Result<usize, Failure> {
        let start = arrays[0].len();
        let mut bytes = 0;
        let pushed = self.elements.for_each(values, |row| {
            for ((column, column_type), array) in self.columns.iter().zip(types).zip(&mut *arrays) {
                let text = column.text(*column_type, row)?.map(Cow::into_owned);
                bytes += size_of::<String>() + text.as_ref().map_or(0, String::len);
                array.push(text);
            }
            Ok(bytes)
        });
        pushed.inspect_err(|_| arrays.iter_mut().for_each(|array| array.truncate(start)))?;
        Ok(bytes)
    }

    fn write_line(
        &self,
        types: &[ColumnType],
        values: &Values<'_>,
        out: &mut Vec<u8>,
    ) -> Result<(), Failure> {
        for (column, column_type) in self.columns.iter().zip(types) {
            match column.text(*column_type, values)? {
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
