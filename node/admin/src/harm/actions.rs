//! The harm of one request, by what its route declares.

use std::collections::BTreeSet;

use holdfast_node_api::answer::{NodeState, SessionState, SharedSubscription};
use holdfast_node_api::format::counted;
use holdfast_node_base::topic::expand_queue;
use holdfast_node_channel::query::status::SessionStatus;
use holdfast_node_state::access::AccessKind;

use super::planning::{self, Planned};
use super::report::Report;
use super::sessions::{self, Lost};
use super::{consumers, rows};
use crate::backlog::{Backlog, MessageCount};
use crate::clients::actions::CLIENTS_MAX;
use crate::context::state::ApiState;
use crate::dead_letters::Source;
use crate::http::problem::Problem;
use crate::http::typed::parse_json;
use crate::integrations::seek_offsets;
use crate::kafka::count_group;
use crate::messages::dead_letters::Discard;
use crate::openapi::RouteHarm;
use crate::shared::{find_shares, full_name, reset_offsets};

pub(super) async fn find(api: &ApiState, planned: &Planned, report: &mut Report) -> Result<(), Problem> {
    let name = planned.name();
    let integration = format!("the integration {name}");
    let body = &planned.body;
    match planned.harm {
        RouteHarm::Undeclared => {
            report.unknown("no route takes this request, so its harm is not known".into())
        }
        RouteHarm::None => {}
        RouteHarm::Apply | RouteHarm::Reshape if body["dry_run"] == true => {}
        RouteHarm::Always(sentence) => report.effect(sentence.to_owned()),
        RouteHarm::Resource(_) | RouteHarm::Import | RouteHarm::Apply => {
            rows::find(api, &planning::of_request(api, planned).await?, report).await?
        }
        RouteHarm::Disconnect => of_disconnect(api, planned, report).await?,
        RouteHarm::NodeRemoval => of_node_removal(api, &name, report).await?,
        RouteHarm::Unsubscribe => of_unsubscribe(api, planned, report).await?,
        RouteHarm::IntegrationSeek => {
            let target = seek_offsets(api, body["to"].clone()).await?;
            let Some(row) = api.document(AccessKind::Integration, &name).await? else { return Ok(()) };
            let backlog = Backlog::of_integration(api, &name, &row).await?;
            let passed = backlog.passed(|partition| target.get(&partition.into()).copied());
            let count = passed.count(api, report.count_deadline()).await?;
            report.gives_up_messages(count, &integration);
        }
        RouteHarm::IntegrationSkip => report.gives_up_messages(MessageCount::exactly(1), &integration),
        RouteHarm::ShareReset => {
            let target = reset_offsets(api, body["to"].as_str().unwrap_or_default()).await?;
            for share in find_shares(api, "", |share| full_name(share) == name).await? {
                let passed = Backlog::of_share(&share).passed(reset_to(&target));
                let count = passed.count(api, report.count_deadline()).await?;
                report.gives_up_messages(count, &name);
            }
        }
        RouteHarm::GroupReset => {
            let target = reset_offsets(api, body["to"].as_str().unwrap_or("now")).await?;
            let view = body["view"].as_str().or(planned.parameter("view"));
            let count = count_group(api, &name, view, reset_to(&target), report.count_deadline()).await?;
            report.gives_up_messages(count, &format!("the Kafka group {name}"));
        }
        RouteHarm::Discard(prefix) => {
            let range = parse_json::<Discard>(&body.to_string())?.range()?;
            let topics = Source::parse(prefix, &name)?.topics();
            let count = api.count_owed_letters(&topics, range, report.count_deadline()).await?;
            report.gives_up_letters(count, &name);
        }
        RouteHarm::Reshape => {
            report
                .effect("pauses the cluster, disconnects all clients, and ends their clean sessions".into());
            // Only a durable member has its unacknowledged messages recorded.
            let is_ended =
                |share: &SharedSubscription| share.members.iter().all(|one| one.unacknowledged.is_none());
            consumers::of_ended_shares(api, is_ended, report).await?;
        }
    }
    Ok(())
}

/// The new offset in each partition. `None`: the end of the log.
fn reset_to(target: &Option<Vec<u64>>) -> impl Fn(u16) -> Option<u64> + Copy {
    move |partition| target.as_ref().map_or(Some(u64::MAX), |all| all.get(usize::from(partition)).copied())
}

async fn of_node_removal(api: &ApiState, node: &str, report: &mut Report) -> Result<(), Problem> {
    report.effect("removes a node with its replicas, and disconnects its clients".to_owned());
    let cluster = api.cluster().await?;
    let members = || cluster.nodes.iter().filter(|member| member.state != NodeState::Removed);
    let left = members().filter(|member| member.id.to_string() != node).count() as u64;
    if left < members().count() as u64 && left < u64::from(cluster.replicas) {
        // A group needs a majority of its replicas.
        let spare = match left.saturating_sub(1) / 2 {
            0 => "no node".to_owned(),
            nodes => format!("only {}", counted(nodes, "node")),
        };
        report.effect(format!(
            "shrinks the cluster to {}, too few for {} replicas, so {spare} may fail until another one joins",
            counted(left, "node"),
            cluster.replicas
        ));
    }
    Ok(())
}

async fn of_disconnect(api: &ApiState, planned: &Planned, report: &mut Report) -> Result<(), Problem> {
    let named = Some(planned.name()).filter(|name| !name.is_empty()).map(|name| vec![name]);
    let client_ids = named.or_else(|| serde_json::from_value(planned.body["client_ids"].clone()).ok());
    let invalid = || Problem::bad_request(format!("`client_ids` must be up to {CLIENTS_MAX} strings"));
    let client_ids = client_ids.filter(|ids| ids.len() <= CLIENTS_MAX).ok_or_else(invalid)?;
    let found = api.recorded_sessions(client_ids, None).await?;
    let connected = found.iter().filter(|session| session.client.state == SessionState::Connected);
    report.disconnects(connected.count() as u64);
    let is_durable = |session: &&SessionStatus| session.client.session_expiry_seconds != Some(0);
    let ending = found.iter().filter(|session| planned.forgets() || !is_durable(session));
    let durable = ending.clone().filter(is_durable);
    let given_up: Vec<_> = durable.map(|session| (session.client.client_id.clone(), Lost::Session)).collect();
    sessions::give_up(api, given_up.len() as u64, given_up, report).await?;
    let leaving = ending.map(|session| session.client.client_id.as_str()).collect();
    consumers::of_departures(api, &leaving, None, report).await
}

async fn of_unsubscribe(api: &ApiState, planned: &Planned, report: &mut Report) -> Result<(), Problem> {
    let id = planned.name();
    let filter = expand_queue(planned.parameter("filter").unwrap_or_default());
    if filter.starts_with("$share/") {
        return consumers::of_departures(api, &BTreeSet::from([id.as_str()]), Some(&filter), report).await;
    }
    let lost = vec![(id.clone(), Lost::Subscriptions(vec![filter.into_owned()]))];
    let count = sessions::count_messages(api, lost, report.count_deadline()).await?;
    report.gives_up_messages(count, &format!("the client {id}"));
    Ok(())
}
