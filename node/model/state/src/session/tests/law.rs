//! Random operations: a replica that is reloaded in between has the same state as one that is not.

use proptest::prelude::*;

use super::*;
use crate::session::record::WantedEvents;

/// A random step: operation, client, and two numbers for its details.
type Step = (u8, u8, u8, u8);

const FILTERS: [&str; 5] = ["b", "#", "a/+", "$share/g/b", "$share/f/#"];

fn client(who: u8) -> String {
    ["c", "c\u{e9}", "cc"][usize::from(who)].to_owned()
}

fn filters(bits: u8) -> impl Iterator<Item = &'static str> {
    let order: Vec<&str> = if bits > 127 { FILTERS.into_iter().rev().collect() } else { FILTERS.into() };
    order.into_iter().enumerate().filter(move |(at, _)| bits >> at & 1 == 1).map(|(_, filter)| filter)
}

/// Few offsets, or enough for an offset vector. Some lists are near each other.
fn offsets(x: u8) -> Vec<u64> {
    let count = if x % 4 == 3 { 2 } else { 17 };
    (0..count).map(|partition| u64::from(x / 64) * 100_000 + u64::from(x >> (partition % 8))).collect()
}

fn window(x: u8, y: u8) -> Window {
    let next = u64::from(y);
    let own = Window {
        ahead: Vec::new(),
        has_lost_ids: false,
        follows_tail: false,
        next: positions(&offsets(y)),
        flights: (0..u32::from(x % 3)).map(|id| flight(id + 1, 0, u64::from(id))).collect(),
        retained_replays: (0..x % 2).map(|_| owed(FILTERS[0], y)).collect(),
        reserved: 4_096 + next,
        replays_from: u64::from(x % 5),
    };
    if x > 127 {
        Window { follows_tail: true, next: own.next, reserved: own.reserved, ..Window::default() }
    } else {
        own
    }
}

fn some_watermark(x: u8, y: u8) -> Watermark {
    let (node, boot) = (u64::from(x % 2), u64::from(x / 2 % 2));
    Watermark { node, boot, home_group: 3 + u32::from(x % 2), ..watermark(&offsets(y)) }
}

fn owed(filter: &str, number: u8) -> PendingRetained {
    PendingRetained {
        filter: filter.into(),
        below: positions(&offsets(number)),
        number: u64::from(number % 4),
        ..PendingRetained::default()
    }
}

/// The operation of a step, usually by the owner. `None`: a boot is closed.
fn operation(machine: &Sessions, (what, who, x, y): Step) -> Option<Kind> {
    let client_id = client(who);
    let core = machine.get(&client_id).map(|record| record.core.clone()).unwrap_or_default();
    let epoch = if x % 16 == 15 { core.epoch.saturating_sub(1) } else { core.epoch };
    let share = FILTERS[3 + usize::from(x % 2)].to_owned();
    let incarnation = core.incarnation - u64::from(y % 8 == 7 && core.incarnation > 0);
    let at = RequestNumber { epoch, number: u64::from(y % 4) };
    Some(match what {
        0..=3 => Kind::Attach(Attach {
            client_id,
            owner: Owner {
                node: u64::from(x % 2),
                boot: u64::from(x / 2 % 2),
                worker: 0,
                connection: u64::from(y),
            },
            clean_start: x % 8 == 7,
            expiry: [0, 1, 3, NEVER][usize::from(y % 4)],
            will: (y > 99).then(|| will(u32::from(x % 3))),
            events: (x > 127)
                .then(|| Box::new(WantedEvents { connected: true, disconnected: true, user: None })),
            ..Attach::default()
        }),
        4..=5 => Kind::Detach(detach(client_id, epoch, x, y)),
        6..=8 => Kind::Subscribe(Subscribe {
            client_id,
            epoch,
            subscriptions: filters(y).map(|filter| subscription(filter, &offsets(x))).collect(),
            owed: filters(y).take(1).map(|filter| owed(filter, x)).collect(),
        }),
        9 => {
            let filters = filters(y).map(Into::into).collect();
            Kind::Unsubscribe(Unsubscribe { client_id, epoch, filters, number: u64::from(x % 4) })
        }
        10..=11 => Kind::Window(WindowOp { client_id, epoch, window: window(x, y) }),
        12 => {
            let intent = Intent {
                packet_id: u32::from(x % 4),
                hash: u64::from(y),
                token: core.next_token,
                partition: Some(u32::from(y % 3)),
                is_stored: false,
            };
            let (intents, refused) = (vec![intent], vec![u32::from(x % 4)]);
            Kind::Intents(Intents { client_id, epoch, intents, refused, core_intents_max: u32::from(y % 2) })
        }
        13 => Kind::Release(Release { client_id, epoch, packet_ids: vec![u32::from(x % 4)] }),
        15 if x > 127 => Kind::Sweep(Sweep { sessions_max: 1 }),
        14..=15 => Kind::Expire(Expire {}),
        16 => Kind::OutboxDone(OutboxDone::new(machine.outbox().lowest_open().unwrap_or(0))),
        17 if x > 200 => Kind::Forget(Forget { client_id, subject: None }),
        17 | 18 => Kind::Watermark(some_watermark(x, y)),
        19 => Kind::ShareJoin(ShareJoin {
            share,
            client_id,
            incarnation,
            starts: positions(&[1, 2]),
            at,
            shards: None,
        }),
        20 => Kind::ShareLeave(ShareLeave { share, client_id, at }),
        21 => {
            let assignment = Assignment { offset: y.into(), client_id, incarnation, ..Assignment::default() };
            Kind::ShareWindow(share_window(share, assignment, x))
        }
        _ => return None,
    })
}

fn detach(client_id: String, epoch: u64, x: u8, y: u8) -> Detach {
    Detach {
        client_id,
        epoch,
        discard_will: x % 4 == 3,
        expiry: (y % 4 == 3).then_some(u32::from(x % 3)),
        window: (y > 127).then(|| window(x, y)),
        event: (x > 127).then(Box::default),
        will_order: (x > 99).then(Box::default),
        heard_at: (y > 99).then_some(y.into()),
    }
}

fn run(world: &mut World, stamp: u64, step: Step) -> Option<Outcome> {
    let Some(kind) = operation(&world.machine, step) else {
        world.close_boot(stamp, u64::from(step.2 % 2), u64::from(step.3 % 2));
        return None;
    };
    Some(world.apply(stamp, kind))
}

/// Wills that are due or will become due.
fn wills(world: &World) -> usize {
    world.wills() + world.machine.sessions_after(None).filter(|record| record.core.will.is_some()).count()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(96))]

    #[test]
    fn a_reloaded_replica_continues_like_one_that_was_not(
        steps in prop::collection::vec((0..23_u8, 0..3_u8, any::<u8>(), any::<u8>()), 1..60),
        cut in 0..60_usize,
    ) {
        let (mut whole, mut cut_off) = (World::new(), World::new());
        let mut epochs = BTreeMap::new();
        for (at, step) in steps.into_iter().enumerate() {
            if at == cut {
                cut_off.machine = cut_off.reloaded();
            }
            let stamp = at as u64 * 400;
            let before = wills(&whole);
            let outcome = run(&mut whole, stamp, step);
            prop_assert_eq!(&run(&mut cut_off, stamp, step), &outcome);
            prop_assert_eq!(format!("{:?}", cut_off.machine), format!("{:?}", whole.machine));
            // Only a CONNECT adds a will, so none is published twice.
            let connect = matches!(outcome, Some(Outcome::Attached));
            prop_assert!(wills(&whole) <= before + usize::from(connect));
            for record in whole.machine.sessions_after(None) {
                let epoch = epochs.entry(record.core.client_id.clone()).or_insert(0);
                prop_assert!(record.core.epoch >= *epoch, "an owner's epoch fell");
                *epoch = record.core.epoch;
                let core = &record.core;
                let due = core.ends_at().into_iter().chain(core.will_due_at()).min();
                prop_assert!(due.is_none_or(|at| whole.machine.is_deadline_due(at)), "an end or a will without a deadline");
                prop_assert!(core.owner.is_some() || !record.window.follows_tail, "nobody moves its tail");
            }
        }
    }
}

fn share_window(share: String, assignment: Assignment, flags: u8) -> ShareWindow {
    ShareWindow {
        share,
        next: positions(&[9]),
        assignments: vec![assignment],
        term: 1,
        changes_only: flags > 127,
        has_dead_letters: flags % 2 == 1,
        has_member_rows: flags & 2 == 2,
        ..ShareWindow::default()
    }
}
