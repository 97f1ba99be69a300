//! A program of the first release, 4ffbf04, still compiles and runs.

#![allow(deprecated, unused_imports, reason = "the old names are what is tested")]

use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use holdfast_node::cluster::{Charter, next_life};
use holdfast_node::codec::{Forward, Frame, Limits, Packet, Side, Version, decode, frame};
use holdfast_node::config::{Config, Sources};
use holdfast_node::log::{Account, Committed, Figures, Flushed, Opening, Outcome, Saved, Violation};
use holdfast_node::start::Node;
use holdfast_node::{args, board, catchup, mail, record, route};

#[test]
fn a_program_of_the_first_release_starts_a_node_and_decodes_its_packets() {
    let folder = tempfile::tempdir().unwrap();
    let listeners = ["MQTT", "HTTP", "CLUSTER"]
        .map(|name| (format!("HOLDFAST_LISTENERS_{name}"), "127.0.0.1:0".to_owned()));
    let environment = listeners
        .into_iter()
        .chain([("HOLDFAST_DATA_DIR".into(), folder.path().display().to_string())])
        .collect();
    let config = Config::load(&Sources { environment, ..Sources::default() }).unwrap();
    let node = Node::start(&config, Arc::new(|error| panic!("{error}")), &AtomicBool::new(false)).unwrap();
    let (mut client, mut bytes) =
        (TcpStream::connect(node.mqtt()).unwrap(), b"\x10\x0d\0\x04MQTT\x04\x02\0\0\0\x01c".to_vec());
    Packet::PingReq.encode(Version::V4, &mut bytes);
    client.write_all(&bytes).unwrap();
    client.read_exact(&mut bytes[..6]).unwrap();
    assert!(matches!(frame(&bytes[..4], &Limits::default()), Ok(Some(Frame { .. }))));
    assert!(matches!(
        decode(&bytes[4..6], Version::V4, Side::Client, &Limits::default()),
        Ok(Some((Packet::PingResp, 2)))
    ));
    node.stop().unwrap();
}
