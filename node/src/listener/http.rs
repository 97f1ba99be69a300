//! MQTT clients of the HTTP port. The HTTP server keeps their sockets, because it may use TLS on them. A worker gets
//! one end of a socket pair instead.

use std::net::{SocketAddr, TcpStream};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use holdfast_node_admin::{ConnectToWorker, WorkerConnection};
use holdfast_node_base::metrics::{Connect, Limited};
use holdfast_node_channel::sockets::{Permit, Sockets};
use holdfast_node_channel::{Accepted, Event, Mailbox};

use super::accept::AcceptRate;

/// Maximum number of such clients on a node. One thread copies the bytes of all.
const CLIENTS_MAX: usize = 100;

/// Returns the function that connects a client of the HTTP port to a worker. `listener` is the number of its transport
/// layers. The limits `sockets` and `rate` are those of all listeners.
pub(crate) fn connect_to_worker(
    listener: u16,
    workers: Vec<Arc<Mailbox<Event>>>,
    sockets: Arc<Sockets>,
    rate: AcceptRate,
) -> ConnectToWorker {
    let (clients, turn) = (Sockets::new(CLIENTS_MAX, CLIENTS_MAX), AtomicUsize::new(0));
    Box::new(move |peer| {
        if !rate.delay().is_zero() {
            Limited::ConnectsNode.add();
            return Err("too many clients are connecting (limits.connects.node)");
        }
        // Besides the socket of the worker there are the one of the client and the other end of the pair.
        let mut permits = Vec::new();
        for limit in [&clients, &sockets, &sockets] {
            let mut permit = admit(limit)?;
            permit.identified();
            permits.push(permit);
        }
        let permit = admit(&sockets)?;
        let (own, stream) = socket_pair().map_err(|_| "cannot open a socket")?;
        let peer = SocketAddr::new(peer.ip().to_canonical(), peer.port());
        let worker = &workers[turn.fetch_add(1, Ordering::Relaxed) % workers.len()];
        worker.send_one(Event::Accepted(Accepted { stream, peer, permit, listener, place: None }));
        Ok(WorkerConnection { stream: own, permits })
    })
}

fn admit(sockets: &Arc<Sockets>) -> Result<Permit, &'static str> {
    sockets.try_admit().map_err(|_| {
        Connect::Quota.add();
        "this node has no room for another MQTT client on its HTTP port"
    })
}

/// A worker only reads, writes and closes its socket, and that is the same for all stream sockets.
fn socket_pair() -> std::io::Result<(UnixStream, TcpStream)> {
    let (own, other) = UnixStream::pair()?;
    own.set_nonblocking(true)?;
    other.set_nonblocking(true)?;
    Ok((own, OwnedFd::from(other).into()))
}
