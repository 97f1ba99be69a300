//! A simulated machine: clock and disk, which outlive the process of the node, and the process.

use std::sync::Arc;

use holdfast_cluster::shape::ClusterShape;
use holdfast_log::{Offset, ReadError};
use holdfast_node_base::fault::Fault;

use super::clock::{SimClock, Time};
use super::disk::SimDisk;
use super::net::SimNetwork;
use super::node::{Node, NodeEnvironment};
use super::node_config::NodeConfig;
use super::targets::Targets;

/// Size of one read from the log, in bytes.
const ENTRY_BYTES: u64 = 1 << 20;

pub(super) struct Host {
    pub(super) environment: NodeEnvironment,
    pub(super) config: NodeConfig,
    pub(super) presence: Presence,
    pub(super) node: Option<Node>,
    /// Time of the next start, in microseconds.
    pub(super) start_at: u64,
    /// Whether the disk is full.
    pub(super) full: bool,
    /// End of the current freeze, in microseconds.
    pub(super) frozen_until: u64,
    /// Offset up to which the log was read, by partition.
    read_up_to: Vec<u64>,
    /// Whether the process is stopping, and accepts no clients.
    pub(super) is_stopping: bool,
}

/// Whether the process of a machine is started.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Presence {
    /// Not before the cluster has added its node.
    Joining,
    /// After each end.
    Member,
    /// Never again.
    Lost,
}

/// An entry of the log: partition, first offset, checksum.
pub(super) type EntrySum = (u16, u64, u32);

impl Host {
    pub(super) fn new(
        config: NodeConfig,
        time: &Arc<Time>,
        network: Option<(Arc<SimNetwork>, usize)>,
        targets: &Arc<Targets>,
    ) -> Host {
        let clock = Arc::new(SimClock::new(Arc::clone(time)));
        let ignores_syncs = Fault::NeverSync.is_in(config.fault);
        let disk = Arc::new(SimDisk::new(network.is_none().then(|| Arc::clone(time)), ignores_syncs));
        let environment = NodeEnvironment {
            time: Arc::clone(time),
            clock,
            disk,
            network,
            shape: Arc::default(),
            targets: Arc::clone(targets),
        };
        let presence = if config.joins { Presence::Joining } else { Presence::Member };
        Host {
            environment,
            config,
            presence,
            node: None,
            start_at: 0,
            full: false,
            frozen_until: 0,
            read_up_to: Vec::new(),
            is_stopping: false,
        }
    }

    /// Starts the process of the node.
    pub(super) fn open(&mut self, seed: u64) -> Result<(), String> {
        if let Some((network, node)) = &self.environment.network {
            self.environment.clock.start_process();
            network.started(*node, self.environment.time.micros());
        }
        let node = self.node.insert(Node::open(&self.config, &self.environment, seed)?);
        self.read_up_to = vec![0; node.route.partitions().into()];
        Ok(())
    }

    /// Ends the process.
    pub(super) fn close(&mut self, graceful: bool) {
        self.node = None;
        self.is_stopping = false;
        self.frozen_until = 0;
        self.environment.disk.take_sync_wait();
        if let Some((network, node)) = &self.environment.network {
            network.ended(*node, self.environment.time.micros(), graceful);
        }
    }

    /// The shape with which the next process starts.
    pub(super) fn shape(&self) -> ClusterShape {
        self.environment.identity(&self.config).shape()
    }

    pub(super) fn lease_micros(&self) -> u64 {
        self.config.lease.as_micros() as u64
    }

    pub(super) fn frozen(&self) -> bool {
        self.environment.time.micros() < self.frozen_until
    }

    /// Whether the process runs and is not frozen.
    pub(super) fn is_running(&self) -> bool {
        self.node.is_some() && !self.frozen()
    }

    /// Whether the node has a valid lease.
    pub(super) fn is_serving(&self) -> bool {
        self.node.as_ref().is_some_and(Node::is_serving)
    }

    /// Whether clients can connect.
    pub(super) fn accepts_clients(&self) -> bool {
        self.node.as_ref().is_some_and(|node| node.open) && !self.is_stopping
    }

    /// Reads new entries of the log; after a start, all of them.
    pub(super) fn read_log(&mut self) -> Result<Vec<EntrySum>, String> {
        let mut sums = Vec::new();
        let Some(node) = &self.node else { return Ok(sums) };
        for partition in node.route.all_partitions() {
            let Some((first, end)) = node.reader.bounds(partition.group()) else { continue };
            let up_to = &mut self.read_up_to[partition.index()];
            *up_to = (*up_to).max(first.get());
            while *up_to < end.get() {
                let read = node.reader.read(partition.group(), Offset::new(*up_to), ENTRY_BYTES);
                let entries = match read {
                    Ok(entries) => entries,
                    // Damage is reported and not served, as required after a flipped bit.
                    Err(ReadError::Damaged { .. } | ReadError::NotHeld { .. })
                        if self.environment.disk.is_damaged() =>
                    {
                        break;
                    }
                    // A restore has skipped these offsets.
                    Err(ReadError::Lost { next }) if !self.config.identity.former_cluster_ids.is_empty() => {
                        *up_to = next.get();
                        continue;
                    }
                    Err(error) => return Err(format!("{partition} at {up_to}: {error}")),
                };
                let Some(last) = entries.last() else { break };
                *up_to = last.end().get();
                let sum = |entry: &Arc<holdfast_log::Entry>| crc32fast::hash(&entry.payload);
                sums.extend(entries.iter().map(|entry| (partition.get(), entry.base.get(), sum(entry))));
            }
        }
        Ok(sums)
    }
}
