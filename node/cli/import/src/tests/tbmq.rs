//! The file of TBMQ's bulk import.

use holdfast_node_access::Action;

use super::*;

const HEADER: &str = "Name,Client ID,Username,Password,Sub auth rule patterns,Pub auth rule patterns\n";

fn plan_of(text: &str) -> AccessPlan {
    let mut plan = AccessPlan::default();
    crate::tbmq::read(&source(text), false, &mut plan);
    plan
}

#[test]
fn tables_of_spreadsheets_give_what_a_clean_one_gives() {
    let clean = format!("{HEADER}one,,ann, kelp,,\"a; b/${{clientId}}\"\n");
    let dialog =
        clean.replace("Sub ", "Subscribe ").replace("Pub auth rule patterns", "PUBLISH_AUTH_RULE_PATTERNS");
    for saved in [
        format!("sep=;\n{}", clean.replace(',', ";")),
        clean.replace(',', "\t"),
        format!(",,\n{clean},,\n  \n"),
        dialog,
        clean,
    ] {
        let plan = plan_of(&saved);
        let ann = imported(&plan, client(Some("ann"), "x.z"));
        assert_eq!(
            ["a", "b/x.z", "b/xyz", "c"].map(|topic| ann.decide(Action::Publish, topic)),
            [true, true, false, false],
            "{saved}"
        );
        assert!(
            !ann.decide(Action::Subscribe, "a") && plan.users[0].plain_password.as_deref() == Some(" kelp")
        );
    }
}

#[test]
fn users_with_the_same_patterns_share_a_role_and_those_without_limits_are_named() {
    let plan = plan_of("Username,Password,Pub auth rule patterns\na,k,x\nb,k,x\nc,k,.*");
    assert_eq!((plan.roles.len(), &plan.users[0].credential.roles), (1, &plan.users[1].credential.roles));
    assert!(plan.report.to_string().contains("line 4: note: the user \"c\" may do everything"));
}

#[test]
fn a_bad_row_refuses_the_file_with_its_line() {
    for (row, cause) in [
        ("two,,,kelp,x,x", "neither a user name nor a client id"),
        ("two,,bob,,x,x", "--allow-no-password"),
        ("two,,bob,kelp,(?!a).*,x", "look-ahead"),
        ("two,,bob,kelp,(,x", "unclosed group"),
        ("two,,ann,kelp,x,x", "also in file, line 2"),
        ("one,,bob,kelp,x,x", "also in file, line 2"),
        ("two,,bob,kelp,x,x,y", "no column"),
        ("two,,bob,\"kelp,x,x\nthree,,cat,kelp,x,x", "not closed"),
    ] {
        let text = errors(&plan_of(&format!("{HEADER}one,,ann,kelp,y,y\n\n{row}")));
        assert!(
            text.contains("file, line 4: error") && text.contains(cause) && !text.contains("kelp"),
            "{text}"
        );
    }
    assert!(errors(&plan_of("Username,Password,Topics\na,b,c")).contains("\"Topics\" is unknown"));
    let text = errors(&plan_of("ann:kelp"));
    assert!(text.contains("not a header") && !text.contains("kelp"), "{text}");
    assert!(errors(&plan_of(HEADER)).contains("no credentials"));
}
