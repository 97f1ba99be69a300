//! SCRAM by enhanced authentication (MQTT 5.0, 4.12), byte by byte: CONNECT, AUTH, and authentication of a connected client.
//!
//! There are no sockets and no hub: the test answers the requests of the worker.

use std::num::NonZeroU32;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;

use aws_lc_rs::{digest, hmac, pbkdf2};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use holdfast_node_access::{
    Credential, CredentialId, FoundCredential, Mechanism, Policy, ScramKeys, Secrets, Stored, StoredDocument,
};
use holdfast_node_base::metrics::Counters;
use holdfast_node_base::routing::Routing;
use holdfast_node_channel::shared_state::SharedState;
use holdfast_node_channel::{ConnectionKey, Event, Request};
use holdfast_node_context::counters::WorkerCounters;
use holdfast_node_context::environment::{Now, Outgoing, WorkerContext};
use holdfast_node_context::settings::Settings;
use holdfast_node_state::changes::Changes;
use holdfast_node_state::session::op::Kind;
use holdfast_node_state::session::{Outcome, Sessions};
use holdfast_node_worker::worker::UnreadInput;
use holdfast_node_worker::worker::Worker;

use crate::wire::{self, Connect};

const AUTH: u8 = 0xf0;
const CONTINUE: u8 = 0x18;
const RE_AUTHENTICATE: u8 = 0x19;
const PROTOCOL_ERROR: u8 = 0x82;
const NOT_AUTHORIZED: u8 = 0x87;
const BAD_METHOD: u8 = 0x8c;

/// A worker with one connection, and the stored credential of the user `ann`.
struct Fixture {
    worker: Worker,
    sessions: Sessions,
    key: ConnectionKey,
    ann: FoundCredential,
}

impl Fixture {
    fn new() -> Self {
        let route = Routing::new(4, 1);
        let shared = Arc::new(SharedState::new(route, 1, true));
        let mut stored = Stored::default();
        let provider = StoredDocument { name: "scram", version: 1, document: r#"{"scram": {}}"# };
        stored.set_providers([provider].into_iter(), &Secrets::default());
        shared.set_policy(Arc::new(Policy::new(Arc::default(), stored)));
        let context = WorkerContext {
            worker: 0,
            workers: 1,
            node: 1,
            boot: 1,
            route,
            shared,
            connected_clients: Arc::new(AtomicUsize::new(0)),
        };
        let mut worker =
            Worker::new(context, Arc::new(Settings::default()), WorkerCounters::new(Counters::new()));
        worker.now = Now { monotonic: 1_000, group: 50_000 };
        let key = worker.accept("127.0.0.1:9".parse().expect("an address"));
        let keys = |mechanism| ScramKeys::of_password(mechanism, b"kelp").expect("random numbers");
        let credential = Credential { scram: Mechanism::ALL.map(keys).to_vec(), ..Credential::default() };
        let ann = FoundCredential { id: CredentialId::of_user("ann"), version: 2, created: 2, credential };
        Self { worker, sessions: Sessions::new(1), key, ann }
    }

    /// Sends bytes of the client. Returns the packet that the broker answers, if there is one.
    fn exchange(&mut self, bytes: &[u8]) -> Option<wire::Packet> {
        self.worker.input(self.key, bytes);
        loop {
            let mut out = Outgoing::default();
            self.worker.end_turn(&mut out);
            if out.requests.is_empty() {
                break;
            }
            for request in out.requests {
                match request {
                    Request::FindCredentials { from, user, .. } => {
                        let found =
                            if user.as_deref() == Some("ann") { vec![self.ann.clone()] } else { vec![] };
                        self.worker.event(Event::CredentialsFound {
                            connection: from.connection,
                            found: Some(found),
                        });
                    }
                    Request::SessionOp { from, op, .. } => {
                        let outcome = self.sessions.apply(0, &op, &mut Changes::default());
                        let (Outcome::Attached, Kind::Attach(op)) = (&outcome, *op) else {
                            panic!("{outcome:?}")
                        };
                        let attached = self.sessions.attached(&op.client_id).expect("it is attached");
                        self.worker.event(Event::Attached(from.connection, attached));
                    }
                    _ => {}
                }
            }
        }
        // A refusal is sent after a fixed time.
        self.worker.now.monotonic += 250;
        self.worker.tick(|_| false, &UnreadInput::NONE);
        let output =
            self.worker.conn(self.key).map(|conn| std::mem::take(&mut conn.output)).unwrap_or_default();
        wire::take(&output).map(|(packet, _)| packet)
    }

    fn is_closing(&mut self) -> bool {
        self.worker.conn(self.key).is_none_or(|conn| conn.is_closing())
    }

    fn connect(&mut self, method: &str, message: &str) -> wire::Packet {
        let properties = properties(method, message);
        let connect = Connect { properties: &properties, ..Connect::clean("pump") };
        self.exchange(&connect.bytes(5)).expect("an answer")
    }

    fn auth(&mut self, reason: u8, method: &str, message: &str) -> wire::Packet {
        self.exchange(&auth(reason, method, message)).expect("an answer")
    }

    /// Connects by SCRAM with this password. Returns the CONNACK, and the signature that it must have.
    fn enter(&mut self, mechanism: Mechanism, user: &str, password: &str) -> (wire::Packet, String) {
        let challenge = self.connect(mechanism.name(), &format!("n,,n={user},r=abc"));
        assert_eq!((challenge.first, challenge.body[0]), (AUTH, CONTINUE));
        let (last, signature) = answer(mechanism, user, password, &message(&challenge));
        (self.auth(CONTINUE, mechanism.name(), &last), signature)
    }
}

/// Authentication Method and Authentication Data.
fn properties(method: &str, message: &str) -> Vec<u8> {
    [&[0x15][..], &wire::string(method), &[0x16], &wire::string(message)].concat()
}

fn auth(reason: u8, method: &str, message: &str) -> Vec<u8> {
    let properties = properties(method, message);
    let mut body = vec![reason];
    wire::length(&mut body, properties.len());
    wire::packet(AUTH, &[body, properties].concat())
}

/// The text after the last property identifier for Authentication Data, which is the last property.
fn message(packet: &wire::Packet) -> String {
    let text = String::from_utf8_lossy(&packet.body).into_owned();
    let start = text.find("r=").or_else(|| text.find("v=")).expect("a message of SCRAM");
    text[start..].to_owned()
}

/// What a client answers to a challenge, and the signature that it expects. RFC 5802, section 3.
fn answer(mechanism: Mechanism, user: &str, password: &str, challenge: &str) -> (String, String) {
    let (hash, code, derive, length) = match mechanism {
        Mechanism::Sha256 => (&digest::SHA256, hmac::HMAC_SHA256, pbkdf2::PBKDF2_HMAC_SHA256, 32),
        Mechanism::Sha512 => (&digest::SHA512, hmac::HMAC_SHA512, pbkdf2::PBKDF2_HMAC_SHA512, 64),
    };
    let sign = |key: &[u8], text: &[u8]| hmac::sign(&hmac::Key::new(code, key), text).as_ref().to_vec();
    let field = |name: &str| {
        challenge.split(',').find_map(|field| field.strip_prefix(name)).expect("a field of the challenge")
    };
    assert!(field("r=").starts_with("abc") && field("r=").len() > 20, "{challenge}");
    let salt = BASE64_STANDARD.decode(field("s=")).expect("base64");
    let iterations = NonZeroU32::new(field("i=").parse().expect("a number")).expect("more than 0");
    let mut salted = vec![0; length];
    pbkdf2::derive(derive, iterations, &salt, password.as_bytes(), &mut salted);
    let unproved = format!("c=biws,r={}", field("r="));
    let text = format!("n={user},r=abc,{challenge},{unproved}");
    let client_key = sign(&salted, b"Client Key");
    let signature = sign(digest::digest(hash, &client_key).as_ref(), text.as_bytes());
    let proof: Vec<u8> = client_key.iter().zip(signature).map(|(a, b)| a ^ b).collect();
    let expected = sign(&sign(&salted, b"Server Key"), text.as_bytes());
    (
        format!("{unproved},p={}", BASE64_STANDARD.encode(proof)),
        format!("v={}", BASE64_STANDARD.encode(expected)),
    )
}

#[test]
fn both_sides_prove_that_they_know_the_password() {
    for mechanism in Mechanism::ALL {
        let mut fixture = Fixture::new();
        let (connack, signature) = fixture.enter(mechanism, "ann", "kelp");
        assert_eq!((connack.first, connack.body[1]), (wire::CONNACK, 0), "{connack:?}");
        assert_eq!(message(&connack), signature);
        assert!(String::from_utf8_lossy(&connack.body).contains(mechanism.name()));
    }
}

#[test]
fn a_wrong_password_and_an_unknown_user_look_the_same() {
    for (user, password) in [("ann", "Kelp"), ("eve", "kelp"), ("eve", "")] {
        let mut fixture = Fixture::new();
        let (connack, _) = fixture.enter(Mechanism::Sha256, user, password);
        assert_eq!(
            (connack.first, &connack.body[..]),
            (wire::CONNACK, &[0, NOT_AUTHORIZED, 0][..]),
            "{user}"
        );
        assert!(fixture.is_closing());
    }
}

#[test]
fn while_a_client_authenticates_it_sends_only_auth_with_its_method() {
    let mut fixture = Fixture::new();
    assert_eq!(fixture.connect("SCRAM-SHA-1", "n,,n=ann,r=abc").body[1], BAD_METHOD);
    for (bytes, reason) in [
        (Connect::clean("pump").bytes(5), None),
        (wire::PINGREQ.to_vec(), None),
        (auth(CONTINUE, "SCRAM-SHA-512", "c=biws"), Some(PROTOCOL_ERROR)),
        (auth(RE_AUTHENTICATE, "SCRAM-SHA-256", "n,,n=ann,r=abc"), Some(PROTOCOL_ERROR)),
    ] {
        let mut fixture = Fixture::new();
        fixture.connect("SCRAM-SHA-256", "n,,n=ann,r=abc");
        let answer = fixture.exchange(&bytes);
        assert_eq!(answer.map(|packet| packet.body[1]), reason);
        assert!(fixture.is_closing());
    }
}

#[test]
fn a_connected_client_authenticates_again_as_the_same_user() {
    const METHOD: &str = "SCRAM-SHA-256";
    let connected = || {
        let mut fixture = Fixture::new();
        assert_eq!(fixture.enter(Mechanism::Sha256, "ann", "kelp").0.body[1], 0);
        fixture
    };
    let mut fixture = connected();
    for _ in 0..2 {
        let challenge = fixture.auth(RE_AUTHENTICATE, METHOD, "n,,n=ann,r=abc");
        assert_eq!((challenge.first, challenge.body[0]), (AUTH, CONTINUE));
        // The session goes on meanwhile.
        assert_eq!(fixture.exchange(&wire::PINGREQ).expect("an answer").first, wire::PINGRESP);
        let (last, signature) = answer(Mechanism::Sha256, "ann", "kelp", &message(&challenge));
        let success = fixture.auth(CONTINUE, METHOD, &last);
        assert_eq!((success.first, success.body[0], message(&success)), (AUTH, 0, signature));
    }
    let challenge = fixture.auth(RE_AUTHENTICATE, METHOD, "n,,n=ann,r=abc");
    let (wrong, _) = answer(Mechanism::Sha256, "ann", "Kelp", &message(&challenge));
    let refused = fixture.auth(CONTINUE, METHOD, &wrong);
    assert_eq!((refused.first, refused.reason()), (wire::DISCONNECT, NOT_AUTHORIZED));
    for (reason, method) in [(CONTINUE, METHOD), (RE_AUTHENTICATE, "SCRAM-SHA-512"), (0, METHOD)] {
        let mut fixture = connected();
        let refused = fixture.auth(reason, method, "n,,n=ann,r=abc");
        assert_eq!(
            (refused.first, refused.reason()),
            (wire::DISCONNECT, PROTOCOL_ERROR),
            "{reason} {method}"
        );
    }
}
