//! Tests of decisions, roles, files and passwords.

use std::sync::Arc;
use std::time::{Duration, Instant};

use super::*;

/// Output of mosquitto_passwd 2.0.11 for the password `kelp`, with `-H sha512` and without.
const OLD: &str = "$6$FhtcpxNjGPYAg2fk$aHZw9B4g2nPeQGy4A4VaDn2dndbyjNCDCynIM/wQD83rOm1Jgh+S8tnBJeCCyIn9PMgMTlXFT1V10psZXCYOtQ==";
const NEW: &str = "$7$101$12pH8pHcevNCQNoD$ElgcIDaC/I3xa+WhG6ep/Ut09H5bWcjW++mWFdiiDLLPqknUbpnRn3KWTp8EXpssUa/viDSrAEx1qkdViHo2fg==";
/// A test vector of the reference implementation for the password `password`.
const ARGON2: &str = "$argon2id$v=19$m=256,t=2,p=1$c29tZXNhbHQ$nf65EOgLrQMR/uIPnA4rEsF5h7TKyQwu9U1bMCHGi/4";

const BEHAVIOR: Behavior = Behavior { anonymous: AnonymousClients::Allowed, grant_parts: true };

fn policy(acl: &str, behavior: Behavior) -> Arc<Policy> {
    let users = parse_password_file(&format!("ann:{OLD}\nbob:{NEW}\n")).expect("a good file");
    with_files(Some(users), Some(parse_acl_file(acl).expect("a good file")), behavior)
}

fn with_files(users: Option<Users>, acl: Option<Acl>, behavior: Behavior) -> Arc<Policy> {
    Arc::new(Policy::new(
        Arc::new(FileAccess { users, acl, behavior, ..FileAccess::default() }),
        Stored::default(),
    ))
}

fn context(policy: &Arc<Policy>, user: Option<&str>, client_id: &str) -> SecurityContext {
    try_context(policy, user, client_id).expect("usable names")
}

fn try_context(
    policy: &Arc<Policy>,
    user: Option<&str>,
    client_id: &str,
) -> Result<SecurityContext, AccessRefusal> {
    let client_id = client_id.into();
    let principal = match (user, policy.admit(user)) {
        (Some(user), Admission::Verify(Some(hash))) => Principal::of_file(user, client_id, hash),
        _ => Principal::anonymous(client_id),
    };
    SecurityContext::new(policy, principal)
}

fn may_publish_will(policy: &Arc<Policy>, client: Principal, topic: &str) -> bool {
    SecurityContext::new(policy, client).is_ok_and(|context| context.decide(Action::Publish, topic))
}

fn may_receive(context: &SecurityContext, topic: &str) -> bool {
    authorize(Some(context), topic).is_some()
}

#[test]
fn passwords_are_verified_in_every_form_that_mosquitto_writes() {
    for (text, password) in [(OLD, "kelp"), (NEW, "kelp"), (ARGON2, "password")] {
        let hash = PasswordHash::parse(text).expect("a good hash");
        assert!(hash.verify(password.as_bytes()), "{text}");
        assert!(!hash.verify(b"Kelp") && !hash.verify(b""), "{text}");
        assert_eq!(hash.to_text(), text);
        assert!(!format!("{hash:?}").contains(&text[text.len() - 8..]), "its digest is not printed");
    }
}

#[test]
fn a_salt_as_long_as_that_of_mosquitto_2_1_is_read() {
    let long = format!("$argon2id$v=19$m=47104,t=1,p=1${}$NQ", "c2FsdHNhbHRz".repeat(7));
    assert_eq!(PasswordHash::parse(&long), Err(HashFault::Damaged), "its digest is too short");
    let digest = "c2FsdHNhbHRz".repeat(7);
    assert!(PasswordHash::parse(&long.replace("NQ", &digest)).is_ok_and(|hash| !hash.verify(b"x")));
}

#[test]
fn unusable_hashes_are_refused() {
    for (text, fault) in [
        ("kelp", HashFault::Unknown),
        ("", HashFault::Unknown),
        ("$1$salt$digest", HashFault::Unknown),
        ("$argon2i$v=19$m=256,t=2,p=1$c29tZXNhbHQ$nf65EOgLrQMR", HashFault::Unknown),
        ("$6$", HashFault::Damaged),
        (&OLD[..OLD.len() - 4], HashFault::Damaged),
        (&NEW.replace("$101$", "$0$"), HashFault::Damaged),
        (&NEW.replace("$101$", "$10000001$"), HashFault::Costly),
        (&ARGON2.replace("m=256", "m=1048577"), HashFault::Costly),
        (&ARGON2.replace("m=256", "m=1"), HashFault::Damaged),
    ] {
        assert_eq!(PasswordHash::parse(text), Err(fault), "{text}");
    }
}

#[test]
fn new_hashes_are_read_again() {
    let generated = generate_password().expect("random numbers");
    assert_eq!(generated.len(), 32);
    let fast = PasswordHash::of_generated(&generated).expect("random numbers");
    let slow = PasswordHash::of_chosen(b"kelp").expect("random numbers");
    assert!(!fast.is_slow() && slow.is_slow());
    for (hash, password) in [(fast, generated.as_bytes()), (slow, b"kelp")] {
        let read = PasswordHash::parse(&hash.to_text()).expect("a good hash");
        assert!(read == hash && read.verify(password));
    }
}

#[test]
fn all_errors_of_a_file_are_reported_without_secrets() {
    let text = format!("# users\n\nann:{OLD}\nplain:sesame\nnothing\n:{OLD}\nann:{NEW}\n");
    let faults = parse_password_file(&text).expect_err("a bad file");
    assert_eq!(faults.iter().map(|fault| fault.line).collect::<Vec<_>>(), [4, 5, 6, 7]);
    assert!(!format!("{faults:?}").contains("sesame"));
    let text =
        "topic read a/#\ntopic reed a\nuser\ntopic a#\nfoo bar\npattern write +a/%c\ntopic #/a\ntopic\n";
    let faults = parse_acl_file(text).expect_err("a bad file");
    assert_eq!(faults.iter().map(|fault| fault.line).collect::<Vec<_>>(), [2, 3, 4, 5, 6, 7, 8]);
}

#[test]
fn rules_hold_for_their_user_and_a_deny_overrides_every_allow() {
    let policy = policy(
        "topic read public/#\n\
         user ann\ntopic a/#\ntopic deny a/secret\ntopic write only/write\ntopic read with blank\n\
         user bob\ntopic write b\n\
         user ann\ntopic read more/+\n\
         pattern read $SYS/broker/uptime\npattern deny blocked/#\n",
        BEHAVIOR,
    );
    let (mut ann, mut bob) = (context(&policy, Some("ann"), "1"), context(&policy, Some("bob"), "2"));
    let mut nobody = context(&policy, None, "3");
    for (topic, publish, receive) in [
        ("a", true, true),
        ("a/b/c", true, true),
        ("a/secret", false, false),
        ("only/write", true, false),
        ("with blank", false, true),
        ("more/x", false, true),
        ("public/x", false, false),
        ("b", false, false),
        ("$SYS/broker/uptime", false, true),
        ("$SYS/broker/version", false, false),
    ] {
        assert_eq!(ann.may_publish(topic), publish, "{topic}");
        assert_eq!(ann.may_publish(topic), publish, "{topic}, again");
        assert_eq!(may_receive(&ann, topic), receive, "{topic}");
    }
    assert!(bob.may_publish("b") && !may_receive(&bob, "b") && !bob.may_publish("a"));
    assert!(may_receive(&nobody, "public/x") && !nobody.may_publish("public/x") && !nobody.may_publish("b"));
    assert!(!may_receive(&nobody, "blocked/x"));
}

#[test]
fn long_lists_decide_as_short_ones() {
    let lines = |from: usize| (from..from + 20).map(|n| format!("topic read t/{n}/+\ntopic deny +/{n}/x\n"));
    let long = policy(&format!("user ann\n{}", lines(0).chain(lines(20)).collect::<String>()), BEHAVIOR);
    let short = policy(&format!("user ann\n{}", lines(20).take(10).collect::<String>()), BEHAVIOR);
    for policy in [long, short] {
        let ann = context(&policy, Some("ann"), "1");
        assert!(may_receive(&ann, "t/25/y") && !may_receive(&ann, "t/25/x") && !may_receive(&ann, "t/99/y"));
    }
}

#[test]
fn placeholders_stand_for_one_literal_level() {
    // A `deny` with a wildcard for a name covers its whole level.
    let wide = policy("pattern read %u/in\npattern deny x-%c/#\n", BEHAVIOR);
    assert_eq!(["#", "a/b"].map(|id| may_receive(&context(&wide, Some("ann"), id), "ann/in")), [false, true]);
    let policy = policy("pattern readwrite dev/%c/#\npattern read %u/in\npattern deny x/%c-%u/#\n", BEHAVIOR);
    let mut ann = context(&policy, Some("ann"), "pump");
    assert!(ann.may_publish("dev/pump/t") && !ann.may_publish("dev/other/t") && !ann.may_publish("dev/%c/t"));
    assert!(may_receive(&ann, "ann/in") && !may_receive(&ann, "%u/in"));
    // Rules with the user name do not apply to an anonymous client.
    let mut nobody = context(&policy, None, "pump");
    assert!(nobody.may_publish("dev/pump/t") && !may_receive(&nobody, "/in"));
    let of_user = |user: &str| {
        let anonymous = Principal::anonymous("pump".into());
        SecurityContext::new(
            &policy,
            Principal { user: Some(user.into()), proof: Proof::Session, ..anonymous },
        )
    };
    for bad in ["x/#", "#", "+", "a/b", "", "a\0b", "x+"] {
        let (by_id, by_user) = (context(&policy, Some("ann"), bad), of_user(bad).expect("admitted"));
        assert!(may_receive(&by_id, "ann/in") && may_receive(&by_user, "dev/pump/t"), "{bad}");
        for level in [bad, "x"] {
            assert!(
                !may_receive(&by_id, &format!("dev/{level}/t"))
                    && !may_receive(&by_user, &format!("{level}/in")),
                "{bad}"
            );
        }
    }
    // It would allow topics of the broker itself.
    assert!(!may_receive(&of_user("$SYS").expect("admitted"), "$SYS/in"));
    assert!(try_context(&policy, Some("ann"), "$SYS").is_ok());
}

#[test]
fn a_subscription_is_granted_whole_by_message_or_not() {
    use Grant::{Full, PerMessage, Refused};
    let acl = "user ann\ntopic read a/#\ntopic deny a/secret\ntopic read b/+\ntopic write w/#\n\
               pattern read all/#\npattern deny all/but/#\npattern read c/%c\n";
    let [filtered, strict] = [true, false]
        .map(|grant_parts| context(&policy(acl, Behavior { grant_parts, ..BEHAVIOR }), Some("ann"), "pump"));
    for (filter, granted, if_strict, shared) in [
        ("a/b", Full, Full, Full),
        ("a/#", PerMessage, PerMessage, Refused),
        ("a/secret", Refused, Refused, Refused),
        ("b/+", Full, Full, Full),
        ("b/#", PerMessage, Refused, Refused),
        ("#", PerMessage, Refused, Refused),
        ("w/#", Refused, Refused, Refused),
        ("all/x", Full, Full, Full),
        ("all/#", PerMessage, PerMessage, Refused),
        ("all/but/x", Refused, Refused, Refused),
        ("c/pump", Full, Full, Full),
        ("c/+", PerMessage, Refused, Refused),
        ("$SYS/#", Refused, Refused, Refused),
    ] {
        assert_eq!(filtered.may_subscribe(filter, false), granted, "{filter}");
        assert_eq!(strict.may_subscribe(filter, false), if_strict, "{filter}");
        assert_eq!(filtered.may_subscribe(filter, true), shared, "{filter}, shared");
    }
}

#[test]
fn a_user_without_a_section_may_do_nothing_and_without_rules_everything_is_allowed() {
    let with_rules = policy("user ann\ntopic #\n", BEHAVIOR);
    let mut bob = context(&with_rules, Some("bob"), "1");
    assert!(!bob.may_publish("a") && bob.may_subscribe("a", false) == Grant::Refused);
    let users = parse_password_file(&format!("bob:{NEW}")).expect("a good file");
    let without = with_files(Some(users), None, BEHAVIOR);
    let mut bob = context(&without, Some("bob"), "x/#");
    assert!(
        bob.may_publish("a") && bob.may_subscribe("#", true) == Grant::Full && may_receive(&bob, "$SYS/x")
    );
    let of_session = |user: Option<&str>| Principal {
        user: user.map(Into::into),
        proof: Proof::Session,
        ..Principal::anonymous("1".into())
    };
    assert!(may_publish_will(&without, of_session(None), "a"));
    assert!(!may_publish_will(&with_rules, of_session(None), "a"));
    assert!(may_publish_will(&with_rules, of_session(Some("ann")), "a"));
}

#[test]
fn a_new_policy_counts_from_the_next_decision_on() {
    let old = policy("user ann\ntopic a\ntopic b\n", BEHAVIOR);
    let mut ann = context(&old, Some("ann"), "x/1");
    assert!(ann.may_publish("a") && may_receive(&ann, "b"));
    assert_eq!(ann.update(&policy("user ann\ntopic read a\n", BEHAVIOR)), Ok(()));
    assert!(!ann.may_publish("a") && may_receive(&ann, "a") && !may_receive(&ann, "b"));
    // Its client id cannot be part of a topic.
    assert_eq!(ann.update(&policy("pattern read %c/#\n", BEHAVIOR)), Ok(()));
    assert!(!may_receive(&ann, "x/1/a"));
    for users in [String::new(), format!("ann:{NEW}")] {
        let users = parse_password_file(&users).expect("a good file");
        assert_eq!(ann.update(&with_files(Some(users), None, BEHAVIOR)), Err(AccessRefusal::Withdrawn));
    }
    assert_eq!(context(&old, None, "1").update(&old), Ok(()));
}

#[test]
fn clients_without_a_user_connect_only_if_the_settings_allow_it() {
    let users = || Some(parse_password_file(&format!("bob:{NEW}")).expect("a good file"));
    let behavior = |anonymous| Behavior { anonymous, ..BEHAVIOR };
    let admit = |users, anonymous, user| match with_files(users, None, behavior(anonymous)).admit(user) {
        Admission::Anonymous => "anonymous",
        Admission::Ask(_) => "ask",
        Admission::Verify(Some(_)) => "verify",
        Admission::Verify(None) => "unknown",
        Admission::Refused => "refused",
    };
    use AnonymousClients::{Allowed, AllowedWithoutCredentials, Refused};
    for (anonymous, without_name) in
        [(Allowed, "anonymous"), (AllowedWithoutCredentials, "anonymous"), (Refused, "refused")]
    {
        assert_eq!(admit(users(), anonymous, None), without_name);
        assert_eq!(admit(users(), anonymous, Some("bob")), "verify");
        assert_eq!(admit(users(), anonymous, Some("eve")), "unknown", "a wrong name does not make anonymous");
        assert_eq!(admit(None, anonymous, Some("bob")), without_name);
    }
}

#[test]
fn patterns_match_whole_topics_in_linear_time_and_bounded_memory() {
    let patterns = Patterns::new(&["sensors/[0-9]+/t", "(a+)+$"], &[".*", "x/[^/]+"]).expect("good patterns");
    let role = Role::new(
        vec![Rule { allows: false, actions: Actions::Both, filter: "sensors/7/#".into() }],
        patterns,
    );
    assert_eq!(role.decide(Action::Publish, "sensors/12/t"), Verdict::Allowed);
    assert_eq!(role.decide(Action::Publish, "sensors/12/t/x"), Verdict::NoRule);
    assert_eq!(role.decide(Action::Publish, "sensors/7/t"), Verdict::Denied);
    assert_eq!(role.decide(Action::Subscribe, "$SYS/x"), Verdict::NoRule);
    assert!(role.decide_filter("x/#").partly_allowed && !role.decide_filter("x/#").allowed);
    let topic = format!("{}!", "a".repeat(10_000));
    let start = Instant::now();
    assert_eq!(role.decide(Action::Publish, &topic), Verdict::NoRule);
    // With backtracking it would not end. The bound is generous for a busy machine.
    assert!(start.elapsed() < Duration::from_secs(30), "{:?}", start.elapsed());
    let long = "a".repeat(1 << 20);
    for bad in [&*long, "a)|(?:b", "(", "(((a{100}){100}){100}){100}"] {
        assert!(Patterns::new(&[bad], &[]).is_err(), "{}", &bad[..bad.len().min(30)]);
    }
}

fn stored_policy(roles: &[(&str, &str)]) -> Arc<Policy> {
    let mut stored = Stored::default();
    stored.set_has_credentials(true);
    stored.set_roles(roles.iter().map(|(name, document)| StoredDocument { name, version: 1, document }));
    Arc::new(Policy::new(Arc::default(), stored))
}

fn stored_client(policy: &Arc<Policy>, roles: &[&str]) -> Result<SecurityContext, AccessRefusal> {
    let roles: Vec<Box<str>> = roles.iter().map(|role| (*role).into()).collect();
    let credential = Credential { roles, ..Credential::default() };
    let found = FoundCredential { id: CredentialId::of_user("ann"), version: 1, created: 1, credential };
    SecurityContext::new(policy, Principal::of_credential(&found, "pump".into(), CredentialProof::Password))
}

#[test]
fn a_deny_of_any_role_overrides_every_allow() {
    let policy = stored_policy(&[
        ("all", r#"{"rules":[{"allow":"both","topic":"a/#"}]}"#),
        ("own", r#"{"rules":[{"allow":"publish","topic":"${user}/${client_id}/#"}],"partial":"filter"}"#),
        ("no", r#"{"rules":[{"deny":"both","topic":"a/secret"}]}"#),
        ("certificate", r#"{"rules":[{"allow":"both","topic":"${cn}/#"}]}"#),
        ("damaged", r#"{"rules":[{"allow":"both"}]}"#),
    ]);
    let mut client = stored_client(&policy, &["all", "own", "missing"]).expect("usable names");
    assert!(
        client.may_publish("a/secret") && client.may_publish("ann/pump/x") && !client.may_publish("ann/x")
    );
    assert_eq!(client.may_subscribe("a/#", true), Grant::Full);
    assert_eq!(client.may_subscribe("#", false), Grant::PerMessage);
    let mut client = stored_client(&policy, &["all", "no"]).expect("usable names");
    assert!(
        client.may_publish("a/b") && !client.may_publish("a/secret") && !may_receive(&client, "a/secret")
    );
    assert_eq!(client.may_subscribe("a/#", false), Grant::PerMessage);
    assert_eq!(client.may_subscribe("a/#", true), Grant::Refused);
    assert_eq!(client.may_subscribe("#", false), Grant::Refused);
    assert_eq!(client.may_subscribe("a/secret", false), Grant::Refused);
    let mut nothing = stored_client(&policy, &[]).expect("usable names");
    assert!(!nothing.may_publish("a/b") && nothing.may_subscribe("a/b", false) == Grant::Refused);
    let mut damaged = stored_client(&policy, &["all", "damaged"]).expect("usable names");
    assert!(!damaged.may_publish("a/b"), "a deny rule of it may be missing");
    assert!(stored_client(&policy, &["certificate"]).is_err(), "it has no certificate");
}

#[test]
fn patterns_of_tbmq_give_the_subscriptions_that_they_name() {
    let role = r#"{"patterns":{"publish":["out/#"],"subscribe":["a/\\+/t","b/#","v1.0/.*","c/x"]}}"#;
    let client = stored_client(&stored_policy(&[("tbmq", role)]), &["tbmq"]).expect("usable names");
    for (filter, granted, topic) in [
        ("a/+/t", Grant::Full, "a/1/t"),
        ("b/#", Grant::Full, "b/1/2"),
        ("v1.0/#", Grant::PerMessage, "v1.0/x"),
        ("c/x", Grant::PerMessage, "c/x"),
    ] {
        assert_eq!(client.may_subscribe(filter, false), granted, "{filter}");
        assert!(may_receive(&client, topic), "{topic}");
    }
    assert_eq!(client.may_subscribe("#", false), Grant::Refused);
    assert!(!may_receive(&client, "a/1/2") && !may_receive(&client, "out/1"));
}

#[test]
fn a_client_follows_its_credential() {
    let policy = stored_policy(&[("all", r##"{"rules":[{"allow":"both","topic":"#"}]}"##)]);
    let mut client = stored_client(&policy, &[]).expect("usable names");
    assert!(!client.may_publish("a"));
    let credential = Credential { roles: vec!["all".into()], ..Credential::default() };
    let id = CredentialId::of_user("ann");
    let now = FoundCredential { id: id.clone(), version: 2, created: 1, credential };
    assert_eq!(client.follow_credential(&CredentialId::of_user("bob"), None), Ok(()));
    assert_eq!(client.follow_credential(&id, Some(&now)), Ok(()));
    assert!(client.may_publish("a"));
    let disabled = Credential { disabled: true, ..now.credential.clone() };
    for ended in [
        None,
        Some(FoundCredential { created: 2, ..now.clone() }),
        Some(FoundCredential { credential: disabled, ..now.clone() }),
        Some(FoundCredential {
            credential: Credential { secret_changed: 7, ..now.credential.clone() },
            ..now
        }),
    ] {
        assert_eq!(client.follow_credential(&id, ended.as_ref()), Err(AccessRefusal::Withdrawn));
    }
}

#[test]
fn the_limits_of_all_roles_of_a_client_apply() {
    let limits =
        |json: &str| serde_json::from_str::<holdfast_node_base::limits::ClientLimits>(json).expect("limits");
    let document = |json: &str| serde_json::from_str::<RoleDocument>(json).expect("a role");
    let slow = r#"{"limits": {"messages_in": ["1/s"]}}"#;
    let slower = r#"{"limits": {"messages_in": ["10/m"], "messages_out": ["5/s"]}}"#;
    assert_eq!(serde_json::to_value(document(slow)).expect("json")["limits"]["messages_in"][0], "1/s");
    assert!(serde_json::from_str::<RoleDocument>(r#"{"limits": {"messages_in": ["1"]}}"#).is_err());
    let mut stored = Stored::default();
    let row = |name, document| StoredDocument { name, version: 1, document };
    stored.set_roles([row("slow", slow), row("slower", slower), row("free", "{}")].into_iter());
    let policy = Arc::new(Policy::new(Arc::default(), stored));
    let of_roles = |names: &[&str]| {
        let roles = names.iter().map(|name| (*name).into()).collect();
        let client = Principal { rights: Rights::Roles(roles), ..Principal::anonymous("a".into()) };
        SecurityContext::new(&policy, client).expect("it may connect").limits()
    };
    assert_eq!(of_roles(&["free"]), limits("{}"));
    let both = r#"{"messages_in": ["1/s", "10/m"], "messages_out": ["5/s"]}"#;
    assert_eq!(of_roles(&["slow", "free", "slower"]), limits(both));
}

#[test]
fn the_authenticated_roles_are_those_that_exist_and_each_is_named_once() {
    let mut stored = Stored::default();
    stored.set_roles([StoredDocument { name: "device", version: 1, document: "{}" }].into_iter());
    stored.set_has_credentials(true);
    let policy = Arc::new(Policy::new(Arc::default(), stored));
    let rights = Rights::Roles(["device", "missing", "device"].map(Box::from).into());
    let id = CredentialId::of_user("pump");
    let proof = Proof::Credential { id, created: 1, secret_changed: 1, by: CredentialProof::Password };
    let client = Principal { proof, rights, ..Principal::anonymous("a".into()) };
    let context = SecurityContext::new(&policy, client).expect("it may connect");
    assert_eq!(context.authenticated_roles(), ["device"]);
}
