//! Resolves host names for threads that must not wait in the system's resolver.
//!
//! Invariants: a name has at most one look-up, on a thread of its own. A look-up goes on when its callers give up, so their next
//! attempt has its answer. An earlier answer is used only while the resolver is slow.

use std::collections::HashMap;
use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::sync::{Arc, LazyLock, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

/// Time that the system's resolver may take by default: five seconds for each of three name servers, twice. resolv.conf(5).
pub const LOOKUP_MAX: Duration = Duration::from_secs(30);
/// Duration of a look-up from which on the earlier answer is used. A name server that works is faster.
pub const SLOW_AFTER: Duration = Duration::from_millis(500);
/// Age up to which an earlier answer is used. RFC 8767, 5 suggests one to three days.
const ANSWER_AGE_MAX: Duration = Duration::from_secs(24 * 3_600);
/// Look-ups that run at a time. A further name has only its earlier answer.
const LOOKUPS_MAX: usize = 128;
/// Names whose answers are kept. With one more, all are forgotten.
const ANSWERS_MAX: usize = 4_096;

/// The resolver for the servers that a node calls. The link has its own, so that these cannot use up its look-ups.
pub static RESOLVER: LazyLock<Resolver> = LazyLock::new(Resolver::default);

/// Reasons why a name has no addresses.
#[derive(Clone, Debug, thiserror::Error)]
pub enum LookupError {
    /// The system's resolver has failed, or its thread cannot be started.
    #[error("{0}")]
    Failed(Arc<io::Error>),
    /// Too many look-ups run.
    #[error("{LOOKUPS_MAX} other names wait for the name server")]
    Busy,
    /// The text is no address.
    #[error("it is not HOST:PORT")]
    Malformed,
}

type LookupResult = Result<Vec<SocketAddr>, LookupError>;
/// Returns the addresses of a host. It blocks.
type LookUp = dyn Fn(&str) -> io::Result<Vec<SocketAddr>> + Send + Sync;

/// The running look-ups and the last answers.
pub struct Resolver {
    look_up: Arc<LookUp>,
    names: Arc<Mutex<Names>>,
}

#[derive(Default)]
struct Names {
    running: HashMap<String, Lookup>,
    answers: HashMap<String, Answer>,
}

#[derive(Clone)]
struct Lookup {
    began_at: Instant,
    result: watch::Receiver<Option<LookupResult>>,
}

struct Answer {
    received_at: Instant,
    addresses: Vec<SocketAddr>,
}

impl Default for Resolver {
    fn default() -> Self {
        Self::new(|host| Ok((host, 0).to_socket_addrs()?.collect()))
    }
}

impl Resolver {
    fn new(look_up: impl Fn(&str) -> io::Result<Vec<SocketAddr>> + Send + Sync + 'static) -> Self {
        Self { look_up: Arc::new(look_up), names: Arc::default() }
    }

    /// The addresses of `host`, with `port`. The first look-up of a name takes as long as the system's resolver does.
    ///
    /// # Errors
    /// [`LookupError`] if the name has no addresses. The caller may try again.
    pub async fn resolve(&self, host: &str, port: u16) -> LookupResult {
        if let Ok(literal) = host.parse::<IpAddr>() {
            return Ok(vec![SocketAddr::new(literal, port)]);
        }
        let earlier = lock(&self.names).earlier_answer(host);
        let mut addresses = match (self.join_lookup(host), earlier) {
            (Ok(lookup), Some(earlier)) => {
                timeout_at(lookup.began_at + SLOW_AFTER, lookup.finished()).await.unwrap_or(Ok(earlier))?
            }
            (Ok(lookup), None) => lookup.finished().await?,
            (Err(error), earlier) => earlier.ok_or(error)?,
        };
        addresses.iter_mut().for_each(|address| address.set_port(port));
        Ok(addresses)
    }

    /// The same for `HOST:PORT`.
    ///
    /// # Errors
    /// The same.
    pub async fn resolve_address(&self, address: &str) -> LookupResult {
        if let Ok(literal) = address.parse() {
            return Ok(vec![literal]);
        }
        let (host, port) = address.rsplit_once(':').ok_or(LookupError::Malformed)?;
        self.resolve(host, port.parse().map_err(|_| LookupError::Malformed)?).await
    }

    /// The running look-up of `host`, or a new one.
    fn join_lookup(&self, host: &str) -> Result<Lookup, LookupError> {
        let mut names = lock(&self.names);
        if let Some(running) = names.running.get(host) {
            return Ok(running.clone());
        }
        if names.running.len() >= LOOKUPS_MAX {
            return Err(LookupError::Busy);
        }
        let (sender, result) = watch::channel(None);
        let look_up = Arc::clone(&self.look_up);
        let table = Arc::clone(&self.names);
        let name = host.to_owned();
        // Nobody joins the thread, because the stop of a node must not wait for a name server.
        let spawned = std::thread::Builder::new().name("lookup".to_owned()).spawn(move || {
            let result = look_up(&name).map_err(failed);
            lock(&table).finish(name, &result);
            sender.send_replace(Some(result));
        });
        spawned.map_err(failed)?;
        let lookup = Lookup { began_at: Instant::now(), result };
        names.running.insert(host.to_owned(), lookup.clone());
        Ok(lookup)
    }
}

impl Names {
    fn earlier_answer(&self, host: &str) -> Option<Vec<SocketAddr>> {
        let answer = self.answers.get(host)?;
        (answer.received_at.elapsed() < ANSWER_AGE_MAX).then(|| answer.addresses.clone())
    }

    /// A failure leaves the earlier answer: it may only say that no name server was reached.
    fn finish(&mut self, host: String, result: &LookupResult) {
        self.running.remove(&host);
        let Ok(addresses) = result else { return };
        if self.answers.len() >= ANSWERS_MAX && !self.answers.contains_key(&host) {
            self.answers.clear();
        }
        self.answers.insert(host, Answer { received_at: Instant::now(), addresses: addresses.clone() });
    }
}

impl Lookup {
    async fn finished(mut self) -> LookupResult {
        let result = self.result.wait_for(Option::is_some).await.ok().and_then(|result| result.clone());
        result.expect("the thread of a look-up sends its result")
    }
}

fn failed(error: io::Error) -> LookupError {
    LookupError::Failed(Arc::new(error))
}

fn lock(names: &Mutex<Names>) -> MutexGuard<'_, Names> {
    names.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{Sender, channel};

    use tokio::time::timeout;

    use super::*;

    /// A resolver whose look-ups each wait for an answer from the test. `None` is a failure.
    fn resolver() -> (Resolver, Sender<Option<&'static str>>) {
        let (sender, answers) = channel::<Option<&str>>();
        let answers = Mutex::new(answers);
        let resolver = Resolver::new(move |_| {
            let answer = answers.lock().unwrap().recv().ok().flatten().ok_or(io::ErrorKind::NotFound)?;
            Ok(vec![SocketAddr::new(answer.parse().unwrap(), 0)])
        });
        (resolver, sender)
    }

    async fn give_up_on(resolver: &Resolver, host: &str) {
        assert!(timeout(Duration::ZERO, resolver.resolve(host, 1)).await.is_err());
    }

    /// Ends the running look-up of `kelp`.
    async fn finish(
        resolver: &Resolver,
        answers: &Sender<Option<&'static str>>,
        answer: Option<&'static str>,
    ) {
        let running = lock(&resolver.names).running["kelp"].clone();
        answers.send(answer).unwrap();
        assert_eq!(running.finished().await.is_ok(), answer.is_some());
    }

    #[tokio::test]
    async fn a_slow_look_up_outlasts_its_caller_and_its_answer_serves_while_the_next_one_is_slow() {
        let (resolver, answers) = resolver();
        give_up_on(&resolver, "kelp").await;
        for (answer, used) in
            [(Some("10.0.0.1"), "10.0.0.1:7"), (None, "10.0.0.1:7"), (Some("10.0.0.2"), "10.0.0.2:7")]
        {
            finish(&resolver, &answers, answer).await;
            assert_eq!(resolver.resolve_address("kelp:7").await.unwrap(), [used.parse().unwrap()]);
        }
    }

    #[tokio::test]
    async fn a_prompt_answer_or_failure_comes_before_the_earlier_answer() {
        let (resolver, answers) = resolver();
        for answer in [Some("10.0.0.1"), Some("10.0.0.2"), None] {
            resolver.join_lookup("kelp").unwrap();
            // However loaded the machine is, this look-up is not slow.
            lock(&resolver.names).running.get_mut("kelp").unwrap().began_at += Duration::from_secs(3_600);
            let (found, ()) =
                tokio::join!(biased; resolver.resolve("kelp", 7), async { answers.send(answer).unwrap() });
            assert_eq!(found.ok().map(|found| found[0].ip().to_string()).as_deref(), answer);
        }
    }

    #[tokio::test]
    async fn look_ups_do_not_pile_up() {
        let (resolver, _answers) = resolver();
        for number in 0..2 * LOOKUPS_MAX {
            give_up_on(&resolver, &format!("kelp-{}", number / 2)).await;
        }
        assert!(matches!(resolver.resolve("reef", 1).await, Err(LookupError::Busy)));
        assert!(resolver.resolve("10.0.0.1", 1).await.is_ok());
    }
}
