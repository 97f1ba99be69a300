//! The places of a resource that may have a secret, and the references that stand for it in a file.
//!
//! Only the command resolves a reference. One that reaches a node stands for the stored value.

use serde_json::Value;

use super::{Document, ResourceKind};

/// Shown instead of a secret.
pub const MASK: &str = "***";

/// A text that may be a secret, or end with one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SecretPlace {
    /// The names that lead to it.
    pub path: Vec<String>,
    /// Whether it is a URL, of which only the query counts.
    is_url: bool,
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
    pub fn get<'a>(&self, document: &'a Document) -> Option<&'a str> {
        let text = field(document, &self.path)?.as_str()?;
        if self.is_url { Some(text.split_once('?')?.1) } else { Some(text) }
    }

    /// Replaces the secret, if there is one.
    pub fn set(&self, document: &mut Document, secret: &str) {
        let Some(old) = self.get(document).map(str::len) else { return };
        let first = document.get_mut(&self.path[0]);
        if let Some(Value::String(text)) =
            self.path[1..].iter().fold(first, |value, name| value?.get_mut(name))
        {
            text.replace_range(text.len() - old.., secret);
        }
    }
}

fn field<'a>(document: &'a Document, path: &[impl AsRef<str>]) -> Option<&'a Value> {
    let (first, rest) = path.split_first()?;
    rest.iter().try_fold(document.get(first.as_ref())?, |value, name| value.get(name.as_ref()))
}

/// The places in a document that have a secret. A header or query that only names files of the nodes has none.
pub fn secret_places(kind: ResourceKind, document: &Document) -> Vec<SecretPlace> {
    let (secrets, urls, headers): (&[&str], &[&str], &str) = match kind {
        ResourceKind::Integrations => (
            &["password", "auth.password", "auth.token", "auth.client_secret", "sasl.password"],
            &["url", "auth.token_url"],
            "headers",
        ),
        ResourceKind::Providers => (&[], &["http.url", "jwt.jwks_url"], "http.headers"),
        _ => return Vec::new(),
    };
    let place =
        |path: &str, is_url| SecretPlace { path: path.split('.').map(str::to_owned).collect(), is_url };
    let mut places: Vec<_> = urls.iter().map(|path| place(path, true)).collect();
    let table = place(headers, false).path;
    for name in field(document, &table).and_then(Value::as_object).into_iter().flat_map(|table| table.keys())
    {
        places.push(SecretPlace { path: [&table[..], std::slice::from_ref(name)].concat(), is_url: false });
    }
    places.retain(|place| place.get(document).is_some_and(|text| !has_only_placeholders(text, place.is_url)));
    places
        .extend(secrets.iter().map(|path| place(path, false)).filter(|place| place.get(document).is_some()));
    places
}

/// Whether a header or a query has no value of its own, like `Bearer ${secret:token}` or `key=${secret:key}`.
fn has_only_placeholders(text: &str, is_query: bool) -> bool {
    let is_placeholder = |value: &str| {
        let inside = value.strip_prefix("${").and_then(|rest| rest.strip_suffix('}'));
        // A default value follows `:-` or `:=`.
        let is_name =
            |inside: &str| !inside.contains('}') && !inside.contains(":-") && !inside.contains(":=");
        inside.is_some_and(is_name) && Reference::parse(value).is_none()
    };
    if is_query {
        return text.is_empty()
            || text
                .split('&')
                .all(|pair| pair.split_once('=').is_some_and(|(_, value)| is_placeholder(value)));
    }
    let value = ["Bearer ", "Basic ", "Token "].iter().find_map(|scheme| text.strip_prefix(scheme));
    text.is_empty() || is_placeholder(value.unwrap_or(text))
}

/// The document with [`MASK`] in place of each secret.
pub fn masked(kind: ResourceKind, mut document: Document) -> Document {
    for place in secret_places(kind, &document) {
        place.set(&mut document, MASK);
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
            json!({ "url": "https://h/p?***", "auth": { "token": "***", "token_url": "https://t/?k=${secret:k}" }, "headers": headers("***") })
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
    fn only_a_whole_text_is_a_reference() {
        assert_eq!(Reference::parse("${env:A}"), Some(Reference::Variable("A")));
        assert_eq!(Reference::parse("${file:c:/a b}"), Some(Reference::File("c:/a b")));
        for other in ["${env:}", "x${env:A}", "${env:A}${env:B}", "${secret:a}", "${topic}"] {
            assert_eq!(Reference::parse(other), None, "{other}");
        }
    }
}
