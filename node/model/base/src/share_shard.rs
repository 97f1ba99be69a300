//! Shards of a shared subscription. Each has a dispatcher of its own, and reads the partitions whose number it has modulo their count.
//!
//! The first shard has the name of the subscription, and decides whether there are others. Those are named
//! `$shard/NUMBER/GENERATION/$share/name/filter`. No client can write that as a shared subscription.

/// Shards of one subscription. A member joins them one after the other.
pub const SHARDS_MAX: u32 = 16;

const PREFIX: &str = "$shard/";
/// Sorts behind the names of all further shards, and before those of all subscriptions.
pub const BEHIND_FURTHER_SHARDS: &str = "$share";

/// How a shared subscription is divided. It is fixed while the subscription exists.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Shards {
    /// Their number, 2 or more.
    #[prost(uint32, tag = "1")]
    pub count: u32,
    /// Differs each time the subscription is created, so that it inherits no shard that is about to be removed.
    #[prost(fixed64, tag = "2")]
    pub generation: u64,
}

impl Shards {
    /// The name of a shard of `$share/name/filter`.
    pub fn name(self, subscription: &str, number: u32) -> String {
        if number == 0 {
            return subscription.to_owned();
        }
        format!("{PREFIX}{number}/{:x}/{subscription}", self.generation)
    }

    /// The names of all shards, in the order of their numbers.
    pub fn names(self, subscription: &str) -> impl Iterator<Item = String> {
        (0..self.count).map(move |number| self.name(subscription, number))
    }
}

/// One shard. A subscription that is not divided is its own only shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Shard {
    /// Counted from 0.
    pub number: u32,
    /// Shards of its subscription.
    pub count: u32,
}

impl Shard {
    /// The shard of a subscription that is not divided.
    pub const ONLY: Self = Self { number: 0, count: 1 };

    /// The shard with this name.
    pub fn new(name: &str, shards: Option<Shards>) -> Self {
        Self { number: split_shard(name).0, count: shards.map_or(1, |shards| shards.count.max(1)) }
    }

    /// Whether its subscription has no other.
    #[inline]
    pub fn is_only(self) -> bool {
        self.count == 1
    }

    /// Whether it reads the partition with this number.
    #[inline]
    pub fn reads(self, partition: u32) -> bool {
        self.is_only() || partition % self.count == self.number
    }

    /// Its part of a member's window. The parts add up to the window, but each shard of an open window gets one message.
    pub fn part_of(self, window: u32) -> u32 {
        let part = window / self.count + u32::from(self.number < window % self.count);
        part.max(window.min(1))
    }
}

/// The number of the shard with this name, and `$share/name/filter`.
#[inline]
pub fn split_shard(name: &str) -> (u32, &str) {
    let split = || {
        let (number, rest) = name.strip_prefix(PREFIX)?.split_once('/')?;
        Some((number.parse().ok()?, rest.split_once('/')?.1))
    };
    split().unwrap_or((0, name))
}

/// `$share/name/filter` for the name of any of its shards.
#[inline]
pub fn subscription_of(name: &str) -> &str {
    split_shard(name).1
}

/// Whether this names a shard behind the first one.
pub fn is_further_shard(name: &str) -> bool {
    name.starts_with(PREFIX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SHARDS: Shards = Shards { count: 3, generation: 0xbeef };

    fn all() -> Vec<Shard> {
        SHARDS.names("$share/g/a/#").map(|name| Shard::new(&name, Some(SHARDS))).collect()
    }

    #[test]
    fn the_name_of_a_shard_has_its_number_and_its_subscription() {
        let names: Vec<_> = SHARDS.names("$share/g/$shard/1/2/#").collect();
        assert_eq!(names[2], "$shard/2/beef/$share/g/$shard/1/2/#");
        for (number, name) in (0..).zip(&names) {
            assert_eq!(split_shard(name), (number, "$share/g/$shard/1/2/#"));
        }
    }

    #[test]
    fn each_partition_is_read_by_one_shard() {
        assert!((0..20).all(|partition| all().iter().filter(|shard| shard.reads(partition)).count() == 1));
    }

    #[test]
    fn the_parts_of_a_window_add_up_unless_a_shard_would_get_nothing() {
        let parts = |window| all().iter().map(|shard| shard.part_of(window)).collect::<Vec<_>>();
        assert_eq!([64, 3, 1, 0].map(parts), [[22, 21, 21], [1, 1, 1], [1, 1, 1], [0, 0, 0]]);
    }
}
