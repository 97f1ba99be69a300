//! What clients, operator and HTTP target share: the parts that the seed has turned on, their logins, and the books.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use holdfast_chaos_checkers::books::{Account, Answer, Receipt};
use holdfast_chaos_net::endpoint::{ClientAccess, Endpoint};
use holdfast_chaos_net::seed::Seed;
use serde_json::json;

use super::super::api;
use super::super::context::StormContext;
use super::parts::{self, HOOK, Part, QUEUE};
use crate::http_sink::HttpSink;

/// The target refuses one of this many messages at its first attempt.
const REFUSED_BY_TARGET: u64 = 37;

/// The accounts by their names.
#[derive(Clone, Default)]
pub(super) struct Books {
    pub(super) accounts: BTreeMap<&'static str, Account>,
    /// Requests that the HTTP target has accepted.
    pub(super) accepted_requests: u64,
    refused_requests: BTreeSet<Vec<u8>>,
}

impl Books {
    pub(super) fn accounts_of(&mut self, part: &Part) -> impl Iterator<Item = &mut Account> {
        let accounts = self.accounts.iter_mut();
        accounts
            .filter(|(name, _)| part.accounts.iter().any(|(own, _)| own == *name))
            .map(|(_, account)| account)
    }

    /// The response of the HTTP target, which echoes the payload.
    fn respond(&mut self, account: &str, payload: &[u8]) -> Vec<u8> {
        let number = String::from_utf8_lossy(payload).parse::<u64>().unwrap_or(1);
        if number.is_multiple_of(REFUSED_BY_TARGET) && self.refused_requests.insert(payload.to_vec()) {
            return b"HTTP/1.1 400 Bad Request\r\nContent-Length: 0\r\n\r\n".to_vec();
        }
        self.accepted_requests += 1;
        if let Some(account) = self.accounts.get_mut(account) {
            account.receive(payload, Receipt::Delivery);
        }
        [format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n", payload.len()).as_bytes(), payload].concat()
    }
}

pub(super) struct World {
    pub(super) parts: Vec<&'static Part>,
    /// Sources make no pause meanwhile, so that each part of the backup has other messages.
    pub(super) is_backing_up: AtomicBool,
    /// Sources publish nothing meanwhile. Counts and traces have a low priority, so the last trials need idle CPU time.
    pub(super) are_sources_paused: AtomicBool,
    books: Arc<Mutex<Books>>,
    /// Messages of all parts have different numbers, so one that reaches the wrong consumer is noticed.
    next_message: AtomicU64,
    logins: BTreeMap<&'static str, Arc<ClientAccess>>,
    /// Client ids of the consumers that have got their SUBACK.
    subscribed: Mutex<BTreeSet<&'static str>>,
    target: HttpSink,
}

impl World {
    /// Turns on three quarters of the parts, and stores what they need.
    pub(super) fn create(context: &StormContext<'_>, seed: &mut Seed) -> io::Result<Self> {
        let parts: Vec<&Part> = parts::ALL.iter().filter(|_| seed.below(4) > 0).collect();
        let accounts = parts.iter().flat_map(|part| part.accounts);
        let accounts = accounts.map(|(name, guarantee)| (*name, Account::new(*guarantee))).collect();
        let books = Arc::new(Mutex::new(Books { accounts, ..Books::default() }));
        let target_books = Arc::clone(&books);
        let target_account =
            parts.iter().find(|part| part.name == HOOK).map_or("", |part| part.accounts[0].0);
        let target =
            HttpSink::responding(move |body| lock(&target_books).respond(target_account, body).into())?;
        let logins = add_users(context, &parts)?;
        let world = Self {
            parts,
            is_backing_up: AtomicBool::new(false),
            are_sources_paused: AtomicBool::new(false),
            books,
            next_message: AtomicU64::new(1),
            logins,
            subscribed: Mutex::default(),
            target,
        };
        for name in world.parts.iter().flat_map(|part| part.integrations) {
            world.save_integration(context, name, 0)?;
        }
        api::change(context, &format!("PUT shared_policies/{QUEUE}"), &json!({ "attempts_max": 3 }))?;
        Ok(world)
    }

    pub(super) fn save_integration(
        &self,
        context: &StormContext<'_>,
        name: &str,
        variant: u64,
    ) -> io::Result<()> {
        let settings = parts::integration(name, &format!("http://{}/", self.target.address), variant);
        api::change(context, &format!("PUT integrations/{name}"), &settings).map(drop)
    }

    pub(super) fn books(&self) -> MutexGuard<'_, Books> {
        lock(&self.books)
    }

    /// A random node, for this user.
    pub(super) fn endpoint(
        &self,
        context: &StormContext<'_>,
        user: Option<&str>,
        seed: &mut Seed,
    ) -> Endpoint {
        let (_, endpoint) = context.addresses.pick(seed);
        user.map_or(endpoint.clone(), |user| Endpoint::new(endpoint.address, &self.logins[user]))
    }

    /// The number of the next message.
    pub(super) fn next_message(&self) -> u64 {
        self.next_message.load(Ordering::SeqCst)
    }

    /// Enters a new message of a part into the books, and returns its number.
    pub(super) fn open_message(&self, part: &Part) -> u64 {
        let message = self.next_message.fetch_add(1, Ordering::SeqCst);
        self.books().accounts_of(part).for_each(|account| account.open(message));
        message
    }

    pub(super) fn answer(&self, part: &Part, message: u64, answer: Answer) {
        self.books().accounts_of(part).for_each(|account| account.answer(message, answer));
    }

    pub(super) fn receive(&self, part: &Part, payload: &[u8], receipt: Receipt) {
        // Only the last account is that of the subscribers.
        let skipped = if receipt == Receipt::Delivery { part.accounts.len() - 1 } else { 0 };
        let mut books = self.books();
        for (name, _) in &part.accounts[skipped..] {
            books.accounts.get_mut(name).expect("each part has its accounts").receive(payload, receipt);
        }
    }

    pub(super) fn subscribed(&self) -> MutexGuard<'_, BTreeSet<&'static str>> {
        lock(&self.subscribed)
    }

    pub(super) fn have_all_subscribed(&self) -> bool {
        self.subscribed().len() == self.parts.iter().map(|part| part.consumers.len()).sum::<usize>()
    }
}

/// Stores roles and users. Returns the login of each user.
fn add_users(
    context: &StormContext<'_>,
    parts: &[&'static Part],
) -> io::Result<BTreeMap<&'static str, Arc<ClientAccess>>> {
    for (name, role) in parts::roles() {
        api::change(context, &format!("PUT access/roles/{name}"), &role)?;
    }
    let mut logins = BTreeMap::new();
    for user in parts.iter().flat_map(|part| part.consumers).filter_map(|consumer| consumer.user) {
        let stored = json!({ "roles": [parts::role_of(user)], "generate_password": true });
        let response = api::change(context, &format!("PUT access/users/{user}"), &stored)?;
        let password =
            response["password"].as_str().ok_or_else(|| io::Error::other("no password was made"))?;
        logins.insert(user, Arc::new(ClientAccess::of_user(user, password)));
    }
    Ok(logins)
}

pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
