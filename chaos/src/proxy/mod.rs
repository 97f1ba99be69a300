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
use std::sync::atomic::Ordering;
use std::thread::{self, JoinHandle};

use tokio::runtime;
use tokio::sync::Notify;

pub use rule::{Rule, RuleId};

use self::link::Links;
use self::relay::Front;
use crate::seed::Seed;

/// Requested size of the socket buffers, which hold datagrams while the proxy thread waits for the CPU.
const SOCKET_BYTES: usize = 4 << 20;

/// A running proxy, which ends when this is dropped.
pub struct Proxy {
    fronts: Vec<SocketAddr>,
    /// The two fronts of each node, of which one is open.
    alternatives: Vec<[Front; 2]>,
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
        let links = Arc::new(Links::new(nodes.len(), seed));
        let stop = Arc::new(Notify::new());
        let runtime = runtime::Builder::new_current_thread().enable_all().build()?;
        let mut relays = Vec::new();
        let alternatives: Vec<[Front; 2]> = {
            let _in = runtime.enter();
            let open = relay::add_fronts(nodes, &links, true, &mut relays)?;
            let closed = relay::add_fronts(nodes, &links, false, &mut relays)?;
            open.into_iter().zip(closed).map(Into::into).collect()
        };
        let fronts = alternatives.iter().map(|[open, _]| open.address).collect();
        let stopped = Arc::clone(&stop);
        let thread = thread::Builder::new().name("proxy".to_owned()).spawn(move || {
            runtime.block_on(async {
                relays.into_iter().for_each(|relay| drop(tokio::spawn(relay)));
                stopped.notified().await;
            });
            runtime.shutdown_background();
        })?;
        Ok(Proxy { fronts, alternatives, links, stop, thread: Some(thread) })
    }

    /// Addresses under which the nodes reach each other at first.
    pub fn fronts(&self) -> &[SocketAddr] {
        &self.fronts
    }

    /// Closes the fronts of these nodes, and opens others. Returns the addresses of all nodes.
    pub(crate) fn change_fronts(&self, nodes: &[usize]) -> Vec<SocketAddr> {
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
