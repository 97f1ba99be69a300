//! Series that carry the name of an integration, a provider, a topic rule or a view.
//!
//! Operators add and remove these, and the recorder cannot remove a series. So their values live here, and end with their owner.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use metrics::{Counter, Gauge, GaugeFn, Histogram, HistogramFn};

use super::BUCKETS;
use super::table::{Sort, find};

/// The series by kind and name of their owner.
type Owners = BTreeMap<SeriesOwner, BTreeMap<Arc<str>, Vec<Series>>>;
/// Name and value of a label beside that of the owner.
pub(super) type Label = (&'static str, &'static str);

static OWNERS: Mutex<Owners> = Mutex::new(BTreeMap::new());

/// Kind of the thing whose name a series carries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SeriesOwner {
    /// An integration.
    Integration,
    /// An authentication provider.
    Provider,
    /// A topic rule.
    TopicRule,
    /// A view for Kafka consumers.
    View,
}

#[derive(Clone)]
struct Series {
    metric: &'static str,
    label: Option<Label>,
    /// A count, or the bits of a float: the value of a gauge, or the sum of a histogram.
    value: Arc<AtomicU64>,
    /// Of a histogram: the number of values in each of [`BUCKETS`], and above the last one.
    buckets: Option<Arc<[AtomicU64]>>,
}

impl SeriesOwner {
    fn label(self) -> &'static str {
        match self {
            Self::Integration => "integration",
            Self::Provider => "provider",
            Self::TopicRule => "rule",
            Self::View => "view",
        }
    }

    pub(super) fn counter(self, name: &str, metric: &'static str, label: Option<Label>) -> Counter {
        Counter::from_arc(self.series(name, metric, label).value)
    }

    pub(super) fn gauge(self, name: &str, metric: &'static str, label: Option<Label>) -> Gauge {
        Gauge::from_arc(self.series(name, metric, label).value)
    }

    pub(super) fn histogram(self, name: &str, metric: &'static str) -> Histogram {
        Histogram::from_arc(Arc::new(self.series(name, metric, None)))
    }

    /// Finds a series, or begins it at 0.
    fn series(self, name: &str, metric: &'static str, label: Option<Label>) -> Series {
        let mut owners = lock();
        let names = owners.entry(self).or_default();
        let is_wanted = |series: &&Series| series.metric == metric && series.label == label;
        if let Some(known) = names.get(name).and_then(|all| all.iter().find(is_wanted)) {
            return known.clone();
        }
        let is_histogram = find(metric).sort == Sort::Histogram;
        let buckets = is_histogram.then(|| (0..=BUCKETS.len()).map(|_| AtomicU64::new(0)).collect());
        let series = Series { metric, label, value: Arc::default(), buckets };
        names.entry(name.into()).or_default().push(series.clone());
        series
    }
}

impl HistogramFn for Series {
    fn record(&self, value: f64) {
        let Some(buckets) = &self.buckets else { return };
        buckets[BUCKETS.partition_point(|bound| *bound < value)].fetch_add(1, Ordering::Relaxed);
        GaugeFn::increment(&*self.value, value);
    }
}

impl Series {
    /// Appends its lines in the text format of Prometheus.
    fn render(&self, sort: Sort, owner: SeriesOwner, name: &str, text: &mut String) -> std::fmt::Result {
        let name = name.replace('\\', r"\\").replace('"', "\\\"").replace('\n', r"\n");
        let mut labels = format!("{}=\"{name}\"", owner.label());
        if let Some((label, value)) = self.label {
            write!(labels, ",{label}=\"{value}\"")?;
        }
        let metric = self.metric;
        let value = self.value.load(Ordering::Relaxed);
        match sort {
            Sort::Counter => writeln!(text, "{metric}{{{labels}}} {value}"),
            Sort::Gauge => writeln!(text, "{metric}{{{labels}}} {}", f64::from_bits(value)),
            Sort::Histogram => {
                let bounds = BUCKETS.iter().map(f64::to_string).chain(["+Inf".to_owned()]);
                let mut count = 0;
                for (bound, bucket) in bounds.zip(self.buckets.as_deref().unwrap_or_default()) {
                    count += bucket.load(Ordering::Relaxed);
                    writeln!(text, "{metric}_bucket{{{labels},le=\"{bound}\"}} {count}")?;
                }
                writeln!(text, "{metric}_sum{{{labels}}} {}", f64::from_bits(value))?;
                writeln!(text, "{metric}_count{{{labels}}} {count}")
            }
        }
    }
}

/// Ends the series of the owners that no longer exist. Those with a handle stay, because the name may be given again meanwhile.
pub fn retain_series(exists: impl Fn(SeriesOwner, &str) -> bool) {
    let has_handle = |series: &Series| Arc::strong_count(&series.value) > 1;
    for (owner, names) in &mut *lock() {
        names.retain(|name, all| exists(*owner, name) || all.iter().any(has_handle));
    }
}

/// Appends all series. The lock is not held while they are formatted.
pub(super) fn render(text: &mut String) {
    let mut by_metric: BTreeMap<&str, Vec<_>> = BTreeMap::new();
    for (owner, names) in &*lock() {
        for (name, all) in names {
            for series in all {
                by_metric.entry(series.metric).or_default().push((*owner, Arc::clone(name), series.clone()));
            }
        }
    }
    for (metric, all) in by_metric {
        let metric = find(metric);
        metric.render_head(text);
        for (owner, name, series) in all {
            // A string takes all text.
            let _ = series.render(metric.sort, owner, &name, text);
        }
    }
}

fn lock() -> MutexGuard<'static, Owners> {
    OWNERS.lock().unwrap_or_else(PoisonError::into_inner)
}
