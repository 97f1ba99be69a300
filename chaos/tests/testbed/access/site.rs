//! Files of users and secrets, signed tokens, and what becomes of a session.

use aws_lc_rs::hmac;
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use holdfast_chaos::sim::ApiRequest;
use holdfast_node_access::PasswordHash;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::helpers::client::{Client, Connect};
use crate::helpers::cluster::Node;
use crate::helpers::users::{Login, NOT_AUTHORIZED, login, merged};

/// The password of all users in files.
pub(super) const PASSWORD: &str = "kelp";
/// The key of tokens.
pub(super) const KEY: &str = "kelpkelpkelpkelpkelpkelpkelpkelp";
/// A time that no test reaches, in seconds since 1970.
pub(super) const LATER: u64 = 4_000_000_000;
pub(super) const BANNED: u8 = 0x8A;
pub(super) const SERVER_UNAVAILABLE: u8 = 0x88;

/// A directory for the files that settings name.
pub(super) struct Files(TempDir);

impl Files {
    pub(super) fn new() -> Self {
        Self(TempDir::new().expect("a temporary directory"))
    }

    pub(super) fn write(&self, name: &str, content: &str) -> &Self {
        std::fs::write(self.0.path().join(name), content).expect("the directory is writable");
        self
    }

    /// Writes a password file.
    pub(super) fn write_users(&self, name: &str, users: &[&str]) -> &Self {
        let hash = || PasswordHash::of_generated(PASSWORD).expect("a salt").to_text();
        self.write(name, &String::from_iter(users.iter().map(|user| format!("{user}:{}\n", hash()))))
    }

    /// Settings in which `~` stands for the directory.
    pub(super) fn settings(&self, settings: &str) -> String {
        settings.replace('~', &self.0.path().to_string_lossy())
    }

    /// The settings of MQTT listeners, from their names and their further fields.
    pub(super) fn listeners(&self, listeners: &[(&str, &str)]) -> String {
        let line = |(name, fields): &(&str, &str)| {
            format!("listener.{name} = {{ kind = \"mqtt\", address = \"127.0.0.1:0\", {fields} }}\n")
        };
        self.settings(&String::from_iter(listeners.iter().map(line)))
    }
}

/// A login with a token of HS256. It has no claim whose value is null, and does not expire unless it says so.
pub(super) fn signed_with(key: &str, claims: Value) -> Login {
    let mut claims = merged(json!({ "exp": LATER }), claims);
    claims.as_object_mut().expect("an object").retain(|_, value| !value.is_null());
    let parts = [json!({ "alg": "HS256", "typ": "JWT" }), claims];
    let signed = parts.map(|part| BASE64_URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
    let signature = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key.as_bytes()), signed.as_bytes());
    login("any", &format!("{signed}.{}", BASE64_URL_SAFE_NO_PAD.encode(signature)))
}

/// What the CONNACK of a durable session says.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Session {
    /// The client is not authorized.
    Refused,
    New,
    Resumed,
}

impl Session {
    #[track_caller]
    pub(super) fn of(connected: &Result<Client, Option<u8>>) -> Self {
        match connected {
            Ok(client) if client.session_present => Self::Resumed,
            Ok(_) => Self::New,
            Err(Some(NOT_AUTHORIZED | 5)) => Self::Refused,
            Err(other) => panic!("the client is refused with {other:#x?}"),
        }
    }
}

/// Connects with a durable session, and leaves again.
#[track_caller]
pub(super) fn visit(client: Connect) -> Session {
    let mut connected = client.durable().try_connect();
    connected.iter_mut().for_each(Client::disconnect);
    Session::of(&connected)
}

/// The warnings about a change of access. A `body` of null removes the path.
#[track_caller]
pub(super) fn warnings(node: &Node, path: &str, body: Value) -> Vec<String> {
    let mut answer = node.post("access/warnings", json!({ "path": path, "body": body }));
    serde_json::from_value(answer["warnings"].take()).expect("a list of strings")
}

/// A request that imports users.
pub(super) fn import(lines: impl IntoIterator<Item = Value>) -> ApiRequest {
    let text = String::from_iter(lines.into_iter().map(|line| format!("{line}\n")));
    ApiRequest::new("POST", "access/import").body("application/x-ndjson", text)
}
