//! Authentication providers, as clients and operators see them: their order, tokens, and certificates.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use holdfast_cluster::link::cert::{write_client_files, write_server_files};
use jsonwebtoken::{Algorithm, EncodingKey, Header, encode};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use serde_json::{Value, json};
use wire::Connect;

use crate::common::client::{Client, Received};
use crate::common::cluster::Cluster;
use crate::common::{self, Home, Node, wire};

const NOT_AUTHORIZED: u8 = 0x87;
const UNAVAILABLE: u8 = 0x88;
const BANNED: u8 = 0x8a;
const MAXIMUM_CONNECT_TIME: u8 = 0xa0;
/// The shared secret of the tokens, in the file `jwt.key`.
const SECRET: &str = "a secret of the issuer of tokens";
/// The password `kelp`.
const HASH: &str = "$6$FhtcpxNjGPYAg2fk$aHZw9B4g2nPeQGy4A4VaDn2dndbyjNCDCynIM/wQD83rOm1Jgh+S8tnBJeCCyIn9PMgMTlXFT1V10psZXCYOtQ==";

fn file(home: &Home, name: &str) -> PathBuf {
    home.file().with_file_name(name)
}

/// Settings with a directory of secrets.
fn configure(home: &Home, settings: &str) {
    let secrets = file(home, "secrets");
    std::fs::create_dir_all(&secrets).expect("made");
    std::fs::write(secrets.join("jwt.key"), format!("{SECRET}\n")).expect("written");
    home.configure(&format!(
        "session_groups = 2\nworkers = 1\naccess.secrets_dir = \"{}\"\n{settings}",
        secrets.display()
    ));
}

fn node() -> (Home, Node) {
    let home = Home::new();
    configure(&home, "");
    let node = home.start();
    (home, node)
}

/// Sends a request with a body to the admin API. Returns status and body.
fn call(node: &Node, method: &str, path: &str, body: &Value) -> (u16, String) {
    let body = if body.is_null() { String::new() } else { body.to_string() };
    let text = common::exchange(node, &format!("{method} {path}"), "", &body);
    let (head, body) = text.split_once("\r\n\r\n").expect("a head");
    (head.split(' ').nth(1).and_then(|status| status.parse().ok()).expect("a status"), body.to_owned())
}

fn change(node: &Node, method: &str, path: &str, body: &Value) {
    let (mut status, mut text) = (0, String::new());
    common::eventually("all nodes know the feature level", || {
        (status, text) = call(node, method, &format!("/api/v1/access/{path}"), body);
        status != 409
    });
    assert_eq!(status, 204, "{method} {path}: {text}");
}

fn put(node: &Node, path: &str, body: &Value) {
    change(node, "PUT", path, body);
}

/// Seconds since 1970, in `ahead` seconds.
fn time(ahead: i64) -> i64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).expect("a clock");
    i64::try_from(now.as_secs()).expect("this age") + ahead
}

fn signed(claims: &Value, secret: &str) -> String {
    let key = EncodingKey::from_secret(secret.as_bytes()).expect("a secret");
    encode(&Header::new(Algorithm::HS256), claims, &key).expect("signed")
}

fn token(claims: &Value) -> String {
    signed(claims, SECRET)
}

/// The Reason Code of the CONNACK for a client that shows this password.
fn connect(node: &Node, connect: Connect<'_>, user: &str, password: &str) -> (Client, u8) {
    let mut client = node.open(5);
    let (_, reason) = client.connect(Connect { login: Some((user, password)), ..connect });
    (client, reason)
}

fn enter(node: &Node, id: &str, password: &str) -> Client {
    let (client, reason) = connect(node, Connect::clean(id), id, password);
    assert_eq!(reason, 0, "{id} is refused: {}", node.trace.text());
    client
}

#[test]
fn a_token_admits_its_client_and_gives_it_rights() {
    let (_home, node) = node();
    node.clean(5, "early").subscribe("#", 0);
    put(
        &node,
        "providers/tokens",
        &json!({
            "roles": ["missing"],
            "jwt": {
                "secret_file": "jwt.key",
                "claims": { "aud": "holdfast", "device": "${client_id}" },
                "rules_claims": ["acl"],
            },
        }),
    );
    let claims = json!({ "sub": "pump", "exp": time(600), "aud": ["other", "holdfast"], "device": "pump" });
    let with = |name: &str, value: Value| {
        let mut claims = claims.clone();
        claims[name] = value;
        claims
    };
    let mut pump = enter(&node, "pump", &token(&claims));
    assert_eq!(pump.try_store("pump/t", b"x"), NOT_AUTHORIZED, "its role does not exist");
    let acl = json!({ "pub": ["${user}/#"], "sub": ["news"] });
    let mut pump = enter(&node, "pump", &token(&with("acl", acl)));
    pump.store("pump/t", b"x");
    assert_eq!(pump.try_store("news", b"x"), NOT_AUTHORIZED);
    pump.subscribe("news", 1);
    assert_eq!(pump.try_subscribe("pump/t", 1), NOT_AUTHORIZED);
    let rules = json!([{ "allow": "both", "topic": "a/#" }, { "deny": "both", "topic": "a/secret" }]);
    let mut pump = enter(&node, "pump", &token(&with("acl", rules)));
    pump.store("a/b", b"x");
    assert_eq!(pump.try_store("a/secret", b"x"), NOT_AUTHORIZED);
    let header = "eyJhbGciOiJub25lIn0";
    let unsigned = token(&claims).split('.').nth(1).map(|body| format!("{header}.{body}.")).expect("a body");
    for (why, password) in [
        ("another key", signed(&claims, "another secret")),
        ("no signature", unsigned),
        ("no expiry", token(&with("exp", Value::Null))),
        ("expired", token(&with("exp", json!(time(-1))))),
        ("not valid yet", token(&with("nbf", json!(time(120))))),
        ("another audience", token(&with("aud", json!("others")))),
        ("another device", token(&with("device", json!("valve")))),
        ("unusable rules", token(&with("acl", json!([{ "allow": "both", "topic": "a/#/b" }])))),
        ("no token", "kelp".to_owned()),
    ] {
        assert_eq!(connect(&node, Connect::clean("pump"), "pump", &password).1, NOT_AUTHORIZED, "{why}");
    }
    let mut nobody = node.open(4);
    assert_eq!(nobody.connect(Connect::clean("nobody")).1, 5, "clients authenticate now");
}

/// A public key must not be used as a shared secret, whatever the header of the token says.
#[test]
fn the_kind_of_the_key_decides_about_the_algorithm() {
    let (_home, node) = node();
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key");
    let public = key.public_key_pem();
    put(&node, "providers/tokens", &json!({ "jwt": { "public_key": public } }));
    let claims = json!({ "sub": "pump", "exp": time(600) });
    let own = EncodingKey::from_ec_pem(key.serialize_pem().as_bytes()).expect("a key");
    let good = encode(&Header::new(Algorithm::ES256), &claims, &own).expect("signed");
    enter(&node, "pump", &good);
    assert_eq!(connect(&node, Connect::clean("pump"), "pump", &signed(&claims, &public)).1, NOT_AUTHORIZED);
}

#[test]
fn a_client_is_disconnected_in_the_second_in_which_its_token_expires_and_its_will_is_published_once() {
    let (_home, node) = node();
    put(&node, "providers/tokens", &json!({ "jwt": { "secret_file": "jwt.key", "rules_claims": ["acl"] } }));
    let rights = json!([{ "allow": "both", "topic": "#" }]);
    let token = |ahead| token(&json!({ "sub": "pump", "exp": time(ahead), "acl": rights }));
    let mut watcher = enter(&node, "watcher", &token(600));
    watcher.subscribe("wills", 1);
    let will = Connect { will: Some(("wills", "gone")), keep_alive: 0, ..Connect::clean("pump") };
    let start = Instant::now();
    let (mut pump, reason) = connect(&node, will, "pump", &token(3));
    assert_eq!(reason, 0);
    let last = match pump.receive(Duration::from_secs(5)) {
        // On a slow machine the node is late. Once it has served another client, it has also looked at its clock.
        Received::Silence => {
            enter(&node, "late", &token(600)).store("other", b"x");
            pump.receive(Duration::from_millis(100))
        }
        received => received,
    };
    let Received::Packet(last) = last else { panic!("{last:?}") };
    assert_eq!((last.kind(), last.reason()), (wire::DISCONNECT, MAXIMUM_CONNECT_TIME));
    assert_eq!(pump.next(), None);
    // The token was made in the course of a second.
    assert!(start.elapsed() > Duration::from_millis(1_900), "{:?}", start.elapsed());
    assert_eq!(watcher.expect_message().payload, b"gone");
    watcher.send(&wire::ack(wire::PUBACK, 1));
    enter(&node, "other", &token(600)).store("wills", b"end");
    assert_eq!(watcher.drain_to(b"end"), [], "there is one will");
}

#[test]
fn the_first_provider_that_decides_counts_and_a_changed_one_ends_its_connections() {
    let mut cluster = Cluster::three_with(|cluster| (0..3).for_each(|one| configure(cluster.home(one), "")));
    let provider = |position: u32, secret: &str, on_error: &str| json!({ "position": position, "on_error": on_error, "jwt": { "secret_file": secret } });
    put(cluster.node(0), "providers/own", &provider(2, "jwt.key", "refuse"));
    let password = token(&json!({ "sub": "pump", "exp": time(600) }));
    let mut pump = enter(cluster.node(1), "pump", &password);
    // A provider whose secret no node has is not available, so nobody behind it is asked.
    put(cluster.node(2), "providers/other", &provider(1, "none.key", "refuse"));
    for number in 0..3 {
        let refused = connect(cluster.node(number), Connect::clean("x"), "x", &password).1;
        assert_eq!(refused, 0x88, "node {number} says Server unavailable");
    }
    pump.expect_silence();
    put(cluster.node(2), "providers/other", &provider(1, "none.key", "skip"));
    enter(cluster.node(0), "x", &password);
    put(cluster.node(0), "providers/other", &provider(3, "none.key", "refuse"));
    enter(cluster.node(2), "x", &password);
    pump.expect_silence();
    // The same settings again are no change.
    put(cluster.node(2), "providers/own", &provider(2, "jwt.key", "refuse"));
    pump.expect_silence();
    // The answer comes when no client of the old settings is left.
    put(cluster.node(2), "providers/own", &provider(2, "jwt.key", "skip"));
    pump.expect_closed(NOT_AUTHORIZED);
    let mut pump = enter(cluster.node(1), "pump", &password);
    change(cluster.node(0), "DELETE", "providers/own", &Value::Null);
    pump.expect_closed(NOT_AUTHORIZED);
    // Only the provider that is not available is left.
    assert_eq!(connect(cluster.node(1), Connect::clean("pump"), "pump", &password).1, 0x88);
}

#[test]
fn settings_that_cannot_work_are_refused_with_the_reason() {
    let (_home, node) = node();
    for (path, body, reason) in [
        ("providers/a", json!({}), "exactly one of `basic`"),
        ("providers/a", json!({ "basic": {}, "certificate": {} }), "exactly one of `basic`"),
        ("providers/a", json!({ "basic": {}, "roles": ["x"] }), "roles of their own"),
        ("providers/a", json!({ "jwt": {} }), "exactly one of `secret_file`"),
        ("providers/a", json!({ "jwt": { "secret_file": "../passwd" } }), "not a plain file name"),
        ("providers/a", json!({ "jwt": { "public_key": "kelp" } }), "PEM"),
        ("providers/a", json!({ "jwt": { "secret": "kelp" } }), "unknown field"),
        ("providers/a%20b", json!({ "basic": {} }), "a name may have"),
        ("certificates/a", json!({ "common_name": "(" }), "regex"),
    ] {
        let (status, text) = call(&node, "PUT", &format!("/api/v1/access/{path}"), &body);
        assert!(status == 400 && text.contains(reason), "{body}: {status} {text}");
    }
    put(&node, "providers/a", &json!({ "basic": {} }));
    let (status, text) = call(&node, "GET", "/api/v1/access/providers", &Value::Null);
    let list: Value = serde_json::from_str(&text).expect("JSON");
    assert_eq!(
        (status, &list["items"][0]["name"], list["items"].as_array().map(Vec::len)),
        (200, &json!("a"), Some(1))
    );
}

/// The Reason Code of the CONNACK over TLS with this certificate, and the connection.
fn connect_tls(home: &Home, node: &Node, name: Option<&str>, id: &str) -> (impl Read + use<>, u8) {
    let certs = file(home, "certs");
    let mut roots = rustls::RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(certs.join("ca.pem")).expect("there")).expect("an authority");
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let builder = rustls::ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let builder = builder.expect("versions").with_root_certificates(roots);
    let config = match name {
        None => builder.with_no_client_auth(),
        Some(name) => {
            let chain = CertificateDer::from_pem_file(certs.join(format!("{name}.pem"))).expect("there");
            let key = PrivateKeyDer::from_pem_file(certs.join(format!("{name}.key"))).expect("there");
            builder.with_client_auth_cert(vec![chain], key).expect("a pair")
        }
    };
    let line = node.trace.wait(|line| line.contains(" ready ")).expect("it serves");
    let address = line.split_whitespace().find_map(|word| word.strip_prefix("mqtts=")).expect("in the line");
    let server = "localhost".try_into().expect("a name");
    let connection = rustls::ClientConnection::new(Arc::new(config), server).expect("a good configuration");
    let stream = TcpStream::connect(address).expect("it listens");
    stream.set_read_timeout(Some(common::PATIENCE)).expect("a socket");
    let mut stream = rustls::StreamOwned::new(connection, stream);
    stream.write_all(&Connect::clean(id).bytes(5)).expect("open");
    let mut answer = Vec::new();
    while wire::take(&answer).is_none() {
        let mut byte = [0];
        stream.read_exact(&mut byte).expect("a CONNACK");
        answer.push(byte[0]);
    }
    (stream, answer[3])
}

#[test]
fn a_certificate_admits_its_client_until_it_is_revoked_or_its_rule_is_changed() {
    let home = Home::new();
    let certs = file(&home, "certs");
    write_server_files(&certs, &["localhost".to_owned()]).expect("written");
    for name in ["pump", "eel"] {
        write_client_files(&certs, name).expect("written");
    }
    let certs = certs.display();
    configure(
        &home,
        &format!(
            "[listener.devices]\nkind = \"mqtts\"\naddress = \"127.0.0.1:0\"\ncert = [\"{certs}/server.pem\"]\n\
         key = [\"{certs}/server.key\"]\nclient_certificate = \"optional\"\nclient_ca = \"{certs}/ca.pem\"\n"
        ),
    );
    let node = home.start();
    put(&node, "providers/certificates", &json!({ "certificate": {} }));
    assert_eq!(connect_tls(&home, &node, Some("pump"), "pump").1, NOT_AUTHORIZED, "there is no rule");
    put(&node, "certificates/pumps", &json!({ "common_name": "pump.*", "client_id": "${cn}" }));
    let (mut pump, reason) = connect_tls(&home, &node, Some("pump"), "pump");
    assert_eq!(reason, 0, "{}", node.trace.text());
    assert_eq!(connect_tls(&home, &node, Some("pump"), "eel").1, NOT_AUTHORIZED, "another client id");
    assert_eq!(connect_tls(&home, &node, Some("eel"), "eel").1, NOT_AUTHORIZED, "another name");
    assert_eq!(connect_tls(&home, &node, None, "pump").1, NOT_AUTHORIZED, "no certificate");
    put(&node, "certificates/works", &json!({ "common_name": "Holdfast CA", "position": 1 }));
    assert_eq!(connect_tls(&home, &node, Some("eel"), "eel").1, 0, "by the name of its authority");
    assert_eq!(connect_tls(&home, &node, Some("pump"), "eel").1, NOT_AUTHORIZED, "its own name decides");
    change(&node, "DELETE", "certificates/pumps", &Value::Null);
    let mut rest = Vec::new();
    // The node may close without the last message of TLS.
    let _ = pump.read_to_end(&mut rest);
    assert_eq!((rest.first(), rest.get(2)), (Some(&wire::DISCONNECT), Some(&NOT_AUTHORIZED)));
}

/// An HTTP service. `answer` returns its whole response to the body of a request.
fn service(answer: impl Fn(&Value) -> String + Send + Sync + 'static) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = listener.local_addr().expect("bound");
    let answer = Arc::new(answer);
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let answer = Arc::clone(&answer);
            std::thread::spawn(move || {
                let mut request = Vec::new();
                let body = loop {
                    let mut part = [0; 4096];
                    let read = stream.read(&mut part).unwrap_or(0);
                    request.extend_from_slice(&part[..read]);
                    let text = String::from_utf8_lossy(&request);
                    let body = text.split_once("\r\n\r\n").map(|(_, body)| body);
                    match body.map(serde_json::from_str) {
                        Some(Ok(body)) => break body,
                        _ if read == 0 => return,
                        _ => {}
                    }
                };
                // The node may have given up.
                let _ = stream.write_all(answer(&body).as_bytes());
            });
        }
    });
    address
}

fn response(status: &str, body: &str) -> String {
    format!("HTTP/1.1 {status}\r\nContent-Length: {}\r\n\r\n{body}", body.len())
}

#[test]
fn an_http_service_decides_about_clients_and_its_faults_admit_nobody() {
    let (_home, node) = node();
    let address = service(|shown| {
        let answer = match (shown["user"].as_str(), shown["password"].as_str()) {
            (Some("ann"), Some("kelp")) => {
                json!({ "result": "success", "rules": [{ "allow": "publish", "topic": "${client_id}/#" }] })
            }
            (Some("bob"), _) => json!({ "result": "failure", "reason": "he has not paid" }),
            _ => json!({ "result": "skipped" }),
        };
        response("200 OK", &answer.to_string())
    });
    let http = |url: &str| json!({ "position": 1, "http": { "url": url } });
    put(&node, "providers/service", &http(&format!("http://{address}/auth")));
    put(&node, "providers/tokens", &json!({ "position": 2, "jwt": { "secret_file": "jwt.key" } }));
    let (mut ann, reason) = connect(&node, Connect::clean("pump"), "ann", "kelp");
    assert_eq!(reason, 0, "{}", node.trace.text());
    ann.store("pump/t", b"x");
    assert_eq!(ann.try_store("t", b"x"), NOT_AUTHORIZED);
    let token = token(&json!({ "sub": "eve", "exp": time(600) }));
    enter(&node, "eve", &token);
    assert_eq!(
        connect(&node, Connect::clean("bob"), "bob", &token).1,
        NOT_AUTHORIZED,
        "the first one decides"
    );
    assert_eq!(connect(&node, Connect::clean("eve"), "eve", "kelp").1, NOT_AUTHORIZED);
    let (_, text) = call(&node, "GET", "/api/v1/access/refusals", &Value::Null);
    let refusals: Value = serde_json::from_str(&text).expect("JSON");
    let reasons = |number: usize| {
        let reasons = refusals["items"][number]["reasons"].as_array().expect("a list");
        let words = reasons.iter().map(|one| format!("{}: {}", one["provider"], one["result"]));
        words.collect::<Vec<_>>().join(", ").replace('"', "")
    };
    assert_eq!(reasons(0), "service: skipped, tokens: skipped");
    assert_eq!(reasons(1), "service: failure");
    assert!(text.contains("he has not paid") && !text.contains("kelp"), "{text}");
    let long = response("200 OK", &format!("{}{}", " ".repeat(1 << 20), r#"{"result": "success"}"#));
    let redirect = "HTTP/1.1 302 Found\r\nLocation: /auth\r\nContent-Length: 0\r\n\r\n";
    let faulty = [
        service(|_| {
            std::thread::sleep(Duration::from_secs(30));
            response("200 OK", r#"{"result": "success"}"#)
        }),
        service(move |_| long.clone()),
        service(move |_| redirect.to_owned()),
        TcpListener::bind("127.0.0.1:0").and_then(|closed| closed.local_addr()).expect("a port"),
        // This service would admit the client, but the unspecified address is not called.
        ([0, 0, 0, 0], service(|_| response("200 OK", r#"{"result": "success"}"#)).port()).into(),
    ];
    for address in faulty {
        put(&node, "providers/service", &http(&format!("http://{address}/auth")));
        let start = Instant::now();
        assert_eq!(connect(&node, Connect::clean("x"), "x", &token).1, UNAVAILABLE, "{address}");
        assert!(start.elapsed() < Duration::from_secs(8), "{address}: {:?}", start.elapsed());
    }
}

#[test]
fn public_keys_are_read_from_their_address() {
    let (_home, node) = node();
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key");
    let own = EncodingKey::from_ec_pem(key.serialize_pem().as_bytes()).expect("a key");
    let mut jwk = jsonwebtoken::jwk::Jwk::from_encoding_key(&own, Algorithm::ES256).expect("a key");
    jwk.common.key_id = Some("first".to_owned());
    let keys = json!({ "keys": [jwk] }).to_string();
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = listener.local_addr().expect("bound");
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let mut request = [0; 4096];
            let _ = stream
                .read(&mut request)
                .and_then(|_| stream.write_all(response("200 OK", &keys).as_bytes()));
        }
    });
    put(&node, "providers/tokens", &json!({ "jwt": { "jwks_url": format!("http://{address}/keys") } }));
    let claims = json!({ "sub": "pump", "exp": time(600) });
    let signed = |name: &str| {
        let header = Header { kid: Some(name.to_owned()), ..Header::new(Algorithm::ES256) };
        encode(&header, &claims, &own).expect("signed")
    };
    common::eventually("the keys are read", || {
        connect(&node, Connect::clean("pump"), "pump", &signed("first")).1 == 0
    });
    assert_eq!(connect(&node, Connect::clean("pump"), "pump", &signed("second")).1, NOT_AUTHORIZED);
}

#[test]
fn an_address_that_guesses_is_slowed_and_its_known_clients_are_not() {
    let home = Home::new();
    let users = file(&home, "passwd");
    std::fs::write(&users, format!("ann:{HASH}\nbob:{HASH}\n")).expect("written");
    configure(&home, &format!("access.password_file = \"{}\"\n", users.display()));
    let node = home.start();
    let mut known = enter(&node, "ann", "kelp");
    let mut guessers: Vec<Client> = (0..100).map(|_| node.open(5)).collect();
    for (number, guesser) in guessers.iter_mut().enumerate() {
        let password = number.to_string();
        guesser.send(&Connect { login: Some(("ann", &password)), ..Connect::clean("guesser") }.bytes(5));
    }
    for mut guesser in guessers {
        assert!([NOT_AUTHORIZED, UNAVAILABLE].contains(&guesser.expect(wire::CONNACK).body[1]));
    }
    let start = Instant::now();
    assert_eq!(connect(&node, Connect::clean("bob"), "bob", "wrong").1, UNAVAILABLE);
    assert!(start.elapsed() > Duration::from_millis(900), "{:?}", start.elapsed());
    assert_eq!(
        connect(&node, Connect::clean("bob"), "bob", "kelp").1,
        UNAVAILABLE,
        "its first attempt has failed"
    );
    for _ in 0..20 {
        enter(&node, "ann", "kelp");
    }
    known.expect_closed(0x8e);
}

#[test]
fn a_blocked_user_of_a_token_gets_neither_a_session_nor_a_will() {
    let (_home, node) = node();
    put(&node, "providers/tokens", &json!({ "roles": ["all"], "jwt": { "secret_file": "jwt.key" } }));
    put(&node, "roles/all", &json!({ "rules": [{ "allow": "both", "topic": "#" }] }));
    let of = |user: &str| token(&json!({ "sub": user, "exp": time(600) }));
    let mut ann = enter(&node, "ann", &of("ann"));
    ann.subscribe("#", 1);
    put(&node, "blocks/user/eve", &json!({}));
    let will = Connect { will: Some(("t", "I was here")), ..Connect::clean("c") };
    assert_eq!(connect(&node, will, "somebody", &of("eve")).1, BANNED);
    // A token without a subject says nothing of a user name.
    let nameless = token(&json!({ "exp": time(600) }));
    assert_eq!(connect(&node, Connect::clean("c"), "ann", &nameless).1, NOT_AUTHORIZED);
    ann.expect_silence();
}

#[test]
fn a_method_that_is_switched_off_ends_its_connections() {
    let (_home, node) = node();
    put(&node, "roles/all", &json!({ "rules": [{ "allow": "both", "topic": "#" }] }));
    let (status, answer) =
        call(&node, "PUT", "/api/v1/access/users/ann", &json!({ "roles": ["all"], "password": "kelp" }));
    assert!(matches!(status, 200 | 204), "{answer}");
    put(&node, "providers/scram", &json!({ "position": 2, "scram": {} }));
    put(&node, "providers/passwords", &json!({ "position": 1, "basic": {} }));
    let mut ann = enter(&node, "ann", "kelp");
    put(&node, "providers/passwords", &json!({ "position": 3, "basic": { "credentials": ["user"] } }));
    ann.store("t", b"its method still counts");
    put(&node, "providers/passwords", &json!({ "position": 3, "basic": {}, "enabled": false }));
    ann.expect_closed(NOT_AUTHORIZED);
}

#[test]
fn a_neighbour_that_guesses_does_not_hold_up_known_clients_of_any_provider() {
    let (_home, node) = node();
    put(&node, "roles/all", &json!({ "rules": [{ "allow": "both", "topic": "#" }] }));
    // A hash that is quick to check: a wrong secret is forgiven after ten seconds.
    let ann = json!({ "roles": ["all"], "password_hash": HASH });
    assert!(matches!(call(&node, "PUT", "/api/v1/access/users/ann", &ann).0, 200 | 204));
    put(&node, "providers/passwords", &json!({ "position": 1, "basic": {} }));
    put(
        &node,
        "providers/tokens",
        &json!({ "position": 2, "roles": ["all"], "jwt": { "secret_file": "jwt.key" } }),
    );
    let of = |user: &str| token(&json!({ "sub": user, "exp": time(600) }));
    let known = of("pump");
    drop(enter(&node, "pump", &known));
    for number in 0..12 {
        let code = connect(&node, Connect::clean("c"), "ann", &number.to_string()).1;
        assert!(code == NOT_AUTHORIZED || number >= 10 && code == UNAVAILABLE, "{number}: {code}");
    }
    let start = Instant::now();
    assert_eq!(connect(&node, Connect::clean("new"), "new", &of("new")).1, UNAVAILABLE);
    assert!(start.elapsed() > Duration::from_millis(900), "{:?}", start.elapsed());
    enter(&node, "pump", &known);
}
