//! Questions about sessions to the leaders of their groups. Most answers are values of the admin API, so questions and
//! answers travel as JSON.

mod trace;
mod shares;
mod subscriptions;
mod clients;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use holdfast_log::GroupId;
use holdfast_node_api::answer::{Client, ClientFilter, SessionState};
use holdfast_node_api::page::PageQuery;
use holdfast_node_base::logged_message::HistoryPosition;
use holdfast_node_channel::query::integration::IntegrationSession;
use holdfast_node_channel::query::subscription::SubscriptionSearch;
use holdfast_node_state::session::record::SessionRecord;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde::{Deserialize, Serialize};

use crate::Hub;
use crate::groups::table::Groups;
use crate::peers::leader_queries::{self, LeaderQuery, QueryOrigin};

pub(crate) use clients::client;
pub(crate) use shares::{DispatcherTask, MemberSession, TaskState};
pub(crate) use trace::{RecordedSession, is_allowed};

/// Time that the leaders have to answer. It covers an election, and is shorter than the admin thread waits.
pub(crate) const ANSWER_MAX: Duration = Duration::from_secs(3);
/// Sessions, subscriptions or retained topics that a node reads for one answer of a list, about a millisecond.
const LOOKED_MAX: usize = 1_024;

/// A question to a session group. Each variant names the type of its answer.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum SessionQuestion {
    /// `Option<Client>`: the session of a client id.
    Client(String),
    /// `Option<Owner>`: the connection of a client id.
    Owner(String),
    /// `Option<RecordedSession>`: a session with its cursor. With a topic it has only the subscriptions that match.
    Session { client_id: String, topic: Option<String> },
    /// `Option<Vec<Box<str>>>`: the roles of the credential that this subject of a session names.
    Roles(String),
    /// `IntegrationSession`: the session of the integration with this client id.
    Integration(String),
    /// `Page<Client>`.
    Clients(ClientFilter, PageQuery),
    /// `Vec<(u64, String)>`: backlog and client id of so many sessions that are furthest behind.
    FurthestBehind(usize),
    /// `Vec<(u64, String)>`: hash and client id of those publishers that have a session in the group.
    Publishers(BTreeSet<u64>),
    /// `Option<RecordedSubscriptions>`; `None` if the search names a client without a session.
    Subscriptions(SubscriptionSearch, PageQuery),
    /// `Page<(String, SharedSubscription)>`, with the whole names. Of the members it has only the client ids.
    Shares(PageQuery),
    /// `bool`: whether a shared subscription exists.
    HasShare(String),
    /// `Option<(DeliveryState, u64)>`: the state of a message in a shared subscription, and its next offset there.
    ShareDelivery(String, HistoryPosition),
    /// `MemberSession`: the session of a member of a shared subscription.
    Member { share: String, client_id: String },
    /// `Vec<String>`: the shards of a shared subscription; none if it does not exist.
    ShardNames(String),
    /// `Option<SharedSubscription>`: the progress of one shard.
    ShardProgress(String),
    /// `MemberSession`: the membership in the first shard, for a member of a further one.
    ShardMember { shard: String, client_id: String },
    /// `TaskState`.
    Dispatcher(DispatcherTask),
    /// `Page<DurableSession>`.
    Durable { after: Option<String>, user: Option<String> },
}

/// A JSON list of questions to one group, or of their answers.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct SessionDocuments {
    #[prost(string, tag = "1")]
    json: String,
}

impl LeaderQuery for SessionDocuments {
    const KIND: u32 = 92;
    type Answer = Self;

    fn answer(self, origin: QueryOrigin, hub: &mut Hub) -> Self {
        if !hub.groups.is_session_group(origin.group) {
            return Self::default();
        }
        let questions: Vec<SessionQuestion> = serde_json::from_str(&self.json).unwrap_or_default();
        let answers: Vec<String> = questions.into_iter().map(|one| answer(one, origin.group, hub)).collect();
        Self { json: format!("[{}]", answers.join(",")) }
    }
}

fn integration(record: &SessionRecord, groups: &Groups) -> IntegrationSession {
    // A runner on another node has lost the leadership, and may have died long before its session says so.
    let runs_here = record.core.owner.is_some_and(|owner| owner.node == groups.node.get());
    IntegrationSession {
        needed: groups.sessions(&record.core.client_id).needed_offsets(record),
        keeps_up: runs_here && record.window.follows_tail,
        ..IntegrationSession::from(record)
    }
}

fn answer(question: SessionQuestion, group: GroupId, hub: &mut Hub) -> String {
    let (groups, sessions) = (&hub.groups, hub.groups.machines.sessions_of(group));
    let looks = || looks_per_group(groups.led_session_groups().count());
    match question {
        SessionQuestion::Client(id) => {
            json(&sessions.get(&id).map(|record| client(record, groups, &groups.ends())))
        }
        SessionQuestion::Owner(id) => {
            json(&sessions.get(&id).and_then(|record| sessions.live_owner(&record.core)))
        }
        SessionQuestion::Session { client_id, topic } => {
            json(&sessions.get(&client_id).map(|record| trace::session(groups, record, topic.as_deref())))
        }
        SessionQuestion::Roles(subject) => json(&trace::roles(groups, &subject)),
        SessionQuestion::Integration(id) => {
            json(&sessions.get(&id).map(|record| integration(record, groups)).unwrap_or_default())
        }
        SessionQuestion::Clients(filter, page) => {
            json(&clients::page(sessions, &filter, &page, looks(), groups))
        }
        SessionQuestion::Durable { after, user } => {
            json(&clients::durable(sessions, after.as_deref(), user.as_deref(), looks(), groups))
        }
        SessionQuestion::FurthestBehind(count) => {
            json(&hub.maintenance.furthest_behind(group).take(count).collect::<Vec<_>>())
        }
        SessionQuestion::Publishers(hashes) => json(&sessions.client_ids_of(&hashes).collect::<Vec<_>>()),
        SessionQuestion::Subscriptions(search, page) => {
            json(&subscriptions::page(sessions, &search, &page, looks(), groups))
        }
        SessionQuestion::Shares(page) => json(&shares::page(sessions, &page, looks(), groups)),
        SessionQuestion::HasShare(name) => json(&sessions.share(&name).is_some()),
        SessionQuestion::ShareDelivery(name, message) => {
            json(&sessions.share(&name).and_then(|share| trace::share(share, message)))
        }
        SessionQuestion::ShardNames(name) => json(&shares::shard_names(sessions, &name)),
        SessionQuestion::ShardProgress(name) => {
            json(&sessions.share(&name).map(|shard| shares::progress(shard, groups, &groups.ends())))
        }
        SessionQuestion::ShardMember { shard, client_id } => {
            json(&shares::first_shard_member(sessions, &shard, &client_id))
        }
        SessionQuestion::Member { share, client_id } => {
            json(&sessions.get(&client_id).map(|record| shares::member(record, &share)).unwrap_or_default())
        }
        SessionQuestion::Dispatcher(task) => json(&match &mut hub.serving {
            Some(serving) => serving.dispatchers.advance_task(task, groups, &mut hub.workers),
            None => TaskState::Running,
        }),
    }
}

fn json(value: &impl Serialize) -> String {
    serde_json::to_string(value).expect("questions and answers are plain data")
}

/// Items that a leader reads in each group for one answer of a list, if it answers for so many groups.
pub(crate) fn looks_per_group(groups: usize) -> usize {
    (LOOKED_MAX / groups.max(1)).max(4)
}

/// Asks the leaders of session groups. `then` gets the answers in the order of the questions.
///
/// If a leader does not answer, `then` is dropped with its channels, so a request of the admin API gets status 503.
pub(crate) fn ask_each<T: DeserializeOwned>(
    hub: &mut Hub,
    questions: Vec<(GroupId, SessionQuestion)>,
    then: impl FnOnce(&mut Hub, Vec<T>) + Send + 'static,
) {
    ask_leaders(hub, questions, |hub, answers| {
        if let Some(answers) = answers.and_then(|answers| answers.into_iter().collect()) {
            then(hub, answers);
        }
    });
}

/// Begins tasks at the dispatchers of their shared subscriptions, or asks how far they are. `then` gets their states in order.
pub(crate) fn ask_dispatchers(
    hub: &mut Hub,
    tasks: Vec<DispatcherTask>,
    then: impl FnOnce(&mut Hub, Option<Vec<TaskState>>) + Send + 'static,
) {
    let route = hub.groups.route;
    let question =
        |task: DispatcherTask| (route.share_group(task.share()), SessionQuestion::Dispatcher(task));
    ask_leaders(hub, tasks.into_iter().map(question).collect(), |hub, states| {
        then(hub, states.and_then(|states| states.into_iter().collect()));
    });
}

/// `then` gets `None` if a leader does not answer. A single answer is `None` if its leader does not know one of its questions.
fn ask_leaders<T: DeserializeOwned>(
    hub: &mut Hub,
    questions: Vec<(GroupId, SessionQuestion)>,
    then: impl FnOnce(&mut Hub, Option<Vec<Option<T>>>) + Send + 'static,
) {
    let order: Vec<GroupId> = questions.iter().map(|(group, _)| *group).collect();
    let mut by_group: BTreeMap<GroupId, Vec<SessionQuestion>> = BTreeMap::new();
    questions.into_iter().for_each(|(group, question)| by_group.entry(group).or_default().push(question));
    let queries =
        by_group.iter().map(|(group, all)| (*group, SessionDocuments { json: json(all) })).collect();
    leader_queries::ask_all::<SessionDocuments>(hub, queries, ANSWER_MAX, move |hub, answers| {
        let Some(answers) = answers else { return then(hub, None) };
        let decode =
            |one: SessionDocuments| serde_json::from_str::<Vec<T>>(&one.json).unwrap_or_default().into_iter();
        let mut lists: BTreeMap<_, _> = by_group.into_keys().zip(answers.into_iter().map(decode)).collect();
        then(hub, Some(order.iter().map(|group| lists.get_mut(group)?.next()).collect()));
    });
}

/// Like [`ask_each`], with one question for each client id.
pub(crate) fn ask_about<T: DeserializeOwned>(
    hub: &mut Hub,
    client_ids: impl IntoIterator<Item = String>,
    question: impl Fn(String) -> SessionQuestion,
    then: impl FnOnce(&mut Hub, Vec<T>) + Send + 'static,
) {
    let questions =
        client_ids.into_iter().map(|id| (hub.groups.route.session_group(&id), question(id))).collect();
    ask_each(hub, questions, then);
}

/// Asks whether some clients have no connection. `then` gets `false` for all if a leader does not answer.
pub(crate) fn ask_are_offline(
    hub: &mut Hub,
    client_ids: Vec<String>,
    then: impl FnOnce(&mut Hub, Vec<bool>) + Send + 'static,
) {
    let count = client_ids.len();
    let route = hub.groups.route;
    let questions = client_ids.into_iter().map(|id| (route.session_group(&id), SessionQuestion::Owner(id)));
    ask_leaders::<Option<IgnoredAny>>(hub, questions.collect(), move |hub, owners| {
        let owners = owners.unwrap_or_else(|| vec![None; count]);
        then(hub, owners.into_iter().map(|owner| matches!(owner, Some(None))).collect());
    });
}

/// Asks whether some clients have had no connection since before a group time, ms. `then` gets `false` for all if a leader does
/// not answer.
pub(crate) fn ask_have_left(
    hub: &mut Hub,
    client_ids: Vec<String>,
    time: u64,
    then: impl FnOnce(&mut Hub, Vec<bool>) + Send + 'static,
) {
    let count = client_ids.len();
    let route = hub.groups.route;
    let questions = client_ids.into_iter().map(|id| (route.session_group(&id), SessionQuestion::Client(id)));
    let has_left = move |session: Option<Client>| {
        session.is_none_or(|client| client.state == SessionState::Disconnected && client.since.0 < time)
    };
    ask_leaders::<Option<Client>>(hub, questions.collect(), move |hub, answers| {
        let answers = answers.unwrap_or_else(|| vec![None; count]);
        then(hub, answers.into_iter().map(|answer| answer.is_some_and(has_left)).collect());
    });
}

/// Like [`ask_each`], with one question about a client id or a shared subscription.
pub(crate) fn ask_one<T: DeserializeOwned>(
    hub: &mut Hub,
    name: String,
    question: impl Fn(String) -> SessionQuestion,
    then: impl FnOnce(&mut Hub, T) + Send + 'static,
) {
    ask_about(hub, [name], question, |hub, mut answers| then(hub, answers.remove(0)));
}

/// Asks whether a shared subscription exists. `then` gets `false` also if the leader does not answer.
pub(crate) fn ask_has_share(hub: &mut Hub, name: String, then: impl FnOnce(&mut Hub, bool) + Send + 'static) {
    let group = hub.groups.route.session_group(&name);
    let query = SessionDocuments { json: json(&[SessionQuestion::HasShare(name)]) };
    leader_queries::ask(hub, group, &query, ANSWER_MAX, |hub, answer| {
        then(hub, answer.is_some_and(|answer| answer.json == json(&[true])));
    });
}

/// Like [`ask_each`], with the same question for all session groups.
pub(crate) fn ask_all_groups<T: DeserializeOwned>(
    hub: &mut Hub,
    question: &SessionQuestion,
    then: impl FnOnce(&mut Hub, Vec<T>) + Send + 'static,
) {
    let questions = hub.groups.route.all_session_groups().map(|group| (group, question.clone())).collect();
    ask_each(hub, questions, then);
}
