//! Close codes of the link: QUIC application error codes, with the same meaning on both ends.

use std::fmt;

macro_rules! codes {
    ($($(#[$doc:meta])* $name:ident = $number:literal, $text:literal;)*) => {
        /// Reason why a connection was closed.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
        #[repr(u32)]
        pub enum CloseCode {
            $($(#[$doc])* $name = $number,)*
        }

        impl CloseCode {
            /// Close code with this number. `None` if it is unknown to this version.
            pub fn new(number: u64) -> Option<Self> {
                match number {
                    $($number => Some(Self::$name),)*
                    _ => None,
                }
            }
        }

        impl fmt::Display for CloseCode {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(match self { $(Self::$name => $text,)* })
            }
        }
    };
}

codes! {
    /// The connection has served its purpose.
    Done = 0, "done";
    /// The node is stopping.
    Leaving = 1, "the node is stopping";
    /// A frame is larger than allowed.
    TooLarge = 2, "a frame is too large";
    /// A stream ended within a frame.
    Truncated = 3, "a stream ended within a frame";
    /// A frame has an unknown version.
    Version = 4, "a frame has an unknown version";
    /// A frame is of an unknown kind.
    Kind = 5, "a frame is of an unknown kind";
    /// A frame cannot be decoded.
    Malformed = 6, "a frame is malformed";
    /// A stream belongs to no lane that this connection may carry.
    Lane = 7, "a stream belongs to no lane";
    /// The nodes belong to different clusters.
    OtherCluster = 8, "the nodes belong to different clusters";
    /// The nodes have no protocol version in common.
    Protocol = 9, "the nodes have no protocol version in common; upgrade the one with the earlier release";
    /// The certificate does not name the node that uses it.
    Certificate = 10, "the certificate does not name this node";
    /// Two directories use the same node id.
    SameId = 11, "two nodes have the same node id";
    /// Another node than expected answers at this address.
    OtherNode = 12, "another node has this address";
    /// The node is not a member.
    UnknownNode = 13, "the node is not a member";
    /// The node is already connected from a later start.
    Stale = 14, "the node has restarted and is already connected";
    /// A newer connection of the same node replaced this one.
    Replaced = 15, "a newer connection replaced it";
    /// The node with the higher id has dialed. The one with the lower id must.
    Direction = 16, "the node with the lower id must dial";
    /// The node has no identity yet, so it may only ask and answer questions.
    Blank = 17, "the node has no identity yet";
    /// The hello or the question did not arrive in time.
    Timeout = 18, "timed out waiting for the other end";
    /// The node has no main connection, or one from another start.
    NotConnected = 19, "the nodes are not connected";
    /// The node is connected from another address, and still answers there.
    Duplicate = 20, "the node already runs at another address";
    /// The link key that has admitted the node is no longer in the file.
    KeyRemoved = 21, "the link key that admitted the connection was removed";
    /// A blank node has met a cluster below the feature level of the release before its own.
    OldCluster = 22, "the cluster's feature level is too low for the version of the new node; upgrade the cluster first, \
        or start that node with the version of the others";
}

impl CloseCode {
    /// Closes `connection` with this code.
    pub(super) fn close(self, connection: &quinn::Connection) {
        connection.close(quinn::VarInt::from_u32(self as u32), self.to_string().as_bytes());
    }
}
