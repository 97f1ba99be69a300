//! The places of a resource that may have a secret, and the references that stand for it in a file.
//!
//! Only the command resolves a reference. One that reaches a node stands for the stored value.

use std::ops::Range;

use serde_json::Value;

use super::{Document, ResourceKind};

/// Shown instead of a secret.
pub const MASK: &str = "***";

/// The field beside a URL which says that all of the URL is a secret.
const SECRET_URL: &str = "secret_url";

/// The field of a resource that lists the parts which hold no secret.
pub const PUBLIC: &str = "public";

/// The part of a field that is secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Extent {
    /// A password or token.
    Credential,
    Header,
    /// The path of a URL, without its first slash.
    Path,
    Query,
    WholeUrl,
    /// Any JSON value. Its secret is its JSON text.
    Template,
}

/// A field that may be a secret, or have one in it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SecretPlace {
    /// The names that lead to it.
    pub path: Vec<String>,
    extent: Extent,
}

/// Where a secret comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reference<'a> {
    /// `${env:NAME}`
    Variable(&'a str),
    /// `${file:PATH}`
    File(&'a str),
}

impl<'a> Reference<'a> {
    /// `None`: the text is not one whole reference.
    pub fn parse(text: &'a str) -> Option<Self> {
        match text.strip_prefix("${")?.strip_suffix('}')?.split_once(':')? {
            (_, name) if name.is_empty() || name.contains('}') => None,
            ("env", name) => Some(Self::Variable(name)),
            ("file", path) => Some(Self::File(path)),
            _ => None,
        }
    }
}

impl SecretPlace {
    /// The secret at this place, if there is one.
    pub fn get(&self, document: &Document) -> Option<String> {
        match field(document, &self.path)? {
            Value::String(text) => Some(text[self.range_in(text)?].to_owned()),
            Value::Null => None,
            template => (self.extent == Extent::Template).then(|| template.to_string()),
        }
    }

    /// Words that tell it from the other places of its resource.
    pub fn name(&self) -> String {
        let suffix = if self.extent == Extent::Path { "_path" } else { "" };
        format!("{}{suffix}", self.path.join("_"))
    }

    /// Whether the secret is a whole URL.
    pub fn is_whole_url(&self) -> bool {
        self.extent == Extent::WholeUrl
    }

    /// Whether it is a password or token, which has no placeholders.
    pub fn is_credential(&self) -> bool {
        self.extent == Extent::Credential
    }

    /// Replaces the secret, if there is one. A whole URL gets the field `secret_url`, so that it stays a secret once it is stored.
    pub fn set(&self, document: &mut Document, secret: &str) {
        self.replace(document, secret);
        if self.is_whole_url()
            && let Some((table, _)) = self.table_in(document)
        {
            table.insert(SECRET_URL.to_owned(), true.into());
        }
    }

    /// Replaces a reference by the value of its variable or file.
    ///
    /// # Errors
    /// [`serde_json::Error`] if the value of a template begins like JSON, and is not.
    pub fn resolve(&self, document: &mut Document, value: &str) -> Result<(), serde_json::Error> {
        match self.extent {
            Extent::Template if value.trim_start().starts_with(['{', '[']) => {
                self.set_field(document, serde_json::from_str(value)?);
            }
            // The URL has the first slash already, and people copy a path with it.
            Extent::Path => self.set(document, value.strip_prefix('/').unwrap_or(value)),
            _ => self.set(document, value),
        }
        Ok(())
    }

    /// Gives the place the secret that it has in `source`.
    pub fn copy(&self, source: &Document, document: &mut Document) {
        match (self.extent, field(source, &self.path), self.get(source)) {
            (Extent::Template, Some(template), _) => self.set_field(document, template.clone()),
            (_, _, Some(secret)) => self.set(document, &secret),
            _ => {}
        }
    }

    /// Replaces the secret by [`MASK`], and changes nothing else.
    pub fn mask(&self, document: &mut Document) {
        self.replace(document, MASK);
    }

    fn replace(&self, document: &mut Document, secret: &str) {
        let new = match field(document, &self.path) {
            Some(Value::String(text)) => {
                self.range_in(text).map(|range| [&text[..range.start], secret, &text[range.end..]].concat())
            }
            _ => self.get(document).map(|_| secret.to_owned()),
        };
        if let Some(new) = new {
            self.set_field(document, new.into());
        }
    }

    fn set_field(&self, document: &mut Document, value: Value) {
        if let Some((table, name)) = self.table_in(document) {
            table.insert(name.to_owned(), value);
        }
    }

    /// The table that has the field, and the name of the field.
    fn table_in<'a>(&self, document: &'a mut Document) -> Option<(&'a mut Document, &str)> {
        let (name, tables) = self.path.split_last()?;
        let table = tables.iter().try_fold(document, |table, name| table.get_mut(name)?.as_object_mut())?;
        Some((table, name))
    }

    /// The bytes of the secret in the text of the field. `None`: the URL has no such part.
    fn range_in(&self, text: &str) -> Option<Range<usize>> {
        let range = match self.extent {
            Extent::Query => text.find('?')? + 1..text.len(),
            Extent::Path => {
                let end = text.find('?').unwrap_or(text.len());
                let host = text[..end].find("://")? + "://".len();
                host + text[host..end].find('/')? + 1..end
            }
            _ => return Some(0..text.len()),
        };
        (!range.is_empty()).then_some(range)
    }

    /// Whether an export has to leave out what the document has at this place.
    fn is_secret_in(&self, document: &Document) -> bool {
        let Some(text) = self.get(document) else { return false };
        if stands_for_secret(&text) {
            return true;
        }
        let is_public = |part: &str| {
            document.get(PUBLIC).and_then(Value::as_array).is_some_and(|parts| parts.contains(&part.into()))
        };
        // The URL of a database can have only its name and `sslmode`.
        let is_database = document.get("kind").is_some_and(|kind| kind == "postgres");
        let has_only_placeholders = || {
            text.split('&').all(|pair| pair.split_once('=').is_some_and(|(_, value)| is_placeholder(value)))
        };
        match self.extent {
            Extent::Credential => true,
            Extent::Template => !is_public("template"),
            Extent::Path => !is_database && !is_public("path") && !text.split('/').all(is_placeholder),
            Extent::Query => !is_database && !is_public("query") && !has_only_placeholders(),
            Extent::Header | Extent::WholeUrl => {
                let value =
                    ["Bearer ", "Basic ", "Token "].iter().find_map(|scheme| text.strip_prefix(scheme));
                !text.is_empty() && !is_placeholder(value.unwrap_or(&text))
            }
        }
    }
}

/// Whether a text is a reference or [`MASK`].
pub fn stands_for_secret(text: &str) -> bool {
    text == MASK || Reference::parse(text).is_some()
}

/// The parts of the URL at this dotted path that can be secret.
fn extents_of_url(document: &Document, path: &str) -> &'static [Extent] {
    let mut names: Vec<&str> = path.split('.').collect();
    let url = field(document, &names).and_then(Value::as_str).unwrap_or_default();
    names.pop();
    names.push(SECRET_URL);
    let is_marked = field(document, &names) == Some(&Value::Bool(true));
    // The query comes first, because the value for a path may have a `?`.
    if is_marked || stands_for_secret(url) { &[Extent::WholeUrl] } else { &[Extent::Query, Extent::Path] }
}

fn field<'a>(document: &'a Document, path: &[impl AsRef<str>]) -> Option<&'a Value> {
    let (first, rest) = path.split_first()?;
    rest.iter().try_fold(document.get(first.as_ref())?, |value, name| value.get(name.as_ref()))
}

/// The fields of one kind of resource that can have a secret, as dotted paths.
struct SecretFields {
    credentials: &'static [&'static str],
    urls: &'static [&'static str],
    templates: &'static [&'static str],
    headers: &'static str,
}

const OF_INTEGRATIONS: SecretFields = SecretFields {
    credentials: &["password", "auth.password", "auth.token", "auth.client_secret", "sasl.password"],
    urls: &["url", "auth.token_url"],
    templates: &["template", "action"],
    headers: "headers",
};

const OF_PROVIDERS: SecretFields = SecretFields {
    credentials: &[],
    urls: &["http.url", "jwt.jwks_url"],
    templates: &["http.body"],
    headers: "http.headers",
};

/// The places in a document that have a secret. A part that is [`PUBLIC`] has none, and neither has a header, path or query
/// that consists of placeholders.
pub fn secret_places(kind: ResourceKind, document: &Document) -> Vec<SecretPlace> {
    let fields = match kind {
        ResourceKind::Integrations => OF_INTEGRATIONS,
        ResourceKind::Providers => OF_PROVIDERS,
        _ => return Vec::new(),
    };
    let place =
        |path: &str, extent| SecretPlace { path: path.split('.').map(str::to_owned).collect(), extent };
    let mut places = Vec::new();
    for url in fields.urls {
        places.extend(extents_of_url(document, url).iter().map(|extent| place(url, *extent)));
    }
    let table = place(fields.headers, Extent::Header).path;
    for name in field(document, &table).and_then(Value::as_object).into_iter().flat_map(|table| table.keys())
    {
        places.push(SecretPlace {
            path: [&table[..], std::slice::from_ref(name)].concat(),
            extent: Extent::Header,
        });
    }
    places.extend(fields.templates.iter().map(|path| place(path, Extent::Template)));
    places.extend(fields.credentials.iter().map(|path| place(path, Extent::Credential)));
    places.retain(|place| place.is_secret_in(document));
    places
}

/// Whether a text is one placeholder without a value of its own, like `${secret:token}`.
fn is_placeholder(text: &str) -> bool {
    let inside = text.strip_prefix("${").and_then(|rest| rest.strip_suffix('}'));
    // A default value follows `:-` or `:=`.
    let is_name = |inside: &str| !inside.contains('}') && !inside.contains(":-") && !inside.contains(":=");
    inside.is_some_and(is_name) && Reference::parse(text).is_none()
}

/// The document with [`MASK`] in place of each secret.
pub fn masked(kind: ResourceKind, mut document: Document) -> Document {
    for place in secret_places(kind, &document) {
        place.mask(&mut document);
    }
    document
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn mask(kind: ResourceKind, document: Value) -> Value {
        masked(kind, serde_json::from_value(document).unwrap()).into()
    }

    #[test]
    fn secrets_headers_and_queries_are_masked_unless_they_only_name_a_file() {
        let headers =
            |key: &str| json!({ "a.b": key, "auth": "Bearer ${secret:t}", "both": key, "topic": "${topic}" });
        let mut stored = json!({ "url": "https://h/p?k=1?", "auth": { "token": "${topic}", "token_url": "https://t/?k=${secret:k}" }, "headers": headers("k") });
        stored["headers"]["both"] = "${secret:a}k${secret:b}".into();
        assert_eq!(
            mask(ResourceKind::Integrations, stored),
            json!({ "url": "https://h/***?***", "auth": { "token": "***", "token_url": "https://t/?k=${secret:k}" }, "headers": headers("***") })
        );
        assert_eq!(
            mask(
                ResourceKind::Providers,
                json!({ "http": { "url": "http://h/?key", "headers": { "k": "${user:-k}" } } })
            ),
            json!({ "http": { "url": "http://h/?***", "headers": { "k": "***" } } })
        );
    }

    #[test]
    fn paths_queries_and_templates_are_masked_unless_they_are_public() {
        let mut stored = json!({ "url": "https://h:1/a/k?k=1", "template": { "pin": 7 }, "action": "${id}" });
        let hidden = json!({ "url": "https://h:1/***?***", "template": "***", "action": "***" });
        assert_eq!(mask(ResourceKind::Integrations, stored.clone()), hidden);
        stored["public"] = json!(["path"]);
        assert_eq!(mask(ResourceKind::Integrations, stored.clone())["url"], "https://h:1/a/k?***");
        stored["public"] = json!(["path", "query", "template"]);
        assert_eq!(mask(ResourceKind::Integrations, stored.clone()), stored);
        stored["secret_url"] = true.into();
        assert_eq!(mask(ResourceKind::Integrations, stored)["url"], "***");

        let provider = |path: &str, body: Value| {
            let url = format!("https://h/{path}");
            json!({ "http": { "url": url, "body": body }, "jwt": { "jwks_url": url } })
        };
        assert_eq!(mask(ResourceKind::Providers, provider("k", json!(["k"]))), provider("***", "***".into()));
    }

    #[test]
    fn a_url_without_room_for_a_secret_stays() {
        for (kind, url) in [
            ("http", "https://h"),
            ("http", "https://h/?"),
            ("http", "https://h/${raw_secret:hook}/${topic.1}?k=${secret:k}"),
            ("postgres", "postgres://ann@h/plant?sslmode=disable"),
        ] {
            let stored = json!({ "kind": kind, "url": url });
            assert_eq!(mask(ResourceKind::Integrations, stored.clone()), stored);
        }
        for (url, shown) in [("https://h/${topic:-k}", "https://h/***"), ("https://h?k=/a", "https://h?***")]
        {
            assert_eq!(mask(ResourceKind::Integrations, json!({ "url": url }))["url"], shown);
        }
    }

    #[test]
    fn references_get_their_values_also_in_public_parts() {
        let written =
            json!({ "url": "https://h/${file:a/b}?${env:Q}", "template": "${env:T}", "public": ["path"] });
        let mut document: Document = serde_json::from_value(written).unwrap();
        let places = secret_places(ResourceKind::Integrations, &document);
        assert_eq!(places.iter().map(SecretPlace::name).collect::<Vec<_>>(), ["url", "url_path", "template"]);
        assert!(places[2].resolve(&mut document, "{k").is_err());
        for (place, value) in places.iter().zip(["k=1", "/a/k", r#"{"k": null}"#]) {
            place.resolve(&mut document, value).unwrap();
        }
        assert_eq!(document["url"], "https://h/a/k?k=1");
        assert_eq!(document["template"], json!({ "k": null }));
    }

    #[test]
    fn a_url_that_was_a_reference_stays_a_secret() {
        let kind = ResourceKind::Integrations;
        let written = json!({ "url": "${env:HOOK}", "auth": { "token_url": "https://t/p" } });
        let mut document: Document = serde_json::from_value(written).unwrap();
        secret_places(kind, &document)[0].set(&mut document, "https://h/key?k=${topic}");
        assert_eq!(document["url"], "https://h/key?k=${topic}");
        assert_eq!(
            mask(kind, document.into()),
            json!({ "url": "***", "secret_url": true, "auth": { "token_url": "https://t/***" } })
        );
    }

    #[test]
    fn only_a_whole_text_is_a_reference() {
        assert_eq!(Reference::parse("${env:A}"), Some(Reference::Variable("A")));
        assert_eq!(Reference::parse("${file:c:/a b}"), Some(Reference::File("c:/a b")));
        for other in ["${env:}", "x${env:A}", "${env:A}${env:B}", "${secret:a}", "${topic}"] {
            assert_eq!(Reference::parse(other), None, "{other}");
        }
    }
}
