//! Every workload of the load driver completes against holdfast, and no acknowledged message is lost.

use std::time::Duration;

use holdfast_chaos::bench::MovesArgs;
use holdfast_chaos::broker::{Broker, Instance, Launcher};
use holdfast_chaos_load::{Figures, Habits, LoadArgs, Stage, Workload};
use holdfast_chaos_net::endpoint::ClientArgs;
use holdfast_chaos_net::transport::Transport;

use crate::binary;

const TIMEOUT: Duration = Duration::from_secs(120);

fn start(instance: &Instance) -> Broker {
    let mut broker = Launcher::Holdfast(binary::holdfast()).start(instance).expect("holdfast can be started");
    broker.wait_until_ready(instance, TIMEOUT).expect("holdfast serves");
    broker
}

fn run(workload: Workload, adjust: fn(&mut LoadArgs)) -> Figures {
    run_over(Transport::Tcp, workload, adjust)
}

fn run_over(transport: Transport, workload: Workload, adjust: fn(&mut LoadArgs)) -> Figures {
    run_on(Instance::new(None).expect("there is room for a directory"), transport, workload, adjust)
}

fn run_on(
    mut instance: Instance,
    transport: Transport,
    workload: Workload,
    adjust: fn(&mut LoadArgs),
) -> Figures {
    let address = instance.add_listener(transport).expect("there is a port");
    let broker = start(&instance);
    let mut load = LoadArgs::new(workload, address, broker.pid());
    load.clients = ClientArgs { transport, ca: Some(instance.authority()), ..ClientArgs::default() };
    (load.duration, load.warmup) = (1.0, 0.2);
    adjust(&mut load);
    let figures = load.measure().unwrap_or_else(|error| panic!("{error}\n{}", instance.log_tail()));
    let status = broker.stop(TIMEOUT).expect("a signal can be sent");
    assert!(status.success(), "holdfast ended with {status}:\n{}", instance.log_tail());
    figures
}

#[track_caller]
fn nothing_lost(figures: &Figures) {
    assert!(figures.get("delivered") > Some(0.0), "{}", figures.json());
    assert_eq!(figures.get("lost_deliveries"), Some(0.0), "{}", figures.json());
}

#[test]
fn qos_0_in_a_bounded_window_loses_nothing() {
    nothing_lost(&run(Workload::FanIn, |_| {}));
    nothing_lost(&run(Workload::FanOut, |load| load.subscribers = Some(50)));
    nothing_lost(&run(Workload::P2p, |load| load.mqtt = 5));
}

#[test]
fn qos_1_and_2_lose_nothing() {
    nothing_lost(&run(Workload::FanIn, |load| load.qos = 1));
    nothing_lost(&run(Workload::FanOut, |load| (load.qos, load.subscribers) = (1, Some(50))));
    nothing_lost(&run(Workload::P2p, |load| (load.qos, load.mqtt, load.durable) = (2, 5, true)));
}

#[test]
fn connects_and_idle_connections_are_measured() {
    assert!(run(Workload::Connect, |_| {}).get("connects") > Some(0.0));
    let idle = run(Workload::Idle, |load| (load.subscribers, load.fill_caches) = (Some(200), 300));
    assert_eq!(idle.get("connections"), Some(200.0));
}

#[test]
fn stored_and_retained_messages_are_delivered_to_returning_clients() {
    let backlog = run(Workload::Backlog, |load| load.messages = Some(2000));
    assert_eq!(backlog.get("messages"), Some(2000.0));
    let resume = run(Workload::Resume, |load| {
        (load.messages, load.compare, load.matching) = (Some(5000), 1000, 100);
    });
    assert_eq!(resume.get("matching"), Some(100.0));
    let retained = run(Workload::Retained, |load| load.messages = Some(500));
    assert_eq!(retained.get("messages"), Some(500.0));
}

#[test]
fn tls_and_websocket_lose_nothing() {
    for transport in [Transport::Tls, Transport::WebSocket] {
        nothing_lost(&run_over(transport, Workload::FanIn, |_| {}));
        nothing_lost(&run_over(transport, Workload::P2p, |load| {
            (load.qos, load.mqtt, load.durable) = (2, 5, true)
        }));
        assert!(run_over(transport, Workload::Connect, |_| {}).get("connects") > Some(0.0));
    }
}

/// `IDLE_CLIENTS` connect; `just test-long` sets it to 10,000. With few, a megabyte that the process needs once would decide.
#[test]
fn an_idle_client_costs_less_than_10_kib_over_tls_and_5_kib_over_websocket() {
    for (transport, kib) in [(Transport::Tls, 10.0), (Transport::WebSocket, 5.0)] {
        let mut instance = Instance::new(None).expect("there is room for a directory");
        // Otherwise the timing decides how much of the tables that have grown is freed and still resident.
        instance.set_variable("MIMALLOC_PURGE_DELAY", "0");
        let figures = run_on(instance, transport, Workload::Idle, |load| {
            let count = std::env::var("IDLE_CLIENTS").map_or(4_000, |text| text.parse().expect("a number"));
            load.subscribers = Some(count);
        });
        let bytes = figures.get("rss_growth_bytes_per_connection").expect("it is measured");
        assert!(bytes < kib * 1024.0, "{transport:?}: {}", figures.json());
    }
}

/// A small case of `./just bench moves`.
#[test]
#[ignore = "it needs a quiet machine; ./just test-long runs it"]
fn no_client_is_disconnected_and_no_message_is_lost_while_a_node_joins_is_drained_and_dies() {
    let args = MovesArgs {
        holdfast: Some(binary::holdfast()),
        duration: 1,
        messages: 10_000,
        rate: Some(200),
        slow_disk: false,
        dir: None,
    };
    let table = args.run().expect("all loads complete");
    for row in ["joins", "is drained", "dies"] {
        assert!(table.contains(row), "{row}:\n{table}");
    }
}

#[test]
fn real_devices_outlive_a_kill_of_the_broker_and_report_how_long_they_waited() {
    const PAUSE: Duration = Duration::from_millis(300);
    let instance = Instance::new(None).expect("there is room for a directory");
    let mut broker = Some(start(&instance));
    let load = LoadArgs {
        publishers: Some(200),
        rate: 400,
        habits: Habits::REAL,
        pid: Vec::new(),
        duration: 1.0,
        warmup: 0.5,
        ..LoadArgs::new(Workload::Devices, instance.address(), 0)
    };
    let figures = std::thread::scope(|scope| {
        let mut restart = None;
        let figures = load.measure_observed(&mut |stage| {
            if stage == Stage::Measurement {
                broker.take().expect("it runs").kill()?;
                restart = Some(scope.spawn(|| {
                    std::thread::sleep(PAUSE);
                    start(&instance)
                }));
            }
            Ok(())
        });
        drop(restart.expect("the load has begun").join());
        figures
    });
    let figures = figures.unwrap_or_else(|error| panic!("{error}\n{}", instance.log_tail()));
    assert!(figures.get("broken_connections") >= Some(200.0), "{}", figures.json());
    assert!(figures.get("longest_ack_wait_ms") >= Some(PAUSE.as_millis() as f64), "{}", figures.json());
}

#[test]
fn scattered_pairs_get_their_messages_and_report_the_longest_wait() {
    let figures = run(Workload::P2p, |load| (load.qos, load.scatter, load.rate) = (2, true, 1_000));
    nothing_lost(&figures);
    assert!(figures.get("longest_ack_wait_ms").is_some(), "{}", figures.json());
}
