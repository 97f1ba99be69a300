//! Congestion control of the link: quinn's Cubic, with other signs of congestion than loss alone.
//!
//! Cubic alone fills the buffer of the slowest router, where heartbeats then wait behind data. It also takes each lost packet
//! for congestion, so a path with random loss carries almost nothing. `signals.rs` decides when Cubic has to slow down.

mod saturation;
mod signals;

use std::any::Any;
use std::sync::Arc;
use std::time::{Duration, Instant};

use quinn::congestion::{Controller, ControllerFactory, CubicConfig};
use quinn_proto::RttEstimator;

use saturation::Saturation;
use signals::{CongestionSignals, Verdict};

/// Smallest congestion window in bytes. It carries the heartbeats of all groups over a long path.
const WINDOW_BYTES_MIN: u64 = 16 << 10;

/// Builds the controller of each connection.
pub(super) struct LinkControllers;

impl ControllerFactory for LinkControllers {
    fn build(self: Arc<Self>, now: Instant, mtu: u16) -> Box<dyn Controller> {
        Box::new(LinkController {
            cubic: Arc::new(CubicConfig::default()).build(now, mtu),
            signals: CongestionSignals::new(now),
            saturation: Saturation::default(),
        })
    }
}

struct LinkController {
    cubic: Box<dyn Controller>,
    signals: CongestionSignals,
    saturation: Saturation,
}

/// Time for which a connection has had more data to send than its path took.
pub(super) fn saturated_time(connection: &quinn::Connection) -> Duration {
    let controller = connection.congestion_state().into_any().downcast::<LinkController>();
    controller.map_or(Duration::ZERO, |controller| controller.saturation.total())
}

impl LinkController {
    /// Reduces the window by one of Cubic's steps.
    fn reduce(&mut self, now: Instant) {
        // Cubic ignores an event about a packet that was sent before its last reduction.
        self.cubic.on_congestion_event(now, now + Duration::from_nanos(1), false, 0);
    }

    fn reduce_to(&mut self, now: Instant, window_bytes: u64) {
        let mut before = u64::MAX;
        // Cubic has a minimum of its own.
        while (window_bytes.max(WINDOW_BYTES_MIN) + 1..before).contains(&self.cubic.window()) {
            before = self.cubic.window();
            self.reduce(now);
        }
    }
}

impl Controller for LinkController {
    fn on_ack(&mut self, now: Instant, sent: Instant, bytes: u64, app_limited: bool, rtt: &RttEstimator) {
        self.signals.acknowledged(bytes, now.saturating_duration_since(sent), rtt.get());
        self.cubic.on_ack(now, sent, bytes, app_limited, rtt);
    }

    fn on_end_acks(&mut self, now: Instant, _in_flight: u64, app_limited: bool, _largest: Option<u64>) {
        self.saturation.observe(now, !app_limited);
        match self.signals.judge(now) {
            Verdict::Clear => {}
            Verdict::StandingQueue => self.reduce(now),
            Verdict::Overrun { path_bytes } => self.reduce_to(now, path_bytes),
        }
    }

    fn on_congestion_event(&mut self, now: Instant, sent: Instant, is_persistent: bool, lost_bytes: u64) {
        // An event without a loss is a mark of a router (ECN).
        let is_congestion = lost_bytes == 0 || self.signals.is_loss_congestion(lost_bytes);
        if is_congestion || is_persistent {
            self.cubic.on_congestion_event(now, sent, is_persistent, lost_bytes);
        }
    }

    fn on_mtu_update(&mut self, mtu: u16) {
        self.cubic.on_mtu_update(mtu);
    }

    fn window(&self) -> u64 {
        self.cubic.window().max(WINDOW_BYTES_MIN)
    }

    fn clone_box(&self) -> Box<dyn Controller> {
        Box::new(Self { cubic: self.cubic.clone_box(), signals: self.signals, saturation: self.saturation })
    }

    fn initial_window(&self) -> u64 {
        WINDOW_BYTES_MIN
    }

    fn into_any(self: Box<Self>) -> Box<dyn Any> {
        self
    }
}
