//! A client ends the offline session of another user, whose roles allow that.

use super::*;

const SHARE: &str = "$share/crew/jobs";

fn connect(user: &str, connection: u64) -> Attach {
    Attach { username: user.into(), checks_user: true, owner: owner(1, connection), ..attach(60) }
}

/// A connected session of `factory` with a delayed will, two subscriptions and an open QoS 2 message.
fn provisioned() -> World {
    let mut world = World::new();
    let will = Will { username: "factory".into(), ..will(30) };
    world.attach(0, Attach { will: Some(will), ..connect("factory", 1) });
    let epoch = world.epoch();
    world.apply(0, subscribe(epoch, vec![subscription("keys", &[0]), subscription(SHARE, &[0])]));
    let intents = vec![intent(1, 7, 1)];
    world.apply(0, Intents { client_id: ID.into(), epoch, intents, ..Intents::default() });
    world
}

/// The CONNECT of `pump`, as the leader admits it in this state.
fn newcomer(world: &World, connection: u64) -> Attach {
    let roles = AttachRoles { replaceable_epoch: Some(world.epoch()), ..AttachRoles::default() };
    Attach { roles: Some(roles.into()), ..connect("pump", connection) }
}

#[test]
fn the_newcomer_gets_nothing_of_a_replaced_session_and_its_will_is_published() {
    for clean_start in [false, true] {
        let mut world = provisioned();
        // The leader decides before it has read the end of the old connection.
        let admitted = Attach { clean_start, ..newcomer(&world, 2) };
        world.apply(1, detach(world.epoch()));
        assert_eq!(world.wills(), 0);
        let Attached { record, session_present, .. } = world.attach(2, admitted);
        assert!(!session_present && record.subscriptions.is_empty() && record.core.intents.is_empty());
        assert_eq!((world.machine.count_of("factory"), world.machine.count_of("pump")), (0, 1));
        let outbox = world.machine.outbox().entries_after(0);
        let tasks: Vec<&Task> = outbox.filter_map(|(_, entry)| entry.task.as_ref()).collect();
        assert!(matches!(tasks[0], Task::Will(will) if will.username == "factory"));
        assert!(matches!(tasks[1], Task::LeaveShare(leave) if leave.share == SHARE));
    }
}

#[test]
fn a_session_that_is_online_or_was_used_after_the_decision_is_not_replaced() {
    let changes: [fn(&mut World); 4] = [
        |_| {},
        |world| {
            world.apply(1, detach(world.epoch()));
            world.attach(1, connect("factory", 3));
        },
        |world| {
            world.attach(1, connect("factory", 3));
            world.apply(1, detach(world.epoch()));
        },
        |world| {
            world.apply(1, Forget { client_id: ID.into(), subject: None });
            world.attach(1, connect("valve", 3));
            world.apply(1, detach(world.epoch()));
        },
    ];
    for (case, change) in changes.into_iter().enumerate() {
        let mut world = provisioned();
        let admitted = Attach { clean_start: true, ..newcomer(&world, 2) };
        change(&mut world);
        let before = world.rows.clone();
        assert_eq!(world.apply(2, admitted), Outcome::OwnedByAnother, "{case}");
        assert!(world.rows == before, "{case}");
    }
}

#[test]
fn a_second_connect_of_the_newcomer_resumes_the_session_of_its_first() {
    let mut world = provisioned();
    world.apply(1, detach(world.epoch()));
    let first = newcomer(&world, 2);
    let second = newcomer(&world, 3);
    world.attach(2, first);
    world.apply(2, subscribe(world.epoch(), vec![subscription("orders", &[0])]));
    world.apply(2, detach(world.epoch()));
    let resumed = world.attach(3, second);
    assert!(resumed.session_present && resumed.record.subscriptions.len() == 1);
}

#[test]
fn a_session_has_the_stored_roles_of_its_last_connect() {
    let mut world = World::new();
    for (connection, role, are_stored) in [(1, "first", true), (2, "second", true), (3, "third", false)] {
        let roles = AttachRoles { names: vec![role.into()], are_stored, replaceable_epoch: None };
        world.attach(0, Attach { roles: Some(roles.into()), ..connect("factory", connection) });
        assert_eq!(world.record().core.roles, Vec::from_iter(are_stored.then_some(role)));
    }
}
