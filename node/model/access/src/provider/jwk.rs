//! Public keys as issuers write them. Many depart from RFC 7518, 6, in ways that leave the numbers the same.

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use jsonwebtoken::jwk::Jwk;
use serde_json::Value;

/// Reads a JSON Web Key. Its numbers may have either alphabet of Base64, padding, and too many or too few leading zeros.
pub fn parse_jwk(mut key: Value) -> Option<Jwk> {
    let length_min = match key["crv"].as_str() {
        Some("P-256" | "Ed25519") => 32,
        Some("P-384") => 48,
        _ => 0,
    };
    for name in ["n", "e", "x", "y"] {
        if let Some(Value::String(number)) = key.get_mut(name) {
            *number = canonical(number, length_min)?;
        }
    }
    serde_json::from_value(key).ok()
}

fn canonical(number: &str, length_min: usize) -> Option<String> {
    let text = number.trim_end_matches('=').replace('+', "-").replace('/', "_");
    let bytes = BASE64_URL_SAFE_NO_PAD.decode(text).ok()?;
    let zeros = bytes.iter().take_while(|byte| **byte == 0).count();
    let digits = &bytes[zeros..];
    if digits.is_empty() {
        return Some(number.to_owned());
    }
    let mut padded = vec![0; length_min.saturating_sub(digits.len())];
    padded.extend(digits);
    Some(BASE64_URL_SAFE_NO_PAD.encode(padded))
}
