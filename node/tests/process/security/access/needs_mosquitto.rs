//! The files of mosquitto mean the same to both brokers. `./just test-rest` skips this module if mosquitto is not installed.

use std::process::{Command, Stdio};

use super::{PASSWORD, configure, file, write_users};
use crate::common::client::Client;
use crate::common::wire::{Connect, Message};
use crate::common::{Home, eventually};

/// A mosquitto with the same files. It is stopped when this is dropped.
struct Mosquitto {
    child: std::process::Child,
    address: std::net::SocketAddr,
}

impl Mosquitto {
    fn start(home: &Home) -> Self {
        let address =
            std::net::TcpListener::bind("127.0.0.1:0").and_then(|it| it.local_addr()).expect("a port");
        let [users, rules] = ["passwd", "acl"].map(|name| file(home, name).display().to_string());
        let settings = format!(
            "listener {} 127.0.0.1\nallow_anonymous true\npassword_file {users}\nacl_file {rules}\nuser root\n",
            address.port()
        );
        std::fs::write(file(home, "mosquitto.conf"), settings).expect("written");
        let path = format!("{}:/usr/sbin:/usr/local/sbin", std::env::var("PATH").unwrap_or_default());
        let mut command = Command::new("mosquitto");
        command.env("PATH", path).arg("-c").arg(file(home, "mosquitto.conf"));
        let child =
            command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().expect("mosquitto is installed");
        eventually("mosquitto listens", || std::net::TcpStream::connect(address).is_ok());
        Self { child, address }
    }
}

impl Drop for Mosquitto {
    fn drop(&mut self) {
        // It may have ended already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Topics that a client may publish to and receive, found by asking.
fn rights(
    address: std::net::SocketAddr,
    login: Option<(&str, &str)>,
    topics: &[&str],
) -> Option<Vec<String>> {
    let connect = Connect { login, ..Connect::clean("pump") };
    let mut client = Client::open(address, 5);
    if client.connect(connect).1 != 0 {
        return None;
    }
    let mut master = Client::open(address, 5);
    let root = Connect { login: Some(("root", PASSWORD)), ..Connect::clean("root") };
    assert_eq!(master.connect(root).1, 0);
    master.subscribe("#", 1);
    client.try_subscribe("#", 1);
    let mut found = Vec::new();
    for name in ["write", "read"] {
        let (from, to) =
            if name == "write" { (&mut client, &mut master) } else { (&mut master, &mut client) };
        for topic in topics {
            from.publish(&Message::new(topic, 0, name.as_bytes()));
        }
        // Everybody may use this topic.
        let end = format!("end of {name}");
        from.publish(&Message::new("open", 0, end.as_bytes()));
        let got =
            to.drain_to(end.as_bytes()).into_iter().filter(|message| message.payload == name.as_bytes());
        found.extend(got.map(|message| format!("{name} {}", message.topic)));
    }
    found.sort();
    Some(found)
}

#[test]
fn files_of_a_mosquitto_give_the_same_rights() {
    const ACL: &str = "# for clients without a name\ntopic read news/#\ntopic open\n\n\
        user ann\ntopic a/#\ntopic deny a/secret\ntopic read b/+\ntopic write c\ntopic open\n\
        topic admin/ann\n\nuser bob\ntopic readwrite a/+/x\ntopic open\n\nuser root\ntopic #\n\
        pattern write dev/%c/out\npattern read dev/%c/in\npattern readwrite home/%u/#\n\
        pattern deny home/%u/cellar\npattern deny admin/#\npattern read all of it/+\n";
    let topics = [
        "a",
        "a/b",
        "a/secret",
        "a/b/x",
        "b",
        "b/1",
        "b/1/2",
        "c",
        "news/1",
        "admin/ann",
        "admin/bob",
        "dev/pump/out",
        "dev/pump/in",
        "dev/other/in",
        "home/ann/door",
        "home/ann/cellar",
        "home/bob/door",
        "all of it/1",
        "x",
    ];
    let home = Home::new();
    configure(&home, ACL, "allow_anonymous = true\n");
    write_users(&home, &["ann", "bob", "root"]);
    let (node, mosquitto) = (home.start(), Mosquitto::start(&home));
    for login in [
        Some(("ann", PASSWORD)),
        Some(("bob", PASSWORD)),
        Some(("bob", "Kelp")),
        Some(("eve", PASSWORD)),
        None,
    ] {
        let expected = rights(mosquitto.address, login, &topics);
        assert_eq!(rights(node.mqtt, login, &topics), expected, "{login:?}");
        assert!(login != Some(("ann", PASSWORD)) || expected.is_some_and(|rights| rights.len() > 10));
    }
}
