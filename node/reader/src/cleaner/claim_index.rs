//! The claims of a round, arranged so that the cost of a record does not depend on the number of sessions that are owed it.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use foldhash::fast::RandomState;
use holdfast_codec::Qos;
use holdfast_log::Entry;
use holdfast_node_base::message::{Excerpt, Record};
use holdfast_node_base::routing::Partition;
use holdfast_node_base::topic::Trie;
use holdfast_node_channel::cleaning::{HOLDERS_MAX, Holder, Loss, LossCause};
use holdfast_node_channel::kept_history::reported_name;
use holdfast_node_state::session::claims::{Claim, ClaimedFilter, IntegrationTerms};
use holdfast_node_state::session::record::{Position, Positions};

use super::backlogs::{BacklogId, Cutoffs, OwedSample};
use super::integration_losses::IntegrationLosses;

/// Memory of a distinct filter in the trie and the tables, beside its text. Unit: bytes.
const FILTER_BYTES: usize = 256;

/// The number of a claim in its round.
type ClaimId = u32;
/// Bytes of records, by their claims.
type ClaimBytes = HashMap<ClaimId, f64, RandomState>;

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
    owed_bytes: ClaimBytes,
    /// The backlog of the offline subscribers of each filter. It is built when a partition needs it.
    backlogs: Vec<BacklogId>,
    /// Whether `sample` tells the backlogs apart.
    samples_backlogs: bool,
    /// The owed records since the last [`ClaimIndex::take_sample`].
    sample: OwedSample,
    /// What the backlogs give up in this partition.
    cutoffs: Cutoffs,
    /// The records that were given up since the last [`ClaimIndex::take_dropped`], and the bytes that each claim lost.
    dropped_messages: u64,
    dropped_bytes: ClaimBytes,
    /// The records that were not selected, only because integrations give them up.
    pub(super) integration_losses: IntegrationLosses,
    /// The first group time at which a selected record expires, ms.
    pub(super) next_expiry: Option<u64>,
    /// Buffers for one record.
    matching: Vec<u32>,
    found: FoundClaims,
}

/// Some claims on one record.
#[derive(Default)]
struct FoundClaims {
    owed_to: Vec<ClaimId>,
    /// Those that would be owed it without their cutoffs.
    given_up_by: Vec<ClaimId>,
    /// The integrations that would be owed it without a limit or a cutoff.
    lost_by: Vec<(ClaimId, LossCause)>,
    /// The first group time at which it passes the `backlog_age` of an integration that is owed it, ms.
    too_old_at: Option<u64>,
    /// The backlogs that it is in.
    backlogs: Vec<BacklogId>,
    /// Whether it is a flight, or is owed to somebody who is connected.
    is_held: bool,
}

impl FoundClaims {
    fn clear(&mut self) {
        self.owed_to.clear();
        self.given_up_by.clear();
        self.lost_by.clear();
        self.too_old_at = None;
        self.backlogs.clear();
        self.is_held = false;
    }

    /// `backlog` is that of the subscriber's filter, and `is_cut` says whether the record lies below its cutoff.
    fn add(&mut self, subscriber: &Subscriber, place: Place, backlog: Option<BacklogId>, is_cut: bool) {
        if let Some(terms) = &subscriber.integration {
            let too_old_at = terms.age_max.map(|age| place.stamp + age);
            let is_too_old = too_old_at.is_some_and(|time| time <= place.expired_at);
            if is_too_old || terms.kept_from.get(&place.partition).is_some_and(|from| place.offset < *from) {
                return self.lost_by.push((subscriber.claim, LossCause::BacklogLimit));
            }
            self.too_old_at = self.too_old_at.into_iter().chain(too_old_at).min();
            if subscriber.is_offline && is_cut {
                self.lost_by.push((subscriber.claim, LossCause::DropOldest));
            }
        }
        if !subscriber.is_offline {
            self.is_held = true;
            self.owed_to.push(subscriber.claim);
        } else if is_cut {
            self.given_up_by.push(subscriber.claim);
        } else {
            self.backlogs.extend(backlog);
            self.owed_to.push(subscriber.claim);
        }
    }

    fn deduplicate(&mut self) {
        for numbers in [&mut self.owed_to, &mut self.given_up_by, &mut self.backlogs] {
            numbers.sort_unstable();
            numbers.dedup();
        }
        self.lost_by.sort_unstable();
        self.lost_by.dedup_by_key(|(claim, _)| *claim);
    }
}

/// Where and when a record was stored, and the time by which the round judges its age.
#[derive(Clone, Copy)]
struct Place {
    partition: u32,
    offset: u64,
    stamp: u64,
    expired_at: u64,
}

/// A [`ClaimedFilter`] without its text.
#[derive(Clone)]
struct Subscriber {
    claim: ClaimId,
    from: Positions,
    except_publisher: Option<u64>,
    except_qos0: bool,
    is_offline: bool,
    integration: Option<Arc<IntegrationTerms>>,
}

impl Subscriber {
    fn is_owed(&self, partition: u32, offset: u64, record: &Record<'_>) -> bool {
        let is_qos0_copy = record.is_copy() && !record.extension.is_queued();
        self.from.get(partition).is_some_and(|from| from <= offset)
            && (!is_qos0_copy || self.integration.is_some())
            && !self.except_publisher.is_some_and(|publisher| record.is_local_to(publisher))
            && !(self.except_qos0 && record.qos == Qos::AtMostOnce)
    }
}

impl ClaimIndex {
    pub(super) fn add(
        &mut self,
        Claim { name, is_shared, filters, flights, is_offline, integration, .. }: Claim,
    ) {
        let integration = integration.map(Arc::new);
        let skips_qos0 = integration.as_ref().is_some_and(|terms| terms.skips_qos0);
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
            let subscriber = Subscriber {
                claim,
                from,
                except_publisher,
                except_qos0: except_qos0 || skips_qos0,
                is_offline,
                integration: integration.clone(),
            };
            self.subscribers[number as usize].push(subscriber);
        }
    }

    /// Turns to a partition. Records that had expired at the group time `expired_at` are owed only as flights.
    pub(super) fn begin_partition(&mut self, partition: Partition, expired_at: u64) {
        self.partition = partition.get().into();
        self.expired_at = expired_at;
        self.furthest_behind.clear();
        self.owed_bytes.clear();
        self.samples_backlogs = false;
        self.sample = OwedSample::default();
        self.cutoffs = Cutoffs::default();
        self.dropped_messages = 0;
        self.dropped_bytes.clear();
    }

    /// The samples of this partition tell the backlogs apart from now on.
    pub(super) fn sample_backlogs(&mut self) {
        self.samples_backlogs = true;
        if self.backlogs.len() == self.subscribers.len() {
            return;
        }
        let mut by_claims: HashMap<Vec<ClaimId>, BacklogId, RandomState> = HashMap::default();
        let backlog_of = |(filter, subscribers): (BacklogId, &Vec<Subscriber>)| {
            let offline = subscribers.iter().filter(|subscriber| subscriber.is_offline);
            *by_claims.entry(offline.map(|subscriber| subscriber.claim).collect()).or_insert(filter)
        };
        self.backlogs = (0..).zip(&self.subscribers).map(backlog_of).collect();
        self.bytes += size_of_val(&*self.backlogs);
    }

    /// The owed records that were selected since the last call.
    pub(super) fn take_sample(&mut self) -> OwedSample {
        std::mem::take(&mut self.sample)
    }

    /// The backlogs are no longer owed the records of this partition below their cutoffs.
    pub(super) fn give_up(&mut self, cutoffs: Cutoffs) {
        self.samples_backlogs = false;
        self.cutoffs = cutoffs;
    }

    /// It rises with each record for [`ClaimIndex::take_dropped`] or the losses of integrations.
    pub(super) fn dropped_messages(&self) -> u64 {
        self.dropped_messages + self.integration_losses.messages()
    }

    /// The records that were not selected since the last call, only because they are given up.
    pub(super) fn take_dropped(&mut self) -> Option<Loss> {
        let messages = std::mem::take(&mut self.dropped_messages);
        let holders = largest_holders(&self.holders, &mut self.dropped_bytes);
        (messages > 0).then_some(Loss { cause: LossCause::DropOldest, messages, holders })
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
            self.count_found(offset, record_bytes(record), weight);
            !self.found.owed_to.is_empty()
        };
        Excerpt::select(entry, is_owed, &mut owed);
        owed
    }

    /// Those that were owed most of the records that were selected since the last call.
    pub(super) fn take_holders(&mut self) -> Vec<Holder> {
        largest_holders(&self.holders, &mut self.owed_bytes)
    }

    /// Counts the record whose claims were found last.
    fn count_found(&mut self, offset: u64, bytes: usize, weight: f64) {
        let FoundClaims { owed_to, given_up_by, lost_by, backlogs, is_held, .. } = &self.found;
        if owed_to.is_empty() {
            for (claim, cause) in lost_by {
                self.integration_losses.add(&self.holders[*claim as usize], *cause, offset, bytes as u64);
            }
            self.dropped_messages += u64::from(!given_up_by.is_empty());
            for claim in given_up_by {
                *self.dropped_bytes.entry(*claim).or_default() += bytes as f64;
            }
            return;
        }
        for claim in owed_to {
            *self.owed_bytes.entry(*claim).or_default() += bytes as f64 * weight;
        }
        let offline_bytes = if *is_held { 0 } else { bytes as u64 };
        self.sample.bytes += bytes as u64;
        self.sample.offline_bytes += offline_bytes;
        self.sample.offline_messages += u64::from(!is_held);
        if self.samples_backlogs && !backlogs.is_empty() {
            let sampled = self.sample.by_backlogs.entry(backlogs.clone()).or_default();
            sampled.all += bytes as u64;
            sampled.offline += offline_bytes;
        }
    }

    /// Fills `found` with some claims that are owed a record: at least one, if there is any.
    fn find_claims(&mut self, offset: u64, stamp: u64, record: &Record<'_>) {
        self.found.clear();
        // An interval of 0 lasts for a second, as in delivery.
        let expires_at = record.expiry.map(|seconds| stamp + u64::from(seconds.max(1)) * 1_000);
        if expires_at.is_none_or(|time| time > self.expired_at) {
            self.find_subscribers(offset, stamp, record);
        }
        if !self.found.owed_to.is_empty() {
            self.next_expiry =
                self.next_expiry.into_iter().chain(expires_at).chain(self.found.too_old_at).min();
        }
        // A flight is never given up: its exchange has begun.
        if let Some(claim) = self.flights.get(&(self.partition, offset)) {
            self.found.owed_to.push(*claim);
            self.found.is_held = true;
        }
        self.found.deduplicate();
    }

    fn find_subscribers(&mut self, offset: u64, stamp: u64, record: &Record<'_>) {
        let recipients = self.recipients_of(record);
        if record.extension.is_queued() && recipients.is_empty() {
            return;
        }
        let place = Place { partition: self.partition, offset, stamp, expired_at: self.expired_at };
        self.trie.matches(record.topic, &mut self.matching);
        for filter in self.matching.drain(..) {
            let all = &self.subscribers[filter as usize][..];
            let is_owed = |subscriber: &&Subscriber| subscriber.is_owed(self.partition, offset, record);
            let backlog = self.backlogs.get(filter as usize).copied();
            let is_cut = backlog
                .is_some_and(|backlog| self.cutoffs.cuts(backlog, offset, record_bytes(record) as u64));
            for claim in &recipients {
                let first = all.partition_point(|subscriber| subscriber.claim < *claim);
                let own = all[first..].iter().take_while(|subscriber| subscriber.claim == *claim);
                own.filter(is_owed).for_each(|subscriber| self.found.add(subscriber, place, backlog, is_cut));
            }
            let candidates = match all.len() {
                _ if !recipients.is_empty() => continue,
                ..=HOLDERS_MAX => all,
                _ => {
                    self.furthest_behind.entry(filter).or_insert_with(|| furthest_behind(all, self.partition))
                }
            };
            for subscriber in candidates.iter().filter(is_owed) {
                self.found.add(subscriber, place, backlog, is_cut);
            }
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

fn record_bytes(record: &Record<'_>) -> usize {
    record.topic.len() + record.properties.len() + record.payload.len()
}

/// The claims with the most bytes, in this order. It empties `bytes`.
fn largest_holders(holders: &[Holder], bytes: &mut ClaimBytes) -> Vec<Holder> {
    let mut largest: Vec<_> = bytes.drain().map(|(claim, bytes)| (bytes as u64, claim)).collect();
    largest.sort_unstable_by_key(|(bytes, claim)| (std::cmp::Reverse(*bytes), *claim));
    let named = |(bytes, claim): (u64, ClaimId)| {
        let Holder { name, is_shared, .. } = &holders[claim as usize];
        let name = reported_name(name).to_owned();
        Holder { name, is_shared: *is_shared, bytes }
    };
    largest.into_iter().take(HOLDERS_MAX).map(named).collect()
}

/// The subscribers with the lowest positions of each kind: owed QoS 0 or not, and offline or not. No Local excludes only one of
/// them from a record, so a record that is owed to any subscriber of a kind is owed to one of these.
/// Each integration has terms of its own, so all of them are chosen.
fn furthest_behind(all: &[Subscriber], partition: u32) -> Vec<Subscriber> {
    let mut chosen: Vec<_> = all.iter().filter(|one| one.integration.is_some()).cloned().collect();
    for kind in [(false, false), (false, true), (true, false), (true, true)] {
        let alike = all
            .iter()
            .enumerate()
            .filter(|(_, one)| one.integration.is_none() && (one.except_qos0, one.is_offline) == kind);
        let mut positions: Vec<_> =
            alike.filter_map(|(at, subscriber)| Some((subscriber.from.get(partition)?, at))).collect();
        if positions.len() > HOLDERS_MAX {
            positions.select_nth_unstable(HOLDERS_MAX);
        }
        chosen.extend(positions.iter().take(HOLDERS_MAX).map(|(_, at)| all[*at].clone()));
    }
    chosen
}
