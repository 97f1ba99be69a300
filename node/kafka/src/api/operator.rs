//! Answers the queries of the admin API.

use std::rc::Rc;

use holdfast_node_api::kafka::KafkaListener;
use holdfast_node_channel::kafka::{Endpoint, GroupRefusal, KafkaQuery};

use super::broker::Broker;
use crate::groups::{Answer, Caller, Question};
use crate::wire::ErrorCode;

/// The receiver of a reply may have given up.
pub(crate) async fn answer_query(broker: Rc<Broker>, query: KafkaQuery) {
    let (Broker { context, groups, .. }, operator) = (&*broker, Caller::default());
    match query {
        KafkaQuery::Listeners(reply) => {
            let nodes = context.topology.borrow().endpoints.clone().into_iter();
            let listeners = nodes.flat_map(|(node, all)| {
                all.into_iter().map(move |Endpoint { name, host, port, tls }| KafkaListener {
                    node,
                    name,
                    host,
                    port,
                    tls,
                })
            });
            let _ = reply.send(listeners.collect());
        }
        KafkaQuery::Groups { is_fresh, reply } => {
            // Nobody lags without a view.
            let is_worth_asking = !context.views.borrow().is_empty() || is_fresh;
            let session_groups = context.config.route.all_session_groups().filter(|_| is_worth_asking);
            if let Ok(found) = groups.list(session_groups.collect(), &operator, is_fresh).await {
                let _ = reply.send(found);
            }
        }
        KafkaQuery::Group(id, reply) => {
            let _ = reply.send(match groups.ask(&id, operator, Question::Status).await {
                Ok(Answer::Groups(mut found)) => found.pop().ok_or(GroupRefusal::Unknown),
                other => Err(other.err().map_or(GroupRefusal::Unavailable, refusal)),
            });
        }
        KafkaQuery::Change(id, change, reply) => {
            let _ = reply
                .send(groups.ask(&id, operator, Question::Change(change)).await.map(drop).map_err(refusal));
        }
    }
}

fn refusal(error: ErrorCode) -> GroupRefusal {
    match error {
        ErrorCode::GroupIdNotFound | ErrorCode::InvalidGroupId => GroupRefusal::Unknown,
        ErrorCode::NonEmptyGroup | ErrorCode::UnknownMemberId => GroupRefusal::NotEmpty,
        ErrorCode::UnknownTopicOrPartition => GroupRefusal::NoView,
        _ => GroupRefusal::Unavailable,
    }
}
