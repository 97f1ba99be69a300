//! Finds the `operator.key` of the node that listens on a port of this machine, wherever its data directory is.
//!
//! A node keeps that file open, and `/proc` shows the open files of a process to its own user and to root.
//!
//! Invariant: a key goes only to a server of the user who owns the key, or of root. Any user can listen on a free port.

use std::fs::{self, File};
use std::io::{BufRead, BufReader, Read};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use holdfast_node_api::secret::OPERATOR_KEY_FILE;

/// The tables of TCP sockets, as proc_net(5) describes them.
const SOCKET_TABLES: [&str; 2] = ["/proc/net/tcp", "/proc/net/tcp6"];
/// `TCP_LISTEN` in those tables.
const LISTENING: &str = "0A";
const ROOT: u32 = 0;

/// A socket that listens.
#[derive(Debug, PartialEq, Eq)]
struct Listener {
    address: SocketAddr,
    user: u32,
    inode: u64,
}

/// The key for the server at one of `addresses`: the one that its process has open, or else the first in `dirs`.
pub(crate) fn find(addresses: &[SocketAddr], dirs: &[PathBuf]) -> Option<String> {
    let mut listeners = listeners();
    listeners.retain(|listener| addresses.iter().any(|address| listener.accepts(*address)));
    let held = listeners.iter().find_map(Listener::open_key);
    let mut files = held.into_iter().chain(dirs.iter().map(|dir| dir.join(OPERATOR_KEY_FILE)));
    files.find_map(|file| read_for(&listeners, &file))
}

/// Reads a key, unless one of the listeners belongs to another user.
fn read_for(listeners: &[Listener], path: &Path) -> Option<String> {
    let mut file = File::open(path).ok()?;
    let owner = file.metadata().ok()?.uid();
    // The port of a container belongs to root.
    if listeners.iter().any(|listener| listener.user != owner && listener.user != ROOT) {
        return None;
    }
    let mut key = String::new();
    file.read_to_string(&mut key).ok()?;
    Some(key.trim().to_owned())
}

fn listeners() -> Vec<Listener> {
    let tables = SOCKET_TABLES.into_iter().filter_map(|table| File::open(table).ok());
    let rows = tables.map(|table| BufReader::new(table).lines().map_while(Result::ok).skip(1));
    // The listeners come first, and a million connections may follow.
    rows.flat_map(|rows| rows.map_while(|row| Listener::parse(&row))).collect()
}

impl Listener {
    /// Reads a row of a socket table. `None`: that socket does not listen.
    fn parse(row: &str) -> Option<Self> {
        let columns: Vec<&str> = row.split_whitespace().collect();
        let [_, local, _, LISTENING, _, _, _, user, _, inode, ..] = columns[..] else { return None };
        let (ip, port) = local.split_once(':')?;
        let address = SocketAddr::new(parse_ip(ip)?, u16::from_str_radix(port, 16).ok()?);
        Some(Self { address, user: user.parse().ok()?, inode: inode.parse().ok()? })
    }

    fn accepts(&self, address: SocketAddr) -> bool {
        let ip = self.address.ip().to_canonical();
        self.address.port() == address.port() && (ip.is_unspecified() || ip == address.ip())
    }

    /// The key that the process of this socket has open, as a path below `/proc`.
    fn open_key(&self) -> Option<PathBuf> {
        let processes = fs::read_dir("/proc").ok()?.flatten();
        let mut of_user =
            processes.filter(|process| process.metadata().is_ok_and(|one| one.uid() == self.user));
        of_user.find_map(|process| self.key_of(&process.path()))
    }

    /// The open key of a process, if it has this socket too.
    fn key_of(&self, process: &Path) -> Option<PathBuf> {
        let socket = PathBuf::from(format!("socket:[{}]", self.inode));
        let mut has_socket = false;
        let mut key = None;
        // A node opens both before the sockets of its clients, so the search ends early.
        for descriptor in fs::read_dir(process.join("fd")).ok()?.flatten() {
            let path = descriptor.path();
            let Ok(target) = fs::read_link(&path) else { continue };
            has_socket |= target == socket;
            if target.ends_with(OPERATOR_KEY_FILE) && path.is_file() {
                key = Some(path);
            }
            if has_socket && key.is_some() {
                return key;
            }
        }
        None
    }
}

/// The kernel prints an address as words of 32 bits, in the byte order of the machine.
fn parse_ip(hex: &str) -> Option<IpAddr> {
    let mut bytes = Vec::new();
    for start in (0..hex.len()).step_by(8) {
        bytes.extend(u32::from_str_radix(hex.get(start..start + 8)?, 16).ok()?.to_ne_bytes());
    }
    match <[u8; 4]>::try_from(bytes) {
        Ok(bytes) => Some(Ipv4Addr::from(bytes).into()),
        Err(bytes) => Some(Ipv6Addr::from(<[u8; 16]>::try_from(bytes).ok()?).into()),
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use holdfast_node_api::secret::{SecretDigest, write_operator_key};

    use super::*;

    #[test]
    fn the_key_that_the_listening_process_has_open_goes_before_the_usual_directories() {
        let [own, usual] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let server = TcpListener::bind("127.0.0.1:0").unwrap();
        let found = || find(&[server.local_addr().unwrap()], &[usual.path().to_owned()]).unwrap();
        let of_usual = write_operator_key(usual.path()).unwrap().digest;
        assert_eq!(SecretDigest::of(&found()), of_usual);
        let held = write_operator_key(own.path()).unwrap();
        assert_eq!(SecretDigest::of(&found()), held.digest);
        let other_ip = SocketAddr::from(([127, 0, 0, 2], server.local_addr().unwrap().port()));
        assert_eq!(find(&[other_ip], &[]), None);
    }

    #[test]
    fn no_key_goes_to_the_server_of_another_user() {
        let dir = tempfile::tempdir().unwrap();
        let owner = write_operator_key(dir.path()).unwrap().file.metadata().unwrap().uid();
        let is_sent_to = |user| {
            let listener = Listener { address: ([127, 0, 0, 1], 8083).into(), user, inode: 1 };
            read_for(&[listener], &dir.path().join(OPERATOR_KEY_FILE)).is_some()
        };
        assert_eq!([owner, ROOT, owner + 1].map(is_sent_to), [true, true, false]);
    }

    #[test]
    fn a_row_of_the_table_for_ipv6_is_read() {
        let row = |state: &str| {
            let local = format!("{:024X}{:08X}:1F93", 0, u32::from_ne_bytes([0, 0, 0, 1]));
            Listener::parse(&format!("0: {local} {:032X}:0000 {state} 0:0 00:0 0 1000 0 4711 1", 0))
        };
        assert_eq!(
            row("0A"),
            Some(Listener { address: "[::1]:8083".parse().unwrap(), user: 1000, inode: 4711 })
        );
        assert_eq!(row("01"), None);
    }
}
