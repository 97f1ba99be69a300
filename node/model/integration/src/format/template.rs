//! Texts with placeholders: `${name}`, `${name:-text}`, `${name:=json}` and `${secret:FILE}`. A value is never read as a template.

use super::values::{Placeholder, Value, Values};
use crate::connection::secret::{SecretName, SecretSource};
use crate::failure::{Failure, InvalidSetting};

/// Stands for a secret in previews and errors.
pub const MASK: &str = "***";

/// A placeholder in a template.
#[derive(Debug)]
pub(crate) struct Variable {
    pub(crate) name: String,
    pub(crate) placeholder: Placeholder,
    default: Option<DefaultValue>,
}

/// The value for a message that has none.
#[derive(Debug)]
enum DefaultValue {
    Text(String),
    /// Valid JSON that is no string.
    Json(String),
}

impl Variable {
    fn parse(inside: &str) -> Result<Self, String> {
        let (name, rest) = inside
            .split_at([":-", ":="].iter().filter_map(|sign| inside.find(sign)).min().unwrap_or(inside.len()));
        let default = match rest.split_at_checked(2) {
            None => None,
            Some((":-", text)) => Some(DefaultValue::Text(text.to_owned())),
            Some((_, json)) => Some(match serde_json::from_str(json) {
                Ok(serde_json::Value::String(text)) => DefaultValue::Text(text),
                Ok(_) => DefaultValue::Json(json.trim().to_owned()),
                Err(_) => {
                    return Err(format!(
                        "the default of ${{{name}}} is not a number, `true`, `false` or `null`: write a string after `:-`"
                    ));
                }
            }),
        };
        let hint = if name == "topic.0" { ": the first level is ${topic.1}" } else { "" };
        let placeholder = Placeholder::named(name)
            .or_else(|| Placeholder::of_element(name))
            .ok_or_else(|| format!("there is no placeholder ${{{name}}}{hint}"))?;
        Ok(Self { name: name.to_owned(), placeholder, default })
    }

    pub(super) fn has_default(&self) -> bool {
        self.default.is_some()
    }

    /// Its value, or else its default.
    pub(crate) fn value<'a>(&'a self, values: &'a Values<'_>) -> Result<Value<'a>, Failure> {
        let value = values.get(&self.placeholder).or_else(|| {
            Some(match self.default.as_ref()? {
                DefaultValue::Text(text) => Value::Text(text.into()),
                DefaultValue::Json(json) => Value::Json(json),
            })
        });
        value.ok_or_else(|| Failure::refused(format!("the message has no value for ${{{}}}", self.name)))
    }
}

#[derive(Debug)]
enum Part {
    Literal(String),
    Variable(Variable),
    Secret(SecretName),
    /// A secret that is a part of a URL as it is.
    RawSecret(SecretName),
}

/// A text with placeholders.
#[derive(Debug)]
pub struct TextTemplate(Vec<Part>);

impl TextTemplate {
    /// Parses the setting `field`, which must not contain secrets.
    pub(crate) fn parse(field: &str, text: &str) -> Result<Self, InvalidSetting> {
        Self::parse_with_elements(field, text)?.without_elements(field)
    }

    /// The same for an integration with `each`.
    pub(super) fn parse_with_elements(field: &str, text: &str) -> Result<Self, InvalidSetting> {
        let template = Self::parse_parts(field, text)?;
        if template.secrets().next().is_some() {
            return Err(InvalidSetting::new(field, "only `url` and `headers` of HTTP may contain a secret"));
        }
        Ok(template)
    }

    /// Parses the setting `field`.
    pub(crate) fn parse_with_secrets(field: &str, text: &str) -> Result<Self, InvalidSetting> {
        Self::parse_parts(field, text)?.without_elements(field)
    }

    fn without_elements(self, field: &str) -> Result<Self, InvalidSetting> {
        for part in &self.0 {
            if let Part::Variable(Variable { name, .. }) = part
                && Placeholder::of_element(name).is_some()
            {
                let reason = format!("there is no placeholder ${{{name}}} without `each`");
                return Err(InvalidSetting::new(field, reason));
            }
        }
        Ok(self)
    }

    fn parse_parts(field: &str, text: &str) -> Result<Self, InvalidSetting> {
        let invalid = |reason: &str| InvalidSetting::new(field, reason);
        let literal = |text: &str| (!text.is_empty()).then(|| Part::Literal(text.to_owned()));
        let mut pieces = text.split("${");
        let mut parts = Vec::from_iter(pieces.next().and_then(literal));
        for piece in pieces {
            let (inside, rest) = piece.split_once('}').ok_or_else(|| invalid("a `${` lacks its `}`"))?;
            if let Some(name) = inside.strip_prefix("secret:") {
                parts.push(Part::Secret(name.to_owned().try_into().map_err(invalid)?));
            } else if let Some(name) = inside.strip_prefix("raw_secret:") {
                parts.push(Part::RawSecret(name.to_owned().try_into().map_err(invalid)?));
            } else {
                parts.push(Part::Variable(Variable::parse(inside).map_err(|reason| invalid(&reason))?));
            }
            parts.extend(literal(rest));
        }
        Ok(Self(parts))
    }

    /// Whether the text differs between messages.
    pub fn varies(&self) -> bool {
        self.0.iter().any(|part| matches!(part, Part::Variable(_)))
    }

    /// Whether it contains a name of the publisher.
    pub(crate) fn needs_names(&self) -> bool {
        self.0.iter().any(|part| matches!(part, Part::Variable(variable) if variable.placeholder.is_name()))
    }

    /// The secrets that it names.
    pub fn secrets(&self) -> impl Iterator<Item = &SecretName> {
        self.0.iter().filter_map(|part| {
            if let Part::Secret(name) | Part::RawSecret(name) = part { Some(name) } else { None }
        })
    }

    /// The placeholder, if the template is nothing else.
    pub(crate) fn single(&self) -> Option<&Variable> {
        if let [Part::Variable(variable)] = &*self.0 { Some(variable) } else { None }
    }

    /// Whether the template is nothing but the time at which the log took the message.
    pub(crate) fn is_time(&self) -> bool {
        self.single().is_some_and(|variable| variable.placeholder.is_time())
    }

    /// Whether the template is nothing but the payload.
    pub(crate) fn is_payload(&self) -> bool {
        self.single().is_some_and(|variable| variable.placeholder == Placeholder::Payload)
    }

    /// The value for a message. A single placeholder keeps its type.
    pub(crate) fn value<'a>(&'a self, values: &'a Values<'_>) -> Result<Value<'a>, Failure> {
        match self.single() {
            Some(variable) => variable.value(values),
            None => Ok(Value::Text(self.render(values)?.into())),
        }
    }

    /// The text with `x` for each placeholder, to check the rest.
    pub fn sample(&self) -> String {
        self.0.iter().map(|part| if let Part::Literal(text) = part { text.as_str() } else { "x" }).collect()
    }

    /// The text with whatever `append` writes for each placeholder, and with masked secrets.
    pub(crate) fn expand<E>(
        &self,
        append: impl Fn(&Variable, &mut String) -> Result<(), E>,
    ) -> Result<String, E> {
        let mut out = String::new();
        for part in &self.0 {
            match part {
                Part::Literal(text) => out.push_str(text),
                Part::Variable(variable) => append(variable, &mut out)?,
                Part::Secret(_) | Part::RawSecret(_) => out.push_str(MASK),
            }
        }
        Ok(out)
    }

    /// The text for a message, with masked secrets.
    pub(crate) fn render(&self, values: &Values<'_>) -> Result<String, Failure> {
        self.render_with(values, None, |value, out| {
            out.push_str(value);
            Ok(())
        })
    }

    /// The text for a message. `append` encodes each value. Secrets come from `secrets`, or else are masked.
    pub(crate) fn render_with(
        &self,
        values: &Values<'_>,
        secrets: Option<&dyn SecretSource>,
        append: impl Fn(&str, &mut String) -> Result<(), Failure>,
    ) -> Result<String, Failure> {
        let mut out = String::new();
        for part in &self.0 {
            match (part, secrets) {
                (Part::Literal(text), _) => out.push_str(text),
                (Part::Variable(variable), _) => append(&variable.value(values)?.into_text(), &mut out)?,
                (Part::Secret(_) | Part::RawSecret(_), None) => out.push_str(MASK),
                (Part::RawSecret(name), Some(secrets)) => out.push_str(&part_of_url(name, secrets)?),
                (Part::Secret(name), Some(secrets)) => {
                    // A bad secret is not the fault of the message, so it must not make a dead letter.
                    let secret = secrets.secret(name)?;
                    let text = std::str::from_utf8(secret.expose()).ok();
                    text.and_then(|text| append(text, &mut out).ok()).ok_or_else(|| {
                        Failure::misconfigured(format!(
                            "the secret \"{}\" is not one line of text",
                            name.as_str()
                        ))
                    })?;
                }
            }
        }
        Ok(out)
    }
}

fn part_of_url(name: &SecretName, secrets: &dyn SecretSource) -> Result<String, Failure> {
    let text = String::from_utf8_lossy(secrets.secret(name)?.expose()).into_owned();
    // RFC 3986, 3.3 and 3.4.
    let is_legal =
        text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._~%!$&'()*+,;=:@/?".contains(&byte));
    if is_legal && !text.split(['/', '?']).any(|segment| matches!(segment, "." | "..")) {
        return Ok(text);
    }
    Err(Failure::misconfigured(format!("the secret \"{}\" is not valid in a URL", name.as_str())))
}
