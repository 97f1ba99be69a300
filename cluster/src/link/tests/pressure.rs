//! Full queues: they stay within their limits, count what they drop, and do not delay control frames.

use super::*;

const MIB: usize = 1 << 20;

#[test]
fn qos_0_frames_to_a_peer_that_does_not_read_are_dropped_at_the_limit() {
    let (one, mut two) = pair();
    let frame_bytes = 256 << 10;
    let frame = app(vec![7; frame_bytes]);
    let (mut sent, mut refused_in_a_row) = (0_usize, 0);
    let end = Instant::now() + TEST_TIMEOUT;
    // The connection stays full when the inbox has reached its limit and the queue has refused frames for much
    // longer than one takes to be sent.
    while sent * frame_bytes < 24 * MIB || refused_in_a_row < 200 {
        assert!(Instant::now() < end, "it takes less than 24 MiB, or more and more: {} MiB", sent / 4);
        match one.link.send(NodeId::new(2), Lane::Qos0, &frame) {
            Ok(()) => (sent, refused_in_a_row) = (sent + 1, 0),
            Err(error) => {
                assert_eq!(error, SendError::Full);
                refused_in_a_row += 1;
                let _wait = one.wakeup.1.wait_timeout(one.wakeup.0.lock().expect("no panic"), TICK);
            }
        }
    }
    let bytes = sent * frame_bytes;
    assert!(bytes <= 52 * MIB, "inbox, window and queue are bounded: {bytes}");
    let figures = one.link.figures().remove(0);
    assert!(figures.dropped[Lane::Qos0.queue_index()] >= 200, "{figures:?}");
    assert!(figures.queued_bytes[Lane::Qos0.queue_index()] > 15 << 20, "{figures:?}");
    assert_eq!(
        (figures.queued_bytes[Lane::Control.queue_index()], figures.dropped[Lane::Control.queue_index()]),
        (0, 0)
    );
    // The control lane has a higher limit, so it is still read.
    one.link.send(NodeId::new(2), Lane::Control, &app("heartbeat")).expect("room");
    let mut delivered = 0;
    let mut heartbeat = false;
    while delivered < sent || !heartbeat {
        match two.frame().1 {
            bytes if bytes == "heartbeat" => heartbeat = true,
            _ => delivered += 1,
        }
    }
}

const TICK: Duration = Duration::from_millis(5);

#[test]
fn a_flood_does_not_delay_control_frames() {
    for lane in [Lane::Bulk, Lane::Qos0] {
        let (one, mut two) = pair();
        let frame = app(vec![7; 64 << 10]);
        let (mut queued, mut got, mut heartbeats) = (0_usize, 0_usize, 0_usize);
        // For each heartbeat: flood frames in transit when it was sent, and how many of them arrived before it.
        let mut waits = Vec::new();
        let end = Instant::now() + TEST_TIMEOUT;
        while heartbeats < 10 {
            assert!(Instant::now() < end, "{lane:?}: {heartbeats} heartbeats after {got} frames");
            while one.link.send(NodeId::new(2), lane, &frame).is_ok() {
                queued += 1;
            }
            two.pump(Duration::ZERO);
            let arrived = got + two.seen.len();
            one.link.send(NodeId::new(2), Lane::Control, &app("heartbeat")).expect("room");
            let before = queued - arrived;
            loop {
                let (_, bytes) = two.frame();
                if bytes == "heartbeat" {
                    break;
                }
                got += 1;
            }
            waits.push((before, got - arrived));
            heartbeats += 1;
        }
        waits.sort_by_key(|(before, read)| read * 1000 / before.max(&1));
        let (before, read) = waits[waits.len() / 2];
        assert!(before > 30, "{lane:?}: there was no flood: {waits:?}");
        assert!(read * 2 < before, "{lane:?}: a heartbeat waits for {read} of {before} frames: {waits:?}");
    }
}
