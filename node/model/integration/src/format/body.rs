//! The body of an HTTP request or the value of a Kafka record, in each format.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::{Value as Json, json};

use super::line_protocol::PointFormat;
use super::template::TextTemplate;
use super::values::{Placeholder, Value, Values, write_json};
use crate::failure::{Failure, InvalidSetting};

/// The fields of the format `json`, in their order.
const FIELDS: [&str; 13] = [
    "id",
    "topic",
    "payload",
    "client_id",
    "user",
    "qos",
    "retain",
    "timestamp",
    "content_type",
    "response_topic",
    "correlation_data",
    "user_properties",
    "integration",
];

/// The setting `format`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Format {
    Json,
    Ndjson,
    Raw,
    Tbmq,
}

/// The setting `payload`: the form of the payload inside JSON.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum PayloadForm {
    Text,
    Json,
    Base64,
}

impl PayloadForm {
    /// `None`: the payload must be sent as Base64.
    fn of<'a>(self, values: &'a Values<'_>) -> Option<Value<'a>> {
        match self {
            Self::Text => values.get(&Placeholder::Payload),
            Self::Json => values.json_payload().map(Value::Json),
            Self::Base64 => None,
        }
    }
}

/// The settings about the body.
pub(crate) struct BodySettings<'a> {
    pub(crate) format: Format,
    pub(crate) payload: Option<PayloadForm>,
    pub(crate) fields: Option<&'a [String]>,
    pub(crate) template: Option<&'a Json>,
}

/// A piece of a JSON template.
#[derive(Debug)]
pub(crate) enum Piece {
    /// JSON syntax, names and constants.
    Literal(String),
    /// A string with placeholders.
    Text(TextTemplate),
}

/// A field of the format `json`.
#[derive(Debug)]
pub(crate) struct Field {
    name: &'static str,
    /// `None`: the user properties.
    placeholder: Option<Placeholder>,
}

/// Writes messages in one format.
#[derive(Debug)]
pub(crate) enum BodyFormat {
    Raw,
    Fields(Vec<Field>, PayloadForm),
    Template(Vec<Piece>, PayloadForm),
    Tbmq(PayloadForm),
    /// One line for each of these JSON formats.
    Lines(Vec<BodyFormat>),
    Points(Box<PointFormat>),
}

impl BodyFormat {
    pub(crate) fn new(settings: &BodySettings<'_>) -> Result<Self, InvalidSetting> {
        let form = settings.payload.unwrap_or(PayloadForm::Text);
        match (settings.format, settings.fields, settings.template) {
            (Format::Ndjson, ..) => {
                Err(InvalidSetting::new("format", "only the kind `http` supports `ndjson`"))
            }
            (Format::Json, Some(_), Some(_)) => {
                Err(InvalidSetting::new("fields", "set either `fields` or `template`, not both"))
            }
            (Format::Json, None, Some(template)) => {
                // TOML has no null, so a file may give the template as a text of JSON.
                let text = template.as_str().filter(|text| text.trim_start().starts_with(['{', '[']));
                let parsed: Option<Json> = text.map(serde_json::from_str).transpose().map_err(|error| {
                    InvalidSetting::new(
                        "template",
                        format!("it is not JSON (placeholders need quotes): {error}"),
                    )
                })?;
                let mut pieces = Vec::new();
                split_template(parsed.as_ref().unwrap_or(template), &mut pieces)?;
                Ok(Self::Template(pieces, form))
            }
            (Format::Json, names, None) => Ok(Self::Fields(select_fields(names)?, form)),
            (Format::Tbmq, None, None) => Ok(Self::Tbmq(settings.payload.unwrap_or(PayloadForm::Base64))),
            (Format::Raw, None, None) if settings.payload.is_none() => Ok(Self::Raw),
            _ => Err(InvalidSetting::new(
                "format",
                "`fields`, `template` and `payload` need the format `json`",
            )),
        }
    }

    /// The format `ndjson`, with the template of a line before each message.
    pub(crate) fn ndjson(settings: &BodySettings<'_>, action: Option<&Json>) -> Result<Self, InvalidSetting> {
        let item = BodySettings { format: Format::Json, ..*settings };
        let action = action.map(|template| {
            Self::new(&BodySettings { fields: None, template: Some(template), ..item })
                .map_err(|invalid| InvalidSetting::new("action", invalid.reason))
        });
        action.into_iter().chain([Self::new(&item)]).collect::<Result<_, _>>().map(Self::Lines)
    }

    pub(crate) fn is_raw(&self) -> bool {
        matches!(self, Self::Raw)
    }

    /// The media type of a body that is lines; `None`: it is one value.
    pub(crate) fn type_of_lines(&self) -> Option<&'static str> {
        match self {
            Self::Lines(_) => Some("application/x-ndjson"),
            Self::Points(_) => Some("text/plain; charset=utf-8"),
            _ => None,
        }
    }

    /// Whether the body, or the headers of a raw body, contain a name of the publisher.
    pub(crate) fn needs_names(&self) -> bool {
        match self {
            Self::Raw | Self::Tbmq(_) => true,
            Self::Lines(lines) => lines.iter().any(Self::needs_names),
            Self::Points(points) => points.needs_names(),
            Self::Fields(fields, _) => {
                fields.iter().flat_map(|field| &field.placeholder).any(Placeholder::is_name)
            }
            Self::Template(pieces, _) => {
                pieces.iter().any(|piece| matches!(piece, Piece::Text(text) if text.needs_names()))
            }
        }
    }

    /// Appends one message. It fails only if a template lacks a value.
    pub(crate) fn write(&self, values: &Values<'_>, out: &mut Vec<u8>) -> Result<(), Failure> {
        match self {
            Self::Raw => out.extend_from_slice(values.message.payload),
            Self::Fields(fields, form) => write_fields(fields, *form, values, out),
            Self::Tbmq(form) => write_tbmq(*form, values, out),
            Self::Points(points) => points.write(values, out)?,
            Self::Lines(lines) => {
                for line in lines {
                    let start = out.len();
                    line.write(values, out)?;
                    // In valid JSON these bytes are white space.
                    out[start..]
                        .iter_mut()
                        .filter(|byte| matches!(byte, b'\n' | b'\r'))
                        .for_each(|byte| *byte = b' ');
                    out.push(b'\n');
                }
            }
            Self::Template(pieces, form) => {
                for piece in pieces {
                    match piece {
                        Piece::Literal(json) => out.extend_from_slice(json.as_bytes()),
                        Piece::Text(text) => write_text(text, *form, values, out)?,
                    }
                }
            }
        }
        Ok(())
    }
}

fn select_fields(names: Option<&[String]>) -> Result<Vec<Field>, InvalidSetting> {
    if names.is_some_and(|names| names.is_empty() || names.iter().any(|name| !FIELDS.contains(&&**name))) {
        return Err(InvalidSetting::new("fields", format!("expected some of {}", FIELDS.join(", "))));
    }
    let selected =
        FIELDS.into_iter().filter(|field| names.is_none_or(|names| names.iter().any(|n| n == field)));
    Ok(selected.map(|name| Field { name, placeholder: Placeholder::named(name) }).collect())
}

fn split_template(template: &Json, pieces: &mut Vec<Piece>) -> Result<(), InvalidSetting> {
    match template {
        Json::String(text) => pieces.push(Piece::Text(TextTemplate::parse("template", text)?)),
        Json::Array(items) if !items.is_empty() => {
            for (index, item) in items.iter().enumerate() {
                pieces.push(Piece::Literal(if index == 0 { "[" } else { "," }.to_owned()));
                split_template(item, pieces)?;
            }
            pieces.push(Piece::Literal("]".to_owned()));
        }
        Json::Object(fields) if !fields.is_empty() => {
            for (index, (name, item)) in fields.iter().enumerate() {
                if name.contains("${") {
                    return Err(InvalidSetting::new(
                        "template",
                        "the name of a field cannot have a placeholder",
                    ));
                }
                pieces.push(Piece::Literal(format!(
                    "{}{}:",
                    if index == 0 { '{' } else { ',' },
                    json!(name)
                )));
                split_template(item, pieces)?;
            }
            pieces.push(Piece::Literal("}".to_owned()));
        }
        constant => pieces.push(Piece::Literal(constant.to_string())),
    }
    Ok(())
}

/// Appends a string of a template. A single placeholder keeps the type of its value.
fn write_text(
    text: &TextTemplate,
    form: PayloadForm,
    values: &Values<'_>,
    out: &mut Vec<u8>,
) -> Result<(), Failure> {
    let Some(variable) = text.single() else {
        write_json(&text.render(values)?, out);
        return Ok(());
    };
    match (&variable.placeholder, form) {
        (Placeholder::Payload, PayloadForm::Json) => {
            form.of(values).ok_or_else(|| Failure::refused("the payload is not JSON"))?.write_json(out);
        }
        (Placeholder::Payload, PayloadForm::Base64) => {
            write_json(&values.text(&Placeholder::PayloadBase64), out)
        }
        _ => variable.value(values)?.write_json(out),
    }
    Ok(())
}

/// Appends `"name":value,`. The name needs no escapes.
fn write_field(name: &str, value: Option<Value<'_>>, out: &mut Vec<u8>) {
    out.push(b'"');
    out.extend_from_slice(name.as_bytes());
    out.extend_from_slice(b"\":");
    value.unwrap_or(Value::Json("null")).write_json(out);
    out.push(b',');
}

fn write_fields(fields: &[Field], form: PayloadForm, values: &Values<'_>, out: &mut Vec<u8>) {
    out.push(b'{');
    for Field { name, placeholder } in fields {
        match placeholder {
            Some(Placeholder::Payload) => match form.of(values) {
                None => write_field("payload_base64", values.get(&Placeholder::PayloadBase64), out),
                payload => write_field(name, payload, out),
            },
            Some(placeholder) => write_field(name, values.get(placeholder), out),
            None => {
                out.extend_from_slice(b"\"user_properties\":");
                write_json(&values.user_properties().collect::<Vec<_>>(), out);
                out.push(b',');
            }
        }
    }
    // There is at least one field, so this is a comma.
    out.pop();
    out.push(b'}');
}

/// Appends a message with the field names of TBMQ 2.4.
fn write_tbmq(form: PayloadForm, values: &Values<'_>, out: &mut Vec<u8>) {
    let text = |text: String| Some(Value::Text(text.into()));
    let event_type = match values.text(&Placeholder::Event).as_deref() {
        None => "PUBLISH_MSG".to_owned(),
        Some(event @ ("connected" | "disconnected" | "subscribed" | "unsubscribed")) => {
            format!("CLIENT_{}", event.to_uppercase())
        }
        Some(event) => event.to_uppercase(),
    };
    out.push(b'{');
    write_field("payload", form.of(values).or_else(|| values.get(&Placeholder::PayloadBase64)), out);
    write_field("eventType", text(event_type), out);
    for (name, placeholder) in [
        ("topicName", Placeholder::Topic),
        ("clientId", Placeholder::ClientId),
        ("username", Placeholder::User),
        ("clientCertCn", Placeholder::CommonName),
        ("qos", Placeholder::Qos),
        ("retain", Placeholder::Retain),
        ("ts", Placeholder::Timestamp),
    ] {
        write_field(name, values.get(&placeholder), out);
    }
    for name in ["tbmqIeNode", "tbmqNode"] {
        write_field(name, text(values.context.node.to_string()), out);
    }
    out.extend_from_slice(b"\"props\":");
    write_json(&values.user_properties().collect::<BTreeMap<_, _>>(), out);
    out.extend_from_slice(b",\"metadata\":");
    write_json(
        &json!({ "integrationName": values.context.integration, "id": values.text(&Placeholder::Id) }),
        out,
    );
    out.push(b'}');
}
