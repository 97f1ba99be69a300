//! A node repeats no question to a seed that has not answered yet, however much time passes on its clock.

use std::net::UdpSocket;
use std::sync::Arc;

use bytes::Bytes;
use tempfile::TempDir;

use super::machine::ASK_INTERVAL_MS;
use super::*;
use crate::link::{CERTIFICATES_CHECK, Certificates, Frame, Link, LinkConfig, LocalNode};

/// Repetitions that become due. They would use up all handshakes of a seed.
const INTERVALS: u64 = 100;

/// A blank node, and two seeds that never read their sockets.
struct Asker {
    link: Link,
    seeds: Vec<String>,
    dir: TempDir,
    _sockets: [UdpSocket; 2],
}

impl Asker {
    fn new() -> Self {
        let socket = || UdpSocket::bind("127.0.0.1:0").expect("a port");
        let local_node = LocalNode {
            identity: None,
            node_uuid: "kelp".to_owned(),
            start_number: 1,
            address: String::new(),
            protocol_min: crate::link::PROTOCOLS.0,
        };
        let dir = tempfile::tempdir().expect("a folder");
        let key = dir.path().join("link.key");
        crate::link::key::write_file(&key).expect("written");
        let config = LinkConfig {
            socket: socket(),
            certificates: Certificates::Key(key),
            certificates_check: CERTIFICATES_CHECK,
            local_node,
            seed: 1,
        };
        let sockets = [socket(), socket()];
        Self {
            link: Link::open(config, Arc::new(|| ())).expect("opened"),
            seeds: sockets.iter().map(|socket| socket.local_addr().expect("bound").to_string()).collect(),
            dir,
            _sockets: sockets,
        }
    }

    fn driver(&self) -> Driver {
        let config = FoundingConfig::new(self.seeds.clone(), 1, 1, 3);
        let setup = Setup { config, node_id: None, nonce: "nonce".to_owned(), entropy: 1 };
        let start = DirectoryState::Blank { uuid: "kelp".to_owned() };
        Driver::new(setup, start, self.dir.path().join("data")).expect("the seeds are valid")
    }

    /// Number of questions that `step` sends while the repetitions become due.
    fn count_questions(&self, mut step: impl FnMut(Now)) -> u64 {
        (0..INTERVALS).for_each(|interval| step(Now { ms: interval * ASK_INTERVAL_MS, wall_ms: 0 }));
        // Tokens count from 0.
        self.link.ask(self.seeds[0].clone(), Frame::App(Bytes::new()))
    }
}

#[test]
fn a_founder_has_one_open_question_to_a_slow_seed() {
    let asker = Asker::new();
    let mut driver = asker.driver();
    let step = |now| drop(driver.step(&asker.link, now, &mut Vec::new()).expect("it waits"));
    assert_eq!(asker.count_questions(step), 2);
}

#[test]
fn a_node_that_joins_has_one_open_question_to_a_slow_seed() {
    let asker = Asker::new();
    let request = JoinRequest::new("kelp".to_owned(), None, "a:9".to_owned());
    let dir = asker.dir.path().join("data");
    let client = JoinClient::new("reef".to_owned(), request, asker.seeds.clone(), &asker.seeds[0], dir);
    let mut client = client.expect("written");
    let step = |now: Now| drop(client.step(&asker.link, now.ms, &mut drop).expect("it waits"));
    assert_eq!(asker.count_questions(step), 2);
}

#[test]
fn the_check_of_the_seeds_has_one_open_question_to_a_slow_seed() {
    let asker = Asker::new();
    let mut check = SeedCheck::new(asker.driver(), asker.seeds.clone(), None);
    let step = |now| drop(check.step(&asker.link, now).expect("it waits"));
    assert_eq!(asker.count_questions(step), 2);
}
