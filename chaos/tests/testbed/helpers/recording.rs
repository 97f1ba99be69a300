//! The log and the metrics of all nodes together. Each is one for the process, so a test begins it before its nodes.

use std::io;
use std::sync::{Arc, Mutex};

use holdfast_node_base::metrics::Metrics;
use tracing::subscriber::DefaultGuard;

/// The lines of the level `info` and above.
pub(crate) struct Log {
    bytes: LogBytes,
    _subscriber: DefaultGuard,
}

impl Log {
    pub(crate) fn begin() -> Self {
        let bytes = LogBytes::default();
        let writer = bytes.clone();
        let subscriber = tracing_subscriber::fmt().with_ansi(false).with_writer(move || writer.clone());
        Self { bytes, _subscriber: tracing::subscriber::set_default(subscriber.finish()) }
    }

    pub(crate) fn text(&self) -> String {
        String::from_utf8_lossy(&self.bytes.0.lock().expect("no panic under the lock")).into_owned()
    }
}

#[derive(Clone, Default)]
struct LogBytes(Arc<Mutex<Vec<u8>>>);

impl io::Write for LogBytes {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().expect("no panic under the lock").write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// A counter has the sum of all nodes, and a gauge the value that any of them has set last.
pub(crate) struct Series(Metrics);

impl Series {
    pub(crate) fn begin() -> Self {
        Self(Metrics::install().expect("each test is a process of its own"))
    }

    /// The value of a series, whose name includes its labels.
    pub(crate) fn value(&self, name: &str) -> Option<f64> {
        self.0.render().lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok())
    }
}
