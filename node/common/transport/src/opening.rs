//! What a client sends first, before the node has answered anything.

use holdfast_codec::{Limits, decode_fixed_header};

use super::proxy;

/// Type of the TLS record with a ClientHello. RFC 8446, 5.1.
const HANDSHAKE_RECORD: u8 = 22;

/// The first bytes that a connection awaits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Opening {
    /// Whether a PROXY header comes before them.
    pub has_proxy_header: bool,
    /// Their protocol.
    pub protocol: Protocol,
}

/// The outermost protocol of a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// It begins with a ClientHello.
    Tls,
    /// It begins with an HTTP request.
    WebSocket,
    /// It begins with a CONNECT, which further packets may follow at once. MQTT 5.0, 3.1.4.
    Mqtt,
}

impl Opening {
    /// Of MQTT directly over a socket.
    pub const MQTT: Self = Self { has_proxy_header: false, protocol: Protocol::Mqtt };
    /// Bytes that [`Opening::is_all_of`] needs: a PROXY header and the fixed header of a packet.
    pub const PEEKED_BYTES: usize = proxy::HEADER_BYTES_MAX + 5;

    /// Whether a client has sent its opening and no message behind it. `first` are the first of the `total` bytes that it has sent.
    pub fn is_all_of(self, first: &[u8], total: usize) -> bool {
        let start = match self.has_proxy_header.then(|| proxy::parse(first)) {
            None => 0,
            Some(Ok(Some(header))) => header.len,
            Some(_) => return false,
        };
        let own = &first[start..];
        match self.protocol {
            Protocol::Tls => own.first() == Some(&HANDSHAKE_RECORD),
            Protocol::WebSocket => !own.is_empty(),
            Protocol::Mqtt => decode_fixed_header(own, &Limits::WIDEST)
                .is_ok_and(|header| header.is_some_and(|header| start + header.packet_bytes() >= total)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CONNECT: &[u8] = b"\x10\x0c\0\x04MQTT\x04\x02\0\0\0\0";
    const HEADER: &[u8] = b"PROXY UNKNOWN\r\n";

    #[test]
    fn a_message_behind_the_connect_counts_and_so_does_what_the_node_cannot_read() {
        let is_all = |has_proxy_header, protocol, parts: &[&[u8]]| {
            let bytes = parts.concat();
            Opening { has_proxy_header, protocol }.is_all_of(&bytes, bytes.len())
        };
        assert!(
            is_all(false, Protocol::Mqtt, &[CONNECT]) && is_all(true, Protocol::Mqtt, &[HEADER, CONNECT])
        );
        assert!(!is_all(false, Protocol::Mqtt, &[CONNECT, b"\x30\x03\0\x01t"]));
        assert!(!is_all(true, Protocol::Mqtt, &[HEADER, CONNECT, b"\x30\x03\0\x01t"]));
        assert!(is_all(true, Protocol::Tls, &[HEADER, b"\x16\x03\x01"]));
        assert!(!is_all(false, Protocol::Tls, &[CONNECT]) && !is_all(true, Protocol::Mqtt, &[CONNECT]));
        assert!(!is_all(false, Protocol::WebSocket, &[]));
    }
}
