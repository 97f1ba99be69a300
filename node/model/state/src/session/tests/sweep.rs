//! Sweeps give in steps what one entry gave.

use super::*;

const STEP: Sweep = Sweep { sessions_max: 2 };

/// Seven durable sessions of boot 1 that follow its watermark, each with a previous owner.
fn fleet(has_sweeps: bool) -> World {
    let mut world = World::new();
    if has_sweeps {
        world.apply(0, STEP);
    }
    for number in 0..7 {
        let client_id = number.to_string();
        let connect =
            |connection| Attach { client_id: client_id.clone(), owner: owner(1, connection), ..attach(60) };
        world.attach(0, connect(100 + number));
        let epoch = world.attach(0, Attach { will: Some(will(0)), ..connect(number) }).record.core.epoch;
        world.apply(
            0,
            Subscribe { client_id: client_id.clone(), ..subscribe(epoch, vec![subscription("#", &[1; 17])]) },
        );
        world.apply(
            0,
            WindowOp { client_id, epoch, window: Window { follows_tail: true, ..Window::default() } },
        );
    }
    world.apply(1, watermark(&[5; 17]));
    world
}

fn sweep_all(world: &mut World, stamp: u64) -> usize {
    (0..20)
        .take_while(|_| world.machine.is_sweep_due(stamp, 2) && world.apply(stamp, STEP) == Outcome::Done)
        .count()
}

#[test]
fn sessions_of_a_closed_boot_get_its_time_and_watermark_however_late_they_are_swept() {
    let (mut at_once, mut in_steps) = (fleet(false), fleet(true));
    for world in [&mut at_once, &mut in_steps] {
        world.close_boot(1_000, NODE, 1);
        world.apply(1_500, Watermark { boot: 2, home_group: 3, ..watermark(&[9; 17]) });
        assert_eq!(world.machine.owners().on_node(NODE).count(), 0);
        assert_eq!(world.machine.owners().unfenced_boots().count(), 1);
    }
    assert_eq!((at_once.machine.totals().connected, in_steps.machine.totals().connected), (0, 5));
    assert_eq!(sweep_all(&mut in_steps, 2_000), 3);
    assert!(in_steps.machine.sessions_after(None).eq(at_once.machine.sessions_after(None)));
    assert_eq!(in_steps.machine.get("6").unwrap().window.next, positions(&[5; 17]));
    assert_eq!(in_steps.wills(), 7);
    assert!(in_steps.machine.owners().is_empty());
}

#[test]
fn an_operation_does_not_wait_for_the_sweep_of_its_session() {
    let mut world = fleet(true);
    world.close_boot(1_000, NODE, 1);
    let core = world.machine.get("5").unwrap().core.clone();
    assert_eq!((core.owner.is_some(), world.machine.live_owner(&core)), (true, None));
    assert_eq!(world.apply(1_001, Detach { client_id: "5".into(), ..detach(core.epoch) }), Outcome::Stale);
    let again = |id: &str| Attach { client_id: id.into(), owner: owner(2, 1), ..attach(60) };
    let resumed = world.attach(1_002, again("6"));
    assert_eq!((resumed.session_present, resumed.record.window.next), (true, positions(&[5; 17])));
    assert!(world.machine.outbox().holds_will_of("6") && world.machine.owners().of("6").is_empty());
    assert!(!world.attach(61_000, again("4")).session_present, "it has expired since the end of its boot");
}

#[test]
fn sessions_that_expire_together_end_in_steps() {
    let mut world = fleet(false);
    world.close_boot(0, NODE, 1);
    assert_eq!(sweep_all(&mut world, 60_000), 4);
    assert!(world.machine.is_empty());
}
