//! The settings that all founders must share, and the differences between two of them.

use std::cmp::Ordering;
use std::fmt;
use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

/// Maximum number of seeds. All of them must be up at once for the founding, so a longer list is a mistake.
pub const SEEDS_MAX: usize = 64;

/// Settings that each founder was started with.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FoundingConfig {
    /// `HOST:PORT` of each seed, without duplicates, sorted by [`compare_addresses`].
    #[prost(string, repeated, tag = "1")]
    pub seeds: Vec<String>,
    /// Number of partitions.
    #[prost(uint32, tag = "2")]
    pub partitions: u32,
    /// Number of session groups.
    #[prost(uint32, tag = "3")]
    pub session_groups: u32,
    /// Replicas per group.
    #[prost(uint32, tag = "4")]
    pub replicas: u32,
    /// Routing rules, sorted.
    #[prost(string, repeated, tag = "5")]
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub routing_rules: Vec<String>,
}

/// A setting that differs between two founders.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Difference {
    /// The seed lists differ.
    Seeds {
        /// Seeds that only this node has.
        here: Vec<String>,
        /// Seeds that only the other node has.
        there: Vec<String>,
    },
    /// A number differs.
    Number {
        /// Name of the setting.
        setting: &'static str,
        /// Value on this node.
        here: u32,
        /// Value on the other node.
        there: u32,
    },
    /// The routing rules differ.
    RoutingRules {
        /// Rules of this node.
        here: Vec<String>,
        /// Rules of the other node.
        there: Vec<String>,
    },
}

impl FoundingConfig {
    /// Creates the settings, without routing rules. Sorts the seeds and removes duplicates.
    pub fn new(mut seeds: Vec<String>, partitions: u16, session_groups: u16, replicas: u16) -> Self {
        seeds.sort_by(|a, b| compare_addresses(a, b));
        seeds.dedup();
        let [partitions, session_groups, replicas] = [partitions, session_groups, replicas].map(u32::from);
        Self { seeds, partitions, session_groups, replicas, routing_rules: Vec::new() }
    }

    /// Settings that differ from `other`. Empty if both agree.
    pub fn differences(&self, other: &Self) -> Vec<Difference> {
        let only = |own: &Self, other: &Self| -> Vec<String> {
            own.seeds.iter().filter(|seed| !other.seeds.contains(seed)).cloned().collect()
        };
        let mut found = Vec::new();
        if self.seeds != other.seeds {
            found.push(Difference::Seeds { here: only(self, other), there: only(other, self) });
        }
        let numbers = [
            ("--partitions", self.partitions, other.partitions),
            ("session_groups", self.session_groups, other.session_groups),
            ("--replicas", self.replicas, other.replicas),
        ];
        for (setting, here, there) in numbers.into_iter().filter(|(_, here, there)| here != there) {
            found.push(Difference::Number { setting, here, there });
        }
        if self.routing_rules != other.routing_rules {
            let (here, there) = (self.routing_rules.clone(), other.routing_rules.clone());
            found.push(Difference::RoutingRules { here, there });
        }
        found
    }

    /// Whether the seed list is sorted and of a valid length, and all numbers are in range.
    pub(super) fn is_valid(&self) -> bool {
        let number = |n: u32| n > 0 && u16::try_from(n).is_ok();
        (1..=SEEDS_MAX).contains(&self.seeds.len())
            && self.seeds.windows(2).all(|two| compare_addresses(&two[0], &two[1]) == Ordering::Less)
            && [self.partitions, self.session_groups, self.replicas].into_iter().all(number)
    }
}

/// Order of seed addresses, which must be the same on every node. IP addresses come before host names and are
/// compared as numbers, so 10.0.0.9 precedes 10.0.0.10. Host names are compared as text, then by port.
pub(crate) fn compare_addresses(a: &str, b: &str) -> Ordering {
    let key = |address: &str| {
        let number = address.parse::<SocketAddr>().ok();
        let (host, port) = address.rsplit_once(':').unwrap_or((address, ""));
        (number.is_none(), number, host.to_owned(), port.parse::<u16>().ok(), address.to_owned())
    };
    key(a).cmp(&key(b))
}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Seeds { here, there } => {
                f.write_str("--seeds")?;
                let sides = [(here, "only here"), (there, "only there")];
                for (seeds, side) in sides.into_iter().filter(|(seeds, _)| !seeds.is_empty()) {
                    write!(f, " ({side}: {})", seeds.join(", "))?;
                }
                Ok(())
            }
            Self::Number { setting, here, there } => write!(f, "{setting} ({here} here, {there} there)"),
            Self::RoutingRules { here, there } => write!(f, "routing_rules ({here:?} here, {there:?} there)"),
        }
    }
}
