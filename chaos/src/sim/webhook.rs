//! The target of the integration in the scenario `crossings`. In a storm it fails in each way that an HTTP server can.

use std::sync::Arc;

use holdfast_chaos_net::seed::Seed;

use super::consumer::{INTEGRATION, identify};
use super::http_target::{HttpTarget, TargetAnswer, TargetRequest};
use super::recorder::Recorder;
use super::targets::Targets;

/// Its name in a URL.
pub(super) const HOST: &str = "webhook";
/// One request in this many begins an outage.
const OUTAGE_EVERY: u64 = 60;
/// Longest outage, in microseconds.
const OUTAGE_MICROS_MAX: u64 = 3_000_000;
/// One message in this many is refused in a storm, if the integration keeps dead letters.
const REFUSED_EVERY: u64 = 23;

pub(super) struct Webhook {
    server: HttpTarget,
    targets: Arc<Targets>,
    seed: Seed,
    refuses: bool,
    /// What each request gets, and until when, in microseconds.
    outage: (TargetAnswer, u64),
}

impl Webhook {
    pub(super) fn new(targets: &Arc<Targets>, seed: Seed, refuses: bool) -> Self {
        let server = HttpTarget::listen(targets, HOST);
        Self { server, targets: Arc::clone(targets), seed, refuses, outage: (TargetAnswer::Close, 0) }
    }

    pub(super) fn turn(&mut self, recorder: &mut Recorder) {
        let Self { server, targets, seed, refuses, outage } = self;
        server.turn(targets, |request, is_new| {
            let is_stormy = !recorder.ledger.is_calm;
            if is_stormy && is_new && seed.below(OUTAGE_EVERY) == 0 {
                let answers = [TargetAnswer::status(503), TargetAnswer::Close, TargetAnswer::Wait];
                *outage =
                    (answers[seed.below(3) as usize].clone(), recorder.now() + seed.below(OUTAGE_MICROS_MAX));
            }
            if is_stormy && recorder.now() < outage.1 {
                return outage.0.clone();
            }
            take(request, recorder, is_stormy && *refuses)
        });
    }
}

fn take(request: &TargetRequest, recorder: &mut Recorder, may_refuse: bool) -> TargetAnswer {
    let message = identify(&recorder.history, &request.body).expect("the target gets intact messages");
    if may_refuse && message.seq % REFUSED_EVERY == 7 {
        return TargetAnswer::status(400);
    }
    tracing::debug!(?message, "the target takes a message");
    recorder.arrived(INTEGRATION, Some(message));
    TargetAnswer::status(200)
}
