//! Rules that the API cannot store, and senders that no test client can be.

use holdfast_node_access::StoredDocument;
use holdfast_node_base::message::Record;

use super::{RuleApplier, Sender, TopicRuleCell};

fn applier(document: &str) -> RuleApplier {
    let cell = TopicRuleCell::default();
    cell.load([StoredDocument { name: "rule", version: 1, document }].into_iter());
    cell.applier()
}

#[test]
fn an_unreadable_rule_refuses_the_messages_of_its_filter() {
    for document in [r#"{"filter":"a","schema":"new"}"#, r#"{"filter":"a","require":"newer(1)"}"#] {
        let mut rules = applier(document);
        let refusal = rules.apply(Record::sample("a", b"x"), Sender::default(), 0).expect_err(document);
        assert!(refusal.cause.contains("cannot read"), "{refusal}");
        assert!(rules.apply(Record::sample("b", b"x"), Sender::default(), 0).is_ok());
    }
}

#[test]
fn a_name_that_would_disconnect_subscribers_is_left_out() {
    let mut rules = applier(r#"{"filter":"a","add":["user"]}"#);
    for (user, is_named) in [("\u{e4}nn", true), ("a\0", false), ("a\n", false), (&"a".repeat(65_536), false)]
    {
        let sender = Sender { user: Some(user), ..Sender::default() };
        let record = rules.complete(Record::sample("a", b"x"), sender, 0);
        assert_eq!(!record.properties.is_empty(), is_named);
    }
}

#[test]
fn the_check_for_duplicate_keys_counts_once_for_all_rules() {
    let payload = br#"{"speed":50}"#;
    let work = |names: &[&'static str]| {
        let document = r#"{"filter":"a","require":"payload.speed <= 100"}"#;
        let cell = TopicRuleCell::default();
        cell.load(names.iter().map(|name| StoredDocument { name, version: 1, document }));
        let mut rules = cell.applier();
        rules.apply(Record::sample("a", payload), Sender::default(), 0).expect("it meets the condition");
        rules.work()
    };
    let first = work(&["first"]);
    let second = work(&["first", "second"]) - first;
    assert_eq!(first - second, 10 * payload.len());
}
