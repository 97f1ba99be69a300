//! Rates, token buckets and limits of clients, with a clock that the test sets.

use super::connects::ConnectLimiter;
use super::*;
use crate::metrics::Limited;

const PUBLISH: u8 = 0x30;
const PUBLISH_QOS1: u8 = 0x32;
const SUBSCRIBE: u8 = 0x82;
const PUBACK: u8 = 0x40;

fn rates(texts: &[&str]) -> Rates {
    Rates::parse(texts.iter().copied()).expect("rates")
}

fn client(json: &str) -> ClientLimits {
    serde_json::from_str(json).expect("limits")
}

fn limiter(json: &str, action: Action) -> Box<ClientLimiter> {
    ClientLimiter::follow(None, &client(json), action, 0).expect("there are limits")
}

#[test]
fn a_rate_is_a_number_in_a_time() {
    for (text, written) in [
        ("100/s", "100/s"),
        ("3_000/m", "3000/m"),
        ("100/10s", "100/10s"),
        ("5/60s", "5/m"),
        ("1024/h", "1024/h"),
        ("1024KiB/2d", ""),
        ("1024KiB/d", "1MiB/d"),
        ("1MB/s", "1000000/s"),
        ("128KB/m", "125KiB/m"),
        (" 1/1s ", "1/s"),
    ] {
        let rate = text.parse::<Rate>().map(|rate| rate.to_string()).unwrap_or_default();
        assert_eq!(rate, written, "{text}");
    }
    for text in
        ["", "100", "/s", "100/", "0/s", "-1/s", "1.5/s", "1/0s", "1/ms", "1Mb/s", "99999999999/s", "1/s/s"]
    {
        assert_eq!(text.parse::<Rate>(), Err(RateFault::Form(text.to_owned())));
    }
    assert_eq!(Rates::parse(["1/s"; 9]), Err(RateFault::TooMany));
}

#[test]
fn a_bucket_gives_a_burst_and_then_the_rate() {
    let mut buckets = Buckets::new(&rates(&["100/s"]), 0);
    let mut taken = |now| (0..1_000).filter(|_| buckets.try_take(now)).count();
    assert_eq!([0, 0, 9, 10, 1_009, 60_000].map(&mut taken), [100, 0, 0, 1, 99, 100]);
}

#[test]
fn all_rates_of_a_list_apply() {
    let mut buckets = Buckets::new(&rates(&["10/s", "30/m"]), 0);
    let taken: usize = (0..60_000).step_by(50).filter(|now| buckets.try_take(*now)).count();
    assert!((55..=60).contains(&taken), "30 at first and 30 in the minute, but {taken}");
    let first_second = Buckets::new(&rates(&["10/s", "30/m"]), 0);
    assert_eq!((first_second.wait(), first_second.is_exhausted()), (0, false));
}

#[test]
fn a_packet_is_taken_as_a_whole_and_later_ones_wait_for_it() {
    let mut buckets = Buckets::new(&rates(&["1KiB/s"]), 0);
    buckets.take(10 * 1024);
    assert!(buckets.is_exhausted() && buckets.wait() > 9_000);
    buckets.refill(9_000);
    assert_eq!((buckets.is_exhausted(), buckets.wait()), (true, 1));
    buckets.refill(9_001);
    assert!(!buckets.is_exhausted());
}

#[test]
fn a_limit_comes_from_the_roles_else_the_listener_else_the_settings() {
    let limits: Limits = serde_json::from_str(
        r#"{"client": {"messages_in": ["1/s"], "bytes_in": ["1/s"], "subscribes": ["1/s"]},
            "listeners": {"page": {"messages_in": ["2/s"], "bytes_in": ["2/s"]}}}"#,
    )
    .expect("limits");
    let roles = client(r#"{"messages_in": ["3/s"]}"#).and(&client(r#"{"messages_in": ["4/m"]}"#));
    let found = limits.of_client(&roles, Some("page"));
    let expected = r#"{"messages_in": ["3/s", "4/m"], "bytes_in": ["2/s"], "subscribes": ["1/s"]}"#;
    assert_eq!(found, client(expected));
    assert_eq!(limits.of_client(&ClientLimits::default(), Some("mqtt")), limits.client);
    let unlimited = client(r#"{"messages_in": []}"#);
    assert_eq!(limits.of_client(&unlimited, None).messages_in, Some(Rates::default()));
    assert!(serde_json::from_str::<Limits>(r#"{"clients": {}}"#).is_err(), "unknown names are refused");
}

#[test]
fn a_client_without_limits_has_no_limiter() {
    for none in ["{}", r#"{"messages_in": []}"#] {
        assert!(ClientLimiter::follow(None, &client(none), Action::Wait, 0).is_none());
    }
}

#[test]
fn over_a_limit_packets_wait_and_acknowledgements_do_not() {
    let limits = r#"{"messages_in": ["2/s"], "messages_logged": ["1/s"], "subscribes": ["1/s"]}"#;
    let mut limiter = limiter(limits, Action::Wait);
    limiter.received(PUBLISH_QOS1, 10);
    assert!(limiter.defers(PUBLISH_QOS1) && !limiter.defers(PUBLISH) && !limiter.defers(SUBSCRIBE));
    limiter.received(PUBLISH, 10);
    limiter.received(SUBSCRIBE, 10);
    assert!(limiter.defers(PUBLISH) && limiter.defers(SUBSCRIBE) && !limiter.defers(PUBACK));
    assert_eq!(limiter.refused_by(), None);
    let expected = vec![Limited::MessagesIn, Limited::Subscribes, Limited::MessagesLogged];
    assert_eq!(limiter.begin_wait(0), Some((expected, 500)));
    assert_eq!(limiter.begin_wait(0), None, "it waits already");
    assert_eq!(limiter.continue_wait(500), Some(1_000));
    assert!(!limiter.defers(PUBLISH) && limiter.defers(SUBSCRIBE));
    assert_eq!(limiter.continue_wait(1_000), None);
}

#[test]
fn a_client_that_waits_is_looked_at_each_second() {
    let mut limiter = limiter(r#"{"messages_in": ["1/h"]}"#, Action::Wait);
    limiter.received(PUBLISH, 10);
    assert_eq!(limiter.begin_wait(5), Some((vec![Limited::MessagesIn], 1_005)));
    assert_eq!(limiter.continue_wait(1_005), Some(2_005));
}

#[test]
fn a_refused_packet_uses_no_tokens() {
    let mut limiter = limiter(r#"{"messages_in": ["2/s"]}"#, Action::Refuse);
    let mut results = Vec::new();
    for now in [0, 0, 0, 100, 500, 500] {
        limiter.refill(now);
        assert!(!limiter.defers(PUBLISH));
        limiter.received(PUBLISH, 10);
        results.push(limiter.refused_by().is_none());
    }
    assert_eq!(results, [true, true, false, false, true, false]);
}

#[test]
fn limits_that_stay_keep_their_tokens() {
    let mut old = limiter(r#"{"messages_in": ["1/s"], "subscribes": ["1/s"]}"#, Action::Wait);
    old.received(PUBLISH, 10);
    old.received(SUBSCRIBE, 10);
    let new = client(r#"{"messages_in": ["1/s"], "subscribes": ["5/s"]}"#);
    let new = ClientLimiter::follow(Some(old), &new, Action::Wait, 0).expect("there are limits");
    assert!(new.defers(PUBLISH) && !new.defers(SUBSCRIBE));
}

#[test]
fn messages_to_a_client_are_limited() {
    let mut limiter = limiter(r#"{"messages_out": ["1/s"]}"#, Action::Refuse);
    assert!(limiter.may_send(0));
    limiter.sent();
    assert!(!limiter.may_send(999) && limiter.may_send(1_000));
}

#[test]
fn connects_are_limited_by_name() {
    let mut limiter = ConnectLimiter::default();
    let limit = rates(&["2/s"]);
    let mut admitted = |name: &str, now| limiter.admits(name, &limit, now);
    assert!(admitted("a", 0) && admitted("a", 0) && !admitted("a", 0) && admitted("b", 0));
    assert!(!admitted("a", 499) && admitted("a", 500) && !admitted("a", 999));
    assert!(admitted("a", 1_000) && !admitted("a", 1_000), "its tokens survive the turn of the table");
}

#[test]
fn the_addresses_of_a_site_count_as_one() {
    let shared = SharedLimits::default();
    let one = |text: &str| shared.admits_address(text.parse().expect("an address"), 0);
    assert!(one("10.0.0.1") && one("10.0.0.1"), "there is no limit");
    let limits = r#"{"connects": {"address": ["1/s"], "client_id": ["1/s"], "node": ["1/s"]}}"#;
    shared.set(std::sync::Arc::new(serde_json::from_str(limits).expect("limits")));
    assert!(one("10.0.0.1") && !one("10.0.0.1") && !one("::ffff:10.0.0.1") && one("10.0.0.2"));
    assert!(one("2001:db8::1") && !one("2001:db8::2") && one("2001:db8:0:1::1"));
    assert_eq!([0, 0].map(|now| shared.reserve_client_id("a", now, 0)), [Some(0), None]);
    assert_eq!([0, 0, 400, 1_000].map(|now| shared.accept_wait(now)), [0, 1_000, 600, 0]);
}
