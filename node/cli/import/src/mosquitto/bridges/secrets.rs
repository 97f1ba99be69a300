//! The login and the certificates of a bridge, as files in `access.secrets_dir`.

use serde_json::{Value, json};

use crate::mosquitto::conf::{Directive, Section};
use crate::mosquitto::roots::Roots;
use crate::mosquitto::settings::{Settings, inside, plain_name};
use crate::mosquitto::tls::{certificates, content, to_pem};
use crate::report::Outcome;

/// The largest file that `access.secrets_dir` may have.
const SECRET_BYTES_MAX: usize = 64 << 10;

/// Adds login and TLS. `None`: a directive has an error.
pub(super) fn add_secrets(
    section: &Section,
    roots: Roots<'_>,
    document: &mut Value,
    settings: &mut Settings,
) -> Option<()> {
    let name = plain_name(section.get("connection")?.word());
    let mut add = |directive: &Directive, ending: &str, content: Vec<u8>| {
        directive.ok((content.len() <= SECRET_BYTES_MAX)
            .then_some(())
            .ok_or("it is larger than 64 KiB; keep only the certificates that the bridge needs"))?;
        let path = settings.add_file("secrets", &format!("{name}-{ending}"), content);
        settings.set("access.secrets_dir", inside("secrets"));
        directive.taken(format!("copied to {path}"));
        Some(json!(path.rsplit('/').next()))
    };
    if let Some(user) = section.get("remote_username username") {
        document["auth"] = json!({ "kind": "basic", "user": user.taken("auth").value });
        if let Some(password) = section.get("remote_password password") {
            document["auth"]["password_file"] = add(password, "password", password.value.clone().into())?;
        }
    }
    let is_of_system = |directive: &&Directive| {
        [
            "/etc/ssl/certs",
            "/etc/ssl/certs/ca-certificates.crt",
            "/etc/ssl/cert.pem",
            "/etc/pki/tls/certs/ca-bundle.crt",
        ]
        .contains(&directive.value.trim_end_matches('/'))
    };
    let (system, own): (Vec<_>, Vec<_>) = section
        .all("bridge_cafile bridge_capath")
        .map(|directive| directive.taken("tls"))
        .partition(is_of_system);
    if let Some(first) = own.first() {
        for unused in &system {
            unused.mark(
                Outcome::NeedsConsent,
                format!("only the CAs of {} are trusted; keep one of the two", first.name),
            );
        }
        document["tls"]["ca_file"] = add(
            first,
            "ca.pem",
            to_pem(&Vec::from_iter(own.iter().flat_map(|directive| certificates(directive, roots)))),
        )?;
    } else if section.switch("bridge_tls_use_os_certs", "tls") == Some(true) || !system.is_empty() {
        document["tls"] = json!({});
    } else {
        return Some(());
    }
    for (name, field, ending) in
        [("bridge_certfile", "cert_file", "client.pem"), ("bridge_keyfile", "key_file", "client.key")]
    {
        if let Some(directive) = section.get(name) {
            document["tls"][field] = add(directive, ending, content(directive, roots)?)?;
        }
    }
    Some(())
}
