//! Gives the connections of a captured client id their taps, and passes their packets on. Other connections have no tap.

use holdfast_codec::{Packet, Side, Version, decode};
use holdfast_node_channel::ConnectionKey;
use holdfast_node_channel::capture::{CaptureWriter, PacketDirection};

use super::conn::Conn;
use super::connections::Connections;
use super::tap::Tap;

impl Conn {
    fn set_tap(&mut self, writer: CaptureWriter, version: Version, time: u64) {
        self.capture_output(time);
        let tap = Tap { writer, version, address: self.peer.address(), seen_bytes: self.output.len() };
        self.tap = Some(Box::new(tap));
    }

    /// Records what is new in the output.
    #[inline]
    pub(crate) fn capture_output(&mut self, time: u64) {
        if self.tap.as_mut().is_some_and(|tap| !tap.record_output(&self.output, &self.memory, time)) {
            self.tap = None;
        }
    }

    /// Removes bytes that the socket has accepted from the front of the output.
    #[inline]
    pub(crate) fn consume_output(&mut self, bytes: usize, time: u64) {
        self.capture_output(time);
        self.output.drain(..bytes);
        self.memory.consume(bytes);
        self.written = 0;
        if let Some(tap) = &mut self.tap {
            tap.seen_bytes = self.output.len();
        }
    }
}

impl Connections {
    /// Taps a connection with a session, if its client id is captured.
    pub(crate) fn follow_captures(&mut self, key: ConnectionKey) {
        let Some((conn, env)) = self.get_with_env(key) else { return };
        let Some(session) = conn.session() else { return };
        let version = session.version;
        if let Some(writer) = env.context.shared.captures.writer(&session.client_id) {
            conn.set_tap(writer, version, env.now.group);
        }
    }

    /// Records the packet at the front of `input`. A first CONNECT with a captured client id taps its connection.
    ///
    /// The packet is decoded again, so that the caller can keep its own in registers.
    #[cold]
    pub(crate) fn capture_input(&mut self, key: ConnectionKey, input: &[u8], version: Version) {
        let Some((conn, env)) = self.get_with_env(key) else { return };
        let time = env.now.group;
        let decoded = decode(input, version, Side::Server, &env.settings.limits);
        if conn.awaits_connect()
            && let Ok(Some((Packet::Connect(connect), _))) = &decoded
            && let Some(writer) = env.context.shared.captures.writer(connect.client_id)
        {
            conn.set_tap(writer, connect.version, time);
        }
        // The answers to earlier packets come first.
        conn.capture_output(time);
        let Some(tap) = &conn.tap else { return };
        let goes_on = match decoded {
            Ok(Some((packet, bytes))) => tap.record(PacketDirection::In, &packet, bytes, time),
            Ok(None) => true,
            Err(violation) => tap.record_violation(PacketDirection::In, violation, time),
        };
        if !goes_on {
            conn.tap = None;
        }
    }

    /// Records the output of these connections, also if their sockets will not accept it.
    pub(crate) fn capture_outputs(&mut self, slots: &[u32]) {
        if !self.env.context.shared.captures.is_recording() {
            return;
        }
        let time = self.env.now.group;
        for slot in slots {
            if let Some(conn) = self.at(*slot) {
                conn.capture_output(time);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_packet_is_captured_once_however_the_socket_takes_it() {
        let mut conns = Connections::sample();
        let key = conns.add_client("pump", Version::V4, 0);
        conns.write(key, |out| out.extend([0x40, 2, 0, 1]));
        assert!(conns.env.context.shared.captures.start("pump", 0, u64::MAX));
        conns.follow_captures(key);
        conns.write(key, |out| out.extend([0x40, 2, 0, 2]));
        conns.get(key).unwrap().consume_output(5, 0);
        conns.write(key, |out| out.extend([0x40, 2, 0, 3]));
        conns.capture_input(key, &[0x40, 2, 0, 4], Version::V4);
        conns.written(key.slot);
        conns.write(key, |out| out.extend([0x40, 2, 0, 5]));
        conns.capture_outputs(&[key.slot]);
        let packets = conns.env.context.shared.captures.read("pump", 0).unwrap().packets;
        let ids: Vec<u16> = packets.iter().filter_map(|packet| packet.summary.packet_id).collect();
        assert_eq!(ids, [2, 3, 4, 5]);
    }
}
