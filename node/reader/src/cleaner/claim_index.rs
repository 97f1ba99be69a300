//! The claims of a round, arranged so that the cost of a record does not depend on the number of sessions that are owed it.

use std::collections::{BTreeMap, HashMap};

use foldhash::fast::RandomState;
use holdfast_codec::Qos;
use holdfast_log::Entry;
use holdfast_node_base::message::{Excerpt, Record};
use holdfast_node_base::routing::Partition;
use holdfast_node_base::topic::Trie;
use holdfast_node_channel::cleaning::{HOLDERS_MAX, Holder};
use holdfast_node_state::session::claims::{Claim, ClaimedFilter};
use holdfast_node_state::session::record::{Position, Positions};

/// Memory of a distinct filter in the trie and the tables, beside its text. Unit: bytes.
const FILTER_BYTES: usize = 256;
/// Bytes of a name in a report, which goes to all nodes every second.
const NAME_BYTES_MAX: usize = 256;

/// The number of a claim in its round.
type ClaimId = u32;

/// All claims of a round. It answers for one partition at a time.
#[derive(Default)]
pub(super) struct ClaimIndex {
    /// The names of the claims.
    holders: Vec<Holder>,
    /// The number of each distinct filter, which is its value in the trie and its place in `subscribers`.
    filters: HashMap<String, u32, RandomState>,
    trie: Trie<u32>,
    /// In the order of their claims.
    subscribers: Vec<Vec<Subscriber>>,
    /// By partition and offset.
    flights: BTreeMap<(u32, u64), ClaimId>,
    /// By name, and by whether it is shared. It is built when a record for one recipient needs it.
    recipients: Option<HashMap<(String, bool), Vec<ClaimId>, RandomState>>,
    /// Devices that left together have equal positions, and share them.
    last_positions: Positions,
    /// Estimated memory, in bytes.
    pub(super) bytes: usize,
    partition: u32,
    expired_at: u64,
    /// For each filter with many subscribers: those that decide in this partition.
    furthest_behind: HashMap<u32, Vec<Subscriber>, RandomState>,
    /// Owed bytes of each claim since the last [`ClaimIndex::take_holders`].
    owed_bytes: HashMap<ClaimId, f64, RandomState>,
    /// The first group time at which a selected record expires, ms.
    pub(super) next_expiry: Option<u64>,
    /// Buffers for one record.
    matching: Vec<u32>,
    owed_to: Vec<ClaimId>,
}

/// A [`ClaimedFilter`] without its text.
#[derive(Clone)]
struct Subscriber {
    claim: ClaimId,
    from: Positions,
    except_publisher: Option<u64>,
    except_qos0: bool,
}

impl Subscriber {
    fn is_owed(&self, partition: u32, offset: u64, record: &Record<'_>) -> bool {
        self.from.get(partition).is_some_and(|from| from <= offset)
            && self.except_publisher != Some(record.publisher)
            && !(self.except_qos0 && record.qos == Qos::AtMostOnce)
    }
}

impl ClaimIndex {
    pub(super) fn add(&mut self, Claim { name, is_shared, filters, flights }: Claim) {
        let claim = ClaimId::try_from(self.holders.len()).expect("the sessions fit the memory");
        self.bytes += size_of::<Holder>() + name.len() + 2 * size_of_val(&*flights);
        self.holders.push(Holder { name, is_shared, bytes: 0 });
        self.flights.extend(flights.iter().map(|flight| ((flight.partition, flight.next), claim)));
        for ClaimedFilter { filter, from, except_publisher, except_qos0 } in filters {
            let number = *self.filters.entry(filter).or_insert_with_key(|filter| {
                let number = u32::try_from(self.subscribers.len()).expect("the filters fit the memory");
                self.bytes += FILTER_BYTES + filter.len();
                self.trie.insert(filter, number);
                self.subscribers.push(Vec::with_capacity(1));
                number
            });
            if from != self.last_positions {
                self.bytes += from.len() * size_of::<Position>();
                self.last_positions = from;
            }
            self.bytes += size_of::<Subscriber>();
            let from = self.last_positions.clone();
            self.subscribers[number as usize].push(Subscriber { claim, from, except_publisher, except_qos0 });
        }
    }

    /// Turns to a partition. Records that had expired at the group time `expired_at` are owed only as flights.
    pub(super) fn begin_partition(&mut self, partition: Partition, expired_at: u64) {
        self.partition = partition.get().into();
        self.expired_at = expired_at;
        self.furthest_behind.clear();
        self.owed_bytes.clear();
    }

    /// The owed records of an entry within some offsets. Each counts `weight` times for its holders.
    pub(super) fn select(
        &mut self,
        entry: &Entry,
        offsets: &std::ops::Range<u64>,
        weight: f64,
    ) -> Vec<Excerpt> {
        let mut owed = Vec::new();
        let is_owed = |offset, record: &Record<'_>| {
            if !offsets.contains(&offset) {
                return false;
            }
            self.find_claims(offset, entry.stamp.get(), record);
            let bytes = record.topic.len() + record.properties.len() + record.payload.len();
            for claim in &self.owed_to {
                *self.owed_bytes.entry(*claim).or_default() += bytes as f64 * weight;
            }
            !self.owed_to.is_empty()
        };
        Excerpt::select(entry, is_owed, &mut owed);
        owed
    }

    /// Those that were owed most of the records that were selected since the last call.
    pub(super) fn take_holders(&mut self) -> Vec<Holder> {
        let mut owed: Vec<_> = self.owed_bytes.drain().map(|(claim, bytes)| (bytes as u64, claim)).collect();
        owed.sort_unstable_by_key(|(bytes, claim)| (std::cmp::Reverse(*bytes), *claim));
        let named = |(bytes, claim): (u64, ClaimId)| {
            let Holder { name, is_shared, .. } = &self.holders[claim as usize];
            let name = name[..name.floor_char_boundary(NAME_BYTES_MAX)].to_owned();
            Holder { name, is_shared: *is_shared, bytes }
        };
        owed.into_iter().take(HOLDERS_MAX).map(named).collect()
    }

    /// Fills `owed_to` with some claims that are owed a record: at least one, if there is any.
    fn find_claims(&mut self, offset: u64, stamp: u64, record: &Record<'_>) {
        self.owed_to.clear();
        // An interval of 0 lasts for a second, as in delivery.
        let expires_at = record.expiry.map(|seconds| stamp + u64::from(seconds.max(1)) * 1_000);
        if expires_at.is_none_or(|time| time > self.expired_at) {
            self.find_subscribers(offset, record);
        }
        if !self.owed_to.is_empty() {
            self.next_expiry = self.next_expiry.into_iter().chain(expires_at).min();
        }
        self.owed_to.extend(self.flights.get(&(self.partition, offset)));
        self.owed_to.sort_unstable();
        self.owed_to.dedup();
    }

    fn find_subscribers(&mut self, offset: u64, record: &Record<'_>) {
        let recipients = self.recipients_of(record);
        if record.is_copy() && recipients.is_empty() {
            return;
        }
        self.trie.matches(record.topic, &mut self.matching);
        for filter in self.matching.drain(..) {
            let all = &self.subscribers[filter as usize][..];
            let is_owed = |subscriber: &&Subscriber| subscriber.is_owed(self.partition, offset, record);
            for claim in &recipients {
                let first = all.partition_point(|subscriber| subscriber.claim < *claim);
                let own = all[first..].iter().take_while(|subscriber| subscriber.claim == *claim);
                self.owed_to.extend(own.filter(is_owed).map(|subscriber| subscriber.claim));
            }
            let candidates = match all.len() {
                _ if !recipients.is_empty() => continue,
                ..=HOLDERS_MAX => all,
                _ => {
                    self.furthest_behind.entry(filter).or_insert_with(|| furthest_behind(all, self.partition))
                }
            };
            let owed = candidates.iter().filter(is_owed);
            self.owed_to.extend(owed.map(|subscriber| subscriber.claim));
        }
    }

    /// The only session that finds an imported record, or the shards of the only shared subscription that finds a retry.
    fn recipients_of(&mut self, record: &Record<'_>) -> Vec<ClaimId> {
        let extension = Some(record.extension).filter(|extension| extension.is_queued());
        let share = extension.and_then(|extension| extension.retried_share());
        let Some(name) = share.or_else(|| extension?.client_id()) else { return Vec::new() };
        let recipients = self.recipients.get_or_insert_with(|| {
            let mut by_name: HashMap<_, Vec<ClaimId>, _> = HashMap::default();
            for (claim, holder) in (0..).zip(&self.holders) {
                by_name.entry((holder.name.clone(), holder.is_shared)).or_default().push(claim);
            }
            by_name
        });
        recipients.get(&(name.to_owned(), share.is_some())).cloned().unwrap_or_default()
    }
}

/// The subscribers with the lowest positions, among those that are owed QoS 0 and among the others. No Local excludes only one of
/// them from a record, so a record that is owed to any subscriber is owed to one of these.
fn furthest_behind(all: &[Subscriber], partition: u32) -> Vec<Subscriber> {
    let mut chosen = Vec::new();
    for except_qos0 in [false, true] {
        let alike = all.iter().enumerate().filter(|(_, subscriber)| subscriber.except_qos0 == except_qos0);
        let mut positions: Vec<_> =
            alike.filter_map(|(at, subscriber)| Some((subscriber.from.get(partition)?, at))).collect();
        if positions.len() > HOLDERS_MAX {
            positions.select_nth_unstable(HOLDERS_MAX);
        }
        chosen.extend(positions.iter().take(HOLDERS_MAX).map(|(_, at)| all[*at].clone()));
    }
    chosen
}
