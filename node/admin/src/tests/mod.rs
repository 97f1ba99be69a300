//! The HTTP server as its clients see it, with a simulated broker that has three sessions.

use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use holdfast_codec::Qos;
use holdfast_node_access::hosts::Hosts;
use holdfast_node_api::answer::{
    Client, ClientFilter, Cluster, Lag, Node, NodeLoad, NodeState, Partition, Payload, Reason, Replica,
    ReplicaState, Retained, SessionState, ShareMemberView, SharedSubscription, Subscription, Time,
};
use holdfast_node_api::page::{Page, PageQuery};
use holdfast_node_base::limits::Limits;
use holdfast_node_base::logged_message::{HistoryPosition, LoggedMessage};
use holdfast_node_base::message::Record;
use holdfast_node_channel::delayed::DelayedList;
use holdfast_node_channel::history::{HistoryDensity, HistoryPage, HistoryRequest};
use holdfast_node_channel::kafka::{GroupRefusal, KafkaQuery};
use holdfast_node_channel::query::access_answer::AccessAnswer;
use holdfast_node_channel::query::dead_letters::LetterQuery;
use holdfast_node_channel::query::delayed::DelayedQuery;
use holdfast_node_channel::query::harm::HarmQuery;
use holdfast_node_channel::query::nodes::{AskedBy, NodeAnswers, NodesQuery};
use holdfast_node_channel::query::publish_outcome::PublishOutcome;
use holdfast_node_channel::query::status::{
    ConnectionStatus, CursorSubscription, SessionCursor, SessionStatus, StatusQuery,
};
use holdfast_node_channel::query::subscription::{RecordedSubscriptions, SubscriptionSearch};
use holdfast_node_channel::query::{AccessError, NodeRefusal, Query, ResetOutcome};
use holdfast_node_channel::topic_rates::{TopicLevel, TopicsAnswer};
use holdfast_node_cli::client::{ApiArgs, ApiClient, CallError};
use holdfast_node_cli::commands::nodes::{NodeActionError, drain, remove};
use holdfast_node_cli::commands::status::StatusLayout;
use holdfast_node_cli::commands::status::status;
use holdfast_node_config::{Config, NodeDescription, Sources};
use holdfast_node_state::session::op::SubscriptionOutcome;
use serde_json::{Value, json};

use super::*;

mod accounts;
mod node_questions;

const IDS: [&str; 3] = ["a", "b/c d", "\u{e9}"];

fn client(id: &str) -> Client {
    Client {
        client_id: id.into(),
        state: if id == "a" { SessionState::Connected } else { SessionState::Disconnected },
        node: Some(1),
        protocol: "5.0".into(),
        address: (id == "a").then(|| "127.0.0.1:5".into()),
        since: Time(1_000),
        user: Some("u".into()),
        keep_alive_seconds: 60,
        session_expiry_seconds: Some(0),
        subscriptions: 1,
        inflight: 0,
        backlog: 2,
    }
}

fn subscription(id: &str, lag: bool) -> Subscription {
    Subscription {
        client_id: id.into(),
        filter: "x/#".into(),
        share: None,
        qos: 1,
        no_local: false,
        retain_as_published: false,
        retain_handling: 0,
        subscription_id: Some(7),
        lag: lag.then(|| vec![Lag { partition: 0, messages: 2 }]),
    }
}

fn cluster() -> Cluster {
    let replica = Replica { node: 1, state: ReplicaState::Leader, r#match: Some(40), behind: 2 };
    let led = Partition {
        id: 0,
        leader: Some(1),
        preferred_leader: Some(1),
        refuses_messages: false,
        term: 2,
        replicas: vec![replica],
        first_offset: 10,
        next_offset: 35,
        messages: Some(25),
        committed: 42,
        committed_term: 3,
        lost_entries: 0,
    };
    Cluster {
        integration_files_differ: Vec::new(),
        moves: Default::default(),
        cluster_id: "c1".into(),
        node_id: 1,
        feature_level: 1,
        fsync: "unsafe-none".into(),
        routing_rules: Vec::new(),
        slot_table_version: 1,
        replicas: 3,
        nodes: vec![Node {
            id: 1,
            address: "127.0.0.1:7883".into(),
            state: NodeState::Alive,
            version: "0.1.0".into(),
            feature_level: 2,
            replicas: 25,
            votes: 24,
            leads: 23,
            disk_full: false,
            catching_up: None,
            placement: Default::default(),
            load: NodeLoad::default(),
        }],
        partitions: vec![led.clone(), Partition { id: 1, leader: None, ..led }],
        ..Cluster::default()
    }
}

fn retained() -> Retained {
    Retained {
        topic: "x".into(),
        qos: 1,
        published: Time(0),
        expires: None,
        payload: Payload(bytes::Bytes::from_static(b"hi")),
    }
}

fn page_of_ids<T>(page: &PageQuery, keep: impl Fn(&str) -> bool, item: impl Fn(&str) -> T) -> Page<T> {
    let after = page.after.as_deref();
    let mut ids = IDS.into_iter().filter(|id| after.is_none_or(|after| *id > after) && keep(id)).peekable();
    let taken: Vec<&str> = ids.by_ref().take(page.limit).collect();
    let next = ids.peek().and_then(|_| taken.last().map(|id| (*id).to_owned()));
    Page { items: taken.into_iter().map(item).collect(), next }
}

/// Answers of the simulated broker. The receiver of a reply may have given up.
fn answer(query: Query, ready: bool) {
    let reason = || Reason { code: "joining".into(), detail: "Not yet.".into() };
    match query {
        Query::Ready { reply } => drop(reply.send(if ready { vec![] } else { vec![reason()] })),
        Query::Cluster { reply } => drop(reply.send(cluster())),
        Query::Node { node: 1, reply, .. } => drop(reply.send(Ok(()))),
        Query::HandOver { reply } => drop(reply.send(())),
        Query::Node { node: 2, reply, .. } => {
            drop(reply.send(Err(NodeRefusal::Refused("it is alive".to_owned()))));
        }
        Query::Node { node: 3, reply, .. } => drop(reply.send(Err(NodeRefusal::NotServing))),
        Query::Node { node, reply, .. } => drop(reply.send(Err(NodeRefusal::Unknown(node)))),
        Query::PauseMoves { reply, .. } | Query::Reshape { reply, .. } => drop(reply.send(Ok(()))),
        Query::MoveClients { reply, .. } => drop(reply.send(0)),
        Query::Clients { filter: ClientFilter { state, prefix, .. }, page, reply } => {
            let keep =
                |id: &str| id.starts_with(&prefix) && state.is_none_or(|state| client(id).state == state);
            drop(reply.send(page_of_ids(&page, keep, client)));
        }
        Query::Disconnect { client_id, forget, reply } => drop(reply.send(client_id == "b/c d" && forget)),
        Query::Subscriptions { search: SubscriptionSearch { client_id, filter, topic }, page, reply } => {
            let is_wanted = |id: &str| client_id.as_ref().is_none_or(|wanted| wanted == id);
            let keep = |id: &str| {
                is_wanted(id) && filter.as_deref() != Some("none") && topic.as_deref() != Some("none")
            };
            let mut page = page_of_ids(&page, keep, |id| subscription(id, false));
            page.next = page.next.as_deref().map(Subscription::end_of);
            let lag = subscription("", client_id.is_some()).lag;
            let found = RecordedSubscriptions { page, connections: Vec::new(), lag };
            drop(reply.send(IDS.into_iter().any(is_wanted).then_some(found)));
        }
        Query::Retained { filter, reply, .. } => {
            let items = if filter.as_deref() == Some("none") { vec![] } else { vec![retained()] };
            drop(reply.send(Page { items, next: None }));
        }
        Query::AccessRow { reply, .. } => drop(reply.send(None)),
        Query::AccessRows { reply, .. } => drop(reply.send(Page::default())),
        Query::Audit { reply, .. } => drop(reply.send(Page::default())),
        Query::Publishers { reply, .. } => drop(reply.send(Default::default())),
        Query::Harm(HarmQuery::Connections { reply, .. }) => drop(reply.send(Default::default())),
        Query::Harm(HarmQuery::CatchUp { reply }) => reply.send(()).unwrap_or(()),
        Query::Harm(_) | Query::EndSession { .. } => {}
        Query::Policy { reply } => drop(reply.send(None)),
        Query::PublisherHash { reply, .. } => drop(reply.send(7)),
        Query::FurthestBehind { reply, .. } => drop(reply.send(Page::default())),
        Query::Status(query) => answer_status(query),
        Query::Subscribers { reply, .. } => drop(reply.send(vec![1])),
        Query::Nodes(query) => relay(query),
        Query::Append(append) => drop(append.reply.send(PublishOutcome::Stored)),
        Query::SharedSubscriptions { reply, .. } => drop(reply.send(shared_subscriptions())),
        Query::ChangeSubscription(request) => request.answer(SubscriptionOutcome::NoSession),
        Query::GiveUpShared { reply, .. } => reply.send(()).unwrap_or(()),
        Query::ResetShare { reply, .. } => drop(reply.send(ResetOutcome::Unknown)),
        Query::Delayed(DelayedQuery::List(queries, reply)) => {
            drop(reply.send(queries.iter().map(|_| DelayedList::default()).collect()));
        }
        Query::Delayed(_) => unreachable!("the simulated broker has no delayed messages"),
        Query::DeadLetters(LetterQuery::FindOwed(_, reply)) => drop(reply.send(Default::default())),
        Query::DeadLetters(LetterQuery::Release(..)) => {}
        Query::Watch(watch) => drop(watch.started.map(|reply| reply.send(()))),
        Query::Refusals { reply, .. } => drop(reply.send(Vec::new())),
        Query::Limits { reply } => drop(reply.send(limits().into())),
        Query::ChangeAccess { op, reply, .. } if op.changes.is_empty() => {
            drop(reply.send(Ok(AccessAnswer { version: 1, pending: Vec::new() })));
        }
        Query::ChangeAccess { reply, .. } => drop(reply.send(Err(AccessError::InFile))),
        Query::ConfirmAccess { reply, .. } => drop(reply.send(Ok(Vec::new()))),
        Query::Kafka(query) => answer_kafka(query),
        Query::Integration(_) => unreachable!("the simulated broker has no integrations"),
        Query::Backup(_) => unreachable!("the simulated broker has no store"),
    }
}

fn answer_status(query: StatusQuery) {
    let subscriptions = vec![CursorSubscription { filter: "x".into(), ..CursorSubscription::default() }];
    let cursor = SessionCursor { subscriptions, ..SessionCursor::default() };
    match query {
        StatusQuery::Sample { .. } | StatusQuery::SlowConsumers(_) | StatusQuery::Share { .. } => {}
        StatusQuery::Subscriptions { .. } | StatusQuery::LogBounds { .. } => {}
        StatusQuery::Shared { reply } => {
            drop(reply.send(Arc::new(holdfast_node_channel::shared_state::SharedState::new(
                holdfast_node_base::routing::Routing::new(1, 1),
                1,
                true,
            ))))
        }
        StatusQuery::ClientLog { reply } => drop(reply.send(Arc::default())),
        StatusQuery::Sessions { client_ids, reply, .. } => {
            let session = |id: &String| SessionStatus {
                client: client(id),
                will_topic: None,
                connection: None,
                cursor: cursor.clone(),
            };
            drop(
                reply.send(client_ids.iter().filter(|id| IDS.contains(&id.as_str())).map(session).collect()),
            );
        }
        StatusQuery::Connections { found, .. } => {
            drop(found.send(ConnectionStatus { cursor: Some(cursor), ..ConnectionStatus::default() }))
        }
    }
}

fn answer_kafka(query: KafkaQuery) {
    match query {
        KafkaQuery::Listeners(reply) => drop(reply.send(Vec::new())),
        KafkaQuery::Groups { reply, .. } => drop(reply.send(Vec::new())),
        KafkaQuery::Group(_, reply) => drop(reply.send(Err(GroupRefusal::Unknown))),
        KafkaQuery::Change(.., reply) => drop(reply.send(Err(GroupRefusal::Unknown))),
    }
}

fn shared_subscriptions() -> Page<SharedSubscription> {
    let member = ShareMemberView { client_id: "a".into(), node: Some(1), unacknowledged: None };
    let one = SharedSubscription {
        share: "g".into(),
        filter: "x".into(),
        node: Some(1),
        members: vec![member],
        member_count: 1,
        unacknowledged: 2,
        behind: 3,
        ..SharedSubscription::default()
    };
    Page { items: vec![one], next: None }
}

fn topics() -> TopicsAnswer {
    let level =
        TopicLevel { name: "x".into(), messages: 1, value: Some(b"hi".to_vec()), ..TopicLevel::default() };
    TopicsAnswer { levels: vec![level.clone()], count: 1, others: level }
}

/// Passes questions back to the thread of the server, which is node 1. Node 2 is missing.
fn relay(query: NodesQuery) {
    use std::cell::RefCell;
    type Replies = Vec<Option<oneshot::Sender<NodeAnswers<bytes::Bytes>>>>;
    type Questions = tokio::sync::mpsc::Sender<(AskedBy, bytes::Bytes)>;
    thread_local!(static OPEN: RefCell<(Option<Questions>, Replies)> = RefCell::default());
    OPEN.with_borrow_mut(|(questions, replies)| match query {
        NodesQuery::Listen { reply } => {
            let (sender, receiver) = tokio::sync::mpsc::channel(64);
            *questions = Some(sender);
            drop(reply.send(receiver));
        }
        NodesQuery::Ask { question, reply, .. } => {
            let by = AskedBy { node: 1, number: replies.len() as u64 };
            replies.push(Some(reply));
            questions.as_ref().expect("it listens first").try_send((by, question)).expect("room");
        }
        NodesQuery::Answer { to, answer } => {
            let reply = replies[usize::try_from(to.number).expect("few")].take().expect("one answer");
            drop(reply.send(NodeAnswers { answers: vec![(1, answer)], missing: vec![2] }));
        }
    });
}

/// Answers of the simulated log, which has one message.
fn read(request: HistoryRequest) {
    let (partition, offset, stamp) = (holdfast_node_base::routing::Partition::new(0), 1, 2);
    let mut record = Vec::new();
    let properties = [3, 0, 1, b'x', 0x26, 0, 1, b'a', 0, 1, b'b'];
    let (publisher, topic) = (7, "x");
    logged_record(publisher, topic, &properties).encode(&mut record);
    let message = LoggedMessage { partition, offset, stamp, record: record.into() };
    match request {
        HistoryRequest::Page(_, reply) => reply(Ok(HistoryPage {
            retried: Default::default(),
            messages: vec![message],
            next: Some(HistoryPosition::default().into()),
            removed: 0,
            lost: 0,
            looked_until: Some(1),
            complete_since: Some(1),
        })),
        HistoryRequest::Message(_, _, reply) => reply(Ok(Some(message))),
        HistoryRequest::Last { reply, .. } => reply(Ok((Some(message), true))),
        HistoryRequest::Counted(_) => {}
        HistoryRequest::Topics(_, reply) => reply(Ok(topics())),
        HistoryRequest::Offsets(_, reply) => reply(Ok(vec![1])),
        HistoryRequest::Arriving(_, reply) => reply(Ok(vec![Some(1)])),
        HistoryRequest::Count(_, reply) => reply(Ok(Default::default())),
        HistoryRequest::Density(_, reply) => {
            reply(Ok(HistoryDensity { first: 0, step: 1_000, counts: vec![1], complete_since: None }));
        }
    }
}

fn logged_record<'a>(publisher: u64, topic: &'a str, properties: &'a [u8]) -> Record<'a> {
    Record {
        order: Default::default(),
        extension: Default::default(),
        qos: Qos::AtLeastOnce,
        retain: false,
        slot: 0,
        publisher,
        epoch: 0,
        expiry: Some(1),
        token: None,
        topic,
        properties,
        payload: b"hi",
    }
}

/// Limits with a value in each field.
fn limits() -> Limits {
    let rates = json!(["5/s"]);
    let client = json!({
        "messages_in": rates, "bytes_in": rates, "subscribes": rates, "messages_logged": rates, "messages_out": rates,
    });
    let connects = json!({ "client_id": rates, "address": rates, "node": rates });
    let cluster = json!({ "messages_in": rates, "messages_out": rates });
    let all = json!({
        "action": "wait", "client": client, "connects": connects, "cluster": cluster, "sessions_max": 7,
    });
    serde_json::from_value(all).expect("limits")
}

fn local_node() -> LocalNodeCell {
    let config = Config::load(&Sources::default()).expect("the defaults");
    let description = NodeDescription { settings: config.settings.clone(), ..NodeDescription::default() };
    let cell = LocalNodeCell::default();
    cell.set(LocalNode {
        config,
        description,
        connect: Box::new(|_| Err("there is no worker")),
        find_mistakes: |_| Vec::new(),
    });
    cell
}

fn setup(send: Box<dyn Fn(Query) + Send + Sync>) -> ApiState {
    ApiState {
        access: HttpAccess::default(),
        tls: None,
        broker: BrokerHandle { send, read: Box::new(read) },
        monitor: Monitor::default(),
        live: LiveReaders::default(),
        integrations: Arc::default(),
        removals: crate::Removals::default(),
        metrics: None,
        answer_max: Duration::from_millis(200),
        hosts: Hosts::default(),
        node: local_node(),
        connections_max: 16,
        backup: Arc::default(),
    }
}

fn open_server(send: Box<dyn Fn(Query) + Send + Sync>) -> HttpServer {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    open(listener, setup(send)).expect("a server")
}

fn ready_server() -> HttpServer {
    open_server(Box::new(|query| answer(query, true)))
}

fn api(address: &str) -> ApiClient {
    let args = ApiArgs { http: address.to_owned(), ..ApiArgs::default() };
    ApiClient::new(&args).expect("no files")
}

struct Reply {
    status: u16,
    head: String,
    body: String,
}

impl Reply {
    fn json(&self) -> Value {
        serde_json::from_str(&self.body).expect("json")
    }
}

fn request(server: &HttpServer, method: &str, path: &str) -> Reply {
    request_with(server, method, path, "")
}

fn request_with(server: &HttpServer, method: &str, path: &str, headers: &str) -> Reply {
    let mut stream = TcpStream::connect(server.address()).expect("connects");
    let body = match method {
        "PUT" | "PATCH" => "Content-Type: application/json\r\nContent-Length: 2\r\n\r\n{}",
        _ => "\r\n",
    };
    write!(stream, "{method} {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n{headers}{body}")
        .expect("sends");
    let mut text = String::new();
    stream.read_to_string(&mut text).expect("answers");
    let (head, body) = text.split_once("\r\n\r\n").expect("a head");
    let status = head.split(' ').nth(1).and_then(|status| status.parse().ok()).expect("a status");
    Reply { status, head: head.to_lowercase(), body: body.into() }
}

fn get(server: &HttpServer, path: &str) -> Reply {
    request(server, "GET", path)
}

fn assert_problem(reply: &Reply, status: u16) {
    assert_eq!(reply.status, status, "{}", reply.body);
    assert!(reply.head.contains("content-type: application/problem+json"), "{}", reply.head);
    let problem = reply.json();
    assert_eq!(problem["status"], status);
    assert!(problem["title"].is_string() && problem["detail"].as_str().is_some_and(|text| text.len() > 5));
}

#[test]
fn health_and_readiness_differ() {
    let ready = Arc::new(AtomicBool::new(false));
    let seen = ready.clone();
    let server = open_server(Box::new(move |query| answer(query, seen.load(Ordering::Relaxed))));
    assert_eq!(get(&server, "/healthz").status, 200);
    let reply = get(&server, "/readyz");
    assert_eq!(reply.status, 503);
    assert_eq!(reply.json(), json!({"ready": false, "reasons": [{"code": "joining", "detail": "Not yet."}]}));
    ready.store(true, Ordering::Relaxed);
    let reply = get(&server, "/readyz");
    assert_eq!((reply.status, reply.json()), (200, json!({"ready": true, "reasons": []})));
    server.close().expect("closes");
}

#[test]
fn a_node_is_not_ready_before_its_listeners_are_open() {
    let state = ApiState { node: LocalNodeCell::default(), ..setup(Box::new(|query| answer(query, true))) };
    let server = open(TcpListener::bind("127.0.0.1:0").expect("a port"), state).expect("a server");
    let reply = get(&server, "/readyz");
    assert_eq!((reply.status, &reply.json()["reasons"][0]["code"]), (503, &json!("starting")));
    server.close().expect("closes");
}

#[test]
fn clients_come_in_pages_without_gap_or_double() {
    let server = ready_server();
    let (mut seen, mut path) = (Vec::new(), String::from("/api/v1/clients?limit=1"));
    for _ in 0..IDS.len() {
        let page = get(&server, &path).json();
        seen.extend(page["items"].as_array().expect("items").iter().map(|item| item["client_id"].clone()));
        match page["next_cursor"].as_str() {
            Some(cursor) => path = format!("/api/v1/clients?limit=1&cursor={cursor}"),
            None => break,
        }
    }
    assert_eq!(seen, IDS);
    assert_eq!(get(&server, "/api/v1/clients").json()["next_cursor"], Value::Null);
    let one = get(&server, "/api/v1/clients?state=connected").json();
    assert_eq!(one["items"].as_array().expect("items").len(), 1);
    assert_eq!(get(&server, "/api/v1/clients?prefix=b%2F").json()["items"][0]["client_id"], "b/c d");
    server.close().expect("closes");
}

#[test]
fn one_client_is_found_by_any_id() {
    let server = ready_server();
    let found = get(&server, "/api/v1/clients/b%2Fc%20d").json();
    assert_eq!((&found["client_id"], &found["since"]), (&json!("b/c d"), &json!("1970-01-01T00:00:01.000Z")));
    assert_eq!(get(&server, "/api/v1/clients/%C3%A9").json()["client_id"], "\u{e9}");
    let lag = &get(&server, "/api/v1/clients/a/subscriptions").json()["items"][0]["lag"];
    assert_eq!(*lag, json!([{"partition": 0, "messages": 2}]));
    for path in ["/api/v1/clients/none", "/api/v1/clients/none/subscriptions"] {
        assert_problem(&get(&server, path), 404);
    }
    server.close().expect("closes");
}

#[test]
fn delete_disconnects_and_forgets_only_on_purpose() {
    let server = ready_server();
    assert_eq!(request(&server, "DELETE", "/api/v1/clients/b%2Fc%20d?forget=true").status, 204);
    assert_problem(&request(&server, "DELETE", "/api/v1/clients/b%2Fc%20d"), 404);
    assert_problem(&request(&server, "DELETE", "/api/v1/clients/b%2Fc%20d?forget=maybe"), 400);
    server.close().expect("closes");
}

#[test]
fn an_action_on_a_node_is_accepted_or_refused_with_a_reason() {
    let server = ready_server();
    for (method, path) in
        [("POST", "1/drain"), ("DELETE", "1/drain"), ("DELETE", "1"), ("DELETE", "1?force=true")]
    {
        let reply = request(&server, method, &format!("/api/v1/cluster/nodes/{path}"));
        assert_eq!(reply.status, 202, "{method} {path}");
    }
    for (node, status) in [("2", 409), ("3", 503), ("4", 404), ("x", 400)] {
        assert_problem(&request(&server, "DELETE", &format!("/api/v1/cluster/nodes/{node}")), status);
    }
    let node = api(&server.address().to_string());
    let wait = Duration::ZERO;
    let error = remove(&node, 2, false, wait, &mut |_| {}).expect_err("409");
    assert!(error.to_string().contains("it is alive"), "{error}");
    let error = drain(&node, 1, wait, &mut |_| {}).expect_err("it stays as it is");
    assert!(matches!(error, NodeActionError::Late { .. }), "{error}");
    server.close().expect("closes");
}

#[test]
fn bad_requests_are_problems() {
    let server = ready_server();
    for query in ["limit=0", "limit=1001", "limit=x", "cursor=zz", "state=odd", "stat=connected"] {
        assert_problem(&get(&server, &format!("/api/v1/clients?{query}")), 400);
    }
    assert_problem(&get(&server, "/api/v1/clients/%FF"), 400);
    assert_problem(&get(&server, "/api/v1/nothing"), 404);
    assert_problem(&get(&server, "/metrics"), 404);
    assert_problem(&request(&server, "POST", "/api/v1/cluster"), 405);
    server.close().expect("closes");
}

#[test]
fn filters_reach_the_broker() {
    let server = ready_server();
    let items = |path: &str| get(&server, path).json()["items"].as_array().expect("items").len();
    assert_eq!(items("/api/v1/subscriptions"), 3);
    assert_eq!(items("/api/v1/subscriptions?filter=none"), 0);
    assert_eq!(items("/api/v1/subscriptions?topic=none"), 0);
    assert_eq!(items("/api/v1/retained?filter=none"), 0);
    assert_eq!(get(&server, "/api/v1/retained?filter=x").json()["items"][0]["payload"], "aGk=");
    server.close().expect("closes");
}

#[test]
fn a_broker_that_is_silent_or_gone_is_a_503() {
    let kept = std::sync::Mutex::new(Vec::new());
    let silent = open_server(Box::new(move |query| kept.lock().expect("no panic holds it").push(query)));
    assert_problem(&get(&silent, "/api/v1/cluster"), 503);
    let reply = get(&silent, "/readyz");
    assert_eq!((reply.status, &reply.json()["reasons"][0]["code"]), (503, &json!("no_answer")));
    assert_eq!(get(&silent, "/healthz").status, 200);
    silent.close().expect("closes");
    let gone = open_server(Box::new(drop));
    assert_problem(&get(&gone, "/api/v1/cluster"), 503);
    gone.close().expect("closes");
}

#[test]
fn a_stuck_hub_is_a_finding_for_the_operator_key_and_the_cause_of_a_503_for_those_whom_only_it_could_admit() {
    let kept = std::sync::Mutex::new(Vec::new());
    let state = setup(Box::new(move |query| kept.lock().expect("no panic holds it").push(query)));
    state.access.operator_key.get_or_init(|| holdfast_node_api::secret::SecretDigest::of("key"));
    state.monitor.stall.set(Duration::from_secs(31));
    let server = open(TcpListener::bind("127.0.0.1:0").expect("a port"), state).expect("a server");
    let reply = get(&server, "/api/v1/health");
    assert_problem(&reply, 503);
    assert!(reply.body.contains("has been stalled for 31 s"), "{}", reply.body);
    let health = request_with(&server, "GET", "/api/v1/health", "Authorization: Bearer key\r\n").json();
    assert_eq!((&health["level"], &health["findings"][0]["subject"]), (&json!("bad"), &json!("0/hub")));
    server.close().expect("closes");
}

#[test]
fn closing_does_not_wait_for_idle_connections() {
    let server = ready_server();
    let address = server.address();
    let _silent = TcpStream::connect(address).expect("connects");
    let mut half = TcpStream::connect(address).expect("connects");
    half.write_all(b"GET /healthz HT").expect("sends");
    assert_eq!(get(&server, "/healthz").status, 200);
    server.close().expect("closes");
    assert!(TcpStream::connect(address).is_err(), "the port is free");
}

#[test]
fn status_says_what_is_wrong_and_shows_a_table() {
    let server = ready_server();
    let table = status(&api(&server.address().to_string()), StatusLayout::Piped).expect("a table");
    server.close().expect("closes");
    let expected = "\
Partition 1 has no leader: its messages wait.
This is a single node: its disk has the only copy of the data.
  A majority of the nodes with a replica must run and reach each other.
Messages are acknowledged before they are on disk (storage.fsync).
  A loss of power may lose acknowledged messages.

cluster c1, seen by node 1, feature level 1, storage.fsync = unsafe-none

node  address         state  leads  votes  replicas  version  knows level  zone  clients
1     127.0.0.1:7883  alive  23     24     25        0.1.0    2            -     -

partition  leader  term  messages  committed  replicas (lag)
0          1       2     25        42         1 (2)
1          none    2     25        42         1 (2)

clients   0 connected, 0 offline sessions
messages  no rates yet; they are measured every 10 seconds
disk      node 1: no report
stored    0 B of history, 0 B owed to sessions

codes of the findings: no_leader, unsafe_fsync
";
    assert_eq!(table, expected);
}

#[test]
fn status_reports_errors() {
    let silent = open_server(Box::new(drop));
    let error = status(&api(&silent.address().to_string()), StatusLayout::Piped).expect_err("503");
    assert!(error.to_string().contains("503"), "{error}");
    let address = silent.address().to_string();
    silent.close().expect("closes");
    assert!(matches!(status(&api(&address), StatusLayout::Piped), Err(CallError::Unreachable { .. })));
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = listener.local_addr().expect("bound").to_string();
    let other_server = thread::spawn(move || {
        let (mut stream, _) = listener.accept().expect("comes");
        // The whole request is read: closing a socket with unread input resets the connection.
        let mut request = Vec::new();
        while !request.ends_with(b"\r\n\r\n") {
            let mut part = [0; 1024];
            let read = stream.read(&mut part).expect("asks");
            assert_ne!(read, 0, "it goes away before it has asked");
            request.extend_from_slice(&part[..read]);
        }
        assert!(request.starts_with(b"GET /api/v1/health"));
        stream.write_all(b"HTTP/1.0 200 OK\r\n\r\n<html>").expect("answers");
    });
    assert!(matches!(status(&api(&address), StatusLayout::Piped), Err(CallError::Strange { .. })));
    other_server.join().expect("no panic");
}

/// The OpenAPI description contains all fields of all answers, and no others.
#[test]
fn the_openapi_description_matches_the_answers() {
    let server = ready_server();
    let api = get(&server, "/api/v1/openapi.json").json();
    let samples = [
        ("/api/v1/cluster", "Cluster"),
        ("/api/v1/health", "Health"),
        ("/api/v1/topics", "TopicPage"),
        ("/api/v1/rates", "Rates"),
        ("/readyz", "Ready"),
        ("/api/v1/clients", "ClientPage"),
        ("/api/v1/clients/a", "WholeClient"),
        ("/api/v1/clients/a/rates", "ClientRates"),
        ("/api/v1/clients/a/subscriptions", "SubscriptionPage"),
        ("/api/v1/subscriptions", "SubscriptionPage"),
        ("/api/v1/retained", "RetainedPage"),
        ("/api/v1/messages", "MessagePage"),
        ("/api/v1/messages/0/1", "WholeMessage"),
        ("/api/v1/messages/density", "MessageDensity"),
        ("/api/v1/clients/a/trace?topic=x", "Trace"),
        ("/api/v1/shared_subscriptions", "SharedSubscriptionPage"),
        ("/api/v1/access/limits", "Limits"),
        ("/api/v1/settings", "Settings"),
        ("/api/v1/listeners", "Listeners"),
        ("/api/v1/nothing", "Problem"),
    ];
    for (path, schema) in samples {
        assert_described(&api, &api["components"]["schemas"][schema], &get(&server, path).json(), path);
    }
    for (path, methods) in api["paths"].as_object().expect("paths") {
        if path == "/api/v1/stream" {
            // It never ends by itself.
            continue;
        }
        let path = path.replace("{client_id}", "b%2Fc%20d").replace("{node}", "1");
        let path = path.replace("{partition}", "0").replace("{offset}", "1");
        let path = if path.ends_with("/trace") { path + "?topic=x" } else { path };
        let path = if path.ends_with("/maintenance") { path + "?seconds=1" } else { path };
        for method in methods.as_object().expect("methods").keys() {
            let status = request(&server, &method.to_uppercase(), &path).status;
            // The simulated broker has no accounts, and no store for backups.
            let is_account = ["admins", "tokens", "access", "log", "password", "backup", "reset", "publish"]
                .iter()
                .any(|part| path.contains(part));
            let known = path == "/metrics" || method == "delete" || status == 200 || status == 202;
            // These need a body, a handshake, a file or a stored row.
            let refusals = [
                ("post", "/subscriptions", 400),
                ("post", "/disconnect", 400),
                ("post", "/delayed/cancel", 400),
                ("post", "/capture", 400),
                ("post", "/request", 400),
                ("post", "/apply", 400),
                ("post", "/harm", 400),
                ("post", "/move-clients", 400),
                ("post", "/reshape", 400),
                ("post", "/give_up", 400),
                ("put", "/mutes/{code}", 400),
                ("put", "/shared_policies/{name}", 409),
                ("get", "/mqtt", 426),
                ("get", "/ca.pem", 404),
            ];
            let known = known
                || ["/integrations/", "/views/", "/groups/", "/shared_policies/", "dead_letters/"]
                    .iter()
                    .any(|part| path.contains(part))
                    && matches!(status, 400 | 404)
                || refusals
                    .iter()
                    .any(|(own, end, code)| own == method && path.ends_with(end) && *code == status);
            assert!((known || is_account) && status != 405, "{method} {path} gives {status}");
        }
    }
    server.close().expect("closes");
}

/// The description names the least rights of each route, and no route is missing.
#[test]
fn the_openapi_description_names_the_least_rights_of_each_route() {
    let setup = setup(Box::new(drop));
    let routes = api::routes(Arc::new(setup));
    let declared = routes.declared();
    let api = routes.into_openapi();
    let described = api["paths"].as_object().expect("paths").values();
    assert_eq!(
        described.map(|methods| methods.as_object().expect("methods").len()).sum::<usize>(),
        declared.len()
    );
    for crate::auth::routes::DeclaredRoute { method, path, least, harm } in declared.iter() {
        assert_ne!(*harm, crate::openapi::RouteHarm::Undeclared, "{method} {path} needs `.harm(..)`");
        let names = least.names();
        let expected = if names.is_empty() { json!([]) } else { json!([{"token": names}, {"login": names}]) };
        let operation = &api["paths"][*path][method.as_str().to_lowercase()];
        assert_eq!(operation["security"], expected, "{method} {path}");
    }
}

fn assert_described(api: &Value, schema: &Value, value: &Value, place: &str) {
    let schema = match schema["$ref"].as_str() {
        Some(name) => api.pointer(name.trim_start_matches('#')).expect("the schema exists"),
        None => schema,
    };
    let is_map = schema["properties"].is_null() && schema["additionalProperties"].is_object();
    if is_map {
        for entry in value.as_object().expect("a map").values() {
            assert_described(api, &schema["additionalProperties"], entry, place);
        }
    } else if let Some(fields) = value.as_object() {
        let described = schema["properties"].as_object().expect("an object");
        let required = schema["required"].as_array().expect("a list").iter().filter_map(Value::as_str);
        let found: BTreeSet<&str> = fields.keys().map(String::as_str).collect();
        assert!(required.collect::<BTreeSet<_>>().is_subset(&found), "{place}: fields are missing");
        for (name, value) in fields {
            let schema = described.get(name).unwrap_or_else(|| panic!("{place}: {name} is not described"));
            assert_described(api, schema, value, &format!("{place} {name}"));
        }
    }
    for item in value.as_array().into_iter().flatten() {
        assert_described(api, &schema["items"], item, place);
    }
    if let (Some(values), Some(text)) = (schema["enum"].as_array(), value.as_str()) {
        assert!(values.iter().any(|value| value == text), "{place}: {text} is not described");
    }
}
