//! Course of a simulation with Kafka consumers. One group reads during the faults. Another is absent until retention has had
//! time to cut the log. Each request goes to any node.

mod consumer;
mod checker;

use std::pin::Pin;
use std::task::{Context, Waker};

use holdfast_node_channel::query::Query;
use holdfast_node_state::access::{AccessChange, AccessKind, AccessOp};

use super::faults::FaultRates;
use super::world::World;
use super::{Sim, scenario, several_nodes};
use consumer::{Consumer, Shared, VIEW};

const GROUPS: [&str; 2] = ["pool", "absent"];
const WAIT_MICROS_MAX: u64 = 120_000_000;
/// Time after the faults in which retention would cut what no floor holds.
const ABSENT_MICROS: u64 = 45_000_000;

type Task<'a> = Pin<Box<dyn Future<Output = ()> + 'a>>;

struct Consumers<'a> {
    shared: &'a Shared,
    tasks: Vec<Task<'a>>,
}

pub(super) fn run(world: &mut World, sim: &Sim) {
    let shared = &Shared::default();
    let member = |group| -> Task<'_> { Box::pin(Consumer::new(shared, group).run()) };
    let tasks = GROUPS.map(|group| -> Task<'_> { Box::pin(Consumer::new(shared, group).register()) }).into();
    let mut consumers = Consumers { shared, tasks };
    create_view(world);
    consumers.wait(world, "for their first commits", |consumers| consumers.tasks.is_empty());
    consumers.tasks.extend([GROUPS[0]; 2].map(member));
    let steps = 2 * sim.steps.max(5_000);
    let rates = FaultRates::draw(world, steps);
    for _ in 0..steps {
        match world.seed.below(u64::from(steps) / 2) {
            _ if !world.failures.is_empty() => return,
            0 => consumers.tasks[0] = member(GROUPS[0]),
            1 if sim.nodes == 1 => world.crash(0),
            _ if sim.nodes > 1 => rates.inject(world),
            _ => {}
        }
        world.inject_reshape(steps.into());
        if world.seed.below(30) == 0 {
            let publisher = world.seed.below(scenario::PUBLISHERS_COUNT as u64);
            world.publish(publisher as usize);
        }
        consumers.step(world, 3_000);
    }
    world.heal();
    let until = world.now() + ABSENT_MICROS;
    consumers.wait(world, "for retention", |_| shared.now.get() > until);
    consumers.tasks.push(member(GROUPS[1]));
    consumers.wait(world, "for the last records", |_| {
        GROUPS.iter().all(|group| shared.checker.borrow().has_finished(group))
    });
    world.counts.fault_counts.insert("records of Kafka consumers", shared.checker.borrow().fetched);
}

fn create_view(world: &World) {
    let document =
        serde_json::json!({ "topics": checker::PREFIXES.map(|prefix| format!("{prefix}+")) }).to_string();
    let op = AccessOp {
        changes: vec![AccessChange::new(AccessKind::View, VIEW, Some(document))],
        ..AccessOp::default()
    };
    for node in world.hosts.iter().filter_map(|host| host.node.as_ref()) {
        node.ask(Query::ChangeAccess {
            op: op.clone(),
            confirm: false,
            reply: tokio::sync::oneshot::channel().0,
        });
    }
}

impl Consumers<'_> {
    fn wait(&mut self, world: &mut World, what: &str, is_done: impl Fn(&Self) -> bool) {
        let until = world.now() + WAIT_MICROS_MAX;
        while world.failures.is_empty() && !is_done(self) {
            self.step(world, 500);
            if world.now() > until {
                world.failures.push(format!("Kafka consumers have waited too long {what}"));
            }
        }
    }

    fn step(&mut self, world: &mut World, micros_max: u64) {
        several_nodes::step(world, micros_max, true);
        let (waker, Shared { now, requests, checker }) =
            (&mut Context::from_waker(Waker::noop()), self.shared);
        now.set(world.now());
        for (frame, sent) in requests.take() {
            let host = world.seed.below(world.hosts.len() as u64) as usize;
            if let Some(service) = world.hosts[host].node.as_ref().and_then(|node| node.kafka.as_ref()) {
                // The consumer may have been killed.
                let _ = sent.send(service.request(frame));
            }
        }
        for node in
            world.hosts.iter_mut().filter(|host| host.is_running()).filter_map(|host| host.node.as_mut())
        {
            if world.seed.below(3) == 0 {
                checker.borrow_mut().read_log(node);
                node.kafka.iter_mut().for_each(|service| service.turn(waker));
            }
        }
        self.tasks.retain_mut(|task| task.as_mut().poll(waker).is_pending());
        world.failures.append(&mut checker.borrow_mut().failures);
    }
}
