//! Legal and illegal packets of three clients in any order, to a node in this process. Two other clients exchange messages
//! after each input, and must not notice anything.
#![no_main]

use std::cell::RefCell;
use std::net::SocketAddr;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use holdfast_node::bootstrap::Node;
use libfuzzer_sys::fuzz_target;
use sequence::{Bystanders, play};
use holdfast_node_config::{Config, ListenerKind, Sources};

#[allow(dead_code, reason = "the tests of the node use the rest")]
#[path = "../../tests/common/client.rs"]
mod client;
#[allow(dead_code, reason = "the tests of the node use the rest")]
#[path = "../../tests/common/wire.rs"]
mod wire;
#[path = "../../tests/common/sequence.rs"]
mod sequence;

/// Longest wait for an answer.
const PATIENCE: Duration = Duration::from_secs(20);

/// Address of the node, which runs as long as the process.
fn node() -> SocketAddr {
    static ADDRESS: OnceLock<SocketAddr> = OnceLock::new();
    *ADDRESS.get_or_init(|| {
        let folder = tempfile::tempdir().expect("a folder").keep();
        let settings = [
            ("HOLDFAST_DATA_DIR", folder.to_str().expect("a path in UTF-8")),
            ("HOLDFAST_LISTENERS_MQTT", "127.0.0.1:0"),
            ("HOLDFAST_LISTENERS_HTTP", "127.0.0.1:0"),
            ("HOLDFAST_LISTENERS_CLUSTER", "127.0.0.1:0"),
            ("HOLDFAST_PARTITIONS", "2"),
            ("HOLDFAST_SESSION_GROUPS", "2"),
            ("HOLDFAST_WORKERS", "2"),
            ("HOLDFAST_STORAGE_FSYNC", "unsafe-none"),
            ("HOLDFAST_MQTT_RECEIVE_MAXIMUM", "4"),
        ];
        let environment = settings.map(|(name, value)| (name.to_owned(), value.to_owned())).to_vec();
        let config = Config::load(&Sources { environment, ..Sources::default() }).expect("good settings");
        let failed = Arc::new(|error| panic!("the node has ended: {error}"));
        let node = Node::start(&config, failed, &AtomicBool::new(false)).expect("a node");
        let address = node.mqtt(ListenerKind::Mqtt)[0];
        std::mem::forget(node);
        address
    })
}

thread_local! {
    static BYSTANDERS: RefCell<Bystanders> = RefCell::new(Bystanders::new(node()));
}

fuzz_target!(|input: &[u8]| {
    BYSTANDERS.with_borrow_mut(|bystanders| {
        play(node(), input);
        bystanders.check();
    });
});
