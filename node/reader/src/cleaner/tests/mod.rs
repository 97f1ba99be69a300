//! Rounds of cleaning on a real log, and what sessions read afterwards.

mod questions;

use std::cell::RefCell;
use std::sync::Arc;

use holdfast_codec::Qos;
use holdfast_log::{
    Body, BootEpoch, Config, Effects, Engine, GroupSpec, Kind, MemoryStore, NodeId, Offset, Proposal,
    ReplicaId, Sequence, Stamp, Startup,
};
use holdfast_node_base::message::{Extension, ExtensionFields, PackedRecords, Record, records};
use holdfast_node_base::routing::{Partition, hash};
use holdfast_node_base::topic::matches_filter;
use holdfast_node_channel::ReadRequest;
use holdfast_node_channel::cleaning::{
    CleanedLog, CleaningLimits, IntegrationLoss, Loss, LossCause, RoomLimits,
};
use holdfast_node_channel::read_thresholds::ReadThresholds;
use holdfast_node_state::changes::Changes;
use holdfast_node_state::session::claims::{Claim, ClaimedFilter, IntegrationTerms};
use holdfast_node_state::session::record::{Position, Positions};
use prost::Message;

use super::*;
use crate::bundles::Bundles;
use crate::record_reader::{Found, RecordReader};

const PARTITION: Partition = Partition::new(0);
const KIB: u64 = 1_024;

/// A partition with the parts of a hub that cleaning needs.
struct Log {
    engine: Engine,
    proposed: u64,
    index: BundleIndex,
    cleaned: Arc<[CleanedLog]>,
    /// It keeps its summaries across the rounds.
    sessions: RefCell<RecordReader>,
    copy_bytes_max: u64,
    sample_bytes: u64,
    estimate: OwedEstimate,
    loss: Option<Loss>,
    /// The sum of all rounds.
    dropped: Option<Loss>,
    integration_losses: Vec<IntegrationLoss>,
    /// Steps after which a round ends.
    steps_max: usize,
}

impl Log {
    fn new() -> Self {
        let id = PARTITION.group();
        let replica = ReplicaId::new(1);
        let spec = GroupSpec { id, history: true, replica, voters: vec![(replica, NodeId::new(1))] };
        let config = Config { mark_bytes: 4 * KIB, ..Config::default() };
        let mut startup = Startup::new(Arc::new(MemoryStore::new()), config, 1, vec![spec]).unwrap();
        startup.state(id, &mut |_, _| {}).unwrap();
        while startup.replay(id, 1_000).unwrap().is_some() {}
        let engine = startup.start(std::time::Duration::ZERO).unwrap();
        let cleaned: Arc<[CleanedLog]> = [CleanedLog::default()].into();
        let thresholds = ReadThresholds { segment_bits: 3, ..ReadThresholds::default() };
        let mut log = Self {
            sessions: RecordReader::new(engine.reader(), Arc::clone(&cleaned), thresholds).into(),
            engine,
            proposed: 0,
            index: BundleIndex::default(),
            cleaned,
            copy_bytes_max: u64::MAX,
            sample_bytes: u64::MAX,
            estimate: OwedEstimate::default(),
            loss: None,
            dropped: None,
            integration_losses: Vec::new(),
            steps_max: usize::MAX,
        };
        log.apply();
        log
    }

    fn apply(&mut self) {
        while self.engine.is_busy() {
            let mut effects = Effects::default();
            self.engine.collect(&mut effects).unwrap();
            self.engine.commit(&mut effects).unwrap();
            for entry in effects.committed.iter().map(|committed| committed.entry()) {
                let is_command = entry.kind == Kind::Command;
                let update = if is_command {
                    BundleUpdate::decode(&*entry.payload).ok()
                } else {
                    BundleUpdate::of_entry(entry)
                };
                if let Some(mut update) = update {
                    update.term = entry.term.get();
                    self.index.apply(update, entry, &mut Changes::default());
                }
            }
        }
    }

    fn commit(&mut self, body: Body) {
        self.proposed += 1;
        let seq = Sequence::new(self.proposed);
        let proposal = Proposal {
            group: PARTITION.group(),
            node: NodeId::new(1),
            boot: BootEpoch::new(1),
            seq,
            body,
            stamp: Stamp::new(1),
        };
        self.engine.propose(proposal).unwrap();
        self.apply();
    }

    fn offsets(&self) -> std::ops::Range<u64> {
        let (first, next) = self.engine.reader().bounds(PARTITION.group()).unwrap();
        first.get()..next.get()
    }

    fn bytes(&self) -> u64 {
        self.engine.reader().spans(PARTITION.group()).iter().map(|(_, bytes)| bytes).sum()
    }

    /// Appends one entry. Returns its first offset.
    fn append(&mut self, records: &[Record<'_>]) -> u64 {
        let base = self.offsets().end;
        let packed: PackedRecords = records.iter().copied().collect();
        self.commit(Body::Records { count: packed.count(), bytes: packed.into_payload().into() });
        base
    }

    /// Appends messages of one KiB. Returns their offsets.
    fn publish(&mut self, topic: &str, count: usize) -> Vec<u64> {
        (0..count).map(|_| self.append(&[Record::sample(topic, &[0; KIB as usize])])).collect()
    }

    /// Limits that want no history.
    fn limits(&self) -> CleaningLimits {
        let end = self.offsets().end;
        CleaningLimits { wanted_start: end, horizon: end, hard_bytes: u64::MAX, ..CleaningLimits::default() }
    }

    /// The same on disks that leave offline sessions so many bytes.
    fn short_limits(&self, offline_bytes_max: u64) -> CleaningLimits {
        let room = RoomLimits { cut_below: self.offsets().end, history_bytes_max: 0, offline_bytes_max };
        CleaningLimits { room: Some(room), ..self.limits() }
    }

    fn dropped_messages(&self) -> usize {
        self.dropped.as_ref().map_or(0, |loss| loss.messages as usize)
    }

    /// The number of a session's messages that it no longer reads. They have to be its oldest ones.
    fn missing(&self, filter: &str, published: &[u64]) -> usize {
        let (kept, gap_end) = self.read(filter, 0);
        let missing = published.len() - kept.len();
        assert_eq!((&kept[..], gap_end), (&published[missing..], 0), "{filter}");
        missing
    }

    /// Runs a round, and cuts the log. Returns the number of updates.
    fn clean(&mut self, claims: &[Claim], limits: CleaningLimits) -> usize {
        let reader = self.engine.reader();
        let mut cleaner = Cleaner::default();
        cleaner.handle(CleaningRequest::Claims(claims.to_vec()), &reader).unwrap();
        let Self { sample_bytes, copy_bytes_max, .. } = *self;
        let task = CleaningTask {
            partition: PARTITION,
            index: self.index.clone(),
            limits,
            expired_at: 10_000,
            sample_bytes,
            copy_bytes_max,
        };
        let mut request = Some(CleaningRequest::Begin(task));
        let mut updates = 0;
        let mut steps = 0;
        while let Some(next) = request.filter(|_| steps < self.steps_max) {
            steps += 1;
            let step = cleaner.handle(next, &reader).unwrap().unwrap();
            assert_ne!(step.progress, CleaningProgress::Failed);
            request = (step.progress == CleaningProgress::Running).then_some(CleaningRequest::Continue);
            self.estimate = step.estimate.unwrap_or(self.estimate.clone());
            self.loss = step.loss.or(self.loss.take());
            if let Some(dropped) = step.dropped {
                self.dropped
                    .get_or_insert(Loss { messages: 0, holders: Vec::new(), ..dropped })
                    .add(&dropped);
            }
            self.integration_losses.extend(step.integration_losses);
            updates += step.updates.len();
            for update in step.updates {
                let bundle = Body::Records { count: 1, bytes: update.to_payload().into() };
                self.commit(if update.excerpts.is_empty() {
                    Body::Command(update.encode_to_vec().into())
                } else {
                    bundle
                });
            }
        }
        let start = self.index.needed_from(limits.session_floor);
        if start > self.offsets().start {
            self.commit(Body::LogStart(Offset::new(start)));
            self.index.log_cut(start, &mut Changes::default());
            self.cleaned[0].publish(start, self.index.clone());
        }
        updates
    }

    fn request(&self, from: u64, filters: &[String], offsets: Vec<u64>) -> Result<Found, ReadError> {
        let request = ReadRequest {
            worker: 0,
            connection: None,
            tag: 0,
            partition: PARTITION,
            from,
            filters: filters.into(),
            offsets,
        };
        self.sessions.borrow_mut().read(&request)
    }

    /// Gives the summaries up to so many steps.
    fn summarise(&mut self, steps: u64) {
        let sessions = self.sessions.get_mut();
        sessions.visit_summaries(PARTITION);
        (0..steps).take_while(|_| sessions.summarise_next().unwrap()).for_each(drop);
    }

    /// The offsets that a session reads, and the end of its last gap.
    fn read(&self, filter: &str, mut from: u64) -> (Vec<u64>, u64) {
        let mut offsets = Vec::new();
        let mut gap_end = 0;
        while from < self.offsets().end {
            let found = self.request(from, &[filter.to_owned()], Vec::new()).unwrap();
            assert_eq!(found.cleaned_below > 0, from < self.offsets().start);
            let all =
                found.entries.iter().flat_map(|entry| (entry.base.get()..).zip(records(&entry.payload)));
            offsets.extend(
                all.filter(|(offset, record)| *offset >= from && matches_filter(filter, record.topic))
                    .map(|(offset, _)| offset),
            );
            gap_end = gap_end.max(found.truncated);
            from = found.through;
        }
        (offsets, gap_end)
    }
}

fn claim(name: &str, filter: &str, from: u64) -> Claim {
    let filter = ClaimedFilter {
        filter: filter.to_owned(),
        from: Positions::from_dense(&[from]),
        ..ClaimedFilter::default()
    };
    Claim { name: name.to_owned(), filters: vec![filter], ..Claim::default() }
}

fn offline(name: &str, filter: &str) -> Claim {
    Claim { is_offline: true, ..claim(name, filter, 0) }
}

#[test]
fn the_largest_offline_backlogs_are_cut_to_one_size_and_nobody_else_loses_a_message() {
    let mut log = Log::new();
    let topics = [("large", 6), ("medium", 4), ("small", 1), ("slow", 2)];
    let mut published = vec![Vec::new(); topics.len()];
    let command = log.publish("command", 1);
    for _ in 0..100 {
        for ((topic, count), offsets) in topics.iter().zip(&mut published) {
            offsets.extend(log.publish(topic, *count));
        }
    }
    // Many forgotten sessions with one filter hold one backlog, and must not hide a connected one.
    let mut claims: Vec<_> = (0..20).map(|number| offline(&format!("old-{number}"), "large")).collect();
    claims.extend((0..20).map(|number| offline(&format!("away-{number}"), "slow")));
    claims.extend(["medium", "small", "command"].map(|topic| offline(topic, topic)));
    claims.push(claim("connected", "slow", 0));
    log.clean(&claims, log.short_limits(550 * KIB));
    let missing: Vec<_> =
        topics.iter().zip(&published).map(|((topic, _), all)| log.missing(topic, all)).collect();
    let kept = [600 - missing[0], 400 - missing[1]];
    assert!(kept.iter().all(|kept| (170..230).contains(kept)) && missing[2..] == [0, 0], "{missing:?}");
    assert_eq!(log.missing("command", &command), 0);
    assert_eq!(log.dropped_messages(), missing[0] + missing[1]);
    assert_eq!(log.dropped.as_ref().map(|loss| loss.cause), Some(LossCause::DropOldest));
    assert!(log.bytes() < 800 * KIB, "{}", log.bytes());

    log.clean(&claims, log.short_limits(550 * KIB));
    assert_eq!(log.dropped_messages(), missing[0] + missing[1], "the same limit deletes no more");
}

#[test]
fn a_drop_spares_flights_single_messages_and_the_range_of_an_integration_and_copies_no_more() {
    let mut log = Log::new();
    let command = log.append(&[Record::sample("command", &[0; 50 * KIB as usize])]);
    let published = log.publish("plant", 500);
    let flight = Position { partition: 0, next: published[3] };
    let claims =
        [Claim { flights: vec![flight], ..offline("forgotten", "#") }, offline("sleeper", "command")];
    let room = RoomLimits { cut_below: published[200], history_bytes_max: 0, offline_bytes_max: 0 };
    log.clean(&claims, CleaningLimits { wanted_start: room.cut_below, room: Some(room), ..log.limits() });
    let start = log.offsets().start;
    assert!((published[190]..=published[200]).contains(&start), "{start}");
    let newest = published.iter().copied().filter(|offset| *offset >= start);
    let expected: Vec<_> = [command, published[3]].into_iter().chain(newest).collect();
    assert_eq!(log.read("#", 0).0[..expected.len()], expected);
    assert_eq!(log.dropped_messages(), 501 - expected.len());
    assert_eq!(log.dropped.as_ref().unwrap().holders[0].name, "forgotten");
}

#[test]
fn history_makes_room_without_a_loss_and_the_oldest_records_go_first_wherever_their_bundles_lie() {
    let mut log = Log::new();
    let claims = [offline("forgotten", "plant")];
    let mut published = Vec::new();
    for round in 0..12 {
        for _ in 0..50 {
            published.extend(log.publish("plant", 1));
            log.publish("camera", 2);
        }
        log.clean(&claims, CleaningLimits { wanted_start: 0, ..log.short_limits(300 * KIB) });
        let missing = log.missing("plant", &published);
        assert_eq!((missing, missing > 0), (log.dropped_messages(), round >= 6), "round {round}");
        assert!(
            published.len() - missing >= 230.min(published.len()) && log.bytes() < 450 * KIB,
            "round {round}"
        );
    }
}

#[test]
fn a_round_that_ends_after_any_step_has_counted_what_it_has_dropped() {
    let mut log = Log::new();
    let published: Vec<_> = (0..120).map(|_| log.append(&[Record::sample("plant", &[0; 100_000])])).collect();
    let mut counts = Vec::new();
    for steps_max in 1..20 {
        log.steps_max = steps_max;
        log.clean(&[offline("forgotten", "plant")], log.short_limits(3_000_000));
        assert_eq!(log.missing("plant", &published), log.dropped_messages(), "{steps_max} steps");
        counts.push(log.dropped_messages());
    }
    counts.dedup();
    assert!(counts.len() > 2 && counts[counts.len() - 1] >= 88, "{counts:?}");
}

#[test]
fn many_small_backlogs_make_room_although_a_first_sample_meets_each_only_once() {
    let mut log = Log { sample_bytes: 1, ..Log::new() };
    let claims: Vec<_> =
        (0..1_500).map(|device| offline(&device.to_string(), &format!("d/{device}"))).collect();
    for _ in 0..4 {
        (0..1_500).for_each(|device| drop(log.publish(&format!("d/{device}"), 1)));
    }
    let before = log.bytes();
    log.clean(&claims, log.short_limits(before / 2));
    assert!(log.bytes() < before / 4 * 3, "{} of {before}", log.bytes());
}

/// Publishes messages to devices that a hash chooses, and drops a third. Returns the bytes that the round has copied.
fn drop_a_third_of_a_fleet(devices: u64, messages: u64) -> u64 {
    let mut log = Log { sample_bytes: 1, ..Log::new() };
    let mut claims: Vec<_> =
        (0..devices).map(|device| offline(&device.to_string(), &format!("d/{device}/#"))).collect();
    claims.push(offline("sleeper", "command"));
    let command = log.append(&[Record::sample("command", b"open")]);
    for number in 0..messages {
        let topic = format!("d/{}/t", hash(&number.to_le_bytes()) % devices);
        log.append(&[Record::sample(&topic, &[0; 4 * KIB as usize])]);
    }
    let before = log.bytes();
    log.clean(&claims, log.short_limits(before / 3 * 2));
    assert!((before / 10 * 6..before / 4 * 3).contains(&log.bytes()), "{} of {before}", log.bytes());
    assert_eq!(log.missing("command", &[command]), 0);
    assert_eq!(log.read("d/#", 0).0.len() + log.dropped_messages(), messages as usize);
    log.index.ranges_from(0).map(|range| range.bytes).sum()
}

#[test]
fn a_fleet_makes_room_with_few_copies_whether_its_devices_have_one_message_or_several() {
    for devices in [30_000, 2_000, 400] {
        let copied_bytes = drop_a_third_of_a_fleet(devices, 2_000);
        assert!(copied_bytes < 300 * KIB, "{devices} devices: {copied_bytes}");
    }
}

#[test]
fn a_fleet_makes_room_in_a_log_that_is_too_large_to_be_read_whole() {
    assert!(drop_a_third_of_a_fleet(30_000, 3 * BACKLOG_REGIONS_MAX as u64) < KIB);
}

#[test]
fn a_broadcast_is_kept_once_is_not_rewritten_and_goes_with_its_last_claim() {
    let mut log = Log::new();
    let claims: Vec<_> = (0..1_000).map(|number| claim(&number.to_string(), "alarm/#", 0)).collect();
    let mut alarms = Vec::new();
    for _ in 0..5 {
        alarms.extend(log.publish("alarm/fire", 1));
        log.publish("camera", 200);
        log.clean(&claims, log.limits());
    }
    assert_eq!(log.read("#", 0), (alarms, 0));
    assert!(log.bytes() < 16 * KIB && log.index.ranges_from(0).count() <= 2, "{:?}", log.index);
    assert_eq!(log.clean(&claims, log.limits()), 0);
    log.clean(&[], log.limits());
    assert!(log.offsets().is_empty());
}

fn integration(name: &str, filter: &str, terms: IntegrationTerms) -> Claim {
    Claim { integration: Some(terms), ..claim(name, filter, 0) }
}

#[test]
fn an_integration_is_owed_the_copies_of_qos_0_also_among_many_sessions_unless_it_skips_them() {
    for (skips_qos0, expected) in [(false, vec![0, 1]), (true, vec![1])] {
        let mut log = Log::new();
        let plain = Record::sample("t", b"x");
        let mut block = Vec::new();
        let extension = ExtensionFields { copy: true, ..ExtensionFields::default() }.encode(&mut block);
        log.append(&[Record { qos: Qos::AtMostOnce, extension, ..plain }, plain]);
        log.publish("camera", 20);
        let mut claims: Vec<_> = (0..20).map(|number| claim(&number.to_string(), "t", 0)).collect();
        claims.push(integration("out", "t", IntegrationTerms { skips_qos0, ..IntegrationTerms::default() }));
        log.clean(&claims, log.limits());
        assert_eq!(log.read("t", 0), (expected, 0));
    }
}

#[test]
fn what_is_beyond_the_limit_of_an_integration_is_counted_once_when_nobody_else_is_owed_it() {
    let mut log = Log::new();
    let old = log.publish("t/old", 30);
    let wanted = log.publish("t/wanted", 5);
    let young = log.publish("t/young", 10);
    log.publish("camera", 200);
    let mut terms = IntegrationTerms { kept_from: [(0, young[0])].into(), ..IntegrationTerms::default() };
    let lost = |log: &Log| log.integration_losses.iter().map(|loss| loss.messages).sum::<u64>();
    let claims = [integration("out", "t/#", terms.clone()), claim("device", "t/wanted", 0)];
    for steps_max in 1..5 {
        log.steps_max = steps_max;
        log.clean(&claims, log.limits());
    }
    assert_eq!((lost(&log), log.read("t/#", 0).0), (30, [wanted, young].concat()));
    assert_eq!(log.integration_losses[0].offsets, old[0]..old[29] + 1);

    terms.age_max = Some(1_000);
    log.publish("camera", 200);
    log.clean(&[integration("out", "t/#", terms)], log.limits());
    assert_eq!((lost(&log), log.read("t/#", 0).0), (45, Vec::new()));
}

#[test]
fn a_backlog_is_copied_only_when_that_frees_as_much() {
    let mut log = Log::new();
    let jobs = log.publish("job", 100);
    let claims = [claim("worker", "job", 0)];
    log.publish("camera", 90);
    assert_eq!(log.clean(&claims, log.limits()), 0);
    log.publish("camera", 20);
    log.clean(&claims, log.limits());
    assert_eq!(log.read("#", 0), (jobs, 0));
}

#[test]
fn no_local_expiry_qos_0_and_recipients_decide_what_is_owed_and_a_flight_always_is() {
    let mut log = Log::new();
    let plain = Record::sample("t", b"x");
    let expired = Record { expiry: Some(5), ..plain };
    let [mut own_queue, mut other_queue] = [Vec::new(), Vec::new()];
    log.append(&[
        Record { publisher: 7, ..plain },
        expired,
        expired,
        Record { expiry: Some(50), ..plain },
        Record { qos: Qos::AtMostOnce, ..plain },
        Record { extension: Extension::queued(Some("device"), &mut own_queue), ..plain },
        Record { extension: Extension::queued(Some("gone"), &mut other_queue), ..plain },
    ]);
    log.publish("camera", 20);
    let mut device = Claim { flights: vec![Position { partition: 0, next: 2 }], ..claim("device", "t", 0) };
    device.filters[0].except_publisher = Some(7);
    device.filters[0].except_qos0 = true;
    log.clean(&[device], log.limits());
    assert_eq!(log.read("t", 0), (vec![2, 3, 5], 0));
    assert_eq!(log.request(0, &[], vec![1, 2, 4, 5]).unwrap().missing, [1, 4]);
}

#[test]
fn the_hard_limit_takes_history_first_and_then_counts_the_oldest_owed_records() {
    let mut log = Log::new();
    let claims = [claim("sleeper", "other", 0), claim("worker", "job", 0)];
    let mut jobs = Vec::new();
    for has_loss in [false, true] {
        jobs.extend(log.publish("job", 150));
        log.publish("camera", 500);
        log.clean(&claims, CleaningLimits { wanted_start: 0, hard_bytes: 256 * KIB, ..log.limits() });
        assert!(log.bytes() < 266 * KIB, "{}", log.bytes());
        assert_eq!(log.loss.is_some(), has_loss);
    }
    let Loss { cause, messages, holders } = log.loss.clone().unwrap();
    assert_eq!((cause, holders.len(), &*holders[0].name), (LossCause::HardLimit, 1, "worker"));
    let (lost, left) = jobs.split_at(messages as usize);
    assert_eq!(log.read("job", 0), (left.to_vec(), lost[lost.len() - 1] + 1));
    assert!(left.len() > 170, "{}", left.len());
}

#[test]
fn a_sample_estimates_the_owed_bytes_and_their_holder() {
    let mut log = Log { sample_bytes: 512 * KIB, ..Log::new() };
    for _ in 0..500 {
        log.publish("job", 2);
        log.publish("camera", 5);
    }
    log.clean(&[claim("worker", "job", 0)], CleaningLimits { wanted_start: 0, ..log.limits() });
    for bytes in [log.estimate.bytes, log.estimate.holders[0].bytes] {
        assert!((800 * KIB..1_300 * KIB).contains(&bytes), "{:?}", log.estimate);
    }
}

#[test]
fn a_device_reads_no_bundle_that_has_only_its_telemetry_and_the_commands_of_others() {
    let mut log = Log::new();
    let mut commands = Vec::new();
    for round in 0..8 {
        for topic in ["device/1/telemetry", "device/2/telemetry", "device/3/cmd"] {
            log.publish(topic, 40);
        }
        if round == 4 {
            commands = log.publish("device/2/cmd", 1);
        }
        log.publish("camera", 200);
    }
    log.clean(&[claim("backend", "device/#", 0)], log.limits());
    let reader = log.engine.reader();
    let read_in_vain = |log: &Log| {
        let bundles = Bundles::below(0, &reader, &log.cleaned, PARTITION).unwrap();
        let summaries = &log.sessions.borrow().summaries;
        let may_match = |filter: &str, offsets| summaries.may_be_owed(PARTITION, offsets, filter);
        bundles.search_narrowed(0, &["+/2/cmd".to_owned()], may_match).unwrap().read_in_vain.len()
    };
    assert!(read_in_vain(&log) > 0);
    assert_eq!(log.read("+/2/cmd", 0), (commands.clone(), 0));
    log.summarise(u64::MAX);
    assert_eq!(read_in_vain(&log), 0);
    assert_eq!(log.read("+/2/cmd", 0), (commands, 0));
}

#[test]
fn a_cut_that_the_hub_has_not_applied_is_no_gap() {
    let mut log = Log::new();
    log.publish("t", 10);
    log.commit(Body::LogStart(Offset::new(5)));
    for (filters, offsets) in [(vec!["t".to_owned()], vec![]), (vec![], vec![0])] {
        assert!(matches!(log.request(0, &filters, offsets), Err(ReadError::NotHeld { .. })));
    }
}

#[test]
fn sessions_read_all_that_they_are_owed_wherever_rounds_stop() {
    const FILTERS: [&str; 4] = ["t/0", "t/1/#", "+/2", "t/0"];
    for seed in 0..8_u64 {
        let mut draws = seed << 32;
        let mut below = |bound: u64| {
            draws += 1;
            hash(&draws.to_le_bytes()) % bound
        };
        let mut log = Log::new();
        let mut published = Vec::new();
        let mut positions = [0; FILTERS.len()];
        for _ in 0..40 {
            for _ in 0..below(40) {
                let topics: Vec<_> = (0..=below(5)).map(|_| format!("t/{}", below(20))).collect();
                let payload = vec![0; 10 << below(10)];
                let base =
                    log.append(&Vec::from_iter(topics.iter().map(|topic| Record::sample(topic, &payload))));
                published.extend((base..).zip(topics));
            }
            let end = log.offsets().end;
            let position = &mut positions[below(4) as usize];
            *position += below((end - *position) / 2 + 1);
            log.copy_bytes_max = 1 << below(22);
            log.sample_bytes = 1 << below(22);
            let session_floor = *positions.iter().min().unwrap();
            let claims: Vec<_> =
                FILTERS.iter().zip(positions).map(|(filter, from)| claim(filter, filter, from)).collect();
            log.clean(
                &claims,
                CleaningLimits {
                    session_floor,
                    wanted_start: end.saturating_sub(below(200)),
                    ..log.limits()
                },
            );
            for (filter, from) in FILTERS.iter().zip(positions) {
                // With summaries of the log and of bundles, which end anywhere.
                log.sessions.get_mut().summaries.want(PARTITION, from, end, &[filter.to_string()]);
                log.summarise(below(4));
                let owed = published
                    .iter()
                    .filter(|(offset, topic)| *offset >= from && matches_filter(filter, topic));
                assert_eq!(
                    log.read(filter, from),
                    (owed.map(|(offset, _)| *offset).collect(), 0),
                    "seed {seed}"
                );
            }
        }
        assert!(log.index.end() > *positions.iter().min().unwrap(), "seed {seed} has cleaned nothing");
    }
}
