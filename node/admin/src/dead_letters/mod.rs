//! The routes that list, retry and discard dead letters. All sources have the same three. The letters outlast their source, because
//! its removal may be what makes them valid.

mod readmission;
mod source;

use std::collections::BTreeSet;

use axum::extract::State;
use axum::http::{Method, StatusCode};
use axum::{Extension, Json};
use holdfast_node_api::page::PageAnswer;
use holdfast_node_api::rights::{ADMIN, Least};
use holdfast_node_base::logged_message::LoggedMessage;
use holdfast_node_integration::dead_letter::{encode_retry, encode_shared_retry, is_own};
use holdfast_node_state::access::{AccessKind, AuditedAction, Author};

use crate::auth::requester::Requester;
use crate::auth::routes::Routes;
use crate::context::input::{Body, Id, Shared, Url, checked, checked_body, checked_id};
use crate::context::state::ApiState;
use crate::http::problem::Problem;
use crate::messages::dead_letters::{
    DeadLetterQuery, Discard, Discarded, ListedLetter, Retried, Retry, RetryEncoder,
};
use crate::openapi::{Operation, RouteHarm};
use crate::{integrations, shared};
use readmission::Readmission;
use source::ANY_KIND;

pub(crate) use source::{Source, SourceKind};

/// Where the three routes are: below `/api/v1/dead_letters` for any source, and below the resource of each kind.
struct Place {
    prefix: &'static str,
    /// Of the list, the retry and the discard.
    paths: [&'static str; 3],
    /// The part of the ids of the operations that tells the place.
    id: &'static str,
    /// The source in words.
    source: &'static str,
}

macro_rules! paths {
    ($list:literal) => {
        [$list, concat!($list, "/retry"), concat!($list, "/discard")]
    };
}

const PLACES: [Place; 4] = [
    Place {
        prefix: ANY_KIND,
        paths: paths!("/api/v1/dead_letters/{name}"),
        id: "Source",
        source: "a source (INTEGRATION, share:NAME, rule:NAME or refused:SENDER)",
    },
    Place {
        prefix: SourceKind::Integration.prefix(),
        paths: paths!("/api/v1/integrations/{name}/dead_letters"),
        id: "",
        source: "an integration",
    },
    Place {
        prefix: SourceKind::Share.prefix(),
        paths: paths!("/api/v1/shared_dead_letters/{name}"),
        id: "Shared",
        source: "a share name",
    },
    Place {
        prefix: SourceKind::Rule.prefix(),
        paths: paths!("/api/v1/access/topic_rules/{name}/dead_letters"),
        id: "TopicRule",
        source: "a topic rule",
    },
];

/// Adds the routes of this module.
pub(crate) fn add(routes: &mut Routes) {
    const UNKNOWN: &str = "No such source, and no dead letter of a former one.";
    for Place { prefix, paths: [list_path, retry_path, discard_path], id, source } in PLACES {
        let mut list_id = format!("{id}DeadLetters");
        list_id[..1].make_ascii_lowercase();
        routes.add(
            move |api: Shared, requester: Extension<Requester>, id: Id, url: Url<DeadLetterQuery>| {
                list(prefix, api, requester, id, url)
            },
            Operation::new(Method::GET, list_path, Least::Payloads)
                .named(&list_id, &format!("The dead letters of {source}, the oldest first."))
                .fails(404, UNKNOWN),
        );
        routes.add(
            move |api: Shared, author: Extension<Author>, id: Id, body: Body<Retry>| retry(prefix, api, author, id, body),
            Operation::new(Method::POST, retry_path, ADMIN)
                .harm(RouteHarm::None)
                .named(&format!("retry{id}DeadLetters"), &format!("Sends the dead letters of {source} again, each once."))
                .description("A letter goes to its own integration or subscription alone. A refused message is checked again, and published.")
                .fails(409, "All dead letters are of a receiver that no longer exists.")
                .fails(404, "No such source."),
        );
        routes.add(
            move |api: Shared, author: Extension<Author>, id: Id, body: Body<Discard>| {
                discard(prefix, api, author, id, body)
            },
            Operation::new(Method::POST, discard_path, ADMIN)
                .harm(RouteHarm::Discard(prefix))
                .named(
                    &format!("discard{id}DeadLetters"),
                    &format!("Gives up dead letters of {source}, so that retention deletes them."),
                )
                .fails(404, UNKNOWN),
        );
    }
}

async fn list(
    prefix: &str,
    State(api): Shared,
    Extension(requester): Extension<Requester>,
    id: Id,
    url: Url<DeadLetterQuery>,
) -> Result<Json<PageAnswer<ListedLetter>>, Problem> {
    let source = Source::parse(prefix, &checked_id(id)?)?;
    // This comes first, because it refuses a requester who may not read the letters.
    let page = api.list_dead_letters(&requester, source.topics(), checked(url)?).await?;
    if page.items.is_empty() {
        check_known(&api, &source).await?;
    }
    Ok(Json(page.into()))
}

async fn discard(
    prefix: &str,
    State(api): Shared,
    Extension(author): Extension<Author>,
    id: Id,
    body: Body<Discard>,
) -> Result<Json<Discarded>, Problem> {
    let source = Source::parse(prefix, &checked_id(id)?)?;
    let range = checked_body(body)?.range()?;
    check_known(&api, &source).await?;
    api.audit(&author, vec![audited(&source, "discard", "discard_dead_letters")]).await?;
    api.discard_dead_letters(source.topics(), range).await.map(Json)
}

async fn retry(
    prefix: &str,
    State(api): Shared,
    Extension(author): Extension<Author>,
    id: Id,
    body: Body<Retry>,
) -> Result<Json<Retried>, Problem> {
    let source = Source::parse(prefix, &checked_id(id)?)?;
    let range = checked_body(body)?.range()?;
    let receiver = Receiver::of(&api, &source).await?;
    let is_checked = matches!(receiver, Receiver::Subscribers(_));
    api.audit(&author, vec![audited(&source, "retry", "dead_letters/retry")]).await?;
    let retried = api.retry_dead_letters(source.topics(), range, receiver).await?;
    if is_checked { Ok(retried.with_refused()) } else { retried.unless_in_vain() }.map(Json)
}

/// `of_integration` is the name of the same action among those of an integration.
fn audited(Source { kind, name }: &Source, action: &str, of_integration: &str) -> AuditedAction {
    let kind = match kind {
        SourceKind::Integration => return integrations::audited(name, of_integration),
        SourceKind::Share => "shared",
        SourceKind::Rule => "topic_rule",
        SourceKind::Refused => "refused",
    };
    AuditedAction::new(&format!("{kind}_{action}"), name, None)
}

/// Fails with status 404 if there is neither the source nor a dead letter of it.
async fn check_known(api: &ApiState, source: &Source) -> Result<(), Problem> {
    let name = &source.name;
    let (exists, detail) = match source.kind {
        SourceKind::Integration if api.has_dead_letters(&source.topics()).await? => return Ok(()),
        SourceKind::Integration => return integrations::created_at(api, name).await.map(drop),
        SourceKind::Share => (
            api.shared().await?.share_policies.get().0.contains_key(name)
                || !shared::subscriptions_of(api, name).await?.is_empty(),
            format!("no shared subscription, policy or dead letter has the share name \"{name}\""),
        ),
        SourceKind::Rule => (
            api.row(AccessKind::TopicRule, name).await?.is_some(),
            format!("there is no topic rule \"{name}\", and no dead letter of one"),
        ),
        SourceKind::Refused => (false, format!("no refused message of \"{name}\" is a dead letter")),
    };
    if exists || api.has_dead_letters(&source.topics()).await? {
        return Ok(());
    }
    Err(Problem::new(StatusCode::NOT_FOUND, detail))
}

/// Who gets the retries of a source.
enum Receiver {
    /// The integration with this name, which was created at these offsets.
    Integration(String, Vec<u64>),
    /// The one of these shared subscriptions whose letter it is.
    Share(BTreeSet<String>),
    /// All, as for a new message.
    Subscribers(Box<Readmission>),
}

impl Receiver {
    async fn of(api: &ApiState, source: &Source) -> Result<Self, Problem> {
        let name = &source.name;
        match source.kind {
            SourceKind::Integration => {
                Ok(Self::Integration(name.clone(), integrations::created_at(api, name).await?))
            }
            SourceKind::Share => {
                let subscriptions = shared::subscriptions_of(api, name).await?;
                if subscriptions.is_empty() {
                    let detail =
                        format!("no shared subscription has the share name \"{name}\"; start a member first");
                    return Err(Problem::new(StatusCode::NOT_FOUND, detail));
                }
                Ok(Self::Share(subscriptions.iter().map(shared::full_name).collect()))
            }
            SourceKind::Rule | SourceKind::Refused => {
                check_known(api, source).await?;
                Ok(Self::Subscribers(Box::new(Readmission::new(api).await?)))
            }
        }
    }
}

impl RetryEncoder for Receiver {
    async fn encode(&mut self, api: &ApiState, letter: &LoggedMessage) -> Result<Option<Vec<u8>>, Problem> {
        Ok(match self {
            Self::Integration(name, created_at) => {
                is_own(letter, created_at).then(|| encode_retry(name, letter.record()))
            }
            Self::Share(subscriptions) => {
                let retry = encode_shared_retry(&letter.record());
                retry
                    .filter(|(subscription, _)| subscriptions.contains(subscription))
                    .map(|(_, record)| record)
            }
            Self::Subscribers(readmission) => readmission.encode(api, letter).await?,
        })
    }
}
