//! Forwarding loops of the proxy: each receives datagrams from one socket and forwards them when they are due.

use std::collections::HashMap;
use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio::net::UdpSocket;
use tokio::time::{Instant, sleep_until};

use super::link::Links;

/// Size of the largest datagram.
const DATAGRAM_BYTES: usize = 64 << 10;

/// A forwarding loop that was not started yet.
pub(super) type Relay = Pin<Box<dyn Future<Output = ()> + Send>>;

/// Link, socket and target address of a forwarded datagram.
#[derive(Clone)]
struct Route {
    from: usize,
    to: usize,
    out: Arc<UdpSocket>,
    address: SocketAddr,
    links: Arc<Links>,
    is_front_open: Arc<AtomicBool>,
}

/// An address under which the others reach a node.
pub(super) struct Front {
    pub(super) address: SocketAddr,
    /// A closed front drops all datagrams.
    pub(super) is_open: Arc<AtomicBool>,
}

/// Creates a front for each node, and adds the loops of its sockets to `relays`.
pub(super) fn add_fronts(
    nodes: &[SocketAddr],
    links: &Arc<Links>,
    is_open: bool,
    relays: &mut Vec<Relay>,
) -> io::Result<Vec<Front>> {
    let mut fronts = Vec::new();
    for (to, receiver) in nodes.iter().copied().enumerate() {
        let front = Arc::new(UdpSocket::from_std(super::socket()?)?);
        let is_open = Arc::new(AtomicBool::new(is_open));
        fronts.push(Front { address: front.local_addr()?, is_open: Arc::clone(&is_open) });
        let mut routes = HashMap::new();
        for (from, sender) in nodes.iter().enumerate() {
            let back = Arc::new(UdpSocket::from_std(super::socket()?)?);
            let links = Arc::clone(links);
            let there = Route {
                from,
                to,
                out: Arc::clone(&back),
                address: receiver,
                links,
                is_front_open: Arc::clone(&is_open),
            };
            let back_again =
                Route { from: to, to: from, out: Arc::clone(&front), address: *sender, ..there.clone() };
            routes.insert(*sender, there);
            relays.push(Box::pin(relay(back, HashMap::from([(receiver, back_again)]))));
        }
        relays.push(Box::pin(relay(front, routes)));
    }
    Ok(fronts)
}

/// Forwards datagrams by the address of their sender. Datagrams of unknown senders are dropped.
async fn relay(socket: Arc<UdpSocket>, routes: HashMap<SocketAddr, Route>) {
    let mut bytes = vec![0; DATAGRAM_BYTES];
    loop {
        // The kernel reports here that a peer is down. Datagrams to it are lost.
        let Ok((length, sender)) = socket.recv_from(&mut bytes).await else { continue };
        let Some(route) = routes.get(&sender).filter(|route| route.is_front_open.load(Ordering::Relaxed))
        else {
            continue;
        };
        for at in route.links.schedule(route.from, route.to, length).into_iter().flatten() {
            if at <= Instant::now() {
                route.send(&bytes[..length]).await;
            } else {
                tokio::spawn(send_later(route.clone(), at, bytes[..length].to_vec()));
            }
        }
    }
}

async fn send_later(route: Route, at: Instant, bytes: Vec<u8>) {
    sleep_until(at).await;
    if route.links.is_open(route.from, route.to) {
        route.send(&bytes).await;
    }
}

impl Route {
    async fn send(&self, bytes: &[u8]) {
        // A datagram that cannot be sent is lost, as on any network.
        self.out.send_to(bytes, self.address).await.ok();
    }
}
