//! Imported rules against a model of EMQX's authorization.

use holdfast_node_access::{Action, PacketFlags};
use serde_json::{Value, json};

use super::*;
use crate::emqx::{EmqxArgs, FirstSource, convert};

/// A condition of acl.conf, and what it means for user, client id and the last byte of the address.
type Who = (&'static str, fn(&str, &str, u8) -> bool);

const WHO: &[Who] = &[
    ("all", |_, _, _| true),
    (r#"{username, "a"}"#, |user, _, _| user == "a"),
    (r#"{clientid, <<"b">>}"#, |_, id, _| id == "b"),
    (r#"{user, {re, "^[b-z]"}}"#, |user, _, _| user != "a"),
    (r#"{'and', [{ipaddr, "10.0.0.0/31"}, {user, "b"}]}"#, |user, _, address| user == "b" && address < 2),
    (r#"{'or', [{ipaddrs, ["10.0.0.2"]}, {client, "a"}]}"#, |_, id, address| id == "a" || address == 2),
];

#[derive(Clone, Debug)]
struct Rule {
    permission: &'static str,
    who: usize,
    action: &'static str,
    qos: Vec<u8>,
    retain: Option<bool>,
    topic: String,
}

fn rules(conditions: usize) -> impl Strategy<Value = Vec<Rule>> {
    let flags =
        (select(vec![vec![0, 1, 2], vec![0, 1, 2], vec![1]]), prop::option::weighted(0.2, any::<bool>()));
    let topic = (select(&["", "", "", "eq "][..]), filters(&["a", "b", "+", "${username}", "${clientid}"]));
    let rule = (
        select(&["allow", "deny"][..]),
        0..conditions,
        select(&["publish", "subscribe", "all"][..]),
        flags,
        topic,
    );
    prop::collection::vec(
        rule.prop_map(|(permission, who, action, (qos, retain), (exact, topic))| Rule {
            permission,
            who,
            action,
            qos,
            retain,
            topic: format!("{exact}{topic}"),
        }),
        0..8,
    )
}

/// `emqx_topic:match` on words. In some versions `+` matches `#`.
fn words_match(name: &[&str], filter: &[&str], is_lenient: bool) -> bool {
    match (name, filter) {
        ([], []) | (_, ["#"]) => true,
        ([one, name @ ..], [other, filter @ ..]) => {
            (one == other || *other == "+" && (is_lenient || *one != "#"))
                && words_match(name, filter, is_lenient)
        }
        _ => false,
    }
}

impl Rule {
    fn matches(
        &self,
        (user, id, address): (&str, &str, u8),
        action: &str,
        topic: &str,
        flags: PacketFlags,
    ) -> bool {
        let filled = self.topic.replace("${username}", user).replace("${clientid}", id);
        let [name, filter] = [topic, &filled].map(|text| Vec::from_iter(text.split('/')));
        WHO[self.who].1(user, id, address)
            && [action, "all"].contains(&self.action)
            && self.qos.contains(&flags.qos)
            && (action == "subscribe" || self.retain != Some(!flags.retain))
            && self
                .topic
                .strip_prefix("eq ")
                .map_or(words_match(&name, &filter, self.permission == "deny"), |exact| exact == topic)
    }

    fn term(&self) -> String {
        let Self { permission, action, qos, topic, .. } = self;
        let (who, retain) = (WHO[self.who].0, self.retain.map_or("all".to_owned(), |flag| flag.to_string()));
        format!(
            "{{{permission}, {who}, {{{action}, [{{qos, {qos:?}}}, {{retain, {retain}}}]}}, [{topic:?}]}}. % a rule\n"
        )
    }

    fn json(&self) -> Value {
        json!({ "permission": self.permission, "action": self.action, "topic": self.topic, "qos": self.qos, "retain": self.retain })
    }
}

fn plan_of(acl: &str, rules: &[Value], args: &EmqxArgs) -> AccessPlan {
    let (mut plan, rules) =
        (AccessPlan::default(), Vec::from_iter(rules.iter().map(|rules| source(&format!("{rules:#}")))));
    convert(args, &[source("user_id,password\na,kelp\nb,kelp")], Some(&source(acl)), &rules, &mut plan);
    plan
}

proptest! {
    #![proptest_config(seeded())]

    #[test]
    fn the_first_rule_of_the_first_source_decides(
        file in rules(WHO.len()),
        mut stored in rules(3),
        (file_first, open) in any::<(bool, bool)>(),
        asked in prop::collection::vec((filters(&["a", "b", "+"]), 0..2_u8, any::<bool>()), 20),
    ) {
        let of = |who| Vec::from_iter(stored.iter().filter(|rule| rule.who == who).map(Rule::json));
        let answers = [
            json!({ "rules": of(0) }),
            json!({ "data": [{ "username": "a", "rules": of(1) }], "meta": { "count": 1, "page": 1 } }),
            json!([{ "clientid": "b", "rules": of(2) }]),
        ];
        let first = Some(if file_first { FirstSource::Acl } else { FirstSource::Rules });
        let args = EmqxArgs { first, no_match: if open { "allow" } else { "deny" }.into(), ..EmqxArgs::default() };
        let plan = plan_of(&String::from_iter(file.iter().map(Rule::term)), &answers, &args);
        stored.sort_by_key(|rule| std::cmp::Reverse(rule.who));
        let all = if file_first { [file, stored] } else { [stored, file] }.concat();
        for who @ (user, id, address) in [("a", "a", 1), ("a", "b", 2), ("b", "b", 1), ("b", "a", 3)] {
            let context = imported(&plan, Principal { address: Some([10, 0, 0, address].into()), ..client(Some(user), id) });
            for (filter, qos, retain) in asked.iter().cloned() {
                let (topic, flags) = (filter.replace(['+', '#'], "a"), PacketFlags { qos, retain });
                let model = |action, topic| {
                    all.iter().find(|rule| rule.matches(who, action, topic, flags)).map_or(open, |rule| rule.permission == "allow")
                };
                let may_publish = context.decide(Action::Publish, &topic) && context.allows_flags(Action::Publish, &topic, flags);
                prop_assert_eq!(may_publish, model("publish", &topic), "{:?} {}", who, topic);
                for share in [None, Some(&*format!("$share/g/{filter}"))] {
                    prop_assert_eq!(context.allows_subscription(&filter, share, qos), model("subscribe", &filter), "{:?} {}", who, filter);
                }
                prop_assert!(!model("subscribe", &filter) || context.decide(Action::Subscribe, &topic));
            }
        }
    }
}

#[test]
fn what_cannot_be_decided_alike_fails_with_its_line() {
    for (rule, cause) in [
        (r#"{deny, {client_attr, "a", "b"}, all, ["a"]}."#, "`client_attr`"),
        (r#"{deny, all, all, ["${client_attrs.a}"]}."#, "placeholder"),
        (r#"{deny, all, all, ["a/%c"]}."#, "EMQX 4"),
        (r#"{deny, {user, {re, "(?!a)"}}, all, ["a"]}."#, "look-ahead"),
        (r#"{deny, {ipaddr, "10.0.0"}, all, ["a"]}."#, "not an IP address"),
        ("{deny, all}", "`.` is missing"),
        (&"[".repeat(100_000), "nested"),
    ] {
        let text = errors(&plan_of(&format!("% none\n{{allow, all}}.\n{rule}"), &[], &EmqxArgs::default()));
        assert!(text.contains("file, line 3: error") && text.contains(cause), "{text}");
    }
    let page = json!({ "data": [{ "username": "a", "rules": [] }], "meta": { "hasnext": true, "page": 1 } });
    let text = errors(&plan_of("", &[page], &EmqxArgs::default()));
    assert!(text.contains("more pages") && text.contains("--first"), "{text}");
    let page = json!({ "data": [], "meta": { "count": 7, "page": 2 } });
    assert!(errors(&plan_of("", &[page], &EmqxArgs::default())).contains("past the end"));
}

#[test]
fn a_rule_for_all_topics_gives_none_that_only_this_broker_has() {
    let context = imported(&plan_of("{allow, all}.", &[], &EmqxArgs::default()), client(Some("a"), "c"));
    assert_eq!(
        ["$SYS/#", "$aws/#", "$events/#", "$dead_letter/#"]
            .map(|filter| context.allows_subscription(filter, None, 0)),
        [true, true, false, false]
    );
}
