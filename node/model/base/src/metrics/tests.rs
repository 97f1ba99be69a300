//! Output of `/metrics`.

use std::collections::BTreeSet;

use holdfast_cluster::link::{PeerFigures, QUEUES};
use holdfast_log::NodeId;
use metrics::Unit;

use super::*;

/// Runs `record` against a recorder of its own and renders it.
fn scrape(record: impl FnOnce()) -> String {
    let recorder = recorder().expect("good buckets");
    let metrics = Metrics { handle: recorder.handle() };
    metrics::with_local_recorder(&recorder, || {
        table::describe();
        record();
    });
    metrics.upkeep();
    metrics.render()
}

#[test]
fn counters_of_workers_add_up_and_start_again() {
    let text = scrape(|| {
        let (mut one, mut two) = (Counters::new(), Counters::new());
        one.packets_in[3] += 2;
        one.bytes_in[3] += 77;
        one.messages_in[1] += 2;
        one.opened += 3;
        one.publish();
        one.publish();
        two.packets_in[3] += 1;
        two.drop_message(Dropped::OutgoingFull);
        two.drop_messages(Dropped::RetentionGap, 9);
        two.connect(Connect::Accepted);
        two.close(Closed::KeepAlive);
        two.drop_message(Dropped::Disconnected);
        two.connect(Connect::Other);
        two.opened += 1;
        two.close(Closed::Shutdown);
        two.publish();
    });
    for line in [
        "holdfast_packets_total{type=\"publish\",direction=\"in\"} 3",
        "holdfast_packets_total{type=\"publish\",direction=\"out\"} 0",
        "holdfast_packet_bytes_total{type=\"publish\",direction=\"in\"} 77",
        "holdfast_messages_total{qos=\"1\",direction=\"in\"} 2",
        "holdfast_messages_dropped_total{reason=\"outgoing_full\"} 1",
        "holdfast_messages_dropped_total{reason=\"retention_gap\"} 9",
        "holdfast_connects_total{result=\"accepted\"} 1",
        "holdfast_disconnects_total{reason=\"keep_alive\"} 1",
        "holdfast_connections 2",
        "holdfast_messages_dropped_total{reason=\"disconnected\"} 1",
        "holdfast_connects_total{result=\"other\"} 1",
        "holdfast_disconnects_total{reason=\"shutdown\"} 1",
    ] {
        assert!(text.lines().any(|found| found == line), "{line} is not in\n{text}");
    }
}

fn record_message_rules() {
    topic_rules::count_refusal("commands");
    count_device_request("answered");
    record_device_answer(Duration::from_millis(3));
    set_open_device_requests(1);
}

#[test]
fn a_scrape_has_every_series_of_the_table_and_no_other() {
    let text = scrape(|| {
        Counters::new().publish();
        listener_connections("mqtts").increment(1.0);
        record_message_rules();
        let latencies = Latencies::new();
        for histogram in
            [latencies.append, latencies.commit, latencies.apply, latencies.fsync, latencies.deliver]
        {
            histogram.record(Duration::from_micros(150));
        }
        set_partition(
            3,
            &PartitionLevels { term: 2, leads: true, committed: 9, applied: 7, ..Default::default() },
        );
        set_levels(&Levels { sessions_connected: 4, ..Levels::default() });
        let mut traffic = Traffic::new();
        traffic.raft("append", Direction::In, 100);
        traffic.raft("append", Direction::In, 20);
        traffic.forwarded(Direction::Out, 3);
        traffic.election_won(GroupKind::Session);
        let mut gauges = ClusterGauges { lease_seconds: Some(4.5), alive: 2, ..ClusterGauges::default() };
        gauges.count(GroupKind::Partition, false, false);
        set_cluster_gauges(&gauges);
        set_peer(&PeerFigures {
            node: NodeId::new(2),
            up: true,
            rtt: Some(Duration::from_millis(2)),
            window_bytes: 14_000,
            sent_packets: 90,
            lost_packets: 1,
            congestion_events: 1,
            acknowledgements: 1,
            saturated: Duration::from_secs(3),
            sent_bytes: 7,
            received_bytes: 8,
            queued_bytes: [1; QUEUES],
            dropped: [2; QUEUES],
        });
        IntegrationMetrics::new("orders").request(RequestOutcome::Success, Duration::from_millis(2));
        count_lost_entries(0);
        set_health();
        set_kafka();
        count_producer_fences(0);
        count_provider_answer("tokens", "skipped");
        record_authentication(Duration::from_millis(20));
        gauge!("holdfast_build_info", "version" => "0").set(1);
    });
    let typed = text.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.split(' ').next());
    let served: BTreeSet<&str> = typed.collect();
    let listed: BTreeSet<&str> = METRICS.iter().map(|metric| metric.name).collect();
    assert_eq!(served, listed);
    for line in [
        "holdfast_partition_lag_entries{partition=\"3\"} 2",
        "holdfast_partition_leader{partition=\"3\"} 1",
        "holdfast_sessions{state=\"connected\"} 4",
        "holdfast_auth_total{provider=\"tokens\",result=\"skipped\"} 1",
        "holdfast_raft_messages_total{kind=\"append\",direction=\"in\"} 2",
        "holdfast_raft_bytes_total{kind=\"append\",direction=\"in\"} 120",
        "holdfast_forwarded_messages_total{direction=\"out\"} 3",
        "holdfast_elections_won_total{group=\"session\"} 1",
        "holdfast_groups_without_leader{group=\"partition\"} 1",
        "holdfast_peer_rtt_seconds{peer=\"2\"} 0.002",
        "holdfast_peer_queue_bytes{peer=\"2\",lane=\"append\"} 2",
        "holdfast_peer_frames_dropped_total{peer=\"2\",lane=\"live\"} 2",
        "holdfast_peer_bytes_total{peer=\"2\",direction=\"out\"} 7",
        "holdfast_fsync_seconds_bucket{le=\"0.0001\"} 0",
        "holdfast_fsync_seconds_bucket{le=\"0.0002\"} 1",
    ] {
        assert!(text.lines().any(|found| found == line), "{line} is not in\n{text}");
    }
}

#[test]
fn names_follow_the_rules() {
    for metric in METRICS {
        assert!(metric.name.starts_with("holdfast_") && metric.help.ends_with('.'), "{}", metric.name);
        assert_eq!(metric.sort == Sort::Counter, metric.name.ends_with("_total"), "{}", metric.name);
        let time = matches!(metric.unit, Unit::Seconds);
        assert_eq!(time, metric.name.ends_with("_seconds") || metric.name.ends_with("_seconds_total"));
        assert!(time || metric.sort != Sort::Histogram, "{}", metric.name);
    }
}

#[test]
fn figures_of_the_process_are_real() {
    let value = |text: &str, name: &str| -> f64 {
        let line = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')).expect("served");
        line.parse().expect("a number")
    };
    let text = scrape(|| {});
    assert!(value(&text, "holdfast_process_resident_bytes") > 1e5);
    assert!(value(&text, "holdfast_process_open_fds") >= 3.0);
    assert!(value(&text, "holdfast_process_max_fds") >= 64.0);
    assert!(value(&text, "holdfast_process_cpu_seconds_total") >= 0.0);
}

#[test]
fn the_series_of_a_removed_node_and_of_a_moved_partition_end() {
    let recorder = recorder().unwrap();
    metrics::with_local_recorder(&recorder, || {
        for peer in ["3", "30"] {
            gauge!("holdfast_peer_up", "peer" => peer).set(1);
            gauge!("holdfast_peer_queue_bytes", "peer" => peer, "lane" => "rpc").set(1);
        }
        set_partition(7, &PartitionLevels::default());
        forget_peer(holdfast_log::NodeId::new(3));
        forget_partition(7);
    });
    let text = Metrics { handle: recorder.handle() }.render();
    assert_eq!(
        ["peer=\"3\"", "peer=\"30\"", "partition=", "NaN"].map(|part| text.matches(part).count()),
        [0, 2, 0, 0]
    );
}

#[test]
fn the_series_of_an_integration_have_the_lines_that_the_recorder_would_write() {
    let times = [0, 2, 3, 60_000].map(Duration::from_millis);
    let text = scrape(|| {
        let integration = IntegrationMetrics::new("a\"b");
        integration.set(Some(IntegrationState::Paused), 1 << 40, 0);
        for time in times {
            integration.request(RequestOutcome::Refused, time);
            metrics::histogram!("recorded_request_seconds", "integration" => "a\"b").record(time);
        }
        gauge!("recorded_lag_messages", "integration" => "a\"b").set((1_u64 << 40) as f64);
        gauge!("recorded_state", "integration" => "a\"b", "state" => "paused").set(1);
        metrics::counter!("recorded_requests_total", "integration" => "a\"b", "outcome" => "refused")
            .increment(4);
    });
    let recorded: Vec<&str> = text.lines().filter_map(|line| line.strip_prefix("recorded_")).collect();
    assert_eq!(recorded.len(), BUCKETS.len() + 6);
    for line in recorded {
        assert!(text.contains(&format!("\nholdfast_integration_{line}\n")), "{line} is not in\n{text}");
    }
}

#[test]
fn the_series_of_a_removed_owner_end_with_its_last_handle_and_begin_again_at_0() {
    let count = || scrape(|| {}).matches("=\"gone\"").count();
    let integration = IntegrationMetrics::new("gone");
    let of_integration = count();
    topic_rules::count_refusal("gone");
    kafka::count_fetched("gone", 1, 1, 0);
    count_provider_answer("gone", "success");
    assert_eq!(count(), of_integration + 5);
    retain_series(|_, name| name != "gone");
    assert_eq!(count(), of_integration);
    drop(integration);
    retain_series(|_, name| name != "gone");
    assert_eq!(count(), 0);
    let text = scrape(|| topic_rules::count_refusal("gone"));
    assert!(text.contains("holdfast_topic_rule_refused_total{rule=\"gone\"} 1\n"));
}

fn set_health() {
    set_thread_stuck("history", Duration::ZERO);
    set_client_wait("connect", Duration::ZERO);
    forget_peer(NodeId::new(3));
    CatchUpMeter::default().publish();
    count_torn_writes(0);
    set_stall(Duration::ZERO);
    set_certificate_end("link.pem".to_owned(), 1);
    set_memory_limit(1);
    set_memory_low(false);
    delayed::set_waiting(0, 0, Duration::ZERO);
    delayed::count_finished("published", 0);
    set_findings("node_down".to_owned(), 1);
    set_findings_muted("few_zones", true);
    set_last_backup(1);
    set_backup_status(0, 0);
    set_busy_ratio("hub", 0.5);
    set_commit_interval(Default::default());
    count_window_commits(0);
    count_order_timeouts(0);
    set_retained_index_bytes(0);
    set_retention(0, 0, 0.0);
    count_cleaning_copies(0);
    count_ack_timeouts(0);
    count_shared_dead_letters(0);
    set_cleaning_round(Default::default(), 0);
}

fn set_kafka() {
    kafka::set_connections(1);
    kafka::count_error("malformed");
    kafka::count_fetched("v", 1, 100, 0);
    kafka::set_group_lags(
        1,
        vec![kafka::GroupLag { group: "g".into(), view: "v".into(), behind: 1, age_seconds: 2, lost: 0 }],
    );
}
