//! `/api/v1/backup`: a copy of the groups, as a stream that `holdfast backup` writes to a directory or an archive.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use axum::body::{Body, Bytes};
use axum::extract::rejection::PathRejection;
use axum::extract::{Path, State};
use axum::http::{Method, header};
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use holdfast_node_api::rights::ADMIN;
use holdfast_node_channel::query::Query;
use holdfast_node_channel::query::backup::{BackupPart, BackupRequest};
use holdfast_node_channel::query::status::StatusQuery;
use holdfast_node_state::session::record::Position;
use hyper::body::Frame;
use utoipa::{IntoParams, ToSchema};

use crate::auth::routes::Routes;
use crate::context::input::{Shared, Url, checked};
use crate::context::state::ApiState;
use crate::http::patience::Patience;
use crate::http::problem::Problem;
use crate::openapi::{Operation, RouteHarm};

pub(crate) mod results;
pub(crate) mod status;
mod attempts;
pub(crate) mod relay;
mod pieces;

/// Adds the routes of this module.
pub(super) fn add(routes: &mut Routes) {
    results::add(routes);
    routes.add(
        backup,
        Operation::new(Method::GET, "/api/v1/backup/{part}", ADMIN)
            .named(
                "backup",
                "Copies groups of this node, as they are at one moment. `holdfast backup` asks for the \
                 sessions, the partitions and the meta group in this order, and writes them to a directory.",
            )
            .answers_with("application/octet-stream", "A stream of records.")
            .fails(400, "There is no such part or group.")
            .fails(503, "The node is not serving, or lacks some of the data."),
    );
    routes.add(
        hold_logs,
        Operation::new(Method::PUT, "/api/v1/backup/hold", ADMIN)
            .harm(RouteHarm::None)
            .named(
                "holdLogs",
                "Pauses retention in all partitions for at least five seconds, except for its hard limit. \
                 `holdfast backup` repeats this while it copies. As long as it does, this node waits for a \
                 backup that is not being read.",
            )
            .fails(503, "A partition has no leader."),
    );
}

/// The logs that are kept for a backup.
#[derive(serde::Serialize, ToSchema)]
struct HeldLogs {
    /// The first offset that each partition keeps.
    first_offsets: Vec<u64>,
}

async fn hold_logs(State(api): Shared) -> Result<Json<HeldLogs>, Problem> {
    api.live.backups.renew();
    let cluster = api.ask(|reply| Query::Cluster { reply }).await?;
    let hold =
        cluster.partitions.iter().map(|partition| Position { partition: partition.id, next: 0 }).collect();
    let bounds = api.ask(|reply| Query::Status(StatusQuery::LogBounds { hold, reply })).await;
    let bounds = bounds.map_err(|_| {
        Problem::unavailable("a partition has no leader; try again when the cluster is healthy")
    })?;
    Ok(Json(HeldLogs { first_offsets: bounds.iter().map(|offsets| offsets.start).collect() }))
}

#[derive(serde::Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct GroupsQuery {
    /// Numbers, separated by commas.
    ids: Option<String>,
    /// The node that has the groups, if it is another one. This node then relays them.
    node: Option<u64>,
}

async fn backup(
    State(api): Shared,
    Extension(patience): Extension<Patience>,
    part: Result<Path<BackupPart>, PathRejection>,
    url: Url<GroupsQuery>,
) -> Result<Response, Problem> {
    let Path(part) = part.map_err(|rejection| Problem::bad_request(rejection.body_text()))?;
    let GroupsQuery { ids, node } = checked(url)?;
    let ids = ids.map(|ids| ids.split(',').map(str::parse).collect()).transpose();
    let ids: Option<Vec<u32>> =
        ids.map_err(|_| Problem::bad_request("ids must be numbers, separated by commas".to_owned()))?;
    if let Some(ids) = &ids {
        check_ids(&api, part, ids).await?;
    }
    // The command reads nothing while its destination is slow, but it goes on renewing its hold.
    patience.extend_by(&api.live.backups);
    let mut rest = match node {
        Some(node) => relay::fetch(&api, node, BackupRequest { part, ids }).await?,
        None => pieces::read(&api, BackupRequest { part, ids })?,
    };
    match rest.recv().await {
        Some(Ok(first)) => {
            let body = Body::new(Pieces { first: Some(first), rest });
            Ok(([(header::CONTENT_TYPE, "application/octet-stream")], body).into_response())
        }
        Some(Err(error)) => Err(Problem::unavailable(&error.to_string())),
        None => Err(Problem::unavailable("the node is stopping")),
    }
}

/// Refuses a number that no group of the part has, with status 400: no other node has it either.
async fn check_ids(api: &ApiState, part: BackupPart, ids: &[u32]) -> Result<(), Problem> {
    let cluster = api.ask(|reply| Query::Cluster { reply }).await?;
    let count = match part {
        BackupPart::Sessions => cluster.session_groups.len(),
        BackupPart::Partitions => cluster.partitions.len(),
        BackupPart::Meta => 1,
    };
    match ids.iter().find(|id| **id as usize >= count) {
        Some(id) => Err(Problem::bad_request(format!(
            "there is no group {id} in this part, whose numbers are below {count}"
        ))),
        None => Ok(()),
    }
}

/// Body of the response.
struct Pieces {
    first: Option<Bytes>,
    rest: pieces::PieceReceiver,
}

impl hyper::body::Body for Pieces {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, io::Error>>> {
        if let Some(first) = self.first.take() {
            return Poll::Ready(Some(Ok(Frame::data(first))));
        }
        self.rest.poll_recv(context).map(|piece| piece.map(|piece| piece.map(Frame::data)))
    }
}
