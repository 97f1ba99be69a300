//! Who may administer a cluster: the first administrator, roles, tokens and logins, over HTTP and with the commands.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::process::{Command, Stdio};

use serde_json::{Value, json};

use crate::common::cluster::Cluster;
use crate::common::wire::{self, Message};
use crate::common::{self, Home, Node, eventually};

const PASSWORD: &str = "kelp-and-weed";

/// A response: status, head and body.
struct Reply {
    status: u16,
    head: String,
    body: String,
}

impl Reply {
    fn json(&self) -> Value {
        serde_json::from_str(&self.body).unwrap_or_else(|error| panic!("{error}: {}", self.body))
    }

    /// Name of the cause of an error.
    fn code(&self) -> String {
        let problem: Value = serde_json::from_str(&self.body).unwrap_or_default();
        problem["code"].as_str().unwrap_or_default().to_owned()
    }

    /// The cookie that it sets, as a header of later requests.
    fn cookie(&self) -> String {
        let line = self.head.lines().find_map(|line| line.strip_prefix("set-cookie: ")).expect("a cookie");
        format!("Cookie: {}", line.split(';').next().expect("a pair"))
    }
}

/// Sends a request with these headers, and a body if it is not null.
fn send(address: SocketAddr, line: &str, headers: &[&str], body: &Value) -> Reply {
    let mut stream = TcpStream::connect(address).expect("it listens");
    let body = if body.is_null() { String::new() } else { body.to_string() };
    let headers: String = headers.iter().map(|header| format!("{header}\r\n")).collect();
    write!(
        stream,
        "{line} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\nContent-Type: application/json\r\n\
         Content-Length: {}\r\n{headers}\r\n{body}",
        body.len()
    )
    .expect("open");
    let mut text = String::new();
    stream.read_to_string(&mut text).expect("an answer");
    let (head, body) = text.split_once("\r\n\r\n").expect("a head");
    let status = head.split(' ').nth(1).and_then(|status| status.parse().ok()).expect("a status");
    Reply { status, head: head.to_owned(), body: body.to_owned() }
}

fn get(node: &Node, path: &str, headers: &[&str]) -> Reply {
    send(node.http, &format!("GET {path}"), headers, &Value::Null)
}

/// Runs a command of `holdfast`. Returns its exit code, standard output and standard error.
fn run(args: &[&str], token: Option<&str>, input: &str) -> (i32, String, String) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_holdfast"));
    for (name, _) in std::env::vars().filter(|(name, _)| name.starts_with("HOLDFAST_")) {
        command.env_remove(name);
    }
    command.args(args).envs(token.map(|token| ("HOLDFAST_TOKEN", token)));
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().expect("the program");
    // A command that reads nothing may have ended.
    let _ = child.stdin.take().expect("piped").write_all(input.as_bytes());
    let output = child.wait_with_output().expect("it ends");
    let text = |bytes| String::from_utf8(bytes).expect("text").trim_end().to_owned();
    (output.status.code().expect("it was not killed"), text(output.stdout), text(output.stderr))
}

/// Runs a command on the machine of a node, which must succeed. Returns its output.
fn run_beside(home: &Home, node: &Node, args: &[&str], input: &str) -> String {
    let (http, data) = (node.http.to_string(), home.data());
    let data = data.to_str().expect("a plain path");
    let (code, output, error) = run(&[args, &["--http", &http, "--data-dir", data]].concat(), None, input);
    assert_eq!(code, 0, "{args:?}: {error}");
    output
}

/// Creates a token. Returns it as a header.
fn token(home: &Home, node: &Node, role: &str) -> String {
    let token = run_beside(home, node, &["token", "new", &format!("tool-{role}"), "--role", role], "");
    assert!(token.starts_with("hf_"), "{token}");
    format!("Authorization: Bearer {token}")
}

/// Starts a node, and waits until it takes changes of access control.
fn start(home: &Home) -> Node {
    let node = home.start();
    wait_level(&node);
    node
}

fn wait_level(node: &Node) {
    eventually("the feature level is raised", || {
        common::request(node, "GET", "/api/v1/cluster", "").1["feature_level"].as_u64() >= Some(2)
    });
}

fn login(node: &Node, name: &str, password: &str) -> Reply {
    send(node.http, "POST /api/v1/login", &[], &json!({ "name": name, "password": password }))
}

#[test]
fn the_first_administrator_closes_the_api_and_commands_on_the_machine_still_work() {
    let home = Home::new();
    let node = start(&home);
    assert_eq!(get(&node, "/api/v1/clients", &[]).status, 200, "everybody on this machine");
    let refused = send(node.http, "POST /api/v1/tokens", &[], &json!({ "name": "x", "role": "admin" }));
    assert_eq!((refused.status, refused.code()), (409, "no_administrator".to_owned()));
    let viewer = json!({ "role": "viewer", "password": PASSWORD });
    let refused = send(node.http, "PUT /api/v1/admins/ann", &[], &viewer);
    assert_eq!((refused.status, refused.code()), (409, "first_admin".to_owned()));

    let password = run_beside(&home, &node, &["admin", "add", "ann"], "");
    for path in ["/api/v1/clients", "/metrics", "/api/v1/openapi.json", "/api/v1/admins"] {
        let refused = get(&node, path, &[]);
        assert_eq!(refused.status, 401, "{path}");
        assert!(refused.head.contains("www-authenticate: Bearer"), "{}", refused.head);
    }
    for path in ["/healthz", "/readyz"] {
        assert_eq!(get(&node, path, &[]).status, 200, "{path}");
    }
    assert!(run_beside(&home, &node, &["status"], "").contains("alive"));
    let http = node.http.to_string();
    let (code, _, error) = run(&["status", "--http", &http], Some("hf_guessed"), "");
    assert!(code == 1 && error.contains("401"), "{error}");

    let cookie = login(&node, "ann", &password).cookie();
    assert_eq!(get(&node, "/api/v1/clients", &[&cookie]).status, 200);
    let data = home.data();
    let beside = ["--http", &http, "--data-dir", data.to_str().expect("a plain path")];
    for (args, expected) in [(["admin", "add", "ann"], "exists"), (["admin", "remove", "ann"], "nobody else")]
    {
        let (code, _, error) = run(&[&args[..], &beside[..]].concat(), None, "");
        assert!(code == 1 && error.contains(expected), "{args:?}: {error}");
    }
    run_beside(&home, &node, &["admin", "password", "ann", "--password-stdin"], PASSWORD);
    assert_eq!(get(&node, "/api/v1/clients", &[&cookie]).status, 401, "another password ends the login");
    assert_eq!((login(&node, "ann", &password).status, login(&node, "ann", PASSWORD).status), (401, 200));
    run_beside(&home, &node, &["admin", "add", "bob", "--role", "viewer"], "");
    assert!(run_beside(&home, &node, &["admin", "list"], "").contains("viewer  bob"));
    run_beside(&home, &node, &["admin", "remove", "bob"], "");
}

/// Every operation of the API's description, with each role: it is refused exactly if the description names a higher one.
#[test]
fn each_route_needs_the_role_that_the_description_names() {
    const ROLES: [&str; 4] = ["metrics", "viewer", "operator", "admin"];
    let home = Home::new();
    let node = start(&home);
    run_beside(&home, &node, &["admin", "add", "ann"], "");
    let tokens = ROLES.map(|role| token(&home, &node, role));
    let api = get(&node, "/api/v1/openapi.json", &[&tokens[1]]).json();
    let mut checked = 0;
    for (path, methods) in api["paths"].as_object().expect("paths") {
        let url = path.replace("{node}", "99").replace(['{', '}'], "");
        for (method, operation) in methods.as_object().expect("methods") {
            let line = format!("{} {url}", method.to_uppercase());
            let needed: Vec<&str> = match operation["security"][0]["token"].as_array() {
                Some(names) => names.iter().filter_map(Value::as_str).collect(),
                None => Vec::new(),
            };
            let anonymous = send(node.http, &line, &[], &Value::Null);
            assert_eq!(anonymous.code() == "not_authenticated", !needed.is_empty(), "{line}");
            for (rank, token) in tokens.iter().enumerate() {
                let least = needed.first().and_then(|least| ROLES.iter().position(|role| role == least));
                let has_right = !needed.contains(&"payloads") || ROLES[rank] == "admin";
                let allowed = least.is_none_or(|least| rank >= least) && has_right;
                if allowed && operation["responses"]["200"]["content"]["text/event-stream"].is_object() {
                    // It would never end.
                    continue;
                }
                let reply = send(node.http, &line, &[token], &Value::Null);
                assert_ne!(reply.status, 401, "{line} {}", ROLES[rank]);
                assert_eq!(reply.code() != "not_allowed", allowed, "{line} {}: {}", ROLES[rank], reply.body);
                checked += 1;
            }
        }
    }
    assert!(checked > 100, "{checked}");
}

#[test]
fn a_token_has_a_role_and_an_end() {
    let home = Home::new();
    let node = start(&home);
    run_beside(&home, &node, &["admin", "add", "ann"], "");
    let metrics = token(&home, &node, "metrics");
    assert_eq!(get(&node, "/metrics", &[&metrics]).status, 200);
    let mut writer = node.clean(5, "writer");
    writer.publish(&Message::new("a", 1, b"secret").id(1).retained());
    writer.expect(wire::PUBACK);
    let viewer = ["token", "new", "reader", "--role", "viewer", "--payloads", "--for", "1h"];
    let viewer = format!("Authorization: Bearer {}", run_beside(&home, &node, &viewer, ""));
    assert_eq!(get(&node, "/api/v1/retained", &[&viewer]).json()["items"][0]["topic"], "a");
    let identity = get(&node, "/api/v1/login", &[&viewer]).json();
    assert_eq!(identity, json!({ "name": "token:reader", "role": "viewer", "payloads": true }));
    let short = run_beside(&home, &node, &["token", "new", "short", "--role", "viewer", "--for", "1s"], "");
    let short = format!("Authorization: Bearer {short}");
    eventually("it expires", || get(&node, "/api/v1/clients", &[&short]).status == 401);
    run_beside(&home, &node, &["token", "remove", "reader"], "");
    assert_eq!(get(&node, "/api/v1/clients", &[&viewer]).status, 401);
    let list = run_beside(&home, &node, &["token", "list"], "");
    assert!(list.contains("tool-metrics") && !list.contains("reader"), "{list}");
}

#[test]
fn a_login_counts_on_every_node_and_a_logout_too() {
    let mut cluster = Cluster::three();
    wait_level(cluster.node(0));
    let nodes = [0, 1, 2].map(|number| cluster.node(number).http);
    // Two first administrators at once, through two nodes.
    let first = |node: usize, name: &str| {
        let (http, line) = (nodes[node], format!("PUT /api/v1/admins/{name}"));
        std::thread::spawn(move || {
            send(http, &line, &[], &json!({ "role": "admin", "password": PASSWORD })).status
        })
    };
    let (ann, bob) = (first(0, "ann"), first(1, "bob"));
    let answers = [ann.join().expect("no panic"), bob.join().expect("no panic")];
    // The later one may come after the end of the open time.
    assert!(
        answers.contains(&204) && answers.iter().any(|status| [401, 409].contains(status)),
        "{answers:?}"
    );
    let name = if answers[0] == 204 { "ann" } else { "bob" };

    let credentials = json!({ "name": name, "password": PASSWORD });
    let foreign = ["Origin: http://evil.example"];
    assert_eq!(send(nodes[0], "POST /api/v1/login", &foreign, &credentials).status, 403);
    let reply = send(nodes[0], "POST /api/v1/login", &[], &credentials);
    assert!(reply.head.contains("; HttpOnly; SameSite=Strict"), "{}", reply.head);
    let cookie = reply.cookie();
    let status = |node: usize| send(nodes[node], "GET /api/v1/cluster", &[&cookie], &Value::Null).status;
    assert_eq!([status(0), status(1), status(2)], [200; 3]);
    assert_eq!(send(nodes[1], "POST /api/v1/logout", &[&cookie], &Value::Null).status, 204);
    assert_eq!([status(0), status(1), status(2)], [401; 3]);
}

#[test]
fn the_http_port_speaks_tls_and_commands_verify_it() {
    let home = Home::new();
    let files = tempfile::tempdir().expect("a folder");
    let out = files.path().join("tls");
    let out = out.to_str().expect("a plain path");
    assert_eq!(run(&["cert", "server", "--out", out], None, "").0, 0);
    let tls = format!("[tls]\ncert = [\"{out}/server.pem\"]\nkey = [\"{out}/server.key\"]\n");
    home.configure(&format!("http.tls = true\n{tls}"));
    let node = home.start();
    let (http, ca) = (format!("https://{}", node.http), format!("{out}/ca.pem"));
    let data = home.data();
    let own = ["--http", &http, "--data-dir", data.to_str().expect("a plain path")];
    let trusting = [&own[..], &["--ca", &ca]].concat();
    let status = || run(&[&["status"], &trusting[..]].concat(), None, "");
    eventually("the feature level is raised", || status().1.contains("feature level 19"));
    let (code, _, error) = run(&[&["admin", "add", "ann"], &trusting[..]].concat(), None, "");
    assert_eq!(code, 0, "{error}");
    assert_eq!(status().0, 0, "with the key of the data directory");
    let (code, _, error) = run(&[&["status"], &own[..]].concat(), None, "");
    assert!(code == 1 && error.contains("certificate"), "an unknown authority: {error}");
    let plain = node.http.to_string();
    assert_eq!(run(&["status", "--http", &plain], None, "").0, 1, "no plain HTTP");
}

#[test]
fn a_file_gives_the_password_of_the_first_administrator() {
    let home = Home::new();
    let file = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(file.path(), format!("{PASSWORD}\n")).expect("written");
    home.configure(&format!("access.admin_password_file = \"{}\"\n", file.path().display()));
    let node = home.start();
    eventually("it is created", || login(&node, "admin", PASSWORD).status == 200);
    assert_eq!(get(&node, "/api/v1/clients", &[]).status, 401);
    assert!(!node.trace.text().contains(PASSWORD));
}

#[test]
fn secrets_are_neither_stored_nor_logged() {
    let home = Home::new();
    home.log("trace");
    let node = start(&home);
    run_beside(&home, &node, &["admin", "add", "ann", "--password-stdin"], PASSWORD);
    let token = token(&home, &node, "admin");
    let cookie = login(&node, "ann", PASSWORD).cookie();
    let other = json!({ "current": PASSWORD, "new": "weed-and-kelp" });
    assert_eq!(send(node.http, "PUT /api/v1/password", &[&cookie], &other).status, 204);
    assert_eq!(login(&node, "ann", "wrong-and-weed").status, 401);
    let audit = get(&node, "/api/v1/audit", &[&token]);
    let authors: Vec<Value> =
        audit.json()["items"].as_array().expect("items").iter().map(|one| one["author"].clone()).collect();
    assert_eq!(authors, ["ann", "key:operator", "key:operator"]);
    let shown = ["/api/v1/audit", "/api/v1/admins", "/api/v1/admins/ann", "/api/v1/tokens"];
    let shown = shown.map(|path| get(&node, path, &[&token]).body).concat();
    let log = node.trace.clone();
    node.stop();
    let secret = |header: &str| header.rsplit([' ', '=']).next().expect("a secret").to_owned();
    let secrets = [PASSWORD, "weed-and-kelp", "wrong-and-weed"].map(str::to_owned);
    let files = read_files(&home.data());
    for secret in secrets.into_iter().chain([secret(&token), secret(&cookie)]) {
        assert!(!log.text().contains(&secret), "the log has {secret}");
        assert!(!shown.contains(&secret), "the API shows {secret}");
        assert!(!files.contains(&secret), "the data directory has {secret}");
    }
    assert!(files.contains("argon2id"), "the search finds what is there");
}

/// Content of all files below `dir`.
fn read_files(dir: &std::path::Path) -> String {
    let entries = std::fs::read_dir(dir).expect("a folder").flatten().map(|entry| entry.path());
    let content = entries.map(|path| {
        if path.is_dir() {
            return read_files(&path);
        }
        String::from_utf8_lossy(&std::fs::read(&path).expect("a file")).into_owned()
    });
    content.collect()
}
