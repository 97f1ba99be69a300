//! Secrets that stand in the settings of an integration. They are encrypted with `access.key_file` before they are stored.
//!
//! The field `password` becomes `password_file`, whose value is no file name but the sealed secret. So the kinds of
//! integrations know only one form of secrets.

use aws_lc_rs::aead::{AES_256_GCM_SIV, Aad, LessSafeKey, Nonce, UnboundKey};
use aws_lc_rs::hmac;
use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use serde_json::{Map, Value};

use crate::failure::InvalidSetting;

/// Start of a sealed secret. No file name has a slash.
pub const SEALED_PREFIX: &str = "sealed/";
/// Shown instead of a secret. In a change it stands for the stored one.
pub const MASK: &str = "***";
/// Bytes of the key file, at least.
pub const KEY_BYTES_MIN: usize = 32;
/// Table and field of each secret. The table without a name is the settings themselves.
const SECRETS: [(&str, &str); 5] = [
    ("", "password"),
    ("auth", "password"),
    ("auth", "token"),
    ("auth", "client_secret"),
    ("sasl", "password"),
];

/// The key of `access.key_file`. Its `Debug` output names only the algorithm.
#[derive(Debug)]
pub struct SealingKey(LessSafeKey);

impl SealingKey {
    /// Derives the key from the content of the file. `None`: it has fewer than [`KEY_BYTES_MIN`] bytes.
    pub fn new(content: &[u8]) -> Option<Self> {
        let derived =
            hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, content), b"holdfast integration secrets");
        let key = UnboundKey::new(&AES_256_GCM_SIV, derived.as_ref()).ok()?;
        (content.len() >= KEY_BYTES_MIN).then(|| Self(LessSafeKey::new(key)))
    }

    fn seal(&self, secret: &str) -> String {
        let mut bytes = secret.as_bytes().to_vec();
        self.0.seal_in_place_append_tag(nonce(), Aad::empty(), &mut bytes).expect("a secret is short");
        format!("{SEALED_PREFIX}{}", BASE64_URL_SAFE_NO_PAD.encode(bytes))
    }

    /// The secret. `None`: it was sealed with another key, or is damaged.
    pub fn open(&self, sealed: &str) -> Option<Box<[u8]>> {
        let mut bytes = BASE64_URL_SAFE_NO_PAD.decode(sealed.strip_prefix(SEALED_PREFIX)?).ok()?;
        Some((&*self.0.open_in_place(nonce(), Aad::empty(), &mut bytes).ok()?).into())
    }
}

/// The nonce is fixed, so that all nodes make the same row of the same file. With AES-GCM-SIV that discloses only whether
/// two secrets are equal (RFC 8452, 1).
fn nonce() -> Nonce {
    Nonce::assume_unique_for_key([0; 12])
}

/// Seals the secrets in new settings. [`MASK`] takes the secret of the `stored` settings.
///
/// # Errors
/// [`InvalidSetting`] if there is a secret and no key. The settings must not be saved.
pub fn seal(
    settings: &mut Map<String, Value>,
    stored: &Map<String, Value>,
    key: Option<&SealingKey>,
) -> Result<(), InvalidSetting> {
    let whole = Value::from(settings.clone());
    let text = whole.to_string();
    if ["_file\":\"", "secret:"].iter().any(|before| text.contains(&format!("{before}{SEALED_PREFIX}"))) {
        return Err(InvalidSetting::new(
            "settings",
            "expected the plain name of a file in `access.secrets_dir`",
        ));
    }
    let has_same_servers = servers(&whole) == servers(&stored.clone().into());
    for (table, field) in SECRETS {
        let fields = if table.is_empty() {
            &mut *settings
        } else {
            match settings.get_mut(table) {
                None | Some(Value::Null) => continue,
                Some(Value::Object(fields)) => fields,
                // A list would be read as the fields in their order, and stored with its secret.
                Some(_) => return Err(InvalidSetting::new(table, "expected a table")),
            }
        };
        let Some(secret) = fields.remove(field) else { continue };
        let file = format!("{field}_file");
        let sealed = match (secret.as_str(), key) {
            _ if fields.contains_key(&file) => Err(format!("`{file}` is set as well")),
            (Some(MASK), _) if !has_same_servers => {
                Err("the server has changed, so enter the secret again".to_owned())
            }
            (Some(MASK), _) => {
                let old = if table.is_empty() {
                    stored.get(&file)
                } else {
                    stored.get(table).and_then(|fields| fields.get(&file))
                };
                old.cloned().ok_or_else(|| "no secret is stored".to_owned())
            }
            (None | Some(""), _) => Err("expected a string".to_owned()),
            (Some(_), None) => Err(format!("set `access.key_file` on all nodes, or use `{file}`")),
            (Some(secret), Some(key)) => Ok(key.seal(secret).into()),
        };
        fields.insert(
            file,
            sealed.map_err(|reason| {
                InvalidSetting::new(format!("{table}.{field}").trim_start_matches('.'), reason)
            })?,
        );
    }
    Ok(())
}

/// The servers that get the secrets of these settings.
fn servers(settings: &Value) -> [Value; 6] {
    let fields = [
        &settings["url"],
        &settings["auth"]["token_url"],
        &settings["server"],
        &settings["fallback_servers"],
        &settings["servers"],
        &settings["proxy"],
    ];
    fields.map(|field| field.as_str().map_or_else(|| field.clone(), |url| origin(url).into()))
}

/// Scheme, host and port of a URL.
pub fn origin(url: &str) -> &str {
    let host = url.find("://").map_or(0, |at| at + 3);
    url[host..].find(['/', '?', '#']).map_or(url, |end| &url[..host + end])
}

/// Replaces the sealed secrets of stored settings by [`MASK`].
pub fn mask(settings: &mut Map<String, Value>) {
    for (table, field) in SECRETS {
        let fields = if table.is_empty() {
            Some(&mut *settings)
        } else {
            settings.get_mut(table).and_then(Value::as_object_mut)
        };
        let Some(fields) = fields else { continue };
        let file = format!("{field}_file");
        if fields.get(&file).and_then(Value::as_str).is_some_and(|name| name.starts_with(SEALED_PREFIX)) {
            fields.remove(&file);
            fields.insert(field.to_owned(), MASK.into());
        }
    }
}

/// The first of the sealed settings that names a file in `access.secrets_dir`.
pub fn setting_with_file(settings: &Map<String, Value>) -> Option<String> {
    settings.iter().find_map(|(name, value)| {
        let has_file = match (name.as_str(), value) {
            ("auth" | "sasl" | "tls", Value::Object(table)) => {
                return Some(format!("{name}.{}", setting_with_file(table)?));
            }
            ("url" | "headers", _) => {
                ["${secret:", "${raw_secret:"].iter().any(|start| value.to_string().contains(start))
            }
            (_, Value::String(text)) => name.ends_with("_file") && !text.starts_with(SEALED_PREFIX),
            _ => false,
        };
        has_file.then(|| name.clone())
    })
}
