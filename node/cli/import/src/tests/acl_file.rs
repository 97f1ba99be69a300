//! An imported ACL file against `access.acl_file`.

use holdfast_node_access::{Action, PasswordHash, parse_acl_file};

use super::*;
use crate::mosquitto::read_access_files;

const LEVELS: &[&str] = &["a", "a", "ann", "+", "%c", "%u", "$x", "${user}", "%c3"];

fn plan_of(users: impl Iterator<Item = String>, acl: &str) -> AccessPlan {
    let (mut plan, hash) =
        (AccessPlan::default(), PasswordHash::of_generated("kelp").expect("random numbers").to_text());
    read_access_files(
        &source(&String::from_iter(users.map(|user| format!("{user}:{hash}\n")))),
        Some(&source(acl)),
        &mut plan,
    );
    plan
}

fn lines() -> impl Strategy<Value = String> {
    let rule = (
        select(&["topic", "pattern"][..]),
        select(&["", "read", "write", "readwrite", "deny"][..]),
        filters(LEVELS),
    );
    prop_oneof![1 => select(&["user ann", "user a"][..]).prop_map(str::to_owned), 4 => rule.prop_map(|(kind, access, filter)| format!("{kind} {access} {filter}"))]
}

proptest! {
    #![proptest_config(seeded())]

    #[test]
    fn the_file_and_its_import_decide_alike(
        lines in prop::collection::vec(lines(), 0..14),
        asked in prop::collection::vec(filters(LEVELS), 30),
    ) {
        let text = lines.join("\n");
        let plan = plan_of(["ann", "a"].into_iter().map(str::to_owned), &text);
        let files = FileAccess { acl: parse_acl_file(&text).ok(), ..open_files() };
        let policy = Arc::new(Policy::new(files.into(), Stored::default()));
        for (user, id) in [(None, "a"), (Some("ann"), "a"), (Some("a"), "+"), (Some("ann"), "a/a")] {
            let both = [SecurityContext::new(&policy, client(user, id)).unwrap(), imported(&plan, client(user, id))];
            for filter in &asked {
                let topic = filter.replace(['+', '#'], "a");
                let [file, import] = both.each_ref().map(|context| (
                    [Action::Publish, Action::Subscribe].map(|action| context.decide(action, &topic)),
                    [false, true].map(|shared| context.may_subscribe(filter, shared)),
                ));
                prop_assert_eq!(file, import, "{:?} {} {}", user, id, filter);
            }
        }
    }
}

#[test]
fn the_section_of_a_user_takes_no_role_unless_it_is_very_long() {
    let sections = String::from_iter((0..5_000).map(|number| format!("user {number}\ntopic own/{number}\n")));
    let long = String::from_iter((0..2_000).map(|number| format!("topic more/{number}\n")));
    let plan = plan_of(
        (0..5_000).map(|number| number.to_string()),
        &format!("{sections}{long}topic deny more/7\npattern deny more/#"),
    );
    assert_eq!(plan.roles.len(), 4, "anonymous clients, the patterns, and two for the long section");
    let last = imported(&plan, client(Some("4999"), "c"));
    assert_eq!(
        ["own/4999", "own/1", "more/1999", "more/7"].map(|topic| last.decide(Action::Publish, topic)),
        [true, false, true, false]
    );
}
