//! Messages that the broker forwards to another system: the time until that has them all.

use std::io;

use crate::bulk::BulkPublish;
use crate::meter::Meter;
use crate::{Figures, LoadArgs};

/// Number of publishers.
const PUBLISHERS: usize = 50;

/// Publishes `args.messages` at QoS 1, and calls `deliver` with their number. It returns when the target has them.
///
/// Publishing is a part of the measurement, unless the messages are a backlog.
pub fn forward(
    args: &LoadArgs,
    is_backlog: bool,
    deliver: impl FnOnce(u64) -> io::Result<()>,
) -> io::Result<Figures> {
    let each = args.messages.unwrap_or_default().div_ceil(PUBLISHERS as u64);
    let total = each * PUBLISHERS as u64;
    let topics = (0..PUBLISHERS).map(|publisher| vec![format!("load/{publisher}")]).collect();
    let mut meter = Meter::start(&args.pid)?;
    BulkPublish { run: args.run_id(), publishers: PUBLISHERS, topics, first_every: 0, each, retain: false }
        .run(args)?;
    if is_backlog {
        meter = Meter::start(&args.pid)?;
    }
    deliver(total)?;
    let reading = meter.read()?;
    let mut figures = Figures::default();
    figures.set("messages", total);
    figures.set_round("messages_per_second", total as f64 / reading.time.as_secs_f64());
    figures.set_round("broker_cpu_us_per_message", reading.cpu_seconds * 1e6 / total as f64);
    reading.describe(&mut figures);
    Ok(figures)
}
