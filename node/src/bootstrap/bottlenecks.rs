//! Decides from the times of its threads whether a node is short of CPU time or of its disk. The advice of the health names that.
//!
//! Invariant: it is pure, and gets all times as arguments.

use std::collections::VecDeque;
use std::time::Duration;

use holdfast_node_api::answer::{Bottleneck, ScarceResource};
use holdfast_node_channel::thread_progress::{ThreadKind, ThreadState};

use super::cpu_times::{CpuTimes, ThreadTimes};

/// Time between two samples.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(2);
/// Samples that are compared: the first with the last. They are six seconds apart, so a verdict is there when clients have waited ten.
const WINDOW_SAMPLES: usize = 4;
/// Time for which a verdict stays. The findings that it explains outlast their cause by up to 20 seconds.
const VERDICT_LIFE: Duration = Duration::from_secs(30);
/// Share of its periods in which a quota is used up.
const EXHAUSTED_MIN: f64 = 0.5;
/// Share of the time in which a thread runs or waits for a core, from which on it cannot do more.
const RUNNABLE_MIN: f64 = 0.85;
/// Share of the time in which such a thread waits for a core, from which on the machine is its limit.
const QUEUED_MIN: f64 = 0.25;
/// Threads that wait for a core on average, from which on the machine is the limit of all.
const QUEUED_THREADS_MIN: f64 = 0.8;
/// Share of the time in which a thread waits for the disk.
const BLOCKED_MIN: f64 = 0.6;
/// Mean length of its writes or reads. Under load even a fast disk always has a write under way.
const DISK_STEP_MIN: Duration = Duration::from_millis(20);
/// The threads that do nothing but write or read.
const DISK_THREADS: [ThreadKind; 2] = [ThreadKind::LogWriter, ThreadKind::Catchup];

/// The totals of a thread of [`DISK_THREADS`].
#[derive(Clone, Copy, Debug, Default)]
struct DiskWork {
    time: Duration,
    steps: u64,
}

#[derive(Debug)]
struct Sample {
    time: Duration,
    cpu: CpuTimes,
    disk: [DiskWork; DISK_THREADS.len()],
}

/// The shortages of one node. Times are monotonic.
#[derive(Debug, Default)]
pub(super) struct BottleneckMeter {
    node: u64,
    disk: [DiskWork; DISK_THREADS.len()],
    /// The oldest is first.
    samples: VecDeque<Sample>,
    /// The last verdicts about the disk and about CPU time, each with its time.
    verdicts: [Option<(Bottleneck, Duration)>; 2],
}

impl BottleneckMeter {
    pub(super) fn new(node: u64) -> Self {
        Self { node, ..Self::default() }
    }

    /// Notes a look at the threads, which stands for the time since the last one.
    pub(super) fn note_threads(&mut self, threads: &[ThreadState], elapsed: Duration) {
        for (kind, work) in DISK_THREADS.iter().zip(&mut self.disk) {
            let Some(thread) = threads.iter().find(|thread| thread.kind == *kind) else { continue };
            work.steps += thread.steps;
            if thread.is_working {
                work.time += elapsed;
            }
        }
    }

    pub(super) fn is_sample_due(&self, now: Duration) -> bool {
        self.samples.back().is_none_or(|last| now >= last.time + SAMPLE_INTERVAL)
    }

    /// Judges the window that ends with this sample.
    pub(super) fn sample(&mut self, now: Duration, cpu: CpuTimes) {
        let last = Sample { time: now, cpu, disk: self.disk };
        if self.samples.len() + 1 == WINDOW_SAMPLES
            && let Some(first) = self.samples.pop_front()
        {
            let window = Window { first: &first, last: &last };
            let found = [window.disk(self.node), window.cpu(self.node)];
            for (verdict, found) in self.verdicts.iter_mut().zip(found) {
                *verdict = found.map(|bottleneck| (bottleneck, now)).or(verdict.take());
            }
        }
        self.samples.push_back(last);
    }

    /// What the node has recently been short of.
    pub(super) fn bottlenecks(&self, now: Duration) -> Vec<Bottleneck> {
        let recent = self.verdicts.iter().flatten().filter(|(_, time)| now < *time + VERDICT_LIFE);
        recent.map(|(bottleneck, _)| bottleneck.clone()).collect()
    }
}

/// The time between two samples.
struct Window<'a> {
    first: &'a Sample,
    last: &'a Sample,
}

impl Window<'_> {
    fn share(&self, time: Duration) -> f64 {
        time.div_duration_f64(self.last.time - self.first.time)
    }

    /// The times of each thread within the window.
    fn threads(&self) -> impl Iterator<Item = ThreadTimes> {
        self.last.cpu.threads.iter().filter_map(|(id, last)| {
            let first = self.first.cpu.threads.get(id)?;
            let running = last.running.saturating_sub(first.running);
            let queued = last.queued.saturating_sub(first.queued);
            Some(ThreadTimes { kind: last.kind, running, queued })
        })
    }

    fn cpu(&self, node: u64) -> Option<Bottleneck> {
        let exhausted = self.last.cpu.quotas.iter().filter(|(folder, last)| {
            let first = self.first.cpu.quotas.get(*folder);
            first.is_some_and(|first| {
                self.share(last.exhausted.saturating_sub(first.exhausted)) >= EXHAUSTED_MIN
            })
        });
        if let Some(millicores) = exhausted.map(|(_, quota)| quota.millicores).min() {
            let quota_millicores = Some(millicores);
            return Some(Bottleneck { quota_millicores, ..Bottleneck::new(node, ScarceResource::CpuQuota) });
        }
        let busiest = self.threads().max_by_key(|thread| thread.running + thread.queued)?;
        let is_full = self.share(busiest.running + busiest.queued) >= RUNNABLE_MIN;
        let queued_threads = self.share(self.threads().map(|thread| thread.queued).sum());
        if queued_threads >= QUEUED_THREADS_MIN || is_full && self.share(busiest.queued) >= QUEUED_MIN {
            return Some(Bottleneck::new(node, ScarceResource::Cpu));
        }
        let thread = Some(busiest.kind.name().to_owned());
        is_full.then(|| Bottleneck { thread, ..Bottleneck::new(node, ScarceResource::Thread) })
    }

    fn disk(&self, node: u64) -> Option<Bottleneck> {
        let is_limited = |at: usize| {
            let working = self.last.disk[at].time - self.first.disk[at].time;
            let steps = self.last.disk[at].steps - self.first.disk[at].steps;
            let own = self.threads().filter(|thread| thread.kind == DISK_THREADS[at]);
            // A thread in a step that neither runs nor waits for a core waits for the disk.
            let blocked = working.saturating_sub(own.map(|thread| thread.running + thread.queued).sum());
            self.share(blocked) >= BLOCKED_MIN && blocked >= DISK_STEP_MIN.mul_f64(steps as f64)
        };
        (0..DISK_THREADS.len()).any(is_limited).then(|| Bottleneck::new(node, ScarceResource::Disk))
    }
}

#[cfg(test)]
mod tests {
    use super::super::cpu_times::Quota;
    use super::*;

    /// What happens in each second, in ms.
    #[derive(Clone, Default)]
    struct Load {
        /// Running and queued.
        threads: Vec<(ThreadKind, u64, u64)>,
        exhausted: u64,
        writing: u64,
        writes: u64,
    }

    /// A meter after ten seconds of a load.
    fn measure(load: &Load) -> BottleneckMeter {
        let mut meter = BottleneckMeter::new(1);
        for second in (0..=10).step_by(2) {
            let total = |ms: u64| Duration::from_millis(ms * second);
            let threads = load.threads.iter().enumerate().map(|(id, &(kind, running, queued))| {
                (id.to_string().into(), ThreadTimes { kind, running: total(running), queued: total(queued) })
            });
            let quota = Quota { millicores: 150, exhausted: total(load.exhausted) };
            meter.disk[0] = DiskWork { time: total(load.writing), steps: load.writes * second };
            let cpu = CpuTimes { threads: threads.collect(), quotas: [("group".into(), quota)].into() };
            meter.sample(Duration::from_secs(second), cpu);
        }
        meter
    }

    fn scarce(load: &Load) -> Vec<ScarceResource> {
        measure(load).bottlenecks(Duration::from_secs(10)).iter().map(|one| one.resource).collect()
    }

    fn threads(threads: &[(ThreadKind, u64, u64)]) -> Load {
        Load { threads: threads.to_vec(), ..Load::default() }
    }

    #[test]
    fn a_quota_the_machine_and_a_single_thread_are_told_apart() {
        use ThreadKind::{Hub, Link, Worker};
        assert_eq!(scarce(&threads(&[(Hub, 700, 50), (Worker, 600, 100)])), []);
        assert_eq!(scarce(&threads(&[(Hub, 950, 20), (Worker, 600, 100)])), [ScarceResource::Thread]);
        assert_eq!(scarce(&threads(&[(Hub, 500, 400)])), [ScarceResource::Cpu]);
        let shared_machine = threads(&[(Hub, 200, 300), (Worker, 200, 300), (Link, 100, 300)]);
        assert_eq!(scarce(&shared_machine), [ScarceResource::Cpu]);
        assert_eq!(scarce(&Load { exhausted: 900, ..shared_machine }), [ScarceResource::CpuQuota]);
        assert_eq!(scarce(&Load { exhausted: 100, ..Load::default() }), []);
    }

    #[test]
    fn a_disk_is_scarce_only_if_long_writes_wait_for_it_and_not_for_a_core() {
        let writing = |writes| Load { writing: 1_000, writes, ..Load::default() };
        assert_eq!([0, 10].map(|writes| scarce(&writing(writes))), [[ScarceResource::Disk]; 2]);
        assert_eq!(scarce(&writing(500)), []);
        let starved = Load { threads: vec![(ThreadKind::LogWriter, 100, 800)], ..writing(10) };
        assert_eq!(scarce(&starved), [ScarceResource::Cpu]);
    }

    #[test]
    fn a_verdict_ends_thirty_seconds_after_its_cause() {
        let meter = measure(&Load { exhausted: 900, ..Load::default() });
        assert_eq!([39, 40].map(|second| meter.bottlenecks(Duration::from_secs(second)).len()), [1, 0]);
    }
}
