//! The texts of a request that can hold a key. Servers repeat parts of a request in their errors, which more people read than
//! its settings.

use std::cmp::Reverse;

use percent_encoding::percent_decode_str;
use serde_json::Value;

use crate::format::template::MASK;

/// A shorter text would match ordinary words.
const TEXT_BYTES_MIN: usize = 8;

/// Texts to mask in a response, the longest first.
#[derive(Debug, Default)]
pub struct PrivateTexts(Vec<String>);

impl PrivateTexts {
    /// Adds a path. Its first slash tells even a short one from a word.
    pub fn add_path(&mut self, path: &str) {
        if !path.trim_matches('/').is_empty() {
            self.0.push(path.to_owned());
        }
        self.add(path);
    }

    /// Adds a text of the settings. Its words count too, because a server may repeat it with other escapes.
    pub fn add(&mut self, text: &str) {
        let is_separator = |c: char| !c.is_alphanumeric() && !matches!(c, '-' | '_');
        for literal in literals(text) {
            let decoded = percent_decode_str(literal).decode_utf8_lossy();
            for form in [literal, &*decoded] {
                let texts =
                    form.split(is_separator).chain(form.split(['/', '?', '&', '=', ' '])).chain([form]);
                self.0.extend(texts.filter(|text| text.len() >= TEXT_BYTES_MIN).map(str::to_owned));
            }
        }
        self.0.sort_by_cached_key(|text| (Reverse(text.len()), text.clone()));
        self.0.dedup();
    }

    /// Adds the values of a template. Its names stay readable, so that an error can say which field is wrong.
    pub(super) fn add_template(&mut self, template: &Value) {
        let mut values = Vec::new();
        let parsed = template.as_str().and_then(|text| serde_json::from_str(text).ok());
        let mut open = vec![parsed.as_ref().unwrap_or(template)];
        while let Some(value) = open.pop() {
            match value {
                Value::Array(items) => open.extend(items),
                Value::Object(fields) => open.extend(fields.values()),
                Value::String(text) => values.push(text.clone()),
                other => values.push(other.to_string()),
            }
        }
        // A placeholder separates them, so the texts are sorted only once.
        self.add(&values.join("${}"));
    }

    /// The response with [`MASK`] in place of each text.
    pub fn masked(&self, response: &str) -> String {
        self.0.iter().fold(response.to_owned(), |response, text| response.replace(text, MASK))
    }
}

/// What stands between the placeholders of a text, and their default values.
fn literals(text: &str) -> Vec<&str> {
    let mut pieces = text.split("${");
    let mut found = Vec::from_iter(pieces.next());
    for piece in pieces {
        let (inside, rest) = piece.split_once('}').unwrap_or(("", piece));
        found.extend(inside.split_once(":-").or(inside.split_once(":=")).map(|(_, default)| default));
        found.push(rest);
    }
    found
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_key_is_masked_however_the_server_escapes_it() {
        let mut texts = PrivateTexts::default();
        texts.add_path("/T1/B2");
        texts.add("key=abc%2Bdef%2Bghi&at=${timestamp}");
        texts.add_template(&json!({ "routing_key": "${user:-kelp-0123}", "deep": [{ "pin": 12_345_678 }] }));
        assert_eq!(
            texts.masked(
                "no /T1/B2 for abc+def+ghi or abc%2Bdef%2Bghi; timestamp, routing_key: kelp-0123, 12345678"
            ),
            "no *** for *** or ***; timestamp, routing_key: ***, ***"
        );
    }
}
