//! The loop of the proxy: it receives datagrams from all sockets, and forwards each when it is due.
//!
//! Datagrams leave in the order of their times. Those times do not depend on how late the loop wakes, so a coarse timer
//! changes no rate.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use mio::net::UdpSocket;
use mio::{Events, Interest, Poll, Token, Waker};

use super::link::Links;

/// Size of the largest datagram.
const DATAGRAM_BYTES: usize = 64 << 10;
/// Datagrams that are read from one socket before the others have their turn.
const DATAGRAMS_PER_TURN: usize = 32;
/// Token of the waker that ends the loop. Each other token is the index of a socket.
const STOP: Token = Token(usize::MAX);

/// Link, socket and target address of a forwarded datagram.
#[derive(Clone, Copy)]
struct Route {
    from: usize,
    to: usize,
    /// Index of the socket that sends it.
    out: usize,
    address: SocketAddr,
}

/// An address under which the others reach a node.
pub(super) struct Front {
    pub(super) address: SocketAddr,
    /// A closed front drops all datagrams.
    pub(super) is_open: Arc<AtomicBool>,
}

/// A socket of the proxy.
struct Socket {
    udp: UdpSocket,
    /// Routes by the address of the sender. Datagrams of unknown senders are dropped.
    routes: HashMap<SocketAddr, Route>,
    is_front_open: Arc<AtomicBool>,
}

/// What a delayed datagram reaches when it is due.
#[derive(Clone, Copy)]
enum Hop {
    Downlink,
    Receiver,
}

struct Delayed {
    route: Route,
    next_hop: Hop,
    bytes: Vec<u8>,
}

/// The sockets of the proxy, and the datagrams on their way.
pub(super) struct Relay {
    poll: Poll,
    sockets: Vec<Socket>,
    links: Arc<Links>,
    /// By due time, then by the order in which they were delayed.
    delayed: BTreeMap<(Instant, u64), Delayed>,
    delayed_total: u64,
}

impl Relay {
    /// Returns a relay without sockets, and the waker that ends [`Relay::run`].
    pub(super) fn new(links: Arc<Links>) -> io::Result<(Relay, Waker)> {
        let poll = Poll::new()?;
        let stop = Waker::new(poll.registry(), STOP)?;
        Ok((Relay { poll, sockets: Vec::new(), links, delayed: BTreeMap::new(), delayed_total: 0 }, stop))
    }

    /// Creates a front for each node.
    pub(super) fn add_fronts(&mut self, nodes: &[SocketAddr], is_open: bool) -> io::Result<Vec<Front>> {
        let mut fronts = Vec::new();
        for (to, receiver) in nodes.iter().copied().enumerate() {
            let is_open = Arc::new(AtomicBool::new(is_open));
            let front = self.add_socket(&is_open)?;
            for (from, sender) in nodes.iter().copied().enumerate() {
                let back = self.add_socket(&is_open)?;
                let there = Route { from, to, out: back, address: receiver };
                let back_again = Route { from: to, to: from, out: front, address: sender };
                self.sockets[front].routes.insert(sender, there);
                self.sockets[back].routes.insert(receiver, back_again);
            }
            fronts.push(Front { address: self.sockets[front].udp.local_addr()?, is_open });
        }
        Ok(fronts)
    }

    /// Returns the index of a new socket.
    fn add_socket(&mut self, is_front_open: &Arc<AtomicBool>) -> io::Result<usize> {
        let index = self.sockets.len();
        let mut udp = UdpSocket::from_std(super::socket()?);
        self.poll.registry().register(&mut udp, Token(index), Interest::READABLE)?;
        self.sockets.push(Socket { udp, routes: HashMap::new(), is_front_open: Arc::clone(is_front_open) });
        Ok(index)
    }

    /// Forwards datagrams until the waker is woken.
    pub(super) fn run(mut self) {
        let mut events = Events::with_capacity(self.sockets.len() + 1);
        let mut buffer = vec![0; DATAGRAM_BYTES];
        let mut readable = VecDeque::new();
        loop {
            let next_due = self.delayed.keys().next().map(|(at, _)| at.duration_since(Instant::now()));
            let timeout = if readable.is_empty() { next_due } else { Some(Duration::ZERO) };
            if let Err(error) = self.poll.poll(&mut events, timeout) {
                assert_eq!(error.kind(), io::ErrorKind::Interrupted, "the proxy cannot poll: {error}");
            }
            for event in &events {
                if event.token() == STOP {
                    return;
                }
                if !readable.contains(&event.token().0) {
                    readable.push_back(event.token().0);
                }
            }
            self.forward_due();
            readable.retain(|socket| self.receive(*socket, &mut buffer));
        }
    }

    /// Reads some datagrams from a socket. Returns whether it may have more.
    fn receive(&mut self, index: usize, buffer: &mut [u8]) -> bool {
        for _ in 0..DATAGRAMS_PER_TURN {
            let socket = &self.sockets[index];
            let (length, sender) = match socket.udp.recv_from(buffer) {
                Ok(received) => received,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return false,
                // The kernel reports here that a peer is down. Datagrams to it are lost.
                Err(_) => continue,
            };
            let is_open = socket.is_front_open.load(Ordering::Relaxed);
            let Some(route) = socket.routes.get(&sender).copied().filter(|_| is_open) else { continue };
            let now = Instant::now();
            for at in self.links.schedule(route.from, route.to, length, now).into_iter().flatten() {
                if at > now {
                    self.delay(
                        at,
                        Delayed { route, next_hop: Hop::Downlink, bytes: buffer[..length].to_vec() },
                    );
                } else {
                    self.enter_downlink(route, at, &buffer[..length]);
                }
            }
        }
        true
    }

    fn forward_due(&mut self) {
        let now = Instant::now();
        while let Some(first) = self.delayed.first_entry().filter(|first| first.key().0 <= now) {
            let ((at, _), Delayed { route, next_hop, bytes }) = first.remove_entry();
            if !self.links.is_open(route.from, route.to) {
                continue;
            }
            match next_hop {
                Hop::Downlink => self.enter_downlink(route, at, bytes),
                Hop::Receiver => self.send(route, &bytes),
            }
        }
    }

    /// A datagram reaches the downlink of its receiver at this time. Borrowed bytes are copied only if they have to wait.
    fn enter_downlink(&mut self, route: Route, arrival: Instant, bytes: impl AsRef<[u8]> + Into<Vec<u8>>) {
        match self.links.admit_to_downlink(route.from, route.to, bytes.as_ref().len(), arrival) {
            Some(at) if at > arrival => {
                self.delay(at, Delayed { route, next_hop: Hop::Receiver, bytes: bytes.into() });
            }
            Some(_) => self.send(route, bytes.as_ref()),
            None => {}
        }
    }

    fn delay(&mut self, until: Instant, datagram: Delayed) {
        self.delayed_total += 1;
        self.delayed.insert((until, self.delayed_total), datagram);
    }

    fn send(&self, route: Route, bytes: &[u8]) {
        // A datagram that cannot be sent is lost, as on any network.
        self.sockets[route.out].udp.send_to(bytes, route.address).ok();
    }
}
