//! A UDP proxy between the nodes of a cluster, in user space. It delays, drops, duplicates and reorders datagrams, and
//! cuts links.
//!
//! ```text
//!   node j  --->  front of i   [link j to i]  --->  back of (j, i)  --->  node i
//!   node j  <---  front of i   [link i to j]  <---  back of (j, i)  <---  node i
//! ```
//! The other nodes know a node only by the address of its front. A datagram is assigned to a link by the address of its
//! sender, and forwarded from a socket that belongs to the pair, so that answers come back through the proxy. The proxy
//! needs no root rights, and nodes do not notice it.

mod link;
mod relay;
mod rule;

use std::io;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::sync::Arc;
use std::thread::{self, JoinHandle};

use tokio::runtime;
use tokio::sync::Notify;

pub use rule::{Rule, RuleId};

use self::link::Links;
use crate::seed::Seed;

/// Requested size of the socket buffers, which hold datagrams while the proxy thread waits for the CPU.
const SOCKET_BYTES: usize = 4 << 20;

/// A running proxy, which ends when this is dropped.
pub struct Proxy {
    fronts: Vec<SocketAddr>,
    links: Arc<Links>,
    stop: Arc<Notify>,
    thread: Option<JoinHandle<()>>,
}

impl Proxy {
    /// Starts a proxy for nodes with these link addresses. All datagrams pass until a rule is added.
    ///
    /// # Errors
    /// [`io::Error`] if sockets or the thread cannot be created. The caller reports it.
    pub fn start(nodes: &[SocketAddr], seed: &mut Seed) -> io::Result<Proxy> {
        let sockets = nodes.iter().map(|_| socket()).collect::<io::Result<Vec<_>>>()?;
        let fronts = sockets.iter().map(UdpSocket::local_addr).collect::<io::Result<Vec<_>>>()?;
        let links = Arc::new(Links::new(nodes.len(), seed));
        let stop = Arc::new(Notify::new());
        let runtime = runtime::Builder::new_current_thread().enable_all().build()?;
        let relays = {
            let _in = runtime.enter();
            relay::all(nodes, sockets, &links)?
        };
        let stopped = Arc::clone(&stop);
        let thread = thread::Builder::new().name("proxy".to_owned()).spawn(move || {
            runtime.block_on(async {
                relays.into_iter().for_each(|relay| drop(tokio::spawn(relay)));
                stopped.notified().await;
            });
            runtime.shutdown_background();
        })?;
        Ok(Proxy { fronts, links, stop, thread: Some(thread) })
    }

    /// Addresses under which the nodes reach each other.
    pub fn fronts(&self) -> &[SocketAddr] {
        &self.fronts
    }

    /// Adds a rule for datagrams from one node to another. Rules of one link add up.
    pub fn add_rule(&self, from: usize, to: usize, rule: Rule) -> RuleId {
        self.links.add_rule(from, to, rule)
    }

    /// Removes a rule.
    pub fn remove_rule(&self, id: RuleId) {
        self.links.remove_rule(id);
    }

    /// Numbers of datagrams that were forwarded and dropped, from one node to another.
    pub fn counts(&self, from: usize, to: usize) -> (u64, u64) {
        self.links.counts(from, to)
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.stop.notify_one();
        if let Some(thread) = self.thread.take() {
            // A panic of the proxy thread shows in the links between the nodes.
            thread.join().ok();
        }
    }
}

/// A bound socket with buffers as large as the kernel permits.
fn socket() -> io::Result<UdpSocket> {
    let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0))?;
    socket.set_nonblocking(true)?;
    let options = socket2::SockRef::from(&socket);
    options.set_recv_buffer_size(SOCKET_BYTES)?;
    options.set_send_buffer_size(SOCKET_BYTES)?;
    Ok(socket)
}

#[cfg(test)]
mod tests;
