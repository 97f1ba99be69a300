//! Subscriptions of one session group, in the order of client id and filter.

use std::borrow::Cow;
use std::ops::Bound;

use holdfast_node_api::answer::{Lag, Subscription};
use holdfast_node_api::page::PageQuery;
use holdfast_node_channel::SubscriptionFilter;
use holdfast_node_channel::query::subscription::{RecordedSubscriptions, SubscriptionSearch};
use holdfast_node_state::session::Sessions;
use holdfast_node_state::session::record::{self, SessionRecord};

use crate::groups::table::Groups;

/// Looks that a connection counts for if its worker has to be asked.
const ASKED_COST: usize = 4;

/// A part of the list. `None`: the search names a client without a session.
pub(super) fn page(
    sessions: &Sessions,
    search: &SubscriptionSearch,
    page: &PageQuery,
    looked_max: usize,
    groups: &Groups,
) -> Option<RecordedSubscriptions> {
    let filter = SubscriptionFilter { filter: search.filter.clone(), topic: search.topic.clone() };
    let Some(client_id) = &search.client_id else {
        return Some(read(sessions.scan_from(Bound::Included(start(page).0)), &filter, page, looked_max));
    };
    let record = sessions.get(client_id)?;
    let lag = groups.lag_of(record, &groups.ends()).into_iter();
    let lag = Some(lag.map(|(partition, messages)| Lag { partition, messages }).collect());
    Some(RecordedSubscriptions {
        lag,
        ..read(std::iter::once((&**client_id, Cow::Borrowed(record))), &filter, page, usize::MAX)
    })
}

/// Client id and filter after which a page begins.
fn start(page: &PageQuery) -> (&str, &str) {
    let after = page.after.as_deref().unwrap_or_default();
    after.split_once('\0').unwrap_or((after, ""))
}

/// Reads sessions until there are more subscriptions than the page takes, or `looked_max` looks.
fn read<'a>(
    records: impl Iterator<Item = (&'a str, Cow<'a, SessionRecord>)>,
    wanted: &SubscriptionFilter,
    page: &PageQuery,
    looked_max: usize,
) -> RecordedSubscriptions {
    let (client_id, filter) = start(page);
    let (mut found, mut looked, mut last) = (RecordedSubscriptions::default(), 0, "");
    for (own, record) in records {
        if looked >= looked_max {
            found.page.next = Some(Subscription::end_of(last));
            break;
        }
        if let Some(owner) = record.core.owner.filter(|_| !record.core.durable()) {
            found.connections.push((own.to_owned(), owner));
            looked += ASKED_COST - 1;
        }
        let first = record.subscriptions.partition_point(|one| own == client_id && *one.filter <= *filter);
        for subscription in &record.subscriptions[first..] {
            looked += 1;
            if wanted.shows(&subscription.filter) {
                found.page.items.extend(view(own, subscription));
            }
            if found.page.items.len() > page.limit || looked >= looked_max {
                found.page.next = Some(format!("{own}\0{}", subscription.filter));
                return found;
            }
        }
        looked += 1;
        last = own;
    }
    found
}

fn view(client_id: &str, subscription: &record::Subscription) -> Option<Subscription> {
    let options = u8::try_from(subscription.options).ok()?;
    let id = (subscription.id > 0).then_some(subscription.id);
    Subscription::of(client_id, &subscription.filter, options, id)
}
