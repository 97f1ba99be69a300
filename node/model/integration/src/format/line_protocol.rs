//! InfluxDB's line protocol. No value can end its part of the line.

use std::collections::BTreeMap;

use super::decimal::as_integer;
use super::device_time::{NOT_A_TIME, parse_time};
use super::elements::Elements;
use super::template::TextTemplate;
use super::values::{Value, Values, write_json};
use crate::failure::{Failure, InvalidSetting};

const NANOS_PER_MS: u64 = 1_000_000;
/// Nanoseconds between the first points of two lists. It exceeds the longest list, and as a prime it uses a whole share.
const LIST_STRIDE: u64 = 1_009;

/// The settings about a point.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct PointSettings {
    pub(crate) elements: Elements,
    pub(crate) measurement: String,
    pub(crate) tags: BTreeMap<String, String>,
    pub(crate) fields: BTreeMap<String, String>,
    pub(crate) time: Option<String>,
    /// Whether string fields keep their line breaks. Only a server that honours quotes before it splits lines may get them.
    pub(crate) raw_line_breaks: bool,
}

/// The type of a field, as its template gives it.
#[derive(Clone, Copy, Debug, PartialEq)]
enum FieldType {
    /// That of the value. Each number is a float, so that 21 and 21.5 fit one field.
    Inferred,
    Integer,
    Unsigned,
    Text,
}

#[derive(Debug)]
struct Field {
    name: String,
    template: TextTemplate,
    kind: FieldType,
}

/// Writes messages as points.
#[derive(Debug)]
pub(crate) struct PointFormat {
    elements: Elements,
    measurement: TextTemplate,
    tags: Vec<(String, TextTemplate)>,
    fields: Vec<Field>,
    time: TextTemplate,
    raw_line_breaks: bool,
}

impl PointFormat {
    pub(crate) fn new(settings: &PointSettings) -> Result<Self, InvalidSetting> {
        if settings.fields.is_empty() {
            return Err(InvalidSetting::new("fields", "name at least one, such as value = \"${payload}\""));
        }
        for (table, names) in [("tags", &settings.tags), ("fields", &settings.fields)] {
            let is_invalid = |name: &&String| {
                matches!(name.as_str(), "" | "time")
                    || name.contains("${")
                    || name.contains('"')
                    || write_name(name, b"", &mut Vec::new()).is_err()
            };
            if let Some(name) = names.keys().find(is_invalid) {
                return Err(InvalidSetting::new(table, format!("{name:?} cannot be a name")));
            }
        }
        let elements = &settings.elements;
        let measurement = elements.template("measurement", &settings.measurement)?;
        write_measurement(&measurement.sample(), &mut Vec::new())
            .map_err(|failure| InvalidSetting::new("measurement", failure.reason))?;
        let tags = settings
            .tags
            .iter()
            .map(|(name, text)| Ok((name.clone(), elements.template(&format!("tags.{name}"), text)?)));
        Ok(Self {
            measurement,
            tags: tags.collect::<Result<_, _>>()?,
            fields: settings
                .fields
                .iter()
                .map(|(name, text)| Field::new(name, text, elements))
                .collect::<Result<_, _>>()?,
            elements: elements.clone(),
            time: elements.template("time", settings.time.as_deref().unwrap_or("${timestamp}"))?,
            raw_line_breaks: settings.raw_line_breaks,
        })
    }

    pub(crate) fn needs_names(&self) -> bool {
        let (tags, fields) =
            (self.tags.iter().map(|(_, tag)| tag), self.fields.iter().map(|field| &field.template));
        tags.chain(fields).chain([&self.measurement, &self.time]).any(TextTemplate::needs_names)
    }

    /// Appends the lines of a message.
    pub(crate) fn write(&self, values: &Values<'_>, out: &mut Vec<u8>) -> Result<(), Failure> {
        self.elements.for_each(values, |values| self.write_point(values, out).map(|()| out.len()))
    }

    /// Appends one line. The protocol has no null and no empty tag, so those are left out.
    fn write_point(&self, values: &Values<'_>, out: &mut Vec<u8>) -> Result<(), Failure> {
        write_measurement(&self.measurement.value(values)?.into_text(), out)?;
        for (name, template) in &self.tags {
            let text = match template.value(values)? {
                Value::Json("null") => continue,
                value => value.into_text(),
            };
            if !text.is_empty() {
                write_key(b',', name, out)?;
                write_name(&text, b",= ", out)?;
            }
        }
        let mut separator = b' ';
        for field in &self.fields {
            let value = field.value(values)?;
            if !matches!(value, Value::Json("null")) {
                write_key(std::mem::replace(&mut separator, b','), &field.name, out)?;
                field.write(value, self.raw_line_breaks, out).ok_or_else(|| {
                    Failure::refused(format!(
                        "the value for the field {} is not an integer, or is out of range",
                        field.name
                    ))
                })?;
            }
        }
        if separator == b' ' {
            return Err(Failure::refused("all fields of the point are null"));
        }
        out.push(b' ');
        write_json(&self.nanos(values)?, out);
        out.push(b'\n');
        Ok(())
    }

    fn nanos(&self, values: &Values<'_>) -> Result<i128, Failure> {
        let value = self.time.value(values)?;
        if self.time.is_time() || matches!(value, Value::Json("null")) {
            // A point replaces one of the same time. So each partition has a share of the millisecond, which its offsets divide.
            // A message that is sent again after a reshape has to get the same time.
            let id = values.message.id;
            let share = NANOS_PER_MS / u64::from(values.context.partitions_with(id.partition).max(1));
            let slot =
                values.element.map_or(id.offset, |element| id.offset % share * LIST_STRIDE + element.index);
            let within = (u64::from(id.partition) * share + slot % share) % NANOS_PER_MS;
            return Ok(i128::from(values.message.timestamp) * i128::from(NANOS_PER_MS) + i128::from(within));
        }
        let time = parse_time(&value.into_text())
            .ok_or_else(|| Failure::refused(format!("the value for `time` {NOT_A_TIME}")))?;
        Ok(time.unix_timestamp_nanos())
    }
}

impl Field {
    fn new(name: &str, text: &str, elements: &Elements) -> Result<Self, InvalidSetting> {
        let parse = |text: &str| elements.template(&format!("fields.{name}"), text);
        let number_before = |suffix: char| {
            text.strip_suffix(suffix).filter(|rest| {
                rest.parse::<i64>().is_ok() || parse(rest).is_ok_and(|template| template.single().is_some())
            })
        };
        let (text, kind) = match (
            text.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')),
            number_before('i'),
            number_before('u'),
        ) {
            (Some(inner), ..) => (inner, FieldType::Text),
            (_, Some(inner), _) => (inner, FieldType::Integer),
            (.., Some(inner)) => (inner, FieldType::Unsigned),
            _ => (text, FieldType::Inferred),
        };
        Ok(Self { name: name.to_owned(), template: parse(text)?, kind })
    }

    fn value<'a>(&'a self, values: &'a Values<'_>) -> Result<Value<'a>, Failure> {
        if self.kind != FieldType::Text
            && self.template.is_payload()
            && let Some(json) = values.json_payload().filter(|json| is_scalar(json))
        {
            return Ok(Value::Json(json));
        }
        self.template.value(values)
    }

    fn write(&self, value: Value<'_>, raw_line_breaks: bool, out: &mut Vec<u8>) -> Option<()> {
        let (is_text, text) = (matches!(value, Value::Text(_)), value.into_text());
        match self.kind {
            FieldType::Integer => out.extend(format!("{}i", as_integer(&text).parse::<i64>().ok()?).bytes()),
            FieldType::Unsigned => out.extend(format!("{}u", as_integer(&text).parse::<u64>().ok()?).bytes()),
            FieldType::Inferred if !is_text && is_scalar(&text) => out.extend(text.bytes()),
            FieldType::Inferred | FieldType::Text => write_string(&text, raw_line_breaks, out),
        }
        Some(())
    }
}

/// Whether valid JSON is a number, a Boolean or null.
fn is_scalar(json: &str) -> bool {
    !json.starts_with(['{', '[', '"'])
}

fn write_measurement(text: &str, out: &mut Vec<u8>) -> Result<(), Failure> {
    if text.is_empty() || text.starts_with('#') {
        return Err(Failure::refused("the measurement is empty or begins with #"));
    }
    write_name(text, b", ", out)
}

fn write_key(separator: u8, name: &str, out: &mut Vec<u8>) -> Result<(), Failure> {
    out.push(separator);
    write_name(name, b",= ", out)?;
    out.push(b'=');
    Ok(())
}

/// Appends a text without quotes. Version 1 has no escape for a backslash there, so one that could begin an escape is refused.
fn write_name(text: &str, special: &[u8], out: &mut Vec<u8>) -> Result<(), Failure> {
    if text.contains(char::is_control)
        || text.split('\\').skip(1).any(|rest| rest.is_empty() || rest.starts_with([',', '=', ' ', '"']))
    {
        return Err(Failure::refused(
            "a measurement or tag has a control character, or a backslash that the line protocol cannot carry",
        ));
    }
    write_escaped(text, special, out);
    Ok(())
}

/// Appends the value of a string field. VictoriaMetrics ends a line at each line break, also between quotes.
fn write_string(text: &str, raw_line_breaks: bool, out: &mut Vec<u8>) {
    out.push(b'"');
    for byte in text.bytes() {
        match byte {
            b'"' | b'\\' => out.extend([b'\\', byte]),
            b'\n' if !raw_line_breaks => out.extend(b"\\n"),
            b'\r' if !raw_line_breaks => out.extend(b"\\r"),
            _ => out.push(byte),
        }
    }
    out.push(b'"');
}

fn write_escaped(text: &str, special: &[u8], out: &mut Vec<u8>) {
    for byte in text.bytes() {
        out.extend(special.contains(&byte).then_some(b'\\'));
        out.push(byte);
    }
}
