//! CPU time, memory and disk writes of broker and driver during a measurement.

use std::collections::BTreeMap;
use std::io;
use std::time::{Duration, Instant};

use super::Figures;
use crate::process::{self, Usage};

/// Usage of broker and driver at the start of a measurement.
pub(super) struct Meter<'a> {
    pids: &'a [u32],
    broker: Usage,
    driver: Usage,
    threads: BTreeMap<String, f64>,
    start: Instant,
}

/// Usage since the start of a measurement.
pub(super) struct Reading {
    pub(super) time: Duration,
    pub(super) cpu_seconds: f64,
    pub(super) rss_bytes: u64,
    pub(super) rss_growth_bytes: f64,
    pub(super) written_bytes: u64,
    context_switches: u64,
    driver_cpu_seconds: f64,
    /// CPU time of the broker by the name of its threads, in seconds.
    threads: BTreeMap<String, f64>,
    known: bool,
}

impl<'a> Meter<'a> {
    pub(super) fn start(pids: &'a [u32]) -> io::Result<Meter<'a>> {
        let driver = process::usage(&[std::process::id()])?;
        let (broker, threads) = (process::usage(pids)?, process::seconds_by_thread(pids));
        Ok(Meter { pids, broker, driver, threads, start: Instant::now() })
    }

    pub(super) fn read(&self) -> io::Result<Reading> {
        let broker = process::usage(self.pids)?;
        let driver = process::usage(&[std::process::id()])?;
        let mut threads = process::seconds_by_thread(self.pids);
        for (name, seconds) in &mut threads {
            *seconds -= self.threads.get(name).copied().unwrap_or_default();
        }
        Ok(Reading {
            threads,
            time: self.start.elapsed(),
            cpu_seconds: broker.cpu_seconds - self.broker.cpu_seconds,
            rss_bytes: broker.rss_bytes,
            rss_growth_bytes: broker.rss_bytes as f64 - self.broker.rss_bytes as f64,
            written_bytes: broker.written_bytes - self.broker.written_bytes,
            context_switches: broker.context_switches.saturating_sub(self.broker.context_switches),
            driver_cpu_seconds: driver.cpu_seconds - self.driver.cpu_seconds,
            known: !self.pids.is_empty(),
        })
    }
}

impl Reading {
    /// Adds the figures that all loads have. Those of the broker are added only if its processes are known.
    pub(super) fn describe(&self, figures: &mut Figures) {
        figures.set_round("seconds", self.time.as_secs_f64());
        figures.set_round("driver_cpu_seconds", self.driver_cpu_seconds);
        if self.known {
            figures.set_round("broker_cpu_seconds", self.cpu_seconds);
            figures.set("broker_rss_bytes", self.rss_bytes);
            figures.set("broker_written_bytes", self.written_bytes);
            let all: f64 = self.threads.values().sum();
            for (name, seconds) in self.threads.iter().filter(|(_, seconds)| **seconds > all / 100.0) {
                figures.set_round(&format!("cpu_percent_{name}"), 100.0 * seconds / all);
            }
        }
    }

    /// Adds `count` per CPU second of the broker, if its processes are known and CPU time was measured.
    pub(super) fn per_cpu_second(&self, figures: &mut Figures, name: &str, count: u64) {
        if self.known && self.cpu_seconds > 0.0 {
            figures.set_round(name, count as f64 / self.cpu_seconds);
        }
    }

    /// Adds the CPU time and the context switches of the broker per published message.
    pub(super) fn per_publish(&self, figures: &mut Figures, published: u64) {
        if self.known && published > 0 {
            figures.set_round("broker_cpu_us_per_publish", self.cpu_seconds * 1e6 / published as f64);
            figures
                .set_round("context_switches_per_publish", self.context_switches as f64 / published as f64);
        }
    }

    /// Adds the bytes written to disk per byte of payload.
    pub(super) fn amplification(&self, figures: &mut Figures, payload_bytes: u64) {
        if self.known && payload_bytes > 0 {
            figures.set_round("write_amplification", self.written_bytes as f64 / payload_bytes as f64);
        }
    }
}
