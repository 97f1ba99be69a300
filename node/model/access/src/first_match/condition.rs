//! Conditions on a client, ready to decide.

use std::net::IpAddr;

use holdfast_node_base::networks::Networks;
use regex::{Regex, RegexBuilder};

use super::document::ClientCondition;
use crate::template::Names;

const COMPILED_BYTES_MAX: usize = 256 * 1024;

#[derive(Debug)]
pub(super) enum Condition {
    Equal(Name, Box<str>),
    Pattern(Name, Regex),
    Address(Networks),
    All(Vec<Self>),
    Any(Vec<Self>),
}

type Name = fn(Names<'_>) -> Option<&str>;

impl Condition {
    pub(super) fn new(written: &ClientCondition) -> Result<Self, String> {
        let compile = |text| {
            RegexBuilder::new(text).size_limit(COMPILED_BYTES_MAX).build().map_err(|error| error.to_string())
        };
        let each = |parts: &[ClientCondition]| parts.iter().map(Self::new).collect::<Result<_, _>>();
        Ok(match written {
            ClientCondition::User(name) => Self::Equal(|names| names.user, name.as_str().into()),
            ClientCondition::UserPattern(text) => Self::Pattern(|names| names.user, compile(text)?),
            ClientCondition::ClientId(name) => {
                Self::Equal(|names| Some(names.client_id), name.as_str().into())
            }
            ClientCondition::ClientIdPattern(text) => {
                Self::Pattern(|names| Some(names.client_id), compile(text)?)
            }
            ClientCondition::CommonNamePattern(text) => {
                Self::Pattern(|names| names.common_name, compile(text)?)
            }
            ClientCondition::Address(text) => Self::Address(
                Networks::parse([&**text])
                    .map_err(|text| format!("{text:?} is not an IP address or a network"))?,
            ),
            ClientCondition::All(parts) => Self::All(each(parts)?),
            ClientCondition::Any(parts) => Self::Any(each(parts)?),
        })
    }

    /// `if_unknown` is the answer about an address that is not known.
    pub(super) fn holds(&self, names: Names<'_>, address: Option<IpAddr>, if_unknown: bool) -> bool {
        match self {
            Self::Equal(name, text) => name(names) == Some(text),
            Self::Pattern(name, pattern) => name(names).is_some_and(|name| pattern.is_match(name)),
            Self::Address(networks) => address.map_or(if_unknown, |address| networks.contains(address)),
            Self::All(parts) => parts.iter().all(|part| part.holds(names, address, if_unknown)),
            Self::Any(parts) => parts.iter().any(|part| part.holds(names, address, if_unknown)),
        }
    }
}
