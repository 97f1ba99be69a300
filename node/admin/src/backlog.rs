//! What waits for a receiver: a session, a shared subscription, an integration or a Kafka group.
//!
//! Status, lists, trace, harm and events all count here. Invariant: a count that may have missed messages says so.

use std::collections::BTreeMap;
use std::ops::{AddAssign, Range};

use holdfast_codec::Qos;
use holdfast_node_api::answer::SharedSubscription;
use holdfast_node_api::format::counted;
use holdfast_node_api::kafka::ViewLag;
use holdfast_node_base::fault::Fault;
use holdfast_node_base::topic::overlaps;
use holdfast_node_channel::history::{HistoryRequest, MatchCount, MatchRange};
use holdfast_node_channel::query::Query;
use holdfast_node_channel::query::integration::IntegrationQuery;
use holdfast_node_channel::query::status::{SessionCursor, SessionStatus};
use holdfast_node_channel::reception::Reception;
use holdfast_node_channel::view::{ViewDocument, ViewQos0};
use holdfast_node_integration::row::{CursorCommand, IntegrationRow, client_id};
use holdfast_node_integration::settings::IntegrationSettings;
use holdfast_node_state::access::AccessKind;
use tokio::time::Instant;

use crate::context::state::ApiState;
use crate::http::problem::Problem;

/// A number of waiting messages.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct MessageCount {
    pub(crate) messages: u64,
    /// There may be more.
    pub(crate) is_partial: bool,
}

impl MessageCount {
    /// Messages that could not be counted.
    pub(crate) const UNCOUNTED: Self = Self { messages: 0, is_partial: true };

    pub(crate) fn exactly(messages: u64) -> Self {
        Self { messages, is_partial: false }
    }

    /// Whether it is certain that there are none.
    pub(crate) fn is_none(self) -> bool {
        self == Self::default()
    }

    /// The number with a noun, which is given in the singular.
    pub(crate) fn words(self, noun: &str) -> String {
        match (self.messages, self.is_partial) {
            (0, true) => format!("an unknown number of {noun}s"),
            (count, true) => format!("at least {}", counted(count, noun)),
            (count, false) => counted(count, noun),
        }
    }
}

impl AddAssign for MessageCount {
    fn add_assign(&mut self, other: Self) {
        self.messages += other.messages;
        self.is_partial |= other.is_partial;
    }
}

/// The messages that wait for one receiver, by its committed cursor.
#[derive(Clone, Debug, Default)]
pub(crate) struct Backlog {
    /// The messages after the cursor, for each filter.
    pub(crate) unread: Vec<MatchRange>,
    /// Messages that were read and are not finished.
    unfinished: u64,
    /// Their positions, where those are known. A shared subscription also lists the `held` ones.
    pub(crate) positions: Vec<(u16, u64)>,
    /// Messages that the members of a shared subscription hold. They stay with them when the cursor moves.
    held: u64,
    /// Whether a part of it is not known.
    is_partial: bool,
}

impl Backlog {
    /// The backlog of a session, without that of its shared subscriptions.
    pub(crate) fn of_session(SessionStatus { client, cursor, .. }: &SessionStatus) -> Self {
        let unfinished = client.inflight.saturating_sub(cursor.shared_flights);
        if client.backlog == 0 {
            return Self { unfinished, ..Self::default() };
        }
        let unread = cursor.subscriptions.iter().filter(|one| !one.is_shared()).map(|one| {
            let partitions = 0..one.starts.len().min(cursor.next.len());
            let owed =
                partitions.map(|partition| cursor.first_owed(one, partition, Qos::ExactlyOnce)..u64::MAX);
            let offsets = (0..).zip(owed).filter(|(_, offsets)| !offsets.is_empty()).collect();
            MatchRange {
                filter: one.filter.clone(),
                offsets,
                reception: Reception {
                    except_publisher: cursor.publisher.filter(|_| one.has_no_local()),
                    ..Reception::of_receiver(&client.client_id)
                },
                qos0_from: cursor.qos0_from.clone(),
            }
        });
        let is_partial = client.subscriptions > SessionCursor::SUBSCRIPTIONS_MAX as u64;
        Self { unread: unread.collect(), unfinished, is_partial, ..Self::default() }
    }

    /// The messages that no member holds. `share` is the answer of its session groups.
    pub(crate) fn of_share(share: &SharedSubscription) -> Self {
        let reception = Reception::of_receiver(&format!("$share/{}/{}", share.share, share.filter));
        Self {
            unfinished: share.waiting,
            positions: share.unfinished.clone(),
            held: share.unacknowledged,
            ..Self::of_filters([share.filter.as_str()], share.unread.clone(), reception)
        }
    }

    /// The backlog of a Kafka group in one view.
    pub(crate) async fn of_view(api: &ApiState, lag: &ViewLag) -> Result<Self, Problem> {
        let view: Option<ViewDocument> = api.document(AccessKind::View, &lag.view).await?;
        let Some(view) = view else { return Ok(Self::default()) };
        let offsets = lag.partitions.iter().map(|one| (one.partition, one.needed..u64::MAX)).collect();
        let reception = Reception { with_copies: view.qos0 == ViewQos0::Forward, ..Reception::default() };
        Ok(Self::of_filters(view.topics.iter().map(String::as_str), offsets, reception))
    }

    /// The backlog of an integration, after the seeks that its session has still to carry out.
    pub(crate) async fn of_integration(
        api: &ApiState,
        name: &str,
        row: &IntegrationRow,
    ) -> Result<Self, Problem> {
        let retries = client_id(name);
        // The cursor comes first, so a message that is read in between is not missed.
        let recorded = api.recorded_sessions(vec![retries.clone()], None).await?.pop();
        let question = |reply| Query::Integration(IntegrationQuery::Session { name: name.to_owned(), reply });
        let session = api.ask(question).await?;
        let mut next: BTreeMap<u32, u64> = (0..).zip(row.starts.iter().copied()).collect();
        let mut reception = Reception::of_receiver(&retries);
        if let Some(SessionStatus { cursor, .. }) = recorded {
            reception.except_publisher = cursor.publisher;
            // The committed cursor is a moment old, so only the worker knows that nothing waits.
            let is_idle = |live: SessionStatus| live.client.inflight == 0 && live.client.backlog == 0;
            let is_done = session.keeps_up && api.session(&retries, None).await.is_ok_and(is_idle);
            next = if is_done { BTreeMap::new() } else { session.needed };
            for (partition, offset) in &mut next {
                *offset = cursor.next.get(*partition as usize).map_or(*offset, |read| (*read).max(*offset));
            }
        }
        let mut unfinished = session.unfinished;
        for (_, command) in row.commands.range(session.configured.unwrap_or(0)..) {
            if let CursorCommand::Seek(to) = command {
                next.extend(to);
                unfinished.retain(|one| !to.contains_key(&one.partition));
            }
        }
        let offsets = next.into_iter().map(|(partition, next)| (partition as u16, next..u64::MAX)).collect();
        let settings = IntegrationSettings::parse(&row.settings).ok();
        let filters = settings.iter().flat_map(IntegrationSettings::subscriptions).map(|(filter, _)| filter);
        reception.with_copies = settings.as_ref().is_none_or(|settings| settings.forwards_qos0);
        Ok(Self {
            unfinished: unfinished.len() as u64,
            positions: unfinished.iter().map(|one| (one.partition as u16, one.offset)).collect(),
            // The filters of settings that this release cannot read are not known.
            is_partial: settings.is_none(),
            ..Self::of_filters(filters.chain([retries.as_str()]), offsets, reception)
        })
    }

    /// The messages of some filters at some offsets.
    pub(crate) fn of_filters<'a>(
        filters: impl IntoIterator<Item = &'a str>,
        offsets: Vec<(u16, Range<u64>)>,
        reception: Reception,
    ) -> Self {
        let range = |filter: &str| MatchRange {
            filter: filter.to_owned(),
            offsets: offsets.clone(),
            reception: reception.clone(),
            qos0_from: Vec::new(),
        };
        Self { unread: filters.into_iter().map(range).collect(), ..Self::default() }
    }

    /// The part that the cursor passes when it moves. `target` is its new offset in a partition, if it gets one.
    pub(crate) fn passed(mut self, target: impl Fn(u16) -> Option<u64>) -> Self {
        for (partition, offsets) in self.unread.iter_mut().flat_map(|range| &mut range.offsets) {
            offsets.end = offsets.end.min(target(*partition).unwrap_or(0));
        }
        let known = self.positions.len();
        self.positions.retain(|(partition, offset)| target(*partition).is_some_and(|next| *offset < next));
        if self.positions.len() < known {
            // Any of the passed ones may be held.
            self.unfinished = (self.positions.len() as u64).saturating_sub(self.held);
            self.is_partial |= self.held > 0 && !self.positions.is_empty();
        }
        self
    }

    /// All its messages. After the deadline it makes only one bounded read.
    pub(crate) async fn count(&self, api: &ApiState, deadline: Instant) -> Result<MessageCount, Problem> {
        let unread = self.find_unread(api, deadline).await?;
        // After a reset, an unfinished message can be after the cursor.
        let twice = self.positions.iter().filter(|one| unread.positions.binary_search(one).is_ok()).count();
        let messages = (unread.total + self.unfinished).saturating_sub(twice as u64);
        Ok(MessageCount { messages, is_partial: unread.is_partial })
    }

    /// Divides the messages after the cursor: the number of those that `other` lacks, and the positions of the rest.
    pub(crate) async fn split(
        &self,
        api: &ApiState,
        other: &Self,
        deadline: Instant,
    ) -> Result<(MessageCount, Vec<(u16, u64)>), Problem> {
        let MatchCount { total, mut positions, is_partial, .. } = self.find_unread(api, deadline).await?;
        let is_related =
            |range: &&MatchRange| self.unread.iter().any(|own| overlaps(&own.filter, &range.filter));
        let unread = other.unread.iter().filter(|range| total > 0 && is_related(range)).cloned().collect();
        let other = Self { unread, ..Self::default() }.find_unread(api, deadline).await?;
        if other.is_partial {
            return Ok((MessageCount::UNCOUNTED, Vec::new()));
        }
        positions.retain(|position| other.positions.binary_search(position).is_ok());
        Ok((MessageCount { messages: total - positions.len() as u64, is_partial }, positions))
    }

    /// The messages after the cursor. One read ends after some megabytes, and further ones follow until the deadline.
    pub(crate) async fn find_unread(&self, api: &ApiState, deadline: Instant) -> Result<MatchCount, Problem> {
        let mut found = MatchCount::default();
        let mut rest = self.unread.clone();
        rest.retain(|range| !range.offsets.is_empty());
        if api.has_fault(Fault::CountIncludesExpired).await {
            rest.iter_mut().for_each(|range| range.reception.unexpired_at = None);
        }
        if api.has_fault(Fault::CountOmitsRetries).await {
            rest.iter_mut().for_each(|range| range.reception.name = None);
        }
        while !rest.is_empty() {
            let part = api.read(|reply| HistoryRequest::Count(rest, reply)).await?;
            found.positions.extend(part.positions);
            found.oldest = found.oldest.into_iter().chain(part.oldest).min();
            for (filter, messages) in part.by_filter {
                *found.by_filter.entry(filter).or_default() += messages;
            }
            found.is_partial = part.is_partial;
            rest = if Instant::now() < deadline { part.rest } else { Vec::new() };
        }
        found.positions.sort_unstable();
        found.positions.dedup();
        found.total = found.positions.len() as u64;
        found.is_partial |= self.is_partial;
        Ok(found)
    }
}
