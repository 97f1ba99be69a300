//! The questions between nodes, as they cross the link.

use super::*;
use crate::context::nodes::NodeQuestion;

/// Each question as a node of 0.7.0 writes it.
const RELEASED: [&str; 28] = [
    r#""description""#,
    r#"{"refusals":{"forget":true,"contains":null}}"#,
    r#"{"change_subscription":{"client_id":"a","filter":"x/#","options":1,"id":null,"subscriptions_max":9}}"#,
    r#"{"topics":{"under":"x/","order":"name","after":null,"limit":5,"prefix":"","contains":""}}"#,
    r#"{"subscribers":["x"]}"#,
    r#"{"arriving":["x/#"]}"#,
    r#"{"monitor":{"2":1000}}"#,
    r#"{"connections":{"clients":[["a",1]],"cursor":{"topic":"x"}}}"#,
    r#"{"client_events":"a"}"#,
    r#"{"client_steps":{"client_id":"a","waiting":3}}"#,
    r#"{"subscriptions":{"search":{"client_id":"a","filter":null,"topic":null},"connections":[],"page":{"limit":5,"after":null}}}"#,
    r#"{"integration_status":null}"#,
    r#"{"test_integration":{"id":7,"test":{"name":"out","settings":null,"send":false}}}"#,
    r#""integration_files""#,
    r#"{"closed_by":{"path":"users/ann","body":null}}"#,
    r#"{"harmed":{"rows":[{"kind":2,"name":"r","document":null}],"credentials":{"changed":{},"disabled":[],"after":null,"through":null}}}"#,
    r#"{"unusable_providers":"{}"}"#,
    r#"{"drops":"expired"}"#,
    r#""refused_publishers""#,
    r#""topic_rule_refusals""#,
    r#"{"dropped_deliveries":{"client_ids":["a"],"message":{"time":1,"partition":2,"offset":3}}}"#,
    r#"{"publishers":[7]}"#,
    r#"{"history":{"from":1,"until":2,"step":3,"series":null}}"#,
    r#"{"reconnects":"a"}"#,
    r#""settings_mistakes""#,
    r#"{"backup_piece":{"stream":7,"piece":0,"part":"meta","ids":null}}"#,
    r#"{"move_clients":{"count":1,"age_min_ms":2,"refuse_new":true}}"#,
    r#"{"capture":{"client_id":"a","action":{"stop":{"until":1}}}}"#,
];

#[test]
fn each_released_question_is_read_and_written_as_it_was() {
    for released in RELEASED {
        let question: NodeQuestion = serde_json::from_str(released).expect(released);
        assert_eq!(serde_json::to_string(&question).unwrap(), released);
    }
}

/// A server whose question about drops gets this answer from node 2, and none from node 3.
fn server_that_hears(json: &'static str) -> HttpServer {
    open_server(Box::new(move |query| match query {
        Query::Nodes(NodesQuery::Ask { question, reply, .. }) if question.starts_with(br#"{"drops""#) => {
            drop(reply.send(NodeAnswers { answers: vec![(2, json.into())], missing: vec![3] }));
        }
        query => answer(query, true),
    }))
}

#[test]
fn an_answer_of_another_type_is_an_error_and_no_missing_node() {
    let reply = get(&server_that_hears("[]"), "/api/v1/drops");
    assert_eq!(reply.json()["missing_nodes"], json!([3]));
    let reply = get(&server_that_hears("7"), "/api/v1/drops");
    assert_problem(&reply, 503);
    assert_eq!(reply.json()["detail"], "the response of node 2 cannot be decoded");
}

#[test]
fn the_preview_of_a_node_of_0_7_0_gets_the_count_of_this_node_alone() {
    let (answers, answered) = std::sync::mpsc::channel();
    let (questions, asked) = tokio::sync::mpsc::channel(1);
    let closed_by = br#"{"closed_by":{"path":"blocks/user/ann","body":{}}}"#;
    questions.try_send((AskedBy { node: 2, number: 1 }, closed_by[..].into())).unwrap();
    let asked = std::sync::Mutex::new(Some(asked));
    let _server = open_server(Box::new(move |query| match query {
        Query::Nodes(NodesQuery::Listen { reply }) => drop(reply.send(asked.lock().unwrap().take().unwrap())),
        Query::Nodes(NodesQuery::Ask { only: Some(1), reply, .. }) => {
            let harmed = r#"{"closed":4,"restricted":1}"#.into();
            drop(reply.send(NodeAnswers { answers: vec![(1, harmed)], missing: Vec::new() }));
        }
        Query::Nodes(NodesQuery::Ask { .. }) => {}
        Query::Nodes(NodesQuery::Answer { answer, .. }) => answers.send(answer).unwrap(),
        query => answer(query, true),
    }));
    assert_eq!(answered.recv_timeout(Duration::from_secs(30)).unwrap(), "4");
}
