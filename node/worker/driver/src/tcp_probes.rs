//! Keeps the kernel's TCP keep-alive probes out of a client's Keep Alive.
//!
//! A socket inherits `mqtt.tcp_keep_alive` from its listener. A sleeping modem answers no probe, so the kernel would end a
//! connection that MQTT still allows.

use holdfast_node_worker::worker::Conn;

use std::io;
use std::time::Duration;

use mio::net::TcpStream;
use socket2::{SockRef, TcpKeepalive};

/// The longest idle time before the first probe that Linux accepts.
const IDLE_MAX: Duration = Duration::from_secs(32_767);

/// Postpones the probes of a connection, once, when its Keep Alive timer has started.
#[inline]
pub(crate) fn follow_keep_alive(conn: &mut Conn, stream: &TcpStream) {
    if let Some(seconds) = conn.keep_alive.limit()
        && std::mem::take(&mut conn.peer.must_postpone_probes)
    {
        // This fails for a Unix socket, which has no probes.
        let _ = postpone(&SockRef::from(stream), Duration::from_secs(seconds.into()));
    }
}

#[cold]
fn postpone(socket: &SockRef<'_>, silence_max: Duration) -> io::Result<()> {
    if socket.tcp_keepalive_time()? >= silence_max || !socket.keepalive()? {
        Ok(())
    } else if silence_max > IDLE_MAX {
        // The Keep Alive timer still ends the connection of a client that is gone.
        socket.set_keepalive(false)
    } else {
        socket.set_tcp_keepalive(&TcpKeepalive::new().with_time(silence_max))
    }
}
