//! A storm of resumes: all durable sessions return at once, as after a failure of the network.

use std::io;

use crate::meter::Meter;
use crate::sessions::DurableClients;
use crate::stage::{Observer, Stage};
use crate::{Figures, LoadArgs};

const SESSIONS: usize = 5_000;

/// The figures include the end of the connection before each resume.
pub(crate) fn run(args: &LoadArgs, observer: Observer<'_>) -> io::Result<Figures> {
    let count = args.subscribers.unwrap_or(SESSIONS).max(1);
    let mut clients = DurableClients::connect(args, count)?;
    observer(Stage::WarmUp)?;
    observer(Stage::Measurement)?;
    let meter = Meter::start(&args.pid)?;
    let mut resumes = 0;
    let reading = loop {
        clients.cut();
        clients.resume(args)?;
        resumes += count as u64;
        let reading = meter.read()?;
        if reading.time >= args.duration() {
            break reading;
        }
    };
    observer(Stage::Drain)?;
    clients.remove(args)?;
    let mut figures = Figures::default();
    figures.set("resumes", resumes);
    figures.set_round("resumes_per_second", resumes as f64 / reading.time.as_secs_f64());
    reading.describe(&mut figures);
    reading.per_thread(&mut figures, resumes);
    Ok(figures)
}
