//! The retry of dead letters, for integrations and shared subscriptions. A retry is a record of the log, so it is as durable as any message.

use std::ops::RangeInclusive;

use holdfast_node_base::cluster_time;
use holdfast_node_base::logged_message::{HistoryPosition, LoggedMessage, parse_time};
use holdfast_node_channel::history::{HistoryFilter, HistoryQuery, HistoryRequest};
use holdfast_node_channel::query::Query;
use holdfast_node_channel::query::integration::IntegrationQuery;
use holdfast_node_channel::query::publish_outcome::PublishOutcome;
use holdfast_node_channel::query::status::StatusQuery;
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;
use utoipa::ToSchema;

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
}

/// Dead letters that are sent again.
#[derive(Serialize, ToSchema)]
pub(crate) struct Retried {
    retried: usize,
}

impl Retry {
    pub(crate) fn range(self) -> Result<RangeInclusive<HistoryPosition>, Problem> {
        let last = HistoryPosition { time: u64::MAX, partition: u16::MAX, offset: u64::MAX };
        Ok(bound(self.from, HistoryPosition::default())?..=bound(self.to, last)?)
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
    /// Stores the record that `encode` makes of each dead letter with a Topic Filter.
    pub(crate) async fn retry_dead_letters(
        &self,
        filter: String,
        range: RangeInclusive<HistoryPosition>,
        encode: impl Fn(&LoggedMessage) -> Option<Vec<u8>>,
    ) -> Result<Retried, Problem> {
        let bounds =
            self.ask(|reply| Query::Status(StatusQuery::LogBounds { hold: Vec::new(), reply })).await?;
        let mut query = HistoryQuery {
            filter: HistoryFilter::topics(&filter),
            from: HistoryPosition::before(range.start().time).into(),
            until: range.end().time,
            // A message that fails again is a new dead letter, which this request must not find.
            below: bounds.iter().map(|offsets| offsets.end).collect(),
            messages_max: 1_024,
            bytes_max: 1 << 20,
            read_max: 16 << 20,
            time_max: self.answer_max / 5,
        };
        let mut retried = 0;
        loop {
            let page = self.read(|reply| HistoryRequest::Page(Box::new(query.clone()), reply)).await?;
            let records: Vec<_> = page
                .messages
                .iter()
                .filter(|letter| range.contains(&letter.position()))
                .filter_map(&encode)
                .collect();
            let count = records.len();
            if tokio::time::timeout(self.answer_max, publish(self, records)).await != Ok(true) {
                let detail =
                    format!("the log takes no messages now; at least {retried} dead letters are sent again");
                return Err(Problem::unavailable(&detail));
            }
            retried += count;
            let Some(next) = page.next else { return Ok(Retried { retried }) };
            query.from = next;
        }
    }
}

/// Stores the retries of dead letters. Returns whether the log has all.
async fn publish(api: &ApiState, records: Vec<Vec<u8>>) -> bool {
    let mut outcomes = Vec::new();
    for record in records {
        let (reply, outcome) = oneshot::channel();
        (api.broker.send)(Query::Integration(IntegrationQuery::PublishRetry { record, reply }));
        outcomes.push(outcome);
    }
    for outcome in outcomes {
        if outcome.await != Ok(PublishOutcome::Stored) {
            return false;
        }
    }
    true
}
