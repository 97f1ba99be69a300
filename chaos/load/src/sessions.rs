//! Durable sessions that stay in the broker between the steps of a measurement.

use std::io;

use crate::LoadArgs;
use crate::bulk::{self, BulkPublish};
use crate::clients::{self, LoadClient};
use crate::connections::Connections;

/// Clients that connect at a time when all return together, unless the load has a window.
const RETURNING_MAX: usize = 500;

/// Connected clients with durable sessions and one subscription each. A drop closes their sockets.
pub struct DurableClients {
    clients: Vec<LoadClient>,
    connections: Connections,
}

impl DurableClients {
    /// Connects and subscribes `count` clients.
    pub fn connect(args: &LoadArgs, count: usize) -> io::Result<Self> {
        let run = args.run_id();
        let clients: Vec<LoadClient> = (0..count).map(|index| client(&run, &index.to_string())).collect();
        let mut connections = args.connections(0)?;
        clients::connect_all(&mut connections, &clients)?;
        Ok(Self { clients, connections })
    }

    /// Closes all connections. Their ports are free at once, which keeps many further connections fast.
    pub fn close(mut self) {
        self.cut();
    }

    /// Closes the connections, and removes the sessions.
    pub(crate) fn remove(mut self, args: &LoadArgs) -> io::Result<()> {
        self.cut();
        clients::remove_sessions(args, &self.clients)
    }

    pub(crate) fn cut(&mut self) {
        (0..self.connections.len()).for_each(|connection| self.connections.close(connection));
    }

    /// Connects all clients to the nodes of `args`. Fails if a session is missing.
    pub fn resume(&mut self, args: &LoadArgs) -> io::Result<()> {
        self.clients.iter_mut().for_each(|client| client.filters.clear());
        self.connections = args.connections(0)?;
        let returning_max = args.window.map_or(RETURNING_MAX, |window| window.max(1) as usize);
        let present =
            clients::connect_limited(&mut self.connections, &self.clients, returning_max)?.sessions_present;
        if present < self.clients.len() {
            return Err(io::Error::other(format!(
                "only {present} of {} sessions are present",
                self.clients.len()
            )));
        }
        Ok(())
    }
}

/// Publishes `count` messages for a durable session whose client is away.
pub fn store_backlog(args: &LoadArgs, count: u64) -> io::Result<()> {
    let (run, publishers) = (args.run_id(), 50);
    bulk::subscribe_and_disconnect(args, &client(&run, "+"))?;
    let topics = (0..publishers).map(|publisher| vec![format!("load/{run}/{publisher}")]).collect();
    let each = count / publishers as u64;
    BulkPublish { run, publishers, topics, first_every: 0, each, retain: false }.run(args).map(drop)
}

fn client(run: &str, level: &str) -> LoadClient {
    LoadClient {
        client_id: format!("load-{run}-{level}"),
        durable: true,
        filters: vec![(format!("load/{run}/{level}"), 1)],
    }
}
