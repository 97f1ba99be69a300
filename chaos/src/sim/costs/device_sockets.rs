//! Connects a fleet of devices to a simulated cluster. A step visits only the sockets that have something to do.

use std::collections::BTreeSet;

use holdfast_chaos_load::device_fleet::{DeviceFleet, DeviceSockets};
use holdfast_chaos_net::wire;
use holdfast_chaos_net::wire::{Connect, Level};

use super::cluster::Cluster;
use crate::sim::socket::Socket;

pub(super) struct SimSockets {
    pub(super) cluster: Cluster,
    /// The number of each device's socket.
    by_device: Vec<u64>,
    opened: u64,
    /// Sockets that a worker may have to read.
    readable: BTreeSet<u64>,
}

impl SimSockets {
    pub(super) fn new(cluster: Cluster, devices: usize) -> Self {
        Self { cluster, by_device: vec![0; devices], opened: 0, readable: BTreeSet::new() }
    }

    /// Lets the time pass, and runs devices and nodes once.
    pub(super) fn step(&mut self, fleet: &mut DeviceFleet, micros: u64) -> Result<(), String> {
        self.cluster.advance(micros);
        fleet.advance(self.cluster.time.micros(), self)?;
        let mut visited = std::mem::take(&mut self.readable);
        visited.iter().for_each(|number| self.cluster.read(*number));
        self.cluster.run_turns(|number| {
            visited.insert(number);
        })?;
        visited.into_iter().try_for_each(|number| self.receive(fleet, number))
    }

    /// Passes the output of a worker to its device.
    fn receive(&mut self, fleet: &mut DeviceFleet, number: u64) -> Result<(), String> {
        let Cluster { time, nodes, sockets, .. } = &mut self.cluster;
        let Some(socket) = sockets.get_mut(&number) else { return Ok(()) };
        if socket.abandoned {
            socket.to_client.clear();
        }
        let mut taken = 0;
        while let Some((packet, bytes)) =
            wire::take(&socket.to_client[taken..], Level::V5).map_err(|error| error.to_string())?
        {
            fleet.on_packet(socket.client, packet, time.micros(), &mut socket.to_worker);
            taken += bytes;
        }
        socket.to_client.drain(..taken);
        if socket.is_finished() && socket.abandoned {
            sockets.remove(&number);
        } else if socket.is_finished() {
            return Err(format!("a node has closed the connection of {}", socket.client_id));
        } else if socket.abandoned || !socket.to_worker.is_empty() || nodes[socket.host].readable(socket) {
            self.readable.insert(number);
        }
        Ok(())
    }

    fn socket(&mut self, device: usize) -> &mut Socket {
        let number = self.by_device[device];
        self.readable.insert(number);
        self.cluster.sockets.get_mut(&number).expect("a device uses only its open socket")
    }
}

impl DeviceSockets for SimSockets {
    fn open(&mut self, device: usize, node: usize, connect: &Connect<'_>) {
        self.opened += 1;
        self.by_device[device] = self.opened;
        self.cluster.sockets.insert(self.opened, Socket::new(device, connect.client_id, (node, 0)));
        wire::connect(self.output(device), connect);
    }

    fn close(&mut self, device: usize) {
        let socket = self.socket(device);
        wire::disconnect(&mut socket.to_worker);
        socket.abandoned = true;
        socket.ended = true;
    }

    fn output(&mut self, device: usize) -> &mut Vec<u8> {
        &mut self.socket(device).to_worker
    }
}
