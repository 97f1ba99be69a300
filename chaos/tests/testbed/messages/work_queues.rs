//! Members of a shared subscription hang, crash and leave, on three nodes.

use std::collections::HashMap;

use serde_json::{Value, json};

use super::helpers::nodes::{Nodes, number, trace};
use super::helpers::observers::dropped;
use super::helpers::queue::{Queue, refuse};
use super::helpers::receivers::{messages, numerals};
use crate::helpers::answers::assert_says;
use crate::helpers::cluster::{node, seconds};
use crate::helpers::packets::{Message, PUBACK, message};
use crate::helpers::recording::Series;

#[test]
fn a_job_that_crashes_its_readers_is_tried_ever_less_often_and_the_others_are_done() {
    let mut queue = Queue::new();
    queue.start(0..3);
    queue.publish(&[vec!["crash".to_owned()], numerals(0..60)].concat());
    queue.await_done(&numerals(0..60));
    let attempts = queue.until(|queue| queue.attempts("crash"), |attempts| attempts.len() >= 5);
    assert!(attempts[4].at - attempts[3].at >= seconds(2), "{attempts:?}");
    assert_eq!(queue.status()["failing"], 1);
    assert!(queue.dead_letters().is_empty());
    assert_eq!(queue.await_finding("shared_message_failing")["subject"], queue.filter());
}

#[test]
fn only_the_later_jobs_of_its_key_wait_for_a_job_that_fails() {
    let mut queue = Queue::keyed();
    queue.start(0..3);
    queue.publish_as("unlucky", &["crash", "later"]);
    for job in numerals(0..20) {
        queue.publish(&[job]);
    }
    queue.await_done(&numerals(0..20));
    queue.until(|queue| queue.attempts("crash").len(), |attempts| *attempts >= 3);
    assert!(queue.attempts("later").is_empty());
}

#[test]
fn other_keys_pass_a_hung_member_and_its_own_keep_their_order_over_a_failover() {
    const DEVICES: usize = 12;
    const JOBS: usize = 100;
    const WINDOW: usize = 64;
    let mut queue = Queue::keyed();
    let hung = queue.join(0, 1);
    queue.start(1..3);
    let jobs_of = |device| (0..JOBS).map(|number| format!("{device}-{number}")).collect();
    let devices: Vec<Vec<String>> = (0..DEVICES).map(jobs_of).collect();
    for (device, jobs) in devices.iter().enumerate() {
        queue.publish_as(&format!("device-{device}"), jobs);
    }
    // Until the member counts as stalled, all later keys wait for it.
    let are_finished =
        |queue: &Queue| Vec::from_iter(devices.iter().map(|jobs| queue.done.contains(&jobs[JOBS - 1])));
    queue.until(are_finished, |finished| !finished.iter().rev().is_sorted());
    let is_all_accounted_for = |(status, done): &(Value, usize)| {
        status["unacknowledged"] == WINDOW && number(&status["waiting"]) + WINDOW + done == DEVICES * JOBS
    };
    let (_, done) = queue.until(|queue| (queue.status(), queue.done.len()), is_all_accounted_for);
    assert!(done.is_multiple_of(JOBS) && done > DEVICES * JOBS / 4, "{done}");
    assert_eq!(queue.await_finding("shared_member_slow")["subject"], "member-0");
    assert_eq!(queue.nodes[1].get("clients/member-0/events")["findings"][0]["code"], "shared_member_slow");

    queue.replace_dispatcher();
    drop(hung);
    queue.await_done(&devices.concat());
    let first_places: HashMap<&String, usize> = queue.done.iter().zip(0..queue.done.len()).rev().collect();
    for jobs in &devices {
        assert!(jobs.is_sorted_by_key(|job| first_places[job]), "{}", jobs[0]);
    }
}

#[test]
fn a_member_that_unsubscribes_keeps_its_jobs_while_it_is_connected() {
    let mut queue = Queue::new();
    let mut leaving = queue.join(0, 1);
    queue.publish(&numerals(0..10));
    let jobs = messages(&mut leaving, 10);
    let mut other = queue.join(1, 1);
    leaving.unsubscribe(&queue.filter());
    queue.await_status(json!({ "member_count": 1 }));
    for job in &jobs[..9] {
        leaving.acknowledge(PUBACK, job.packet_id, 0);
    }
    queue.await_status(json!({ "unacknowledged": 1 }));
    other.expect_nothing();
    drop(leaving);
    assert_eq!(other.message().payload, jobs[9].payload);
    other.expect_nothing();
}

#[test]
fn a_returning_member_gets_its_job_again_unless_another_member_has_got_it() {
    let queue = Queue::new();
    let mut member = queue.join(0, 1);
    queue.publish(&["job"]);
    let first = member.message();
    drop(member);
    let mut member = queue.member(0, 1).connect();
    assert_eq!(member.message(), Message { dup: true, ..first });

    let mut other = queue.join(1, 1);
    drop(member);
    let job = other.message();
    other.acknowledge(PUBACK, job.packet_id, 0).disconnect();
    let mut member = queue.member(0, 2).connect();
    queue.publish(&["next"]);
    assert_eq!(member.payloads(1), ["next"]);
}

#[test]
fn a_bad_job_spares_the_last_clean_member_until_another_one_is_back() {
    let mut queue = Queue::new();
    let mut holder = queue.join_clean(0, 1);
    queue.publish(&["crash"]);
    for member in [1, 2] {
        assert_eq!(holder.payloads(1), ["crash"]);
        holder = queue.join_clean(member, 1);
    }
    queue.until(Queue::status, |status| {
        status["failing"] == 1
            && status["oldest_waiting_seconds"].as_f64().is_some_and(|waited| waited >= 3.0)
    });
    queue.publish(&["good"]);
    assert_eq!(holder.payloads(1), ["good"]);
    assert_eq!(queue.join_clean(0, 1).payloads(1), ["crash"]);
}

#[test]
fn a_refusal_is_counted_and_traced_for_a_plain_subscriber() {
    let series = Series::begin();
    let nodes = Nodes::start::<3>("");
    for qos in [1, 2] {
        let name = format!("qos{qos}");
        let mut client = nodes[1].client(&name).manual().connect();
        client.subscribe(&name, qos);
        nodes[0].publish_all([message(&name, "x").qos(qos)]);
        let refused = client.message();
        refuse(&mut client, &refused);
        assert_eq!(dropped(&nodes[0], &series, "refused"), usize::from(qos));
        assert_says(&trace(&nodes[0], &name, &name), "refused it with the reason code 0x99");
    }
}

#[test]
fn a_wrong_policy_is_refused_with_its_cause() {
    let node = node("");
    for (share, policy, cause) in [
        ("a%2Fb", json!({}), "NAME"),
        ("a", json!({ "ack_timeout": "5" }), "ack_timeout"),
        ("a", json!({ "attempts_max": 0 }), "attempts_max"),
        ("a", json!({ "strategy": "random" }), "hash_topic"),
        ("a", json!({ "attempts": 3 }), "attempts"),
        ("a", json!({ "dispatchers": 2 }), "round_robin or hash_topic"),
        ("a", json!({ "dispatchers": 17, "strategy": "round_robin" }), "1 to 16"),
    ] {
        let (status, problem) = node.call("PUT", &format!("shared_policies/{share}"), policy);
        assert_eq!(status, 400, "{cause}");
        assert_says(&problem["detail"], cause);
    }
}
