//! CPU time, memory and disk writes of broker and driver during a measurement.

use std::collections::BTreeMap;
use std::io;
use std::time::{Duration, Instant};

use crate::Figures;
use crate::process::{self, Thread, Usage};

/// Usage of broker and driver at the start of a measurement.
pub(crate) struct Meter<'a> {
    pids: &'a [u32],
    broker: Usage,
    driver: Usage,
    threads: BTreeMap<Thread, f64>,
    start: Instant,
}

/// Usage since the start of a measurement.
pub(crate) struct Reading {
    pub(crate) time: Duration,
    pub(crate) cpu_seconds: f64,
    pub(crate) rss_bytes: u64,
    pub(crate) written_bytes: u64,
    context_switches: u64,
    driver_cpu_seconds: f64,
    /// CPU time of the broker by the kind of its threads.
    threads: BTreeMap<String, KindUsage>,
    known: bool,
}

/// CPU time of all threads of one kind, and of the busiest one.
#[derive(Clone, Copy, Default)]
struct KindUsage {
    seconds: f64,
    busiest_seconds: f64,
}

impl<'a> Meter<'a> {
    pub(crate) fn start(pids: &'a [u32]) -> io::Result<Meter<'a>> {
        let driver = process::usage(&[std::process::id()])?;
        let (broker, threads) = (process::usage(pids)?, process::seconds_of_threads(pids));
        Ok(Meter { pids, broker, driver, threads, start: Instant::now() })
    }

    pub(crate) fn read(&self) -> io::Result<Reading> {
        let broker = process::usage(self.pids)?;
        let driver = process::usage(&[std::process::id()])?;
        let mut threads: BTreeMap<String, KindUsage> = BTreeMap::new();
        for (thread, seconds) in process::seconds_of_threads(self.pids) {
            let seconds = seconds - self.threads.get(&thread).copied().unwrap_or_default();
            let usage = threads.entry(thread.kind).or_default();
            usage.seconds += seconds;
            usage.busiest_seconds = usage.busiest_seconds.max(seconds);
        }
        Ok(Reading {
            threads,
            time: self.start.elapsed(),
            cpu_seconds: broker.cpu_seconds - self.broker.cpu_seconds,
            rss_bytes: broker.rss_bytes,
            written_bytes: broker.written_bytes - self.broker.written_bytes,
            context_switches: broker.context_switches.saturating_sub(self.broker.context_switches),
            driver_cpu_seconds: driver.cpu_seconds - self.driver.cpu_seconds,
            known: !self.pids.is_empty(),
        })
    }
}

impl Reading {
    /// Adds the figures that all loads have. Those of the broker are added only if its processes are known.
    pub(crate) fn describe(&self, figures: &mut Figures) {
        figures.set_round("seconds", self.time.as_secs_f64());
        figures.set_round("driver_cpu_seconds", self.driver_cpu_seconds);
        if self.known {
            figures.set_round("broker_cpu_seconds", self.cpu_seconds);
            figures.set_round("broker_cores", self.cpu_seconds / self.time.as_secs_f64());
            figures.set("broker_rss_bytes", self.rss_bytes);
            figures.set("broker_written_bytes", self.written_bytes);
            for (name, usage) in self.busy_kinds() {
                figures
                    .set_round(&format!("cpu_percent_{name}"), 100.0 * usage.seconds / self.thread_seconds());
            }
        }
    }

    fn thread_seconds(&self) -> f64 {
        self.threads.values().map(|usage| usage.seconds).sum()
    }

    /// The kinds of threads that have more than a hundredth of the CPU time.
    fn busy_kinds(&self) -> impl Iterator<Item = (&String, &KindUsage)> {
        let least = self.thread_seconds() / 100.0;
        self.threads.iter().filter(move |(_, usage)| usage.seconds > least)
    }

    /// Adds the CPU time for each of `count` deliveries or resumes: of all threads and of the busiest one, also by kind.
    pub(crate) fn per_thread(&self, figures: &mut Figures, count: u64) {
        if !self.known || count == 0 {
            return;
        }
        let mut set = |name: &str, seconds: f64| figures.set_round(name, seconds * 1e6 / count as f64);
        set("each_all_threads_us", self.thread_seconds());
        set(
            "each_busiest_thread_us",
            self.threads.values().map(|usage| usage.busiest_seconds).fold(0.0, f64::max),
        );
        for (name, usage) in self.busy_kinds() {
            set(&format!("each_all_{name}_us"), usage.seconds);
            set(&format!("each_busiest_{name}_us"), usage.busiest_seconds);
        }
    }

    /// Adds `count` per CPU second of the broker, if its processes are known and CPU time was measured.
    pub(crate) fn per_cpu_second(&self, figures: &mut Figures, name: &str, count: u64) {
        if self.known && self.cpu_seconds > 0.0 {
            figures.set_round(name, count as f64 / self.cpu_seconds);
        }
    }

    /// Adds the CPU time and the context switches of the broker per published message.
    pub(crate) fn per_publish(&self, figures: &mut Figures, published: u64) {
        if self.known && published > 0 {
            figures.set_round("broker_cpu_us_per_publish", self.cpu_seconds * 1e6 / published as f64);
            figures
                .set_round("context_switches_per_publish", self.context_switches as f64 / published as f64);
        }
    }

    /// Adds the bytes written to disk per byte of payload.
    pub(crate) fn amplification(&self, figures: &mut Figures, payload_bytes: u64) {
        if self.known && payload_bytes > 0 {
            figures.set_round("write_amplification", self.written_bytes as f64 / payload_bytes as f64);
        }
    }
}
