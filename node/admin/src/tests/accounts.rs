//! Who is let in, from which address and over which connection. The simulated broker has the real rows.

use std::net::SocketAddr;
use std::ops::Bound;
use std::sync::Mutex;

use axum::http::StatusCode;
use holdfast_node_api::rights::AdminRole;
use holdfast_node_api::secret::{OPERATOR_KEY_FILE, SecretDigest, write_operator_key};
use holdfast_node_base::cluster_time::{self, DAY_MS};
use holdfast_node_base::routing::Routing;
use holdfast_node_channel::delayed::DelayedList;
use holdfast_node_channel::query::AccessDocument;
use holdfast_node_channel::query::access_answer::AccessAnswer;
use holdfast_node_channel::query::delayed::DelayedQuery;
use holdfast_node_channel::query::status::NodeSample;
use holdfast_node_channel::shared_state::SharedState;
use holdfast_node_state::access::{AccessChange, AccessKind, AccessOutcome, AccessTable, OperationTime};
use holdfast_node_state::changes::Changes;

use super::*;
use crate::accounts::expired::delete_old;
use crate::auth::changes::{document_change, first_administrator};
use crate::auth::requester::{AdministratorDocument, Requester, Shown};
use crate::http::peer::Peer;
use crate::http::problem::Problem;

const HERE: &str = "127.0.0.1:5";
const ELSEWHERE: &str = "10.1.2.3:5";

/// A broker that knows only the rows of access control, and whether a delayed message waits.
#[derive(Default)]
struct Rows(Mutex<(AccessTable, u64)>, AtomicBool);

impl Rows {
    fn answer(&self, query: Query) {
        let mut rows = self.0.lock().expect("no panic holds it");
        let (table, version) = &mut *rows;
        match query {
            Query::AccessRow { kind, name, reply } => {
                let row = table.get(kind, &name).map(|row| AccessDocument {
                    name: name.clone(),
                    version: row.version,
                    created: row.created,
                    changed: Time(row.changed),
                    document: row.document.clone(),
                });
                drop(reply.send(row));
            }
            Query::AccessRows { kind, reply, .. } => {
                let rows = table.rows_of(kind, Bound::Unbounded).map(|(name, row)| AccessDocument {
                    name: name.to_owned(),
                    version: row.version,
                    created: row.created,
                    changed: Time(row.changed),
                    document: row.document.clone(),
                });
                drop(reply.send(Page { items: rows.collect(), next: None }));
            }
            Query::Status(StatusQuery::Shared { reply }) => {
                let shared = SharedState::new(Routing::new(1, 1), 1, true);
                drop(reply.send(Arc::new(shared)));
            }
            Query::Delayed(DelayedQuery::List(_, reply)) => {
                let next = self.1.load(Ordering::Acquire).then(String::new);
                drop(reply.send(vec![DelayedList { items: Vec::new(), next }]));
            }
            Query::ChangeAccess { op, reply, .. } => {
                *version += 1;
                let at = OperationTime { version: *version, stamp: 0 };
                let result = match table.apply(at, &op, &mut Changes::default()) {
                    AccessOutcome::Applied(version) => Ok(AccessAnswer { version, pending: Vec::new() }),
                    refused => Err(AccessError::Refused(refused)),
                };
                drop(reply.send(result));
            }
            other => answer(other, true),
        }
    }
}

fn node(access: HttpAccess) -> ApiState {
    let rows = Rows::default();
    ApiState { access, ..setup(Box::new(move |query| rows.answer(query))) }
}

async fn ask(setup: &ApiState, address: &str, is_scrape: bool) -> Result<Requester, Problem> {
    let peer = Peer { address: address.parse::<SocketAddr>().expect("an address"), is_secure: false };
    setup.requester(None, peer, is_scrape).await
}

async fn add_administrator(setup: &ApiState) {
    let document = AdministratorDocument { role: AdminRole::Admin, payloads: true, password: "x".to_owned() };
    let change = document_change(AccessKind::Administrator, "ann", &document);
    setup.change(None, vec![change, first_administrator()]).await.expect("it is the first");
}

fn run(test: impl Future<Output = ()>) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.expect("a runtime").block_on(test);
}

#[test]
fn without_an_administrator_only_this_machine_is_let_in() {
    run(async {
        let setup = node(HttpAccess { open_metrics: true, ..HttpAccess::default() });
        for address in [HERE, "[::1]:5", "[::ffff:127.0.0.1]:5"] {
            let requester = ask(&setup, address, false).await.expect(address);
            assert_eq!((requester.author.name.as_str(), requester.author.address.as_str()), ("", address));
        }
        for address in [ELSEWHERE, "[fd00::1]:5", "[::ffff:10.1.2.3]:5"] {
            let problem = ask(&setup, address, false).await.expect_err(address);
            assert_eq!((problem.status(), problem.code()), (StatusCode::FORBIDDEN, Some("no_administrator")));
        }
        assert!(ask(&setup, ELSEWHERE, true).await.is_ok(), "metrics with allow_anonymous");
        add_administrator(&setup).await;
        for (address, is_scrape) in [(HERE, false), (ELSEWHERE, false), (ELSEWHERE, true)] {
            let problem = ask(&setup, address, is_scrape).await.expect_err(address);
            assert_eq!(problem.status(), StatusCode::UNAUTHORIZED);
        }
    });
}

#[test]
fn only_one_of_two_first_administrators_is_created() {
    run(async {
        let setup = node(HttpAccess::default());
        add_administrator(&setup).await;
        let bob = AccessChange::new(AccessKind::Administrator, "bob", Some("{}".to_owned()));
        let problem = setup.change(None, vec![bob, first_administrator()]).await.expect_err("the second one");
        assert_eq!((problem.status(), problem.code()), (StatusCode::CONFLICT, Some("first_admin")));
        assert!(setup.row(AccessKind::Administrator, "bob").await.expect("it answers").is_none());
    });
}

#[test]
fn the_key_of_the_operator_has_all_rights_and_a_damaged_row_has_none() {
    run(async {
        let dir = tempfile::tempdir().expect("a folder");
        let access = HttpAccess::default();
        access.operator_key.set(write_operator_key(dir.path()).expect("written").digest).expect("once");
        let setup = node(access);
        add_administrator(&setup).await;
        let key = std::fs::read_to_string(dir.path().join(OPERATOR_KEY_FILE)).expect("it is there");
        let peer = Peer { address: ELSEWHERE.parse().expect("an address"), is_secure: false };
        let shown = Shown::Token(SecretDigest::of(key.trim_end()));
        let requester = setup.requester(Some(shown), peer, false).await.expect("the key");
        assert_eq!(requester.author.name, "key:operator");
        let other = SecretDigest::of("hf_other");
        let id = crate::auth::requester::token_id(other);
        let damaged = AccessChange::new(AccessKind::Token, id, Some("{\"name\":1}".to_owned()));
        setup.change(None, vec![damaged]).await.expect("stored");
        let problem = setup.requester(Some(Shown::Token(other)), peer, false).await.expect_err("damaged");
        assert_eq!(problem.status(), StatusCode::UNAUTHORIZED);
    });
}

#[test]
fn tokens_and_logins_are_deleted_a_day_after_they_expire_unless_a_delayed_message_may_need_them() {
    run(async {
        let rows = Arc::new(Rows::default());
        let broker = Arc::clone(&rows);
        let api = Arc::new(setup(Box::new(move |query| broker.answer(query))));
        let now = cluster_time::date();
        let sample = NodeSample { time: now, is_serving: true, cluster: cluster(), ..NodeSample::default() };
        api.monitor.state().sample = Arc::new(sample);
        let stored = [
            (AccessKind::Token, "endless", json!({ "expires": null })),
            (AccessKind::Token, "old", json!({ "expires": now - 2 * DAY_MS })),
            (AccessKind::Token, "recent", json!({ "expires": now - DAY_MS / 2 })),
            (AccessKind::Token, "topics", json!({ "expires": now - 49 * DAY_MS, "topic_roles": ["a"] })),
            (AccessKind::Token, "topics-old", json!({ "expires": now - 52 * DAY_MS, "topic_roles": ["a"] })),
            (AccessKind::Login, "login-old", json!({ "expires": now - 2 * DAY_MS })),
            (AccessKind::Login, "login", json!({ "expires": now + DAY_MS })),
        ];
        let changes = stored.iter().map(|(kind, name, document)| document_change(*kind, name, document));
        api.change(None, changes.collect()).await.expect("stored");
        for (is_delayed, expected) in [(true, "endless recent topics login"), (false, "endless recent login")]
        {
            rows.1.store(is_delayed, Ordering::Release);
            delete_old(Arc::clone(&api)).await.expect("it answers");
            let table = &rows.0.lock().expect("no panic holds it").0;
            let left = stored.iter().filter(|(kind, name, _)| table.get(*kind, name).is_some());
            assert_eq!(left.map(|(_, name, _)| *name).collect::<Vec<_>>().join(" "), expected);
        }
    });
}
