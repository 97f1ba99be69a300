//! All clients lose their connections at once, several times, and reconnect at once.

use std::io;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use holdfast_chaos_net::seed::Seed;

use super::super::context::{StormContext, random_duration};

pub(super) fn inject(context: &StormContext<'_>, seed: &mut Seed, duration: Duration) -> io::Result<()> {
    let until = Instant::now() + duration;
    let span = context.begin_fault("stampede", (&[], &[]), "all clients lose their connections".to_owned());
    while Instant::now() < until && !context.is_aborted() {
        context.signals.disconnect_all.fetch_add(1, Ordering::SeqCst);
        context.sleep(random_duration(seed, 50, 1500));
    }
    context.end_fault(span);
    Ok(())
}
