//! Sessions of one group, as the admin API shows them.

use std::ops::Bound;

use holdfast_node_access::{Subject, SubjectUser};
use holdfast_node_api::answer::{Client, ClientFilter, SessionState, Time};
use holdfast_node_api::page::{Page, PageQuery};
use holdfast_node_channel::query::harm::DurableSession;
use holdfast_node_channel::query::status::SessionCursor;
use holdfast_node_state::session::Sessions;
use holdfast_node_state::session::record::{NEVER, SessionRecord};

use crate::groups::table::Groups;

/// Topic Filters that take as long to copy as one session takes to read.
const FILTERS_PER_LOOK: usize = 4;

/// A session as the API shows it. `ends` are the next offsets of the partitions.
pub(crate) fn client(record: &SessionRecord, groups: &Groups, ends: &[u64]) -> Client {
    let core = &record.core;
    let connected = core.owner.is_some();
    let backlog = groups.lag_of(record, ends).iter().map(|(_, messages)| messages).sum();
    Client {
        client_id: core.client_id.clone(),
        state: if connected { SessionState::Connected } else { SessionState::Disconnected },
        node: core.owner.map(|owner| owner.node),
        protocol: match core.level {
            3 => "3.1",
            4 => "3.1.1",
            _ => "5.0",
        }
        .to_owned(),
        address: connected.then(|| core.peer.clone()),
        since: Time(core.since),
        keep_alive_seconds: core.keep_alive,
        session_expiry_seconds: (core.expiry != NEVER).then_some(core.expiry),
        user: user(record),
        subscriptions: record.subscriptions.len() as u64,
        inflight: record.window.flights.len() as u64,
        backlog,
    }
}

/// Sessions in the order of their client ids.
pub(super) fn page(
    sessions: &Sessions,
    filter: &ClientFilter,
    page: &PageQuery,
    looked_max: usize,
    groups: &Groups,
) -> Page<Client> {
    let prefix = filter.prefix.as_str();
    let from = match page.after.as_deref() {
        Some(after) if after >= prefix => Bound::Excluded(after),
        _ => Bound::Included(prefix),
    };
    let ends = groups.ends();
    let (mut items, mut last) = (Vec::new(), None::<&str>);
    for (looked, (id, record)) in
        sessions.scan_from(from).take_while(|(id, _)| id.starts_with(prefix)).enumerate()
    {
        let record = &*record;
        let fits = fits(filter, record);
        if looked == looked_max || fits && items.len() == page.limit {
            return Page { items, next: last.map(str::to_owned) };
        }
        if fits {
            items.push(client(record, groups, &ends));
        }
        last = Some(id);
    }
    Page { items, next: None }
}

/// The durable sessions of clients after a client id, for the harm of a change. Those of integrations are left out.
pub(super) fn durable(
    sessions: &Sessions,
    after: Option<&str>,
    user: Option<&str>,
    looked_max: usize,
    groups: &Groups,
) -> Page<DurableSession> {
    let ends = groups.ends();
    let mut page = Page::default();
    let mut looked = 0;
    for (id, record) in sessions.scan_from(after.map_or(Bound::Unbounded, Bound::Excluded)) {
        let core = &record.core;
        let is_of_user = user.is_none_or(|user| Subject::parse(&core.username).name() == Some(user));
        if record.has_claim() && core.configured == 0 && is_of_user {
            let own = record.subscriptions.iter().filter(|one| !one.filter.starts_with("$share/"));
            let filters: Vec<_> =
                own.take(SessionCursor::SUBSCRIPTIONS_MAX).map(|one| one.filter.clone()).collect();
            let lag = groups.lag_of(&record, &ends);
            looked += filters.len() / FILTERS_PER_LOOK;
            page.items.push(DurableSession {
                client_id: id.to_owned(),
                subject: core.username.clone(),
                is_connected: core.owner.is_some(),
                filters,
                has_backlog: !record.window.flights.is_empty() || lag.iter().any(|(_, count)| *count > 0),
            });
        }
        looked += 1;
        if looked >= looked_max {
            page.next = Some(id.to_owned());
            break;
        }
    }
    page
}

/// Whether a list includes a session.
fn fits(filter: &ClientFilter, record: &SessionRecord) -> bool {
    let ClientFilter { state, user: wanted, address, node, .. } = filter;
    let owner = record.core.owner;
    let is_at = |address: &String| owner.is_some() && record.core.peer.starts_with(address.as_str());
    record.core.client_id.contains(&filter.contains)
        && state.is_none_or(|state| (state == SessionState::Connected) == owner.is_some())
        && node.is_none_or(|node| owner.is_some_and(|owner| owner.node == node))
        && address.as_ref().is_none_or(is_at)
        && wanted.as_ref().is_none_or(|wanted| user(record).as_ref() == Some(wanted))
}

/// User name of the last connection.
fn user(record: &SessionRecord) -> Option<String> {
    let subject = Subject::parse(&record.core.username);
    match subject.user {
        SubjectUser::Provider(rest) => Some(format!("provider:{rest}")),
        _ => subject.name().map(str::to_owned),
    }
}
