//! A shared subscription with several dispatchers looks like one with a single dispatcher.

use serde_json::{Value, json};

use super::helpers::nodes::number;
use super::helpers::queue::Queue;
use super::helpers::receivers::{numerals, sorted};
use crate::helpers::answers::{assert_says, text};
use crate::helpers::packets::{PUBACK, message};

fn three_dispatchers(attempts_max: Option<u32>) -> Value {
    json!({ "dispatchers": 3, "strategy": "round_robin", "attempts_max": attempts_max })
}

#[test]
fn several_dispatchers_deliver_each_job_once_and_look_like_one_subscription() {
    let mut queue = Queue::new().with_policy(three_dispatchers(None));
    queue.join(0, 1).disconnect();
    queue.publish(&numerals(0..40));
    let status = queue.await_status(json!({ "waiting": 40, "dispatchers": 3, "member_count": 1 }));
    assert!(number(&status["behind"]) >= 40, "{status}");
    let listed = queue.nodes[2].all_items("shared_subscriptions");
    assert_eq!(Vec::from_iter(listed.iter().map(|share| text(&share["filter"]))), ["jobs/#"]);

    queue.employ(0, queue.member(0, 0).connect());
    queue.await_done(&numerals(0..40));
    queue.await_status(json!({ "waiting": 0, "unacknowledged": 0 }));
    queue.start(1..3);
    queue.nodes[1].publish_all(numerals(40..60).iter().map(|job| message(&format!("jobs/{job}"), job)));
    queue.await_done(&numerals(40..60));
    queue.await_status(json!({ "waiting": 0, "unacknowledged": 0 }));
    assert_eq!(sorted(queue.done.clone()), sorted(numerals(0..60)));

    queue.nodes[0].post("shared_subscriptions/%24share%2Fcrew%2Fjobs%2F%23/reset", json!({ "to": "first" }));
    let twice = sorted([numerals(0..60), numerals(0..60)].concat());
    queue.until(|queue| sorted(queue.done.clone()), |done| *done == twice);
}

#[test]
fn several_dispatchers_share_one_window_of_a_member_and_deliver_qos_0() {
    let mut queue = Queue::new().with_policy(three_dispatchers(None));
    let mut member = queue.join(1, 1);
    queue.publish(&numerals(0..200));
    let mut held = sorted(member.drain().iter().map(|job| job.text()));
    assert_eq!(held.len(), 64);
    held.dedup();
    assert_eq!(held.len(), 64);
    queue.await_status(json!({ "unacknowledged": 64 }));

    let live = sorted(numerals(200..220));
    queue.nodes[2].publish_all(live.iter().map(|job| message(&format!("jobs/{job}"), job).qos(0)));
    assert_eq!(sorted(member.payloads(20)), live);
    member.expect_nothing();
}

#[test]
fn with_several_dispatchers_only_the_job_that_crashes_its_readers_is_a_dead_letter() {
    let mut queue = Queue::new().with_policy(three_dispatchers(Some(2)));
    queue.start(0..2);
    queue.publish(&[vec!["crash".to_owned()], numerals(0..30)].concat());
    let (letter, more) = queue.await_dead_letter_under_load(6);
    assert_eq!(letter["topic"], "jobs/crash");
    assert_eq!(letter["subscription"], queue.filter());
    queue.await_done(&[numerals(0..30), more].concat());
    let attempts = queue.attempts("crash").len();
    queue.retry();
    queue.until(|queue| queue.attempts("crash").len(), |now| *now > attempts);
}

#[test]
fn with_several_dispatchers_a_member_gets_jobs_that_came_back_one_at_a_time() {
    let queue = Queue::new().with_policy(three_dispatchers(Some(9)));
    let mut member = queue.join(0, 1);
    queue.publish(&numerals(0..12));
    member.payloads(12);
    drop(member);
    let mut member = queue.member(0, 1).connect();
    let mut again = Vec::new();
    for _ in 0..12 {
        let job = member.message();
        member.expect_nothing().acknowledge(PUBACK, job.packet_id, 0);
        again.push(job.text());
    }
    assert_eq!(sorted(again), sorted(numerals(0..12)));
}

#[test]
fn a_policy_stays_while_the_settings_would_give_its_dispatchers_a_publisher_as_key() {
    let mut queue = Queue::keyed().with_policy(three_dispatchers(None));
    let mut member = queue.join(0, 1);
    for (method, body) in [("DELETE", Value::Null), ("PUT", json!({ "attempts_max": 3 }))] {
        let (status, problem) = queue.nodes[1].call(method, "shared_policies/keyed", body);
        assert_eq!(status, 409, "{method}");
        assert_says(&problem["detail"], "3 dispatchers");
        assert_says(&problem["detail"], "mqtt.shared_strategy");
    }
    member.unsubscribe(&queue.filter());
    queue.until(Queue::status, Value::is_null);
    queue.nodes[0].delete("shared_policies/keyed");
}

#[test]
fn a_subscription_keeps_its_dispatchers_until_its_last_member_leaves() {
    let mut queue = Queue::new().with_policy(three_dispatchers(None));
    let mut member = queue.join(0, 1);
    let (status, problem) =
        queue.nodes[1].call("PUT", "shared_policies/crew", json!({ "strategy": "sticky" }));
    assert_eq!(status, 409);
    assert_says(&problem["detail"], "3 dispatchers");
    queue.nodes[0].delete("shared_policies/crew");
    let mut other = queue.join(1, 1);
    assert_eq!(queue.status()["dispatchers"], 3);

    member.unsubscribe(&queue.filter());
    other.unsubscribe(&queue.filter());
    queue.until(Queue::status, Value::is_null);
    queue.publish(&numerals(0..9));
    member.subscribe(&queue.filter(), 1);
    assert_eq!(queue.status()["dispatchers"], 1);
    queue.publish(&numerals(9..18));
    assert_eq!(sorted(member.payloads(9)), sorted(numerals(9..18)));
}
