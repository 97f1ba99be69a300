//! A UDP proxy between the nodes of a cluster, in user space. It delays, drops, duplicates and reorders datagrams, cuts
//! links, and limits the bandwidth of nodes.
//!
//! ```text
//!   node j  --->  front of i   [link j to i]  --->  back of (j, i)  --->  node i
//!   node j  <---  front of i   [link i to j]  <---  back of (j, i)  <---  node i
//! ```
//! The other nodes know a node only by the address of its front. A datagram is assigned to a link by the address of its
//! sender, and forwarded from a socket that belongs to the pair, so that answers come back through the proxy. The proxy
//! needs no root rights, and nodes do not notice it.
//!
//! A datagram passes the uplink of its sender, the rules of its link, and the downlink of its receiver.

mod relay;
mod link;
mod bandwidth;
mod rule;

use std::io;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::{self, JoinHandle};

use mio::Waker;

pub use bandwidth::Bandwidth;
pub use link::Traffic;
pub use rule::{Rule, RuleId};

use self::link::Links;
use self::relay::{Front, Relay};
use crate::seed::Seed;

/// Requested size of the socket buffers, which hold datagrams while the proxy thread waits for the CPU.
const SOCKET_BYTES: usize = 4 << 20;

/// A running proxy, which ends when this is dropped.
pub struct Proxy {
    fronts: Vec<SocketAddr>,
    /// The two fronts of each node, of which one is open.
    alternatives: Vec<[Front; 2]>,
    links: Arc<Links>,
    stop: Waker,
    thread: Option<JoinHandle<()>>,
}

impl Proxy {
    /// Starts a proxy for nodes with these link addresses. All datagrams pass until a rule is added.
    ///
    /// # Errors
    /// [`io::Error`] if sockets or the thread cannot be created. The caller reports it.
    pub fn start(nodes: &[SocketAddr], seed: &mut Seed) -> io::Result<Proxy> {
        let links = Arc::new(Links::new(nodes.len(), seed));
        let (mut relay, stop) = Relay::new(Arc::clone(&links))?;
        let open = relay.add_fronts(nodes, true)?;
        let closed = relay.add_fronts(nodes, false)?;
        let alternatives: Vec<[Front; 2]> = open.into_iter().zip(closed).map(Into::into).collect();
        let fronts = alternatives.iter().map(|[open, _]| open.address).collect();
        let thread = thread::Builder::new().name("proxy".to_owned()).spawn(move || relay.run())?;
        Ok(Proxy { fronts, alternatives, links, stop, thread: Some(thread) })
    }

    /// Addresses under which the nodes reach each other at first.
    pub fn fronts(&self) -> &[SocketAddr] {
        &self.fronts
    }

    /// Closes the fronts of these nodes, and opens others. Returns the addresses of all nodes.
    pub fn change_fronts(&self, nodes: &[usize]) -> Vec<SocketAddr> {
        for front in nodes.iter().flat_map(|node| &self.alternatives[*node]) {
            front.is_open.fetch_not(Ordering::Relaxed);
        }
        let open = self.alternatives.iter().flatten().filter(|front| front.is_open.load(Ordering::Relaxed));
        open.map(|front| front.address).collect()
    }

    /// Adds a rule for datagrams from one node to another. Rules of one link add up.
    pub fn add_rule(&self, from: usize, to: usize, rule: Rule) -> RuleId {
        self.links.add_rule(from, to, rule)
    }

    /// Removes a rule.
    pub fn remove_rule(&self, id: RuleId) {
        self.links.remove_rule(id);
    }

    /// Limits what a node sends to all its peers together, and what it receives from them. `None` ends the limit.
    pub fn set_bandwidth(&self, node: usize, bandwidth: Option<Bandwidth>) {
        self.links.set_bandwidth(node, bandwidth);
    }

    /// Drops packets above 1,500 bytes from now on. Call it before the nodes start, so that they discover this MTU and
    /// not that of loopback.
    pub fn set_ethernet_mtu(&self) {
        self.links.set_ethernet_mtu();
    }

    /// Bytes from one node to another, since the start.
    pub fn traffic(&self, from: usize, to: usize) -> Traffic {
        self.links.traffic(from, to)
    }

    /// Numbers of datagrams that were forwarded and dropped, from one node to another.
    pub fn counts(&self, from: usize, to: usize) -> (u64, u64) {
        self.links.counts(from, to)
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        if self.stop.wake().is_ok()
            && let Some(thread) = self.thread.take()
        {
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
