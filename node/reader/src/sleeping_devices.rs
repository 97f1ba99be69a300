//! What the return of a device with one command costs, by counts.

use holdfast_node_channel::read_thresholds::ReadThresholds;

use crate::random_logs::{Log, PARTITION};

const SEGMENT: usize = 256;
const SPAN: usize = 4 * SEGMENT;
const DEVICES: usize = 100;
/// Filters of a device, and the topic of its command. `N` is its number.
const FLEETS: [(&[&str], &str); 5] = [
    (&["device/N/cmd/#"], "device/N/cmd/reboot"),
    (&["+/N/set"], "app/N/set"),
    (&["device/N/config"], "device/N/config"),
    (&["+/+/N/+"], "site/a/N/go"),
    (&["device/N/cmd/#", "+/N/set", "all/+"], "app/N/set"),
];

fn of_device(pattern: &str, device: usize) -> String {
    pattern.replace('N', &device.to_string())
}

fn filters_of(patterns: &[&str], device: usize) -> Vec<String> {
    patterns.iter().map(|pattern| of_device(pattern, device)).collect()
}

fn empty_log() -> Log {
    Log::new(ReadThresholds { segment_bits: 8, answer_bytes: 1_024, ..ReadThresholds::default() })
}

/// Appends a command for the devices 0 and 1 amid full segments and most of an open one. These have telemetry of all devices,
/// commands for other devices, and topics that come once.
fn append_traffic(log: &mut Log, segments: usize, command: &str) {
    let messages = segments * SEGMENT + 200;
    let topic = |number: usize| match number % 4 {
        _ if number / 2 == messages / 4 => of_device(command, number % 2),
        0 => of_device(command, 2 + number % DEVICES),
        1 => format!("job/{number}/done"),
        _ => of_device("device/N/telemetry", number / 4 % DEVICES),
    };
    let topics: Vec<String> = (0..messages).map(topic).collect();
    for turn in topics.chunks(64) {
        turn.chunks(8).for_each(|entry| log.append(entry));
        log.replica.sessions.index_next(PARTITION).unwrap();
        log.summarise(usize::MAX);
    }
}

/// Lets a device fetch its command. Returns the reads of the index and the entries that this took.
fn wake(log: &mut Log, filters: &[String], is_remote: bool) -> (usize, usize) {
    let index_reads = log.replica.sessions.index_reads();
    log.entries_read = 0;
    let (found, _) = log.read_as_session(filters, log.offsets(), is_remote);
    assert_eq!(found.len(), 1, "{filters:?}");
    (log.replica.sessions.index_reads() - index_reads, log.entries_read)
}

#[test]
fn a_device_with_one_command_reads_one_entry_and_no_index_however_many_segments_it_has_missed() {
    for (filters, command) in FLEETS {
        for (segments, is_remote) in [(0, false), (2, true), (70, false), (70, true)] {
            let mut log = empty_log();
            append_traffic(&mut log, segments, command);
            // As after a start, nothing is known of the fleet before its first device returns.
            wake(&mut log, &filters_of(filters, 0), is_remote);
            log.summarise(usize::MAX);
            let cost = wake(&mut log, &filters_of(filters, 1), is_remote);
            assert_eq!(cost, (0, 1), "{filters:?} after {segments} segments");
        }
    }
}

#[test]
fn the_first_device_reads_no_index_if_its_fleet_was_seen_to_leave() {
    for (filters, command) in FLEETS {
        let mut log = empty_log();
        filters_of(filters, 7).iter().for_each(|filter| log.replica.sessions.summaries.expect(filter));
        append_traffic(&mut log, 20, command);
        log.summarise(usize::MAX);
        assert_eq!(wake(&mut log, &filters_of(filters, 0), false), (0, 1), "{filters:?}");
    }
}

#[test]
fn nothing_is_summarised_without_absent_sessions_or_for_a_reader_of_most_messages() {
    let mut log = empty_log();
    append_traffic(&mut log, 4, "app/N/set");
    log.summarise(usize::MAX);
    log.read_as_session(&["device/#".to_owned()], log.offsets(), false);
    log.summarise(usize::MAX);
    assert_eq!(log.replica.sessions.summaries.bytes(), 0);
}

#[test]
fn at_the_limit_of_memory_the_oldest_summaries_go_and_are_not_built_again_by_each_device() {
    let mut log = empty_log();
    append_traffic(&mut log, 70, "app/N/set");
    let filters = ["+/1/set".to_owned()];
    wake(&mut log, &["+/0/set".to_owned()], false);
    log.summarise(usize::MAX);
    let bytes_max = log.replica.sessions.summaries.bytes() - 1;
    log.replica.sessions.summaries.set_bytes_max(bytes_max);
    let bytes = log.replica.sessions.summaries.bytes();
    assert!((1..=bytes_max).contains(&bytes));
    assert!(wake(&mut log, &filters, false).0 >= SPAN / SEGMENT);
    let index_reads = log.replica.sessions.index_reads();
    log.summarise(usize::MAX);
    log.read_as_session(&filters, SPAN as u64..log.offsets().end, false);
    assert_eq!(log.replica.sessions.index_reads(), index_reads);
    assert_eq!(log.replica.sessions.summaries.bytes(), bytes);
}

#[test]
fn one_search_with_thousands_of_filters_replaces_no_shape_of_a_fleet() {
    let mut log = empty_log();
    log.replica.sessions.summaries.expect("+/7/set");
    append_traffic(&mut log, 4, "app/N/set");
    let filter = |number: usize| format!("{}{number}/#", "other/".repeat(number % 30));
    log.replica.sessions.summaries.want(PARTITION, 0, 0, &Vec::from_iter((0..5_000).map(filter)));
    assert_eq!(wake(&mut log, &["+/0/set".to_owned()], false), (0, 1));
}

#[test]
fn a_summary_of_a_retired_replica_answers_only_up_to_the_end_of_the_new_one() {
    let mut retired = empty_log();
    retired.replica.sessions.summaries.expect("+/7/set");
    append_traffic(&mut retired, 2, "app/N/set");
    let mut log = empty_log();
    log.append(&["job/0/done"]);
    std::mem::swap(&mut log.replica.sessions.summaries, &mut retired.replica.sessions.summaries);
    let found = log.replica.sessions.search(PARTITION, 0, &["+/0/set".to_owned()]).unwrap();
    assert_eq!(found.through, log.offsets().end);
}
