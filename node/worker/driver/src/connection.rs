//! Reads a connection: a small future that reads from the socket into the buffer of the worker.
//!
//! An idle connection has neither a buffer nor a timer.

use std::future::Future;
use std::net::SocketAddr;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use holdfast_node_base::clock::thread_cpu_time;
use holdfast_node_channel::ConnectionKey;
use holdfast_node_channel::intake::Place;
use holdfast_node_channel::sockets::Permit;
use holdfast_node_context::close::Close;
use holdfast_node_transport::TransportError;
use tokio::io::{AsyncRead, AsyncReadExt, ReadBuf};
use tokio::net::tcp::OwnedReadHalf;

use crate::connect_queue::Stage;
use crate::layered::{Layered, Shared};
use crate::task::{self, Name};
use crate::{Driver, READ_BYTES, events, reasons};

/// Maximum number of reads from a connection before others are read.
const READS_MAX: usize = 4;
/// Time for which the remaining input of a closed connection is discarded. If the socket were closed at once, TCP could
/// reset the connection before the client has received the last packet.
const LINGER: Duration = Duration::from_secs(1);

/// The reading half of a socket. It is dropped after the writing half, and before the permit that counts both.
pub(crate) struct Reader {
    pub(crate) half: OwnedReadHalf,
    pub(crate) permit: Permit,
    /// `None`: MQTT directly over TCP.
    pub(crate) layers: Option<Shared>,
}

/// Reads one connection until it closes.
pub(crate) struct ConnectionReader {
    driver: Rc<Driver>,
    key: ConnectionKey,
    read: Option<Reader>,
    /// Whether it waits in the [`ConnectQueue`](crate::connect_queue::ConnectQueue).
    is_queued: bool,
    place: Option<Place>,
}

impl ConnectionReader {
    pub(crate) fn new(driver: Rc<Driver>, key: ConnectionKey, read: Reader, place: Option<Place>) -> Self {
        Self { driver, key, read: Some(read), is_queued: false, place }
    }

    /// Closes a connection without CONNECT if a newer one needs its place. Returns whether it was closed.
    fn evict(&mut self, context: &mut Context<'_>) -> bool {
        let Some(permit) = self.read.as_mut().map(|read| &mut read.permit) else { return false };
        if !permit.is_evictable() {
            return false;
        }
        let mut worker = self.driver.worker.borrow_mut();
        if worker.conn(self.key).is_some_and(|conn| conn.has_connected()) {
            permit.identified();
            return false;
        }
        if permit.poll_evicted(context).is_pending() {
            return false;
        }
        worker.count_evicted(self.key);
        drop(worker);
        self.driver.remove(self.key);
        self.read = None;
        true
    }

    /// Waits until the connection may be read. `false`: it no longer exists. Also resumes its output when the socket is
    /// writable.
    fn ready(&mut self, context: &mut Context<'_>) -> Poll<bool> {
        if self.evict(context) {
            return Poll::Ready(false);
        }
        let driver = &self.driver;
        let mut worker = driver.worker.borrow_mut();
        let Some(conn) = worker.conn(self.key) else { return Poll::Ready(false) };
        if conn.waker.as_ref().is_none_or(|waker| !waker.will_wake(context.waker())) {
            conn.waker = Some(context.waker().clone());
        }
        if conn.blocked {
            let socket: &tokio::net::TcpStream = self.read.as_ref().expect("until it is done").half.as_ref();
            if socket.poll_write_ready(context).is_ready() {
                conn.blocked = false;
                worker.writable(self.key);
                driver.end_turn_soon();
            }
        }
        let Some(conn) = worker.conn(self.key) else { return Poll::Ready(false) };
        if conn.reads_paused() {
            // The end of its input ends the connection. A packet before that end waits for the CONNACK, and keeps it open.
            let seeks_end = conn.peer.has_hung_up && conn.input.is_empty() && !conn.is_closing();
            return if seeks_end { Poll::Ready(true) } else { Poll::Pending };
        }
        // A called connection has to take its step, because the next ones wait for that.
        if !self.is_queued
            && let Some(layers) = self.read.as_ref().and_then(|read| read.layers.as_ref())
            && layers.borrow().is_blocked()
        {
            return Poll::Pending;
        }
        let waiting = conn.input_waits.then(|| std::mem::take(&mut conn.input));
        drop(worker);
        if let Some(waiting) = waiting {
            self.input(&waiting);
            // Some of it may wait again. More is read only when all of it is handled.
            if driver.worker.borrow_mut().conn(self.key).is_some_and(|conn| conn.reads_paused()) {
                return Poll::Pending;
            }
        }
        let layers = self.read.as_ref().and_then(|read| read.layers.as_ref());
        if let Some(peer) = layers.and_then(|layers| layers.borrow().end_of()) {
            self.end(peer, &TransportError::Closed);
            return Poll::Ready(false);
        }
        if self.is_queued || self.is_within_budget() { Poll::Ready(true) } else { Poll::Pending }
    }

    /// Whether the worker has room for more of an unfinished packet. Otherwise a later turn wakes the reader.
    fn is_within_budget(&self) -> bool {
        let mut worker = self.driver.worker.borrow_mut();
        let unfinished =
            worker.conn(self.key).and_then(|conn| Some((conn.input.len(), conn.awaited_packet_bytes()?)));
        unfinished.is_none_or(|(received, bytes)| {
            self.driver.input_budget.borrow_mut().may_read(self.key, received, bytes, worker.now.monotonic)
        })
    }

    /// Handles new bytes of the connection. A large packet is looked at again only when it is complete.
    fn receive(&self, bytes: &[u8]) {
        let mut worker = self.driver.worker.borrow_mut();
        let Some(conn) = worker.conn(self.key).filter(|conn| conn.awaits_rest()) else {
            drop(worker);
            return self.input(bytes);
        };
        conn.input.extend_from_slice(bytes);
        let whole = if conn.awaits_rest() { Vec::new() } else { std::mem::take(&mut conn.input) };
        drop(worker);
        self.input(&whole);
    }

    fn input(&self, bytes: &[u8]) {
        self.driver.set_now();
        let mut worker = self.driver.worker.borrow_mut();
        let used = worker.input(self.key, bytes);
        if used > 0 {
            self.driver.input_budget.borrow_mut().release(self.key);
        }
        if let Some(conn) = worker.conn(self.key)
            && used < bytes.len()
        {
            conn.input = bytes[used..].to_vec();
        }
        drop(worker);
        self.driver.end_turn_soon();
    }

    /// Reads once, if it has a session or it is its turn. `false`: the connection has ended.
    fn read_in_turn(&mut self, context: &mut Context<'_>) -> Poll<bool> {
        if !self.driver.worker.borrow_mut().conn(self.key).is_some_and(|conn| conn.awaits_connect()) {
            return self.read(context);
        }
        let driver = Rc::clone(&self.driver);
        let socket: &tokio::net::TcpStream = self.read.as_ref().expect("until it is done").half.as_ref();
        let is_silent = !self.is_queued && socket.poll_read_ready(context).is_pending();
        let may_step = !is_silent && driver.may_step(self.key, &mut self.is_queued);
        if let Some(place) = &mut self.place {
            place.set_waiting(self.is_queued);
        }
        if !may_step {
            return Poll::Pending;
        }
        let is_hello = driver.stage(self.key) == Stage::TlsHello;
        // Unlike a script with a CONNECT, a client that has hung up can never use its answer.
        if is_hello && driver.close_if_left(self.key) {
            return Poll::Ready(false);
        }
        let cpu_before = thread_cpu_time();
        let result = self.read(context);
        let cpu = thread_cpu_time().saturating_sub(cpu_before);
        driver.connect_queue.borrow_mut().stepped(cpu);
        self.place.iter().for_each(Place::stepped);
        if is_hello {
            driver.channels.verifiers.pool.charge_handshake(cpu);
        }
        result
    }

    /// Reads once from the socket. `false`: the connection has ended.
    fn read(&mut self, context: &mut Context<'_>) -> Poll<bool> {
        if let Some(layers) = self.read.as_ref().and_then(|read| read.layers.clone()) {
            return self.read_layered(&layers, context);
        }
        let mut buffer = std::mem::take(&mut *self.driver.buffer.borrow_mut());
        let partial = match self.driver.worker.borrow_mut().conn(self.key) {
            Some(conn) if !conn.awaits_rest() => std::mem::take(&mut conn.input),
            _ => Vec::new(),
        };
        let kept = partial.len();
        if buffer.len() < kept + READ_BYTES {
            buffer.resize(kept + READ_BYTES, 0);
        }
        buffer[..kept].copy_from_slice(&partial);
        let mut into = self.limited_read(&mut buffer[kept..]);
        let polled = self.poll_socket(context, &mut into);
        let fresh = into.filled().len();
        let result = match polled {
            Poll::Pending => {
                if let Some(conn) = self.driver.worker.borrow_mut().conn(self.key)
                    && kept > 0
                {
                    conn.input = partial;
                }
                Poll::Pending
            }
            Poll::Ready(Ok(())) if fresh > 0 => {
                self.receive(&buffer[..kept + fresh]);
                Poll::Ready(true)
            }
            Poll::Ready(_) => Poll::Ready(false),
        };
        if buffer.len() > 16 * READ_BYTES {
            buffer = vec![0; READ_BYTES];
        }
        *self.driver.buffer.borrow_mut() = buffer;
        result
    }
}

impl ConnectionReader {
    /// Reads once from a socket with layers. `false`: the connection has ended.
    fn read_layered(&mut self, layered: &Shared, context: &mut Context<'_>) -> Poll<bool> {
        let mut buffer = std::mem::take(&mut *self.driver.buffer.borrow_mut());
        let mut shared = layered.borrow_mut();
        let kept = shared.layers.incomplete().len();
        if buffer.len() < kept + READ_BYTES {
            buffer.resize(kept + READ_BYTES, 0);
        }
        let mut into = self.limited_read(&mut buffer[kept..]);
        let polled = self.poll_socket(context, &mut into);
        let fresh = into.filled().len();
        let result = match polled {
            Poll::Ready(Ok(())) if fresh > 0 => {
                buffer[..kept].copy_from_slice(shared.layers.incomplete());
                self.decode(&mut shared, &mut buffer[..kept + fresh]);
                Poll::Ready(true)
            }
            Poll::Ready(_) => Poll::Ready(false),
            Poll::Pending => Poll::Pending,
        };
        *self.driver.buffer.borrow_mut() = buffer;
        if shared.layers.is_finished() && !shared.has_unsent() {
            drop(shared);
            self.drop_layers();
        }
        result
    }

    fn decode(&self, shared: &mut Layered, received: &mut [u8]) {
        let Layered { layers, unsent, has_ended } = shared;
        let mut plain = std::mem::take(&mut *self.driver.plain.borrow_mut());
        plain.clear();
        let mut worker = self.driver.worker.borrow_mut();
        let Some(conn) = worker.conn(self.key) else { return };
        let awaits_rest = conn.awaits_rest();
        if !awaits_rest {
            plain.append(&mut conn.input);
        }
        let before = plain.len();
        let result = layers.decode(received, &mut plain, unsent);
        conn.peer.set_address(layers.peer());
        conn.peer.is_foreign_page = layers.is_foreign_page();
        if let Some(certificate) = layers.take_client_certificate() {
            conn.peer.set_certificate(certificate);
        }
        if plain.len() > before {
            drop(worker);
            self.receive(&plain);
        } else {
            if !awaits_rest {
                conn.input.clone_from(&plain);
            }
            drop(worker);
        }
        *self.driver.plain.borrow_mut() = plain;
        if let Err(error) = result {
            // What came before the end may have to wait. `ready` ends the connection then.
            let mut worker = self.driver.worker.borrow_mut();
            *has_ended = matches!(error, TransportError::Closed)
                && worker.conn(self.key).is_some_and(|conn| conn.input_waits);
            drop(worker);
            if !*has_ended {
                self.end(layers.peer(), &error);
            }
        } else if !unsent.is_empty() {
            self.driver.worker.borrow_mut().writable(self.key);
        }
        self.driver.end_turn_soon();
    }

    fn end(&self, peer: SocketAddr, error: &TransportError) {
        let mut worker = self.driver.worker.borrow_mut();
        let Some(reason) = reasons::of_transport(error) else { return worker.close(self.key, Close::Lost) };
        tracing::debug!(%peer, %error, "closing");
        worker.count_transport_failure(self.key);
        worker.close_because(self.key, Close::Lost, reason);
    }

    /// The part of `free` that the next read may fill.
    fn limited_read<'a>(&self, free: &'a mut [u8]) -> ReadBuf<'a> {
        let bytes = free.len().min(self.driver.worker.borrow_mut().read_bytes_max(self.key));
        ReadBuf::new(&mut free[..bytes])
    }

    fn poll_socket(
        &mut self,
        context: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<std::io::Result<()>> {
        let read = &mut self.read.as_mut().expect("until it is done").half;
        ready!(Pin::new(read).poll_read(context, into))?;
        if let Some(conn) = self.driver.worker.borrow_mut().conn(self.key) {
            conn.count_received(into.filled().len());
        }
        Poll::Ready(Ok(()))
    }

    /// Removes the transport layers: from now on, MQTT is read and written directly.
    fn drop_layers(&mut self) {
        if let Some(read) = &mut self.read {
            read.layers = None;
        }
        self.driver.drop_layers(self.key);
    }
}

impl Future for ConnectionReader {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        events::handle_if_overdue(&self.driver);
        for _ in 0..READS_MAX {
            if !ready!(self.ready(context)) {
                break;
            }
            if !ready!(self.read_in_turn(context)) {
                self.driver.remove(self.key);
                self.read = None;
                return Poll::Ready(());
            }
        }
        if self.driver.worker.borrow_mut().conn(self.key).is_some() {
            context.waker().wake_by_ref();
            return Poll::Pending;
        }
        if let Some(read) = self.read.take() {
            task::spawn_local(Name::Linger, linger(read));
        }
        Poll::Ready(())
    }
}

async fn linger(read: Reader) {
    let Reader { mut half, mut permit, .. } = read;
    let mut rest = [0; 1024];
    let until_end = async { while matches!(half.read(&mut rest).await, Ok(bytes) if bytes > 0) {} };
    tokio::select! {
        // The client has closed, or the time limit has passed: the socket is closed now.
        _ = tokio::time::timeout(LINGER, until_end) => {}
        () = permit.evicted() => {}
    }
    drop(half);
}
