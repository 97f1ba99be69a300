//! Start and stop of the Kafka threads.

use std::sync::Arc;
use std::thread::JoinHandle;

use holdfast_node_authentication::Verifiers;
use holdfast_node_channel::{Event, Mailbox};
use holdfast_node_config::Config;
use holdfast_node_hub::OpenedHub;
use holdfast_node_kafka::{KafkaThreads, ListenerConfig, ServiceConfig};

use super::threads::NodeChannels;
use super::{NodeError, seed};

/// The threads end when it is dropped.
pub(super) struct KafkaService {
    inbox: Arc<Mailbox<Event>>,
    thread: Option<JoinHandle<()>>,
}

impl KafkaService {
    pub(super) fn start(
        config: &Config,
        listeners: Vec<ListenerConfig>,
        channels: &NodeChannels,
        opened: &mut OpenedHub,
        verifiers: &Verifiers,
    ) -> Result<Self, NodeError> {
        let inbox = Arc::clone(&channels.kafka);
        let service = ServiceConfig {
            node: opened.hub.node(),
            worker: opened.connect_kafka(Arc::clone(&inbox)),
            inbox: Arc::clone(&inbox),
            log: opened.log_access(),
            route: opened.route,
            clock: Arc::clone(&channels.clock),
            clock_offset: Arc::clone(&opened.clock_offset),
            seed: seed(),
            fault: config.fault,
        };
        let threads = KafkaThreads {
            readers: if listeners.is_empty() { 1 } else { config.workers.div_ceil(2) },
            wakeup: Arc::clone(&channels.kafka_wakeup),
            verifiers: verifiers.clone(),
            listeners,
            transports: Arc::clone(&channels.transports),
        };
        Ok(Self { inbox, thread: Some(threads.spawn(service).map_err(NodeError::Thread)?) })
    }

    /// Asks the threads to end, and does not wait for them.
    pub(super) fn detach(&mut self) -> Option<JoinHandle<()>> {
        self.inbox.send_one(Event::Stop);
        self.thread.take()
    }
}

impl Drop for KafkaService {
    fn drop(&mut self) {
        // They use the store. A thread that panicked has ended as well.
        let _ = self.detach().map(JoinHandle::join);
    }
}
