//! Finds out, without reading it, whether the client of a socket has left.

use std::net::TcpStream;
use std::os::fd::AsFd;

use holdfast_node_transport::Opening;
use rustix::event::{PollFd, PollFlags, Timespec, poll};

/// Wait after which a client that has closed its socket counts as having given up, ms. Before that it may be a script that waits for
/// no CONNACK, and its CONNECT takes effect.
pub const LEFT_AFTER_MS: u64 = 1_000;

/// Whether the client will send nothing more, or the connection is broken.
fn has_hung_up(socket: impl AsFd) -> bool {
    let mut polled = [PollFd::new(&socket, PollFlags::RDHUP)];
    poll(&mut polled, Some(&Timespec::default())).is_ok_and(|ready| ready > 0)
}

/// The same for many sockets, with one system call.
pub fn which_have_hung_up<'a>(sockets: impl Iterator<Item = &'a TcpStream>) -> Vec<bool> {
    let mut polled: Vec<_> = sockets.map(|socket| PollFd::new(socket, PollFlags::RDHUP)).collect();
    // After a failure none has.
    let _ = poll(&mut polled, Some(&Timespec::default()));
    polled.iter().map(|socket| !socket.revents().is_empty()).collect()
}

/// Whether the client has hung up behind its unread opening. One that has sent a message behind it is still served.
pub fn has_left(socket: impl AsFd, opening: Opening) -> bool {
    if !has_hung_up(&socket) {
        return false;
    }
    let total = rustix::io::ioctl_fionread(&socket).map_or(0, |bytes| bytes as usize);
    let mut first = [0; Opening::PEEKED_BYTES];
    let flags = rustix::net::RecvFlags::PEEK | rustix::net::RecvFlags::DONTWAIT;
    let peeked = rustix::net::recv(&socket, &mut first, flags);
    peeked.is_ok_and(|(bytes, _)| opening.is_all_of(&first[..bytes], total))
}
