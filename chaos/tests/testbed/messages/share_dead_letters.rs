//! Which jobs of a shared subscription become dead letters, and what becomes of those.

use std::time::Duration;

use holdfast_chaos::sim::ApiRequest;
use serde_json::{Value, json};

use super::helpers::observers::counted;
use super::helpers::queue::{Queue, dead_letters, refuse};
use super::helpers::receivers::{messages, numerals, sorted, topics};
use crate::helpers::answers::{finding, sum, text};
use crate::helpers::client::Client;
use crate::helpers::cluster::{node, seconds};
use crate::helpers::packets::{Message, PUBACK, Properties, message};
use crate::helpers::recording::Series;
use crate::helpers::sessions::MAXIMUM_PACKET_SIZE;
use crate::helpers::users::QUOTA_EXCEEDED;

#[test]
fn a_job_that_uses_up_its_attempts_is_a_dead_letter_and_its_neighbours_are_not() {
    for (job, reason, strategy) in
        [("crash", "disconnected", "round_robin"), ("hang", "ack_timeout", "hash_topic")]
    {
        let mut queue = Queue::new();
        queue.start(0..3);
        let mut queue =
            queue.with_policy(json!({ "ack_timeout": "2s", "attempts_max": 2, "strategy": strategy }));
        queue.publish(&[vec![job.to_owned()], numerals(0..30)].concat());
        let (letter, more) = queue.await_dead_letter_under_load(1);
        let last_member = format!("member-{}", queue.attempts(job).last().unwrap().member);
        let found = ["topic", "reason", "attempts", "member"].map(|name| text(&letter[name]));
        assert_eq!(found, [&format!("jobs/{job}"), reason, "2", &last_member]);
        queue.await_done(&[numerals(0..30), more].concat());
    }
}

#[test]
fn a_bad_job_is_given_up_although_all_other_jobs_wait_behind_it() {
    let mut queue = Queue::new().with_policy(json!({ "attempts_max": 3, "strategy": "sticky" }));
    queue.start(0..3);
    queue.publish(&[vec!["crash".to_owned()], numerals(0..100)].concat());
    queue.await_done(&numerals(0..100));
    assert_eq!(queue.done, numerals(0..100));
    assert_eq!(queue.await_dead_letter()["topic"], "jobs/crash");
}

#[test]
fn a_job_that_is_too_large_for_its_member_is_a_dead_letter() {
    let mut queue = Queue::new().with_policy(json!({}));
    let _member = queue.subscribed(&queue.nodes[1].client("").number(MAXIMUM_PACKET_SIZE, 256), 1);
    queue.publish(&["x".repeat(300)]);
    assert_eq!(queue.await_dead_letter()["reason"], "too_large");
}

#[test]
fn the_deadline_runs_from_when_a_job_is_the_oldest_and_qos_2_stays_with_its_member() {
    let mut queue = Queue::new().with_policy(json!({ "ack_timeout": "3s" }));
    let mut member = queue.join(0, 2);
    queue.publish(&numerals(0..4));
    let jobs = messages(&mut member, 4);
    queue.nodes[0].publish_all([message("jobs/once", "once").qos(2)]);
    member.message();
    let mut other = queue.join(1, 2);
    for job in jobs {
        queue.nodes[0].sleep(seconds(1));
        member.acknowledge(PUBACK, job.packet_id, 0).expect_nothing();
    }
    assert_eq!(member.wait_until_closed(), Some(QUOTA_EXCEEDED));
    assert_eq!(queue.member(0, 2).connect().payloads(1), ["once"]);
    queue.nodes[0].delete("clients/member-0?forget=true");
    assert_eq!(queue.await_dead_letter()["reason"], "session_ended");
    other.expect_nothing();
}

#[test]
fn the_qos_2_job_of_the_last_member_is_a_dead_letter_too() {
    let mut queue = Queue::new().with_policy(json!({}));
    let mut member = queue.join_clean(0, 2);
    queue.nodes[0].publish_all([message("jobs/once", "once").qos(2)]);
    member.message();
    drop(member);
    assert_eq!(queue.await_dead_letter()["reason"], "session_ended");
}

#[test]
fn neither_an_outage_behind_all_members_nor_one_broken_member_makes_dead_letters() {
    let mut queue = Queue::new().with_policy(json!({ "attempts_max": 3 }));
    queue.broken = vec![0, 1, 2];
    queue.start(0..3);
    queue.publish(&numerals(0..3));
    let fewest_attempts = |queue: &Queue| numerals(0..3).iter().map(|job| queue.attempts(job).len()).min();
    queue.until(fewest_attempts, |fewest| *fewest > Some(3));
    queue.broken = vec![0];
    queue.publish(&numerals(3..40));
    queue.await_done(&numerals(0..40));
    assert!(queue.dead_letters().is_empty());
}

#[test]
fn attempts_are_counted_over_a_failover() {
    let mut queue = Queue::new().with_policy(json!({ "attempts_max": 2 }));
    let mut member = queue.join(0, 1);
    queue.publish(&["crash"]);
    member.message();
    drop(member);
    // An unread message waits too, so only `behind` shows that the failure is committed.
    queue.await_status(json!({ "waiting": 1, "unacknowledged": 0, "behind": 0 }));
    queue.replace_dispatcher();
    let mut member = queue.member(0, 0).connect();
    assert_eq!(member.payloads(1), ["crash"]);
    queue.start([1]);
    queue.publish(&["good"]);
    queue.await_done(&["good"]);
    queue.await_status(json!({ "unacknowledged": 1, "behind": 0 }));
    drop(member);
    assert_eq!(queue.await_dead_letter()["attempts"], "2");
    assert!(queue.attempts("crash").is_empty());
}

#[test]
fn a_refused_job_is_a_dead_letter_whose_retry_reaches_its_subscription_alone() {
    for qos in [1, 2] {
        let mut queue = Queue::new().with_policy(json!({}));
        let mut member = queue.join(0, qos);
        let bystanders = ["jobs/a", "$share/crew/jobs/a"].map(|filter| {
            let mut client = queue.nodes[1].client("").connect();
            client.subscribe(filter, 0).subscribe("$dead_letter/#", 0);
            client
        });
        let forged = Properties::default().with_user("subscription", "forged");
        queue.nodes[2].publish_all([message("jobs/a", "job").qos(qos).with(forged)]);
        let first = member.message();
        refuse(&mut member, &first);
        queue.await_dead_letter();

        assert_eq!(queue.retry()["retried"], 1);
        let again = member.message();
        assert_eq!(again, Message { packet_id: again.packet_id, ..first });
        refuse(&mut member, &again);
        for letter in queue.until(Queue::dead_letters, |letters| letters.len() == 2) {
            let found = ["reason", "status", "subscription"].map(|name| text(&letter[name]));
            assert_eq!(found, ["refused", "153", &queue.filter()]);
        }
        queue.nodes[2].publish_all([message("jobs/a", "end")]);
        for mut client in bystanders {
            assert_eq!(client.payloads(2), ["job", "end"]);
        }
    }
}

#[test]
fn a_dead_letter_is_listed_at_once_and_its_retry_ends_the_finding() {
    const LETTERS: &str = "shared_dead_letters/crew";
    let mut queue = Queue::new().with_policy(json!({}));
    let mut member = queue.join(0, 1);
    // A list that searched the log would not reach the letter in its first page.
    queue.nodes[0]
        .publish_all((0..200).map(|number| message(&format!("other/{}", number % 9), vec![0; 100_000])));
    queue.publish(&["bad"]);
    let job = member.message();
    refuse(&mut member, &job);
    assert_eq!(queue.await_finding("shared_dead_letters")["subject"], "crew");
    let listed = &queue.nodes[2].get(LETTERS)["items"];
    assert_eq!(listed[0]["topic"], "jobs/bad");
    assert!(listed[0]["retried"].is_null() && listed[1].is_null(), "{listed}");

    let mut watcher = queue.nodes[1].client("").connect();
    watcher.subscribe("$dead_letter_shared/crew/#", 1);
    assert_eq!(queue.retry()["retried"], 1);
    let again = member.message();
    member.acknowledge(PUBACK, again.packet_id, 0);
    let second_retry = queue.retry();
    assert_eq!([&second_retry["retried"], &second_retry["skipped"]], [0, 1]);
    for node in queue.nodes.iter() {
        node.get_until(LETTERS, |page| !page["items"][0]["retried"].is_null());
    }
    queue.until(|queue| finding(&queue.nodes[1], "shared_dead_letters"), Value::is_null);
    member.expect_nothing();
    watcher.expect_nothing();
    assert_eq!(queue.nodes[2].call("GET", "shared_dead_letters/nobody", json!(null)).0, 404);
}

#[test]
fn a_tenant_gets_the_policy_of_the_plain_name_and_keeps_its_dead_letters() {
    let node = node("");
    node.put("shared_policies/eu:crew", json!({}));
    node.put("shared_policies/t:bob:eu:crew", json!({ "ack_timeout": "1s" }));
    let [mut ann, mut bob] = ["ann", "bob"].map(|user| {
        let login = node.user_with_role(user, json!({ "mount_point": "t/${user}/" }));
        let mut member = node.client(user).user(&login).manual().connect();
        member.subscribe("$share/eu:crew/jobs", 1).publish("jobs", "");
        member
    });
    let job = ann.message();
    bob.message();
    assert_eq!(bob.wait_until_closed(), Some(QUOTA_EXCEEDED));
    refuse(&mut ann, &job);
    let listed = node.get_until("shared_dead_letters/t:ann:eu:crew", |page| page["items"] != json!([]));
    assert_eq!([&listed["items"][0]["topic"], &listed["items"][1]], [&json!("t/ann/jobs"), &json!(null)]);
    assert!(dead_letters(&node, "eu:crew").is_empty());
    node.post("shared_dead_letters/t:ann:eu:crew/retry", json!({}));
    assert_eq!(topics(&mut ann, 1), ["jobs"]);
    let shares = node.all_items("shared_subscriptions");
    assert_eq!(Vec::from_iter(shares.iter().map(|share| text(&share["plain_share"]))), ["eu:crew"]);
}

#[test]
fn reading_a_dead_letter_needs_the_permission_for_its_original_topic() {
    let series = Series::begin();
    let node = node("");
    let readable =
        ["$dead_letter_shared/#", "open/#"].map(|topic| json!({ "allow": "subscribe", "topic": topic }));
    let reader = node.user_with_role("reader", json!({ "rules": readable }));
    let worker = node.user_with_role("worker", json!({}));
    node.put("shared_policies/crew", json!({}));
    let mut reader = node.client("reader").user(&reader).connect();
    reader.subscribe("$dead_letter_shared/#", 1);
    let mut member = node.client("member").user(&worker).manual().connect();
    member.subscribe("$share/crew/#", 1);
    for topic in ["secret/a", "open/a"] {
        let job = member.publish(topic, "").message();
        refuse(&mut member, &job);
    }
    assert_eq!(counted(&node, &series, "holdfast_shared_dead_letters_total"), 2);
    assert_eq!(topics(&mut reader, 1), ["$dead_letter_shared/crew/open/a"]);
    reader.expect_nothing();
}

#[test]
fn without_a_policy_the_qos_2_jobs_of_a_clean_member_that_dies_are_dead_letters() {
    let mut queue = Queue::new();
    let (mut dying, mut other) = (queue.join_clean(0, 2), queue.subscribed(&queue.nodes[1].client(""), 2));
    queue.nodes[2].publish_all(numerals(0..10).iter().map(|job| message("jobs/a", job).qos(2)));
    let (held, done) = (dying.drain().len(), other.drain());
    drop(dying);
    queue.until(Queue::dead_letters, |letters| letters.len() == held);
    other.expect_nothing();
    assert_eq!(queue.retry()["retried"], held);
    let all = done.iter().map(Message::text).chain(other.payloads(held));
    assert_eq!((held, sorted(all)), (5, numerals(0..10)));
}

#[test]
fn without_a_policy_a_large_job_goes_to_a_member_that_takes_it_or_is_a_dead_letter() {
    let mut queue = Queue::new();
    let mut small = queue.subscribed(&queue.nodes[0].client("").number(MAXIMUM_PACKET_SIZE, 256), 1);
    let mut large = queue.subscribed(&queue.nodes[1].client("").number(MAXIMUM_PACKET_SIZE, 2_000), 1);
    let publish = |queue: &Queue, bytes, count| {
        queue.nodes[2].publish_all(vec![message("jobs/a", vec![0; bytes]); count])
    };
    publish(&queue, 300, 10);
    assert_eq!((large.drain().len(), small.drain().len()), (10, 0));
    publish(&queue, 3_000, 1);
    assert_eq!(queue.await_dead_letter()["reason"], "too_large");
}

/// A queue with so many dead letters, and its member, which from now on acknowledges each job.
fn queue_with_letters(count: usize) -> (Queue, Client) {
    let mut queue = Queue::new().with_policy(json!({}));
    let mut member = queue.join(0, 1);
    queue.publish(&numerals(0..count));
    for _ in 0..count {
        let job = member.message();
        refuse(&mut member, &job);
    }
    queue.until(
        |queue| queue.nodes[0].all_items("dead_letters/share:crew").len(),
        |letters| *letters == count,
    );
    queue.await_status(json!({ "unacknowledged": 0, "waiting": 0 }));
    member.disconnect();
    let member = queue.nodes[0].client("member-0").durable().connect();
    (queue, member)
}

fn retry_request() -> ApiRequest {
    ApiRequest::new("POST", "dead_letters/share:crew/retry").json(&json!({}))
}

#[test]
fn retries_at_all_nodes_at_once_send_each_letter_once_and_again_sends_it_again() {
    let (queue, mut member) = queue_with_letters(300);
    let retries = Vec::from_iter(queue.nodes.iter().map(|node| node.begin(retry_request())));
    retries.iter().for_each(|retry| assert_eq!(queue.nodes[0].finish(retry).status, 200));
    assert_eq!(member.drain().len(), 300);
    queue.nodes[1].post("dead_letters/share:crew/retry", json!({ "again": true }));
    assert_eq!(member.drain().len(), 300);
}

#[test]
fn a_retry_that_fails_half_way_and_is_repeated_sends_each_letter_once() {
    let (queue, mut member) = queue_with_letters(300);
    member.disconnect();
    let ends = || sum(&queue.nodes[0].get("cluster")["partitions"], "next_offset");
    let before = ends();
    // The marks follow the messages by a round trip.
    (0..2).for_each(|to| queue.nodes[0].testbed().slow_down(2, to, Duration::from_millis(100)));
    let _unanswered = queue.nodes[2].begin(retry_request());
    while ends() == before {}
    queue.nodes[2].kill();
    queue.nodes[0].testbed().heal();
    queue.nodes[2].start();
    queue.nodes.settle();
    assert_ne!(queue.retry()["retried"], 0, "the first retry had stored all its marks");
    assert_eq!(queue.nodes[0].client("member-0").durable().connect().drain().len(), 300);
}

#[test]
fn a_planned_move_of_the_dispatcher_under_load_repeats_nothing() {
    let queue = Queue::new();
    let dispatcher = || queue.status()["node"].clone();
    queue.join(0, 1).disconnect();
    let from = queue.nodes.numbered(&dispatcher()).at;
    let others = queue.nodes.except(&[from]);
    let mut members = Vec::from_iter(others.iter().map(|node| queue.subscribed(&node.client(""), 1)));
    let mut publisher = others[0].client("").connect();
    for burst in 0..300 {
        if burst == 100 {
            others[0].testbed().hand_over(from);
        }
        publisher.publish_all(
            numerals(10 * burst..10 * burst + 10).iter().map(|job| message(&format!("jobs/{job}"), job)),
        );
        others[0].sleep(Duration::from_millis(10));
    }
    assert_ne!(dispatcher(), from + 1);
    let done = members.iter_mut().flat_map(Client::drain).map(|job| job.text());
    assert!(sorted(done) == sorted(numerals(0..3_000)));
}
