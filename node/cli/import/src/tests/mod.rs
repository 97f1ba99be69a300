//! Imported rules decide as their source does.

mod acl_file;
mod database;
mod emqx;
mod tbmq;

use std::sync::Arc;

use holdfast_node_access::{
    AnonymousClients, Behavior, FileAccess, Policy, Principal, Proof, Rights, SecurityContext, Stored,
    StoredDocument,
};
use proptest::prelude::*;
use proptest::sample::select;
use proptest::test_runner::RngSeed;

use crate::plan::to_json;
use crate::{AccessPlan, Source};

fn seeded() -> ProptestConfig {
    ProptestConfig {
        cases: 200,
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        ..ProptestConfig::default()
    }
}

fn source(text: &str) -> Source {
    Source::new("file".as_ref(), text.to_owned())
}

fn errors(plan: &AccessPlan) -> String {
    plan.report.check(false).expect_err("it is refused").0
}

fn open_files() -> FileAccess {
    FileAccess {
        behavior: Behavior { anonymous: AnonymousClients::Allowed, grant_parts: true },
        ..FileAccess::default()
    }
}

fn client(user: Option<&str>, client_id: &str) -> Principal {
    Principal { user: user.map(Into::into), proof: Proof::Session, ..Principal::anonymous(client_id.into()) }
}

/// A client of a node that has stored the plan.
fn imported(plan: &AccessPlan, client: Principal) -> SecurityContext {
    plan.report.check(false).expect("it is taken");
    let (mut stored, roles) =
        (Stored::default(), Vec::from_iter(plan.roles.iter().map(|(name, role)| (name, to_json(role)))));
    stored.set_roles(roles.iter().map(|(name, document)| StoredDocument { name, version: 1, document }));
    let user = plan.users.iter().find(|user| user.id.user == client.user);
    let rights = user.map_or(Rights::File, |user| {
        Rights::of(&serde_json::from_str(&to_json(&user.credential)).expect("it is read"))
    });
    SecurityContext::new(&Arc::new(Policy::new(open_files().into(), stored)), Principal { rights, ..client })
        .expect("it is admitted")
}

/// Topic Filters of these levels.
fn filters(levels: &'static [&'static str]) -> impl Strategy<Value = String> + Clone {
    (prop::collection::vec(select(levels), 0..3), any::<bool>()).prop_map(|(mut levels, is_open)| {
        levels.extend((is_open || levels.is_empty()).then_some("#"));
        levels.join("/")
    })
}
