//! Reports the state of the process to the service manager that has started it, by the protocol of systemd (sd_notify).

use std::ffi::OsStr;
use std::io;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::{Duration, Instant};

/// Variable of the environment with the socket of the service manager.
const SOCKET_VARIABLE: &str = "NOTIFY_SOCKET";

/// A state of the process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServiceState {
    /// It serves.
    Ready,
    /// It has begun to stop.
    Stopping,
}

/// Reports a state. Does nothing if no service manager waits for it.
///
/// # Errors
/// [`io::Error`] if the service manager cannot be reached. It may end the process later, so the caller logs the error.
pub fn notify(state: ServiceState) -> io::Result<()> {
    let message = match state {
        ServiceState::Ready => "READY=1",
        ServiceState::Stopping => "STOPPING=1",
    };
    send(&UnixDatagram::unbound()?, message)
}

fn send(from: &UnixDatagram, message: &str) -> io::Result<()> {
    let Some(socket) = std::env::var_os(SOCKET_VARIABLE) else { return Ok(()) };
    from.send_to_addr(message.as_bytes(), &address(&socket)?).map(drop)
}

/// The signs of life that a service manager with a watchdog expects (sd_watchdog_enabled).
pub(crate) struct KeepAlive {
    /// `None`: nobody expects any.
    interval: Option<Duration>,
    due: Instant,
}

impl KeepAlive {
    pub(crate) fn new() -> Self {
        let number = |name| std::env::var(name).ok()?.parse::<u64>().ok();
        let is_watched = number("WATCHDOG_PID").is_none_or(|pid| pid == u64::from(std::process::id()));
        let timeout = number("WATCHDOG_USEC").filter(|_| is_watched).map(Duration::from_micros);
        Self { interval: timeout.map(|timeout| timeout / 4), due: Instant::now() }
    }

    /// Never waits. After a failure the next call tries again.
    pub(crate) fn send_if_due(&mut self) {
        if let Some(interval) = self.interval.filter(|_| Instant::now() >= self.due)
            && let Ok(socket) = UnixDatagram::unbound()
            && socket.set_nonblocking(true).and_then(|()| send(&socket, "WATCHDOG=1")).is_ok()
        {
            self.due = Instant::now() + interval;
        }
    }
}

/// The address of a socket. A name that begins with `@` is in the abstract namespace.
fn address(socket: &OsStr) -> io::Result<SocketAddr> {
    match socket.as_bytes().strip_prefix(b"@") {
        Some(name) => SocketAddr::from_abstract_name(name),
        None => SocketAddr::from_pathname(socket),
    }
}
