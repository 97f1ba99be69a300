//! The features of the world, each with its source of messages, its consumers, and what an administrator stores for it.
//!
//! Their topics begin with `$`, or lie below a mount point that the other clients of a storm may not read.

use holdfast_chaos_checkers::books::Guarantee::{self, AtLeastOnce, ExactlyOnce, NoRepeats};
use holdfast_chaos_checkers::books::Receipt;
use serde_json::{Value, json};

/// A feature. Each message of its source is owed to each of its accounts.
pub(super) struct Part {
    pub(super) name: &'static str,
    pub(super) source: Source,
    pub(super) accounts: &'static [(&'static str, Guarantee)],
    pub(super) consumers: &'static [Consumer],
    /// The integrations that carry its messages.
    pub(super) integrations: &'static [&'static str],
}

/// How messages enter. Their topics lie one level below `prefix`.
pub(super) struct Source {
    pub(super) kind: SourceKind,
    pub(super) prefix: &'static str,
    pub(super) user: Option<&'static str>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum SourceKind {
    Publish,
    DelayedPublish,
    Will,
}

/// A durable session with one subscription at QoS 2.
pub(super) struct Consumer {
    pub(super) client_id: &'static str,
    pub(super) user: Option<&'static str>,
    pub(super) filter: &'static str,
    pub(super) behavior: Behavior,
    /// It notes what it gets in the last account of its part, and dead letters in all.
    pub(super) receipt: Receipt,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Behavior {
    Steady,
    /// It stays away long enough for retention to pass its position.
    Absent,
    /// It refuses some messages.
    Refusing,
}

const fn source(kind: SourceKind, prefix: &'static str) -> Source {
    Source { kind, prefix, user: None }
}

const fn anonymous(client_id: &'static str, filter: &'static str) -> Consumer {
    Consumer { client_id, user: None, filter, behavior: Behavior::Steady, receipt: Receipt::Delivery }
}

/// A consumer whose user has the name of its client id.
const fn user(name: &'static str, filter: &'static str, behavior: Behavior) -> Consumer {
    Consumer { user: Some(name), behavior, ..anonymous(name, filter) }
}

const fn dead_letters(client_id: &'static str, filter: &'static str) -> Consumer {
    Consumer { receipt: Receipt::DeadLetter, ..anonymous(client_id, filter) }
}

pub(super) const GUARDED: &str = "guarded";
/// A shared subscription that always has a policy.
pub(super) const QUEUE: &str = "queue";
/// A shared subscription whose policy comes and goes.
pub(super) const SHARE: &str = "share";
pub(super) const HOOK: &str = "hook";
pub(super) const RULED: &str = "ruled";

const QUEUE_FILTER: &str = "$share/queue/$cross/queue/#";
const SHARE_FILTER: &str = "$share/share/$cross/share/#";

pub(super) const ALL: &[Part] = &[
    Part {
        name: "absent",
        source: source(SourceKind::Publish, "$cross/absent"),
        accounts: &[("absent session", ExactlyOnce)],
        consumers: &[Consumer { behavior: Behavior::Absent, ..anonymous("absent", "$cross/absent/#") }],
        integrations: &[],
    },
    Part {
        name: GUARDED,
        source: source(SourceKind::Publish, "$cross/guarded"),
        accounts: &[("session whose role is withdrawn", ExactlyOnce)],
        consumers: &[user("guarded", "$cross/guarded/#", Behavior::Steady)],
        integrations: &[],
    },
    Part {
        name: QUEUE,
        source: source(SourceKind::Publish, "$cross/queue"),
        // A dead letter that is retried may be that of a message which has arrived.
        accounts: &[("share with a policy", AtLeastOnce)],
        consumers: &[
            user("queue-1", QUEUE_FILTER, Behavior::Refusing),
            user("queue-2", QUEUE_FILTER, Behavior::Steady),
            user("queue-3", QUEUE_FILTER, Behavior::Absent),
            dead_letters("queue-letters", "$dead_letter_shared/queue/#"),
        ],
        integrations: &[],
    },
    Part {
        name: SHARE,
        source: source(SourceKind::Publish, "$cross/share"),
        accounts: &[("share whose policy is removed", NoRepeats)],
        consumers: &[
            user("share-1", SHARE_FILTER, Behavior::Steady),
            user("share-2", SHARE_FILTER, Behavior::Steady),
            dead_letters("share-letters", "$dead_letter_shared/share/#"),
        ],
        integrations: &[],
    },
    Part {
        name: "chain",
        source: source(SourceKind::Publish, "$cross/chain/0"),
        accounts: &[("end of the republish chain", ExactlyOnce)],
        consumers: &[anonymous("chain", "$cross/chain/2/#")],
        integrations: &["chain-1", "chain-2"],
    },
    Part {
        name: HOOK,
        source: source(SourceKind::Publish, "$cross/hook"),
        accounts: &[("HTTP target", AtLeastOnce), ("replies of the HTTP target", AtLeastOnce)],
        consumers: &[
            anonymous("replies", "$cross/reply/#"),
            dead_letters("hook-letters", "$dead_letter/hook"),
        ],
        integrations: &[HOOK],
    },
    Part {
        name: "delayed",
        source: source(SourceKind::DelayedPublish, "$cross/delayed"),
        accounts: &[("delayed messages", ExactlyOnce)],
        consumers: &[anonymous("delayed", "$cross/delayed/#")],
        integrations: &[],
    },
    Part {
        name: "wills",
        source: source(SourceKind::Will, "$cross/will"),
        accounts: &[("wills", ExactlyOnce)],
        consumers: &[anonymous("wills", "$cross/will/#")],
        integrations: &[],
    },
    Part {
        name: "tenant-ann",
        source: Source { user: Some("tenant-ann"), ..source(SourceKind::Publish, "reading") },
        accounts: &[("tenant ann", ExactlyOnce)],
        consumers: &[user("tenant-ann", "#", Behavior::Absent)],
        integrations: &[],
    },
    Part {
        name: "tenant-bob",
        source: Source { user: Some("tenant-bob"), ..source(SourceKind::Publish, "reading") },
        accounts: &[("tenant bob", ExactlyOnce)],
        consumers: &[user("tenant-bob", "#", Behavior::Steady)],
        integrations: &[],
    },
    Part {
        name: RULED,
        source: source(SourceKind::Publish, "$cross/ruled"),
        accounts: &[("topic with a rule", ExactlyOnce)],
        consumers: &[
            anonymous("ruled", "$cross/ruled/#"),
            dead_letters("ruled-letters", "$dead_letter/rule:ruled"),
        ],
        integrations: &[],
    },
];

/// The roles by their names.
pub(super) fn roles() -> [(&'static str, Value); 3] {
    let allow = |topic: &str| json!({ "allow": "both", "topic": topic });
    let own_topics = [
        "$audit",
        "$ballast",
        "$cross",
        "$dead_letter",
        "$dead_letter_shared",
        "$jobs",
        "$link",
        "$republish",
    ];
    let mut anonymous = vec![allow("#"), json!({ "deny": "both", "topic": "tenants/#" })];
    anonymous.extend(own_topics.map(|level| allow(&format!("{level}/#"))));
    [
        ("anonymous", json!({ "rules": anonymous, "replay": true })),
        ("consumer", json!({ "rules": [allow("$cross/#")] })),
        ("tenant", json!({ "rules": [allow("tenants/#")], "mount_point": "tenants/${user}/" })),
    ]
}

pub(super) fn role_of(user: &str) -> &'static str {
    if user.starts_with("tenant") { "tenant" } else { "consumer" }
}

/// The settings of an integration. `variant` changes one that does not decide what is delivered.
pub(super) fn integration(name: &str, target_url: &str, variant: u64) -> Value {
    let republish = |from: u8| {
        let publish = json!({ "topic": format!("$cross/chain/{}/${{topic.4}}", from + 1), "qos": 2 });
        json!({ "kind": "republish", "topics": [format!("$cross/chain/{from}/+")], "publish": publish })
    };
    let mut settings = match name {
        "chain-1" => republish(0),
        "chain-2" => republish(1),
        _ => json!({
            "kind": "http",
            "topics": ["$cross/hook/+"],
            "url": target_url,
            "format": "raw",
            "reply": { "topic": "$cross/reply/${topic.3}", "qos": 1 },
        }),
    };
    settings["retry"] = json!({ "delay_max": format!("{}s", 1 + variant % 3) });
    settings
}
