//! The extension block of a record: names of the publisher, and the mark of a QoS 0 copy.
//!
//! | bytes | field |
//! |---|---|
//! | 1 | flags: client id, user name, Common Name, copy, owner, queued, bundle, retry |
//! | 2 + n | each flagged name, in this order |
//!
//! Unknown flags and further bytes are kept and ignored.

use super::take_u16;

const COPY: u8 = 0b1000;
/// The record was imported from the queues of sessions, or is a silent deletion.
/// It also has `COPY`, so history and shared subscriptions pass it.
const QUEUED: u8 = 0b10_0000;
/// The record contains older records that log cleaning has kept. From feature level 14 on.
const BUNDLE: u8 = 0b100_0000;
/// The record is for the one shared subscription whose name stands in the place of the user. From feature level 14 on.
const RETRY: u8 = 0b1000_0000;
/// Bit of the owner, which follows the other names.
const OWNER_BIT: u8 = 4;

/// An encoded extension block. The default is no block.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Extension<'a>(pub(super) &'a [u8]);

/// Content of an extension block.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ExtensionFields<'a> {
    /// Client Identifier of the publisher.
    pub client_id: Option<&'a str>,
    /// Verified user name of the publisher.
    pub user: Option<&'a str>,
    /// Common Name of the publisher's certificate.
    pub common_name: Option<&'a str>,
    /// The record is the copy of a QoS 0 message, for integrations only.
    pub copy: bool,
    /// Subject for whose quota a retained message counts. From feature level 6 on.
    pub owner: Option<&'a str>,
}

impl ExtensionFields<'_> {
    /// Encodes the block, replacing the content of `buffer`. A name of more than 65,535 bytes is left out.
    pub fn encode(self, buffer: &mut Vec<u8>) -> Extension<'_> {
        buffer.clear();
        buffer.push(if self.copy { COPY } else { 0 });
        for (bit, name) in
            [self.client_id, self.user, self.common_name, None, self.owner].into_iter().enumerate()
        {
            if let Some(name) = name
                && let Ok(len) = u16::try_from(name.len())
            {
                buffer[0] |= 1 << bit;
                buffer.extend_from_slice(&len.to_le_bytes());
                buffer.extend_from_slice(name.as_bytes());
            }
        }
        Extension(buffer)
    }
}

impl<'a> Extension<'a> {
    /// The block of a record that only deletes a retained message. It is queued for no recipient, so every reader passes it.
    pub const SILENT: Self = Self(&[COPY | QUEUED]);

    /// The block of a routed QoS 0 message that has left before an earlier, stored one of QoS 0 was settled. From feature level 17 on.
    pub const BEHIND_RETAINED: Self = Self(&[0, 1]);

    /// The block of a bundle. It is queued for no recipient too.
    pub const BUNDLE: Self = Self(&[COPY | QUEUED | BUNDLE]);

    /// The block of an imported message that was queued. Only the `recipient` finds it in the log, and those whose flights name it.
    pub fn queued(recipient: Option<&str>, buffer: &'a mut Vec<u8>) -> Self {
        ExtensionFields { client_id: recipient, copy: true, ..ExtensionFields::default() }.encode(buffer);
        buffer[0] |= QUEUED;
        Self(buffer)
    }

    /// Whether it is such a block. Then [`Extension::client_id`] is the recipient.
    pub fn is_queued(self) -> bool {
        self.0.first().is_some_and(|flags| flags & QUEUED != 0)
    }

    /// The block of a dead letter that is sent again to `$share/name/filter`. It is queued for no session, so all others pass it.
    pub fn retry(share: &str, buffer: &'a mut Vec<u8>) -> Self {
        ExtensionFields { user: Some(share), copy: true, ..ExtensionFields::default() }.encode(buffer);
        buffer[0] |= QUEUED | RETRY;
        Self(buffer)
    }

    /// The shared subscription of [`Extension::retry`].
    pub fn retried_share(self) -> Option<&'a str> {
        self.0.first().filter(|flags| *flags & RETRY != 0).and_then(|_| self.user())
    }

    /// The block of a delayed message that waits. It is queued for no recipient, and `header` follows the flags. From feature level 15 on.
    pub fn waiting(header: &[u8], buffer: &'a mut Vec<u8>) -> Self {
        buffer.clear();
        buffer.push(COPY | QUEUED);
        buffer.extend_from_slice(header);
        Self(buffer)
    }

    /// The header of [`Extension::waiting`].
    #[inline]
    pub fn delay_header(self) -> Option<&'a [u8]> {
        self.0.strip_prefix(&[COPY | QUEUED]).filter(|header| !header.is_empty())
    }

    /// Client Identifier of the publisher; of a lifecycle event, that of its client.
    pub fn client_id(self) -> Option<&'a str> {
        self.name(0)
    }

    /// Verified user name of that client.
    pub fn user(self) -> Option<&'a str> {
        self.name(1)
    }

    /// Common Name of that client's certificate.
    pub fn common_name(self) -> Option<&'a str> {
        self.name(2)
    }

    /// Subject for whose quota a retained message counts.
    pub fn owner(self) -> Option<&'a str> {
        self.name(OWNER_BIT)
    }

    #[inline]
    pub(super) fn is_copy(self) -> bool {
        self.0.first().is_some_and(|flags| flags & COPY != 0)
    }

    /// The block with only the names. That of a copy has none.
    #[must_use]
    pub fn names(self) -> Self {
        self.split_names().unwrap_or_default().0
    }

    /// The block with only the names, and the bytes that follow them. `None`: there is no block, or it is that of a copy.
    #[inline]
    pub(super) fn split_names(self) -> Option<(Self, &'a [u8])> {
        let (flags, mut rest) = self.0.split_first().filter(|_| !self.is_copy())?;
        for _ in 0..flags.count_ones() {
            let (len, bytes) = take_u16(rest)?;
            rest = bytes.get(usize::from(len)..)?;
        }
        let names = if *flags == 0 { Self::default() } else { Self(&self.0[..self.0.len() - rest.len()]) };
        Some((names, rest))
    }

    fn name(self, bit: u8) -> Option<&'a str> {
        let (flags, mut rest) = self.0.split_first()?;
        for present in (0..=bit).filter(|one| flags & !COPY & 1 << one != 0) {
            let (len, bytes) = take_u16(rest)?;
            let (name, more) = bytes.split_at_checked(usize::from(len))?;
            if present == bit {
                return std::str::from_utf8(name).ok();
            }
            rest = more;
        }
        None
    }
}
