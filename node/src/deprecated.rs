//! Names of the first release that were renamed. docs/upgrade.md lists what has no successor.

#![allow(deprecated, reason = "they use each other")]

/// An earlier name.
#[deprecated(note = "use `cli`")]
pub mod args {
    pub use crate::exports::cli::{CertCommand, Cli, Command, StartArgs, cert_text, version_text};
}

/// An earlier name.
#[deprecated(note = "use `shared_state`")]
pub mod board {
    pub use crate::exports::shared_state::{LeaderView as Lead, SharedState as Board};
}

/// An earlier name.
#[deprecated(note = "use `log_reader`")]
pub mod catchup {
    pub use crate::exports::log_reader::LogReader as Catchup;
}

/// An earlier name.
#[deprecated(note = "use `channel`")]
pub mod mail {
    pub use crate::exports::channel::{
        Assign, AssignedMessage as Assigned, ConnectionKey, DrainId as Asker, Event, FilterChange as Want,
        FlushResult as Flushing, Gather, Mailbox, MembersRequest as ShareCall, PublishBatch as Batch,
        Qos0Batch as Live, ReadAnswer, ReadRequest as Read, Refused, Released, ReplyTo as From, Request,
        RetainedHit, RetainedPage, RetainedPosition as After, RetainedScan, ShareAssign,
        ShareDoneRecorded as ShareSettled, ShareFlush, ShareHeld, ShareJoined, ShareMember,
        ShareMemberGone as ShareGone, ShareMessage as ShareWord, ShareMessageDone as ShareDone,
        ShareMessageKind as ShareSaid, Wake,
    };
}

/// An earlier name.
#[deprecated(note = "use `message`")]
pub mod record {
    pub use crate::exports::message::{EntryFlags, Record, Records, Token, assemble, low_epoch, records};
}

/// An earlier name.
#[deprecated(note = "use `routing`")]
pub mod route {
    pub use crate::exports::routing::{Cover, META, Partition, Routing as Route, SLOTS, dispatcher, hash};
}

/// An earlier name.
#[deprecated(note = "use `bootstrap`")]
pub mod start {
    use std::net::SocketAddr;
    use std::sync::atomic::AtomicBool;

    use holdfast_node_config::{Config, ListenerKind};

    use crate::bootstrap;
    pub use crate::bootstrap::{Failed, NodeError, chain};

    /// A running node with one listener for MQTT.
    pub struct Node(bootstrap::Node);

    impl Node {
        /// See [`bootstrap::Node::start`].
        pub fn start(config: &Config, failed: Failed, stopping: &AtomicBool) -> Result<Self, NodeError> {
            bootstrap::Node::start(config, failed, stopping).map(Self)
        }

        /// Address of the first listener for plain MQTT. Panics if the settings have none.
        pub fn mqtt(&self) -> SocketAddr {
            self.0.mqtt(ListenerKind::Mqtt)[0]
        }

        /// Address of the HTTP server.
        pub fn http(&self) -> SocketAddr {
            self.0.http()
        }

        /// Address of the cluster link.
        pub fn cluster(&self) -> SocketAddr {
            self.0.cluster()
        }

        /// See [`bootstrap::Node::stop`].
        pub fn stop(self) -> Result<(), NodeError> {
            self.0.stop()
        }
    }
}
