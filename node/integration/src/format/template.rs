//! Texts with placeholders: `${name}`, `${name:-default}` and `${secret:FILE}`. A value is never read as a template.

use super::values::{Placeholder, Value, Values};
use crate::connection::secret::{SecretName, SecretSource};
use crate::failure::{Failure, InvalidSetting};

/// Stands for a secret in previews and errors.
pub const MASK: &str = "***";

/// A placeholder in a template.
#[derive(Debug)]
pub(crate) struct Variable {
    name: String,
    pub(crate) placeholder: Placeholder,
    default: Option<String>,
}

impl Variable {
    /// Its value, or else its default.
    pub(crate) fn value<'a>(&'a self, values: &'a Values<'_>) -> Result<Value<'a>, Failure> {
        let value =
            values.get(&self.placeholder).or_else(|| Some(Value::Text(self.default.as_deref()?.into())));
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
        let template = Self::parse_with_secrets(field, text)?;
        if template.secrets().next().is_some() {
            return Err(InvalidSetting::new(field, "only `url` and `headers` of HTTP may contain a secret"));
        }
        Ok(template)
    }

    /// Parses the setting `field`.
    pub(crate) fn parse_with_secrets(field: &str, text: &str) -> Result<Self, InvalidSetting> {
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
                let (name, default) = inside
                    .split_once(":-")
                    .map_or((inside, None), |(name, text)| (name, Some(text.to_owned())));
                let hint = if name == "topic.0" { ": the first level is ${topic.1}" } else { "" };
                let placeholder = Placeholder::named(name)
                    .ok_or_else(|| invalid(&format!("there is no placeholder ${{{name}}}{hint}")))?;
                parts.push(Part::Variable(Variable { name: name.to_owned(), placeholder, default }));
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

    /// The text with `x` for each placeholder, to check the rest.
    pub fn sample(&self) -> String {
        self.0.iter().map(|part| if let Part::Literal(text) = part { text.as_str() } else { "x" }).collect()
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
    Err(Failure::misconfigured(format!("the secret \"{}\" is no valid part of a URL", name.as_str())))
}
