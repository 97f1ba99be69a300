//! Clients that may not connect: single ones, users, networks, and client ids that match a pattern.

use std::collections::HashMap;
use std::net::IpAddr;

use foldhash::fast::RandomState;
use ipnet::IpNet;
use regex::Regex;
use serde::{Deserialize, Serialize};

use crate::document::StoredDocument;
use crate::refusal_cause::{RefusalCause, RefusalCode};

/// Bytes of a pattern.
const PATTERN_BYTES_MAX: usize = 1024;
/// Memory of one compiled pattern, at most. Unit: bytes.
const COMPILED_BYTES_MAX: usize = 64 * 1024;

/// What a block applies to. Its text is the first part of the name of a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum BlockKind {
    /// One client id.
    ClientId,
    /// One user.
    User,
    /// An address or a network, as `10.0.0.0/8`.
    Address,
    /// Client ids that a regular expression matches as a whole.
    Pattern,
}

/// A block, as the admin API takes it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Block {
    /// Time at which it ends, ms since 1970; `None`: it does not.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until: Option<u64>,
    /// Note of the operator.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub reason: String,
    /// Whether the wills of connected clients are discarded.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub discard_will: bool,
}

/// Reason why a block is refused.
#[derive(Debug, thiserror::Error)]
pub enum BlockFault {
    /// The value is no address and no network.
    #[error("\"{0}\" is not an IP address or a network")]
    Address(String),
    /// The value is no regular expression, or too large.
    #[error("the pattern is not a valid regular expression, or is too large")]
    Pattern,
    /// The value is empty.
    #[error("the value is empty")]
    Empty,
}

/// A client that connects or is connected.
#[derive(Clone, Copy, Debug)]
pub struct ClientNames<'a> {
    /// Client Identifier.
    pub client_id: &'a str,
    /// User name, also one that is not verified yet.
    pub user: Option<&'a str>,
    /// Address.
    pub address: IpAddr,
}

/// All blocks.
#[derive(Clone, Debug, Default)]
pub struct Blocks {
    client_ids: HashMap<Box<str>, Block, RandomState>,
    users: HashMap<Box<str>, Block, RandomState>,
    networks: Vec<(IpNet, Block)>,
    /// By the text of the pattern.
    patterns: HashMap<Box<str>, (Regex, Block), RandomState>,
    /// Time at which the first block ends, ms since 1970.
    first_end: Option<u64>,
}

impl BlockKind {
    /// The text of the kind in the API and in names of rows.
    pub fn text(self) -> &'static str {
        match self {
            Self::ClientId => "client_id",
            Self::User => "user",
            Self::Address => "address",
            Self::Pattern => "pattern",
        }
    }

    /// From [`BlockKind::text`].
    pub fn of_text(text: &str) -> Option<Self> {
        [Self::ClientId, Self::User, Self::Address, Self::Pattern]
            .into_iter()
            .find(|kind| kind.text() == text)
    }

    /// The name of the row for a value.
    ///
    /// # Errors
    /// [`BlockFault`]: the block must not be saved.
    pub fn row_name(self, value: &str) -> Result<String, BlockFault> {
        let value = match self {
            _ if value.is_empty() => return Err(BlockFault::Empty),
            Self::Address => {
                network(value).ok_or_else(|| BlockFault::Address(value.to_owned()))?.trunc().to_string()
            }
            Self::Pattern => {
                pattern(value).ok_or(BlockFault::Pattern)?;
                value.to_owned()
            }
            Self::ClientId | Self::User => value.to_owned(),
        };
        Ok(format!("{}/{value}", self.text()))
    }
}

impl Block {
    /// Whether it has not ended at this time, ms since 1970.
    pub fn is_valid(&self, now: u64) -> bool {
        self.until.is_none_or(|until| now < until)
    }
}

impl Blocks {
    /// Reads the rows. One that cannot be read has no effect on others. Patterns that `old` has are not compiled again.
    pub(crate) fn new<'a>(rows: impl Iterator<Item = StoredDocument<'a>>, old: &Self) -> Self {
        let mut blocks = Self::default();
        for row in rows {
            let Some((kind, value)) = row.name.split_once('/') else { continue };
            // A block that this version cannot read still blocks, without an end.
            let block: Block = serde_json::from_str(row.document).unwrap_or_default();
            blocks.first_end = block.until.into_iter().chain(blocks.first_end).min();
            match BlockKind::of_text(kind) {
                Some(BlockKind::ClientId) => drop(blocks.client_ids.insert(value.into(), block)),
                Some(BlockKind::User) => drop(blocks.users.insert(value.into(), block)),
                Some(BlockKind::Address) => {
                    blocks.networks.extend(network(value).map(|network| (network, block)));
                }
                Some(BlockKind::Pattern) => {
                    let known = old.patterns.get(value).map(|(compiled, _)| compiled.clone());
                    let compiled = known.or_else(|| pattern(value));
                    blocks.patterns.extend(compiled.map(|compiled| (value.into(), (compiled, block))));
                }
                None => {}
            }
        }
        blocks
    }

    /// The one block with this [`BlockKind::row_name`], without an end.
    pub fn only(name: &str) -> Self {
        Self::new([StoredDocument { name, version: 0, document: "{}" }].into_iter(), &Self::default())
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.client_ids.is_empty()
            && self.users.is_empty()
            && self.networks.is_empty()
            && self.patterns.is_empty()
    }

    /// Whether a block has ended at this time, ms since 1970.
    pub fn has_ended(&self, now: u64) -> bool {
        self.first_end.is_some_and(|end| end <= now)
    }

    /// The block that applies to a client at this time, ms since 1970.
    pub fn find(&self, client: ClientNames<'_>, now: u64) -> Option<&Block> {
        let named = self.client_ids.get(client.client_id);
        let user = client.user.and_then(|user| self.users.get(user));
        let by_pattern = self.patterns.values().filter(|(pattern, _)| pattern.is_match(client.client_id));
        let found = named.into_iter().chain(user).chain(by_pattern.map(|(_, block)| block));
        found.chain(self.by_address(client.address)).find(|block| block.is_valid(now))
    }

    /// Kind and value of a block in force for a client, as far as its names are known.
    pub fn name_for(
        &self,
        client_id: &str,
        user: Option<&str>,
        address: Option<IpAddr>,
        now: u64,
    ) -> Option<(&'static str, String)> {
        let named = [
            ("client_id", self.client_ids.get_key_value(client_id)),
            ("user", user.and_then(|user| self.users.get_key_value(user))),
        ];
        let named =
            named.into_iter().filter_map(|(kind, found)| Some((kind, found?.0.to_string(), found?.1)));
        let patterns = self
            .patterns
            .iter()
            .filter(|(_, (pattern, _))| pattern.is_match(client_id))
            .map(|(text, (_, block))| ("pattern", text.to_string(), block));
        let networks = self
            .networks
            .iter()
            .filter(|(network, _)| address.is_some_and(|address| network.contains(&address.to_canonical())))
            .map(|(network, block)| ("address", network.to_string(), block));
        named
            .chain(patterns)
            .chain(networks)
            .find(|(.., block)| block.is_valid(now))
            .map(|(kind, value, _)| (kind, value))
    }

    /// The block in force for a client as the cause of its refusal.
    pub fn refusal(&self, client: ClientNames<'_>, now: u64) -> Option<RefusalCause> {
        // Few clients are blocked, and this search copies nothing.
        self.find(client, now)?;
        let (kind, value) = self.name_for(client.client_id, client.user, Some(client.address), now)?;
        Some(RefusalCode::Blocked.about("block", &format!("{kind}/{value}")))
    }

    /// The same for a block by which no client of this address may connect.
    pub fn refusal_of_address(&self, address: IpAddr, now: u64) -> Option<RefusalCause> {
        let address = address.to_canonical();
        let (network, _) = self
            .networks
            .iter()
            .find(|(network, block)| network.contains(&address) && block.is_valid(now))?;
        Some(RefusalCode::Blocked.about("block", &format!("address/{network}")))
    }

    fn by_address(&self, address: IpAddr) -> impl Iterator<Item = &Block> {
        let address = address.to_canonical();
        self.networks.iter().filter(move |(network, _)| network.contains(&address)).map(|(_, block)| block)
    }
}

/// A network, or a single address. IPv4 addresses in IPv6 notation become what they stand for, as those of clients do.
fn network(text: &str) -> Option<IpNet> {
    let network: IpNet = text
        .parse()
        .ok()
        .or_else(|| text.parse::<IpAddr>().ok().map(|one| IpNet::from(one.to_canonical())))?;
    match (network.addr().to_canonical(), network.prefix_len().checked_sub(96)) {
        (IpAddr::V4(address), Some(prefix)) if network.addr().is_ipv6() => {
            IpNet::new(address.into(), prefix).ok()
        }
        (IpAddr::V4(_), None) if network.addr().is_ipv6() => None,
        _ => Some(network),
    }
}

fn pattern(text: &str) -> Option<Regex> {
    if text.len() > PATTERN_BYTES_MAX || Regex::new(text).is_err() {
        return None;
    }
    // A client must not escape by a line feed in its client id.
    let whole = format!("^(?:{text})$");
    regex::RegexBuilder::new(&whole).dot_matches_new_line(true).size_limit(COMPILED_BYTES_MAX).build().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_are_blocked_by_name_user_network_and_pattern_until_a_time() {
        let block = |kind: BlockKind, value| kind.row_name(value).expect("a good value");
        let rows = [
            (block(BlockKind::ClientId, "pump/7"), r#"{"until":100}"#),
            (block(BlockKind::User, "eve"), r#"{"reason":"stolen"}"#),
            (block(BlockKind::Address, "10.1.2.3/8"), r#"{"discard_will":true}"#),
            (block(BlockKind::Address, "::1"), "{}"),
            (block(BlockKind::Pattern, "bot-[0-9]+"), r#"{"unknown":1}"#),
            (block(BlockKind::Pattern, "spam.*"), "{}"),
            (block(BlockKind::Address, "::ffff:192.0.2.64/122"), "{}"),
        ];
        let documents = rows.iter().map(|(name, document)| StoredDocument { name, version: 1, document });
        let blocks = Blocks::new(documents, &Blocks::default());
        let find = |client_id, user, address: &str, now| {
            let address = address.parse().expect("an address");
            blocks.find(ClientNames { client_id, user, address }, now).is_some()
        };
        assert!(find("pump/7", None, "192.0.2.1", 99) && !find("pump/7", None, "192.0.2.1", 100));
        assert!(find("x", Some("eve"), "192.0.2.1", 0) && !find("eve", Some("x"), "192.0.2.1", 0));
        assert!(find("x", None, "10.200.0.1", 0) && find("x", None, "::ffff:10.0.0.1", 0));
        assert!(find("x", None, "::1", 0) && !find("x", None, "::2", 0));
        assert!(find("bot-12", None, "192.0.2.1", 0) && !find("robot-12", None, "192.0.2.1", 0));
        assert!(find("spam\n1", None, "192.0.2.1", 0), "a line feed does not help");
        assert!(find("x", None, "192.0.2.65", 0) && !find("x", None, "192.0.2.1", 0));
        assert!(blocks.has_ended(100) && !blocks.has_ended(99));
        let cause = blocks.refusal_of_address("10.0.0.1".parse().expect("an address"), 0);
        assert_eq!(cause, Some(RefusalCode::Blocked.about("block", "address/10.0.0.0/8")));
        for (kind, value) in [
            (BlockKind::Address, "10.0.0"),
            (BlockKind::Address, "::ffff:0.0.0.0/90"),
            (BlockKind::Pattern, "a)|(b"),
            (BlockKind::User, ""),
        ] {
            assert!(kind.row_name(value).is_err(), "{value}");
        }
    }
}
