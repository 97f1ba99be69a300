//! Every entrance against every check. `chaos/tests/testbed/rules/entrances.rs` holds the real entrances to this table.

use std::sync::Arc;

use holdfast_codec::{Limits, Property, Qos};
use holdfast_node_access::{
    Policy, Principal, Proof, Rights, RoleDocument, SecurityContext, Stored, StoredDocument, StoredRole,
};
use holdfast_node_base::message::{Extension, Record};
use holdfast_node_integration::topic_rules::{Sender, TopicRuleCell};

use crate::Entrance::{Api, Client, Connection, Due, Reply, Republish};
use crate::{Entrance, MessageLimits, Origin, Permission, Rejected, check};

const ALL: &[Entrance] = &[Connection, Client, Api, Republish, Reply, Due];
const NEW: &[Entrance] = &[Connection, Client, Api, Republish, Reply];
const UNDECODED: &[Entrance] = &[Client, Api, Republish, Reply];

const LIMITS: MessageLimits = MessageLimits {
    packet: Limits { packet_bytes_max: 100, topic_levels_max: 5, ..Limits::WIDEST },
    payload_bytes_max: 10,
    retained_available: true,
    allow_control_characters: false,
};

fn context() -> SecurityContext {
    let role: RoleDocument = serde_json::from_str(
        r##"{"first_match": [
            {"deny": ["publish"], "topic": "secret"},
            {"deny": ["publish"], "topic": "plain", "retain": true},
            {"deny": ["publish"], "topic": "plain", "qos": [2]},
            {"allow": ["publish"], "topic": "#"},
            {"allow": ["publish"], "topic": "$SYS/#"}
        ]}"##,
    )
    .unwrap();
    let rights = Rights::Own { rules: StoredRole::new(&role, 1).unwrap().into(), roles: [].into() };
    let principal = Principal { proof: Proof::Session, rights, ..Principal::anonymous("a".into()) };
    SecurityContext::new(&Arc::new(Policy::new(Arc::default(), Stored::default())), principal).unwrap()
}

fn rules() -> TopicRuleCell {
    let cell = TopicRuleCell::default();
    let document = r#"{"filter":"ruled","require":"payload > 1","expiry":"5s"}"#;
    cell.load([StoredDocument { name: "rule", version: 1, document }].into_iter());
    cell
}

fn admit(limits: &MessageLimits, entrance: Entrance, record: Record<'_>) -> Result<(), Rejected> {
    let mut context = context();
    let permission =
        if entrance == Connection { Permission::Cached(&mut context) } else { Permission::Of(&context) };
    let checked = check(limits, Origin::new(entrance, permission), record)?;
    checked.admit(&mut rules().applier(), Sender::default(), 0)?;
    Ok(())
}

#[test]
fn each_check_rejects_a_message_at_its_entrances_and_at_no_other() {
    let sample = |topic| Record::sample(topic, b"2");
    let long_topic = "a".repeat(100);
    let mut property = Vec::new();
    Property::UserProperty("a", "\n").encode(&mut property);
    let state = "$SYS/broker/connection/edge/state";
    let cases: [(Record<'_>, &str, &[Entrance]); 15] = [
        (sample("plain"), "", &[]),
        (sample("ruled"), "", &[]),
        (sample("a/b/c/d/e/f"), "topic_levels_max", UNDECODED),
        (sample("a/+"), "wildcard", UNDECODED),
        (sample(&long_topic), "packet_bytes_max", UNDECODED),
        (sample("a\n"), "control character", NEW),
        (Record { properties: &property, ..sample("a") }, "control character", NEW),
        (Record::sample("a", &[0; 11]), "payload_bytes_max", &[Connection, Client, Republish]),
        (sample("$SYS/a"), "belongs to the broker", NEW),
        (Record { retain: true, ..sample(state) }, "belongs to the broker", NEW),
        (
            Record { retain: true, ..Record::sample(state, b"") },
            "belongs to the broker",
            &[Connection, Client, Republish, Reply],
        ),
        (sample("secret"), "may not publish", ALL),
        (Record { retain: true, ..Record::sample("plain", b"") }, "may not publish", ALL),
        (Record { qos: Qos::ExactlyOnce, ..sample("plain") }, "may not publish", ALL),
        (Record::sample("ruled", b"1"), "the topic rule rule", ALL),
    ];
    for (record, cause, rejecting) in cases {
        for entrance in ALL {
            let rejection = admit(&LIMITS, *entrance, record).err().map(|rejected| rejected.to_string());
            assert_eq!(
                rejection.is_some(),
                rejecting.contains(entrance),
                "{entrance:?} {record:?}: {rejection:?}"
            );
            assert!(
                rejection.as_ref().is_none_or(|text| text.contains(cause)),
                "{entrance:?} {record:?}: {rejection:?}"
            );
        }
    }
    let without_retained = MessageLimits { retained_available: false, ..LIMITS };
    for entrance in NEW {
        let result = admit(&without_retained, *entrance, Record { retain: true, ..sample("a") });
        assert_eq!(result, Err(Rejected::RetainUnavailable), "{entrance:?}");
    }
}

#[test]
fn a_header_changes_nothing_that_was_checked() {
    let deletion = Record { retain: true, ..Record::sample("a\n", b"") };
    let mut rules = rules().applier();
    let checked = check(&LIMITS, Origin::new(Api, None), deletion).unwrap();
    let admitted = checked.admit(&mut rules, Sender::default(), 0).unwrap();
    let other =
        Record { qos: Qos::ExactlyOnce, retain: true, publisher: 7, ..Record::sample("secret", b"x") };
    assert_eq!(
        *admitted.with_header(other),
        Record { publisher: 7, extension: Extension::SILENT, ..deletion }
    );

    let checked = check(&LIMITS, Origin::new(Api, None), Record::sample("ruled", b"2")).unwrap();
    assert!(checked.admit_without_rules(&self::rules()).is_none());
    let admitted = checked.admit(&mut rules, Sender::default(), 0).unwrap().with_header(other);
    assert_eq!((admitted.retain, admitted.expiry), (false, Some(5)));
}
