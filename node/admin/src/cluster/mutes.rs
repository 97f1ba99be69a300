//! Findings that an operator has accepted for a while. All mutes are one stored setting.

use std::collections::BTreeMap;

use axum::extract::State;
use axum::http::{Method, StatusCode};
use axum::{Extension, Json};
use holdfast_node_api::answer::Time;
use holdfast_node_api::findings::{Finding, Level, Mute};
use holdfast_node_api::format::listed;
use holdfast_node_api::rights::OPERATOR;
use holdfast_node_base::cluster_time::{DAY_MS, date, stamp_of};
use holdfast_node_state::access::{AccessKind, AccessOp, AuditedAction, Author, MUTED_FINDINGS};
use serde::Deserialize;
use utoipa::ToSchema;

use crate::auth::changes::document_change;
use crate::auth::routes::Routes;
use crate::context::input::{Body, Id, Shared, checked_body, checked_id};
use crate::context::state::ApiState;
use crate::findings::{FindingCode, Risk};
use crate::http::problem::Problem;
use crate::openapi::{Operation, RouteHarm};

/// A mute ends, so that somebody looks at it again.
const DAYS_MAX: u64 = 366;
/// Attempts of a change while others change the mutes too.
const ATTEMPTS_MAX: usize = 8;

/// The date at which each mute ends, by code. Unit: ms since 1970.
type Ends = BTreeMap<String, u64>;

/// Adds the routes of this module.
pub(super) fn add(routes: &mut Routes) {
    let route = |method| Operation::new(method, "/api/v1/health/mutes/{code}", OPERATOR);
    routes.add(
        mute,
        route(Method::PUT)
            .harm(RouteHarm::None)
            .named("muteFinding", "Leaves the findings with a code out of the health for a while.")
            .fails(404, "There is no such code.")
            .fails(409, "This finding cannot be muted."),
    );
    routes.add(
        unmute,
        route(Method::DELETE)
            .harm(RouteHarm::None)
            .named("unmuteFinding", "Ends a mute.")
            .answers(204, "The findings count again.")
            .fails(404, "The code is not muted."),
    );
}

/// The length of a mute.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct MuteLength {
    /// From now on.
    #[schema(minimum = 1, maximum = 31_622_400)]
    seconds: u64,
}

async fn mute(
    State(api): Shared,
    Extension(author): Extension<Author>,
    id: Id,
    body: Body<MuteLength>,
) -> Result<Json<Mute>, Problem> {
    let length = checked_body(body)?.seconds.saturating_mul(1_000);
    let code = acceptable(&checked_id(id)?)?.name();
    if !(1..=DAYS_MAX * DAY_MS).contains(&length) {
        return Err(Problem::bad_request(format!("a mute lasts from one second to {DAYS_MAX} days")));
    }
    let end = date() + length;
    let mute = Mute { code: code.to_owned(), until: Time(stamp_of(end)), findings: Vec::new() };
    let action = AuditedAction::new("mute", &format!("{code} until {}", mute.until), None);
    store(&api, &author, action, code, Some(end)).await?;
    Ok(Json(mute))
}

async fn unmute(
    State(api): Shared,
    Extension(author): Extension<Author>,
    id: Id,
) -> Result<StatusCode, Problem> {
    let code = checked_id(id)?;
    if !stored(&api).await?.1.contains_key(&code) {
        return Err(Problem::new(StatusCode::NOT_FOUND, format!("\"{code}\" is not muted")));
    }
    store(&api, &author, AuditedAction::new("unmute", &code, None), &code, None).await?;
    Ok(StatusCode::NO_CONTENT)
}

fn acceptable(name: &str) -> Result<FindingCode, Problem> {
    let Some(code) = FindingCode::of_name(name) else {
        let codes = FindingCode::ALL.iter().filter(|code| code.risk() == Risk::Acceptable);
        let names: Vec<_> = codes.map(|code| code.name().to_owned()).collect();
        let detail = format!("there is no finding \"{name}\"; these can be muted: {}", listed(&names));
        return Err(Problem::new(StatusCode::NOT_FOUND, detail));
    };
    let reason = match code.risk() {
        Risk::Acceptable => return Ok(code),
        Risk::Threat => "it threatens data or the service",
        Risk::Intended => "it fails no check and fires no alert",
    };
    Err(Problem::new(StatusCode::CONFLICT, format!("{name} cannot be muted: {reason}"))
        .with_code("not_mutable"))
}

/// The version of the row, and the mutes that have not ended.
async fn stored(api: &ApiState) -> Result<(u64, Ends), Problem> {
    let Some(row) = api.row(AccessKind::Setting, MUTED_FINDINGS).await? else { return Ok((0, Ends::new())) };
    let mut ends: Ends = serde_json::from_str(&row.document).unwrap_or_default();
    ends.retain(|_, end| *end > date());
    Ok((row.version, ends))
}

async fn store(
    api: &ApiState,
    author: &Author,
    action: AuditedAction,
    code: &str,
    end: Option<u64>,
) -> Result<(), Problem> {
    let mut attempts = 1..ATTEMPTS_MAX;
    loop {
        let (version, mut ends) = stored(api).await?;
        ends.remove(code);
        ends.extend(end.map(|end| (code.to_owned(), end)));
        let changes =
            vec![document_change(AccessKind::Setting, MUTED_FINDINGS, &ends).expecting(Some(version))];
        match api
            .propose(AccessOp {
                changes,
                author: Some(author.clone()),
                actions: vec![action.clone()],
                ..AccessOp::default()
            })
            .await
        {
            Err(problem)
                if problem.status() == StatusCode::PRECONDITION_FAILED && attempts.next().is_some() => {}
            result => return result.map(drop),
        }
    }
}

/// The mutes that have not ended, without their findings.
pub(super) async fn in_force(api: &ApiState) -> Result<Vec<Mute>, Problem> {
    let mute = |(code, end)| Mute { code, until: Time(stamp_of(end)), findings: Vec::new() };
    Ok(stored(api).await?.1.into_iter().map(mute).collect())
}

/// Moves findings to their mutes. One that has become a fault stays, such as a certificate that has ended.
pub(super) fn hide(findings: &mut Vec<Finding>, mutes: &mut [Mute]) {
    for Mute { code, findings: hidden, .. } in mutes {
        hidden
            .extend(findings.extract_if(.., |finding| finding.code == *code && finding.level != Level::Bad));
        // An effect is shown below its cause, and would vanish with it.
        findings.iter_mut().for_each(|finding| drop(finding.cause.take_if(|cause| cause == code)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mute_hides_neither_a_fault_nor_an_effect() {
        let ended = Finding { level: Level::Bad, ..FindingCode::CertificateEnds.finding(2, String::new()) };
        let growing = FindingCode::BacklogGrowing.finding("slow", String::new());
        let mut findings = vec![
            FindingCode::CertificateEnds.finding(1, String::new()),
            ended.clone(),
            FindingCode::ClientBehind.finding("slow", String::new()),
            Finding { cause: Some("client_behind".to_owned()), ..growing.clone() },
        ];
        let mut mutes = ["certificate_ends", "client_behind"].map(|code| Mute {
            code: code.to_owned(),
            until: Time(1),
            findings: Vec::new(),
        });
        hide(&mut findings, &mut mutes);
        assert_eq!(findings, [ended, growing]);
        assert_eq!(mutes.map(|mute| mute.findings.len()), [1, 1]);
    }
}
