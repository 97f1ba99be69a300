//! Lists, retries and discards of dead letters. A retry and its mark are records of the log, so they are as durable as any message.
//!
//! Invariant: the first retry of a letter has a token that follows from its place, so the log stores it once, whoever sends it.

use std::ops::RangeInclusive;

use axum::http::StatusCode;
use holdfast_node_api::answer::Time;
use holdfast_node_api::page::Page;
use holdfast_node_base::cluster_time;
use holdfast_node_base::fault::Fault;
use holdfast_node_base::logged_message::{HistoryPosition, LoggedMessage, parse_time};
use holdfast_node_base::message::{Record, Token};
use holdfast_node_channel::history::{HistoryCursor, HistoryFilter, HistoryQuery};
use holdfast_node_channel::query::Query;
use holdfast_node_channel::query::append::{Append, Writer};
use holdfast_node_channel::query::publish_outcome::PublishOutcome;
use holdfast_node_channel::query::status::StatusQuery;
use holdfast_node_ingress::{Admitted, AdmittedEntry};
use holdfast_node_integration::dead_letter::{
    Description, description, encode_discard_mark, encode_retry_mark,
};
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;
use tokio::time::Instant;
use utoipa::{IntoParams, ToSchema};

use super::owed_letters::LetterPage;
use crate::auth::requester::Requester;
use crate::backlog::MessageCount;
use crate::context::input::page_query;
use crate::context::state::ApiState;
use crate::http::problem::Problem;

/// The first and the last dead letter, each as a time or as a position in the history.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct Retry {
    /// Time or position of the first one.
    from: Option<String>,
    /// Time or position of the last one.
    to: Option<String>,
    /// Also send those that were retried before. If `from` and `to` are the same position, that one is always sent.
    #[serde(default)]
    again: bool,
}

/// The first and the last dead letter, each as a time or as a position in the history.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct Discard {
    /// Time or position of the first one.
    from: Option<String>,
    /// Time or position of the last one.
    to: Option<String>,
}

/// Dead letters that are discarded.
#[derive(Serialize, ToSchema)]
pub(crate) struct Discarded {
    discarded: usize,
}

/// The dead letters that a retry or a discard asks for.
pub(crate) struct RetryRange {
    positions: RangeInclusive<HistoryPosition>,
    again: bool,
}

/// Dead letters that are sent again.
#[derive(Serialize, ToSchema)]
pub(crate) struct Retried {
    retried: usize,
    /// Those that were left out, because they were retried before. It is omitted if there are none.
    #[serde(skip_serializing_if = "Option::is_none")]
    skipped: Option<usize>,
    /// Only for refused messages: those that are still refused. They stay dead letters.
    #[serde(skip_serializing_if = "Option::is_none")]
    refused: Option<u64>,
    /// Those that were never retried, and that the caller has left out.
    #[serde(skip)]
    left_out: u64,
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(crate) struct DeadLetterQuery {
    /// Maximum number of items. A page can have fewer although next_cursor is set.
    #[param(minimum = 1, maximum = 1000, default = 100)]
    limit: Option<usize>,
    /// The next_cursor of the previous page.
    cursor: Option<String>,
    /// Start time: `-1h`, a time as in RFC 3339, the position of the previous dead letter, or `first`, which is the default.
    from: Option<String>,
    /// Leave out those that were retried.
    #[serde(default)]
    skip_retried: bool,
}

/// A message that was given up.
#[derive(Serialize, ToSchema)]
#[schema(as = DeadLetter)]
pub(crate) struct ListedLetter {
    /// With `offset`, the place of the dead letter in the log.
    partition: u16,
    offset: u64,
    /// Position for a retry.
    position: String,
    /// Time at which it was given up.
    time: Time,
    /// The topic of the message.
    topic: String,
    /// Its last failure.
    error: String,
    attempts: u32,
    /// Time of its last retry.
    #[schema(required)]
    retried: Option<Time>,
    /// Whether retention keeps it. That ends when it is retried, or taken by a durable subscriber or an integration.
    owed: bool,
    /// Only of a shared subscription: `$share/name/filter`.
    #[serde(skip_serializing_if = "Option::is_none")]
    subscription: Option<String>,
    /// Only of a shared subscription: the client id of the last member that had the message.
    #[serde(skip_serializing_if = "Option::is_none")]
    member: Option<String>,
    /// Only of a shared subscription: the kind of the failure, as one word.
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<String>,
}

impl ListedLetter {
    fn new(letter: &LoggedMessage, retried: Option<u64>, owed: bool) -> Option<Self> {
        let Description { topic, error, attempts, share } = description(&letter.record())?;
        let [subscription, member, reason] = share.map(|fields| fields.map(Some)).unwrap_or_default();
        Some(Self {
            partition: letter.partition.get(),
            offset: letter.offset,
            position: letter.position().to_string(),
            time: Time(letter.stamp),
            topic,
            error,
            attempts,
            retried: retried.map(Time),
            owed,
            subscription,
            member,
            reason,
        })
    }
}

/// Makes the retries of the letters of one source.
pub(crate) trait RetryEncoder {
    /// The encoded record that sends a letter again. `None`: it is left out.
    fn encode(
        &mut self,
        api: &ApiState,
        letter: &LoggedMessage,
    ) -> impl Future<Output = Result<Option<Vec<u8>>, Problem>> + Send;
}

impl Retried {
    /// Counts those that were left out as refused.
    pub(crate) fn with_refused(self) -> Self {
        Self { refused: Some(self.left_out), ..self }
    }

    /// A retry is no success if all that it found are dead letters of a receiver that was removed.
    pub(crate) fn unless_in_vain(self) -> Result<Self, Problem> {
        if self.left_out == 0 || self.retried > 0 || self.skipped.is_some() {
            return Ok(self);
        }
        let letters = MessageCount::exactly(self.left_out).words("dead letter");
        let detail = format!(
            "nothing was sent: the receiver of {letters} was removed. You can still list and read them"
        );
        Err(Problem::new(StatusCode::CONFLICT, detail).with_code("receiver_removed"))
    }
}

impl RetryRange {
    pub(crate) fn all() -> Self {
        let last = HistoryPosition { time: u64::MAX, partition: u16::MAX, offset: u64::MAX };
        Self { positions: HistoryPosition::default()..=last, again: false }
    }
}

impl Retry {
    pub(crate) fn range(self) -> Result<RetryRange, Problem> {
        let (first, last) = RetryRange::all().positions.into_inner();
        let positions = bound(self.from, first)?..=bound(self.to, last)?;
        Ok(RetryRange { again: self.again || positions.start() == positions.end(), positions })
    }
}

impl Discard {
    pub(crate) fn range(self) -> Result<RetryRange, Problem> {
        Retry { from: self.from, to: self.to, again: false }.range()
    }
}

/// One end of a range of dead letters. A time takes partition and offset from `open`.
fn bound(text: Option<String>, open: HistoryPosition) -> Result<HistoryPosition, Problem> {
    let Some(text) = text else { return Ok(open) };
    let at_time = || Some(HistoryPosition { time: parse_time(&text, cluster_time::group_time())?, ..open });
    let invalid =
        || Problem::bad_request(format!("`{text}` is neither a time nor the position of a message"));
    text.parse().ok().or_else(at_time).ok_or_else(invalid)
}

impl ApiState {
    /// The question for a page of dead letters.
    pub(crate) fn dead_letter_query(
        &self,
        filter: HistoryFilter,
        from: HistoryCursor,
        messages_max: usize,
    ) -> HistoryQuery {
        let time_max = self.answer_max / 5;
        HistoryQuery {
            filter,
            from,
            until: u64::MAX,
            below: Vec::new(),
            messages_max,
            bytes_max: 4 << 20,
            read_max: 64 << 20,
            time_max,
        }
    }

    /// A page of the dead letters with a Topic Filter, the oldest first.
    pub(crate) async fn list_dead_letters(
        &self,
        requester: &Requester,
        topics: String,
        url: DeadLetterQuery,
    ) -> Result<Page<ListedLetter>, Problem> {
        let page = page_query(url.limit, url.cursor.as_deref())?;
        let from = match page.after {
            Some(cursor) => cursor.parse().ok(),
            None => HistoryPosition::parse_start(
                url.from.as_deref().unwrap_or("first"),
                cluster_time::group_time(),
            )
            .map(Into::into),
        };
        let invalid = "`from` must be a time such as -1h or 2026-12-31T12:00:00Z, first, or the position of a dead letter";
        let from = from.ok_or_else(|| Problem::bad_request(invalid.to_owned()))?;
        let filter = self
            .history_filter(Some(topics), None, None, self.topic_access(requester.topic_roles()).await?)
            .await?;
        let query = self.dead_letter_query(
            HistoryFilter { skips_retried: url.skip_retried, ..filter },
            from,
            page.limit,
        );
        let LetterPage { page: found, owed, .. } = self.first_dead_letters(query).await?;
        let item = |letter: &LoggedMessage| {
            let place = (letter.partition, letter.offset);
            ListedLetter::new(letter, found.retried.get(&place).copied(), owed.contains(&place))
        };
        Ok(Page {
            items: found.messages.iter().filter_map(item).collect(),
            next: found.next.as_ref().map(ToString::to_string),
        })
    }

    /// The first page that has a letter, as far as the time allows. Discarded ones leave whole pages empty.
    async fn first_dead_letters(&self, mut query: HistoryQuery) -> Result<LetterPage, Problem> {
        let deadline = Instant::now() + self.answer_max / 2;
        loop {
            let found = self.read_dead_letters(query.clone()).await?;
            match &found.page.next {
                Some(next) if found.page.messages.is_empty() && Instant::now() < deadline => {
                    query.from = next.clone()
                }
                _ => return Ok(found),
            }
        }
    }

    /// Whether the log may have a dead letter with a Topic Filter.
    pub(crate) async fn has_dead_letters(&self, topics: &str) -> Result<bool, Problem> {
        let query = self.dead_letter_query(HistoryFilter::topics(topics), HistoryCursor::default(), 1);
        let page = self.first_dead_letters(query).await?.page;
        Ok(!page.messages.is_empty() || page.next.is_some())
    }

    /// The question for the first page of the dead letters that exist now within some positions.
    async fn range_query(
        &self,
        filter: &str,
        positions: &RangeInclusive<HistoryPosition>,
    ) -> Result<HistoryQuery, Problem> {
        let bounds =
            self.ask(|reply| Query::Status(StatusQuery::LogBounds { hold: Vec::new(), reply })).await?;
        let from = HistoryPosition::before(positions.start().time).into();
        Ok(HistoryQuery {
            until: positions.end().time,
            // A message that fails again is a new dead letter, which this request must not find.
            below: bounds.iter().map(|offsets| offsets.end).collect(),
            bytes_max: 1 << 20,
            ..self.dead_letter_query(HistoryFilter::topics(filter), from, 1_024)
        })
    }

    /// Counts the dead letters with a Topic Filter that are owed.
    pub(crate) async fn count_owed_letters(
        &self,
        filter: &str,
        RetryRange { positions, .. }: RetryRange,
        deadline: Instant,
    ) -> Result<MessageCount, Problem> {
        let mut query = self.range_query(filter, &positions).await?;
        let mut messages = 0;
        loop {
            let LetterPage { page, owed, .. } = self.read_dead_letters(query.clone()).await?;
            for letter in page.messages.iter().filter(|letter| positions.contains(&letter.position())) {
                let place = (letter.partition, letter.offset);
                messages += u64::from(owed.contains(&place) && !page.retried.contains_key(&place));
            }
            match page.next {
                Some(next) if Instant::now() < deadline => query.from = next,
                next => return Ok(MessageCount { messages, is_partial: next.is_some() }),
            }
        }
    }

    /// Releases the dead letters with a Topic Filter, and hides those that were not retried from lists and retries.
    pub(crate) async fn discard_dead_letters(
        &self,
        filter: String,
        RetryRange { positions, .. }: RetryRange,
    ) -> Result<Discarded, Problem> {
        let route = self.shared().await?.route;
        let mut query = self.range_query(&filter, &positions).await?;
        let mut discarded = 0;
        loop {
            let LetterPage { mut page, .. } = self.read_dead_letters(query.clone()).await?;
            page.messages.retain(|letter| positions.contains(&letter.position()));
            self.release_dead_letters(&page.messages).await?;
            page.messages.retain(|letter| !page.retried.contains_key(&(letter.partition, letter.offset)));
            let marks: Vec<_> = page
                .messages
                .iter()
                .map(|letter| AdmittedEntry::of_broker(route, &encode_discard_mark(letter, route)))
                .collect();
            discarded += marks.len();
            // A full disk may refuse the marks, and must not prevent its cure. Those letters stay listed until retention deletes them.
            let _ = tokio::time::timeout(self.answer_max, append(self, marks)).await;
            let Some(next) = page.next else { return Ok(Discarded { discarded }) };
            query.from = next;
        }
    }

    /// Stores the record that `encoder` makes of each dead letter with a Topic Filter, and then marks and releases the letter.
    pub(crate) async fn retry_dead_letters(
        &self,
        filter: String,
        RetryRange { positions, again }: RetryRange,
        mut encoder: impl RetryEncoder,
    ) -> Result<Retried, Problem> {
        let _turn = self.integrations.retry_turn.lock().await;
        let shared = self.shared().await?;
        let route = shared.route;
        let mut query = self.range_query(&filter, &positions).await?;
        let mut result = Retried { retried: 0, skipped: None, refused: None, left_out: 0 };
        loop {
            let LetterPage { page, owed, lowest_open } = self.read_dead_letters(query.clone()).await?;
            let (mut retries, mut marks, mut released) = (Vec::new(), Vec::new(), Vec::new());
            for letter in page.messages.iter().filter(|letter| positions.contains(&letter.position())) {
                let place = (letter.partition, letter.offset);
                let was_retried = page.retried.contains_key(&place);
                let Some(retry) = encoder.encode(self, letter).await? else {
                    result.left_out += u64::from(!was_retried);
                    continue;
                };
                // An earlier retry may have failed between its mark and its release.
                released.extend(owed.contains(&place).then(|| letter.clone()));
                if was_retried && !again {
                    *result.skipped.get_or_insert(0) += 1;
                    continue;
                }
                let token =
                    Token::of_retry(letter.partition.get(), letter.offset, lowest_open[&letter.partition]);
                let token = (!was_retried && !Fault::RetryWithoutToken.is_in(shared.fault)).then_some(token);
                let (record, _) = Record::decode(&retry).expect("it was just encoded");
                retries.push(AdmittedEntry::new(route, Admitted::of_broker(Record { token, ..record })));
                marks.push(AdmittedEntry::of_broker(route, &encode_retry_mark(letter, route)));
            }
            let count = retries.len();
            // A mark follows its retry, so that a failure in between hides no letter.
            let stored = async { append(self, retries).await && append(self, marks).await };
            if tokio::time::timeout(self.answer_max, stored).await != Ok(true) {
                let detail = format!(
                    "the log takes no messages now; at least {} dead letters are sent again",
                    result.retried
                );
                return Err(Problem::unavailable(&detail));
            }
            self.release_dead_letters(&released).await?;
            result.retried += count;
            let Some(next) = page.next else { return Ok(result) };
            query.from = next;
        }
    }
}

/// Stores records. Returns whether the log has all.
async fn append(api: &ApiState, entries: Vec<AdmittedEntry>) -> bool {
    let mut outcomes = Vec::new();
    for entry in entries {
        let (reply, outcome) = oneshot::channel();
        (api.broker.send)(Query::Append(Append { entry, writer: Writer::Operator, reply }));
        outcomes.push(outcome);
    }
    for outcome in outcomes {
        if outcome.await != Ok(PublishOutcome::Stored) {
            return false;
        }
    }
    true
}
