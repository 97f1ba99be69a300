//! The time of single requests of each kind. On a slow disk it shows for how many syncs each of them waits.

use holdfast_chaos_net::client::{Client, clean_connect};
use holdfast_chaos_net::endpoint::Endpoint;
use holdfast_chaos_net::seed::Seed;
use holdfast_chaos_net::wire::{self, Ack, Connect, Level, Packet, Publish};

use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::io;
use std::time::{Duration, Instant};

use crate::{Figures, LoadArgs, Workload, steady};

const TIMEOUT: Duration = Duration::from_secs(30);
/// Samples of a median, however long they take.
const ROUNDS_MIN: usize = 9;
/// Longest pause before a request, in microseconds. Without one, each would begin just after a sync.
const PAUSE_MICROS: u64 = 60_000;
/// Time in which the writes that follow a request end, on a disk that syncs in 60 ms.
const SETTLE_TIME: Duration = Duration::from_millis(150);

pub(crate) fn run(args: &LoadArgs) -> io::Result<Figures> {
    if args.rate == 0 {
        return measure(args);
    }
    let pairs = LoadArgs { workload: Workload::P2p, duration: 0.0, ..args.clone() };
    std::thread::scope(|scope| {
        let thread = OnceCell::new();
        steady::run(
            &pairs,
            &|| thread.get_or_init(|| scope.spawn(|| measure(args))).is_finished(),
            &mut |_| Ok(()),
        )?;
        thread.into_inner().expect("the pairs have waited for it").join().expect("it does not panic")
    })
}

/// Runs rounds on one node after the other, and returns the medians.
fn measure(args: &LoadArgs) -> io::Result<Figures> {
    let (mut samples, end) = (
        Samples { times: BTreeMap::new(), seed: Seed::new(1), is_at_rest: args.rate == 0 },
        Instant::now() + args.duration(),
    );
    let rounds = (0..).take_while(|round| *round < ROUNDS_MIN || Instant::now() < end);
    for (_, endpoint) in rounds.zip(args.endpoints()?.iter().cycle()) {
        samples.round(endpoint, &format!("load-{}", args.run_id()))?;
    }
    let mut figures = Figures::default();
    for (name, mut times) in samples.times {
        times.sort_unstable();
        figures.set_round(name, times[times.len() / 2].as_secs_f64() * 1e3);
    }
    Ok(figures)
}

struct Samples {
    times: BTreeMap<&'static str, Vec<Duration>>,
    seed: Seed,
    is_at_rest: bool,
}

impl Samples {
    fn round(&mut self, endpoint: &Endpoint, name: &str) -> io::Result<()> {
        let open = |clean| {
            Client::open(endpoint, &Connect { clean, ..clean_connect(name) }, TIMEOUT)
                .map(|(client, _)| client)
        };
        let unread = format!("{name}/unread");
        let mut client = self.time("connect_ms", || open(true))?;
        self.time("subscribe_ms", || subscribe(&mut client, name))?;
        self.time("qos0_ms", || publish(&mut client, name, 0))?;
        self.time("qos1_ms", || publish(&mut client, &unread, 1))?;
        client = open(false)?;
        self.time("durable_subscribe_ms", || subscribe(&mut client, name))?;
        self.time("durable_qos2_ms", || publish(&mut client, &unread, 2))?;
        // The session ends, and its writes too, before the next round.
        drop(open(true)?);
        std::thread::sleep(Duration::from_micros(PAUSE_MICROS));
        Ok(())
    }

    fn time<T>(&mut self, name: &'static str, request: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
        std::thread::sleep(Duration::from_micros(self.seed.below(PAUSE_MICROS)));
        if self.is_at_rest {
            std::thread::sleep(SETTLE_TIME);
        }
        let start = Instant::now();
        request().inspect(|_| self.times.entry(name).or_default().push(start.elapsed()))
    }
}

fn subscribe(client: &mut Client, filter: &str) -> io::Result<()> {
    exchange(client, |out| wire::subscribe(out, Level::V4, 1, &[(filter, 1)]))
}

/// Waits for the last acknowledgement; at QoS 0, for the message itself.
fn publish(client: &mut Client, topic: &str, qos: u8) -> io::Result<()> {
    let message = Publish { topic, payload: b"", qos, dup: false, retain: false, packet_id: 1 };
    exchange(client, |out| wire::publish(out, Level::V4, &message))?;
    if qos == 2 { exchange(client, |out| wire::ack(out, Ack::Pubrel, 1)) } else { Ok(()) }
}

/// Sends a packet, and waits for the next one.
fn exchange<T>(client: &mut Client, encode: impl FnOnce(&mut Vec<u8>) -> T) -> io::Result<()> {
    let (mut packet, mut is_accepted) = (Vec::new(), None);
    encode(&mut packet);
    client.send(&packet)?;
    while is_accepted.is_none() && client.idle_time() < TIMEOUT {
        client.read(|answer| {
            is_accepted = Some(!matches!(answer, Packet::Suback { codes: [0x80], .. }));
            false
        })?;
    }
    if is_accepted == Some(true) {
        Ok(())
    } else {
        Err(io::Error::other("the broker has refused a request, or not answered"))
    }
}
