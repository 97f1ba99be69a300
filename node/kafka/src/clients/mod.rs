//! The clients of this node, and their authentication by the providers of MQTT.
//!
//! Answers of providers and changes of credentials take effect in the order in which they come, before any task runs.

mod client;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;

use holdfast_node_access::logins::{ProviderReason, Stranger};
use holdfast_node_access::{CredentialId, Policy, is_jwt};
use holdfast_node_authentication::{
    Attempt, AttemptStep, GUESSER_INTERVAL, GuessLimit, Login, REFUSAL_INTERVAL, Verifiers,
};
use holdfast_node_base::metrics::{Connect, kafka::set_connections};
use holdfast_node_channel::planned_access::HarmedConnections;
use holdfast_node_channel::{
    AccessChanged, ConnectionKey, CountClosed, ReplyTo, Request, SecretCheck, ServiceCall,
};
use tokio::sync::oneshot;

use crate::context::Context;
use client::Access;

pub(crate) use client::Client;
pub use client::ListenerConfig;

/// Clients of all Kafka listeners of a node.
const CLIENTS_MAX: usize = 1_000;

/// How a step of an authentication ends.
pub(crate) enum Verdict {
    /// With the last message of SCRAM.
    Admitted(Vec<u8>),
    Challenge(Vec<u8>),
    Refused,
    /// A limit is reached or a provider is down. A client may give up for good after a refusal, so it is only closed.
    Unavailable,
}

struct Authentication {
    attempt: Attempt,
    reply: Option<oneshot::Sender<Verdict>>,
}

pub(crate) struct Clients {
    context: Rc<Context>,
    verifiers: Option<Verifiers>,
    all: RefCell<BTreeMap<ConnectionKey, Rc<Client>>>,
    authenticating: RefCell<BTreeMap<ConnectionKey, Authentication>>,
}

impl Clients {
    pub(crate) fn new(context: Rc<Context>, verifiers: Option<Verifiers>) -> Self {
        set_connections(0);
        Self { context, verifiers, all: RefCell::default(), authenticating: RefCell::default() }
    }

    pub(crate) fn add(&self, listener: Rc<ListenerConfig>, address: IpAddr) -> Rc<Client> {
        let client = Rc::new(Client::new(Rc::clone(&self.context), listener, address));
        self.all.borrow_mut().insert(client.key, Rc::clone(&client));
        set_connections(self.all.borrow().len());
        client
    }

    pub(crate) fn remove(&self, client: &Client) {
        self.authenticating.borrow_mut().remove(&client.key);
        self.all.borrow_mut().remove(&client.key);
        set_connections(self.all.borrow().len());
    }

    /// Ends the connections that may not stay.
    pub(crate) fn refresh(&self) {
        for client in self.all.borrow().values() {
            client.refresh();
        }
    }

    /// Counts the connections that a change of access would close or restrict.
    pub(crate) fn count_harmed(&self, question: &CountClosed) {
        let mut harmed = HarmedConnections::default();
        for client in self.all.borrow().values() {
            client.count_harmed(question, &mut harmed);
        }
        question.tally.add(&harmed.counts());
    }

    pub(crate) fn follow_access(&self, change: &AccessChanged) {
        let is_stale =
            |name: &str| change.stale_groups.contains(&self.context.config.route.session_group(name));
        let mut authenticating = self.authenticating.borrow_mut();
        for (key, client) in self.all.borrow().iter() {
            let mut changed = change.credentials.iter();
            let is_withdrawn = match (authenticating.get_mut(key), &mut *client.access.borrow_mut()) {
                (Some(Authentication { attempt, .. }), _) => {
                    changed.for_each(|(id, now)| attempt.follow_credential(id, now.as_ref()));
                    attempt.credentials().map(CredentialId::group_name).any(is_stale)
                }
                (_, Access::Admitted(Some(rights))) => {
                    rights.principal().credential_group_names().any(is_stale)
                        || changed.any(|(id, now)| rights.follow_credential(id, now.as_ref()).is_err())
                }
                _ => false,
            };
            if is_withdrawn || !client.refresh() {
                authenticating.remove(key);
                client.end();
            }
        }
    }

    fn guess_limit(&self, client: &Client) -> GuessLimit<'_> {
        let client = Stranger::new(client.address.get(), self.context.timers.now());
        GuessLimit { logins: &self.context.config.log.shared.logins, client, now: self.context.group_time() }
    }

    /// Asks the providers about a client.
    pub(crate) async fn authenticate(&self, client: &Client, login: Login) -> Verdict {
        let context = &self.context;
        if !context.config.log.shared.limits().admits_address(client.address.get(), context.timers.now()) {
            return self.refuse_by_limit(
                client,
                ProviderReason::limit(
                    "limits.connects.address",
                    "it connects too often (limits.connects.address)",
                ),
            );
        }
        let Some(policy) = client.policy() else {
            return self.check_room(client).unwrap_or_else(|| {
                client.access.replace(Access::Admitted(None));
                Verdict::Admitted(Vec::new())
            });
        };
        let user = login.scram.as_ref().map(|scram| scram.user()).or(login.user.as_deref());
        if let Some(block) = client.block(&policy, user) {
            // An operator could log in with a token.
            let user = user.filter(|user| !is_jwt(user.as_bytes())).map(str::to_owned);
            return self.refuse(client, user, vec![ProviderReason::blocked(block)]);
        }
        let (attempt, step) = Attempt::begin(&policy, login, context.date());
        self.await_verdict(client, attempt, step).await
    }

    /// A client has answered the challenge of SCRAM.
    pub(crate) async fn challenge_answered(&self, client: &Client, message: &[u8]) -> Verdict {
        let Some(Authentication { mut attempt, .. }) = self.authenticating.borrow_mut().remove(&client.key)
        else {
            return Verdict::Unavailable;
        };
        let step = self.guess_limit(client).challenge_answered(&mut attempt, message);
        self.await_verdict(client, attempt, step).await
    }

    /// A refusal comes after a fixed time, so that it does not show what was wrong.
    async fn await_verdict(&self, client: &Client, attempt: Attempt, step: AttemptStep) -> Verdict {
        let (limit, timers, (reply, verdict)) =
            (self.guess_limit(client), &self.context.timers, oneshot::channel());
        let interval = if limit.must_wait(&attempt) { GUESSER_INTERVAL } else { REFUSAL_INTERVAL };
        self.authenticating.borrow_mut().insert(client.key, Authentication { attempt, reply: Some(reply) });
        self.advance(client.key, |_, _| step);
        let verdict = verdict.await.unwrap_or(Verdict::Unavailable);
        if matches!(verdict, Verdict::Refused | Verdict::Unavailable) {
            timers.sleep(interval - (timers.now() - limit.client.since) % interval).await;
        }
        verdict
    }

    /// Gives an attempt what it has waited for.
    pub(crate) fn advance(
        &self,
        key: ConnectionKey,
        next: impl FnOnce(&mut Attempt, &Policy) -> AttemptStep,
    ) {
        let Some(mut pending) = self.authenticating.borrow_mut().remove(&key) else { return };
        let Some(client) = self.all.borrow().get(&key).cloned() else { return };
        let Some(policy) = client.policy() else { return };
        let step = next(&mut pending.attempt, &policy);
        let verdict = self.follow(&client, &policy, &mut pending.attempt, step);
        let goes_on = matches!(verdict, None | Some(Verdict::Challenge(_)));
        if let Some(verdict) = verdict
            && let Some(reply) = pending.reply.take()
        {
            // The connection may have closed.
            let _ = reply.send(verdict);
        }
        if goes_on {
            self.authenticating.borrow_mut().insert(key, pending);
        }
    }

    /// Does what an attempt asks for. `None`: an answer has to come first.
    fn follow(
        &self,
        client: &Client,
        policy: &Arc<Policy>,
        attempt: &mut Attempt,
        step: AttemptStep,
    ) -> Option<Verdict> {
        let (limit, worker, connection) = (self.guess_limit(client), self.context.config.worker, client.key);
        let (step, stranger) = limit.recall(attempt, policy, step);
        let user = attempt.client(client.address.get()).user;
        match step {
            AttemptStep::FindCredentials => {
                let (user, client_id) = attempt.names();
                self.context.config.log.hub.send_one(Request::FindCredentials {
                    from: ReplyTo { worker, connection, tag: 0 },
                    user,
                    client_id,
                });
            }
            AttemptStep::Check(secret) => self.verifiers.as_ref()?.pool.send(&mut vec![SecretCheck {
                worker,
                connection,
                secret,
                stranger,
                attempt: attempt.presence(),
            }]),
            AttemptStep::Ask(question) => self.verifiers.as_ref()?.services.send(&mut vec![ServiceCall {
                worker,
                connection,
                question,
                stranger,
                attempt: attempt.presence(),
            }]),
            AttemptStep::Challenge(message) => return Some(Verdict::Challenge(message)),
            AttemptStep::RefuseBusy => {
                return Some(self.refuse_by_limit(
                    client,
                    ProviderReason::busy("too many clients are waiting for authentication"),
                ));
            }
            AttemptStep::Refuse => {
                limit.count_refusal(attempt);
                let refused = self.refuse(client, user, attempt.reasons(policy));
                return Some(if attempt.is_undecided() { Verdict::Unavailable } else { refused });
            }
            AttemptStep::Accept(principal) => {
                attempt.accepted_digest().inspect(|digest| limit.logins.verified(*digest, limit.now));
                if let Some((secret, verifiers)) = attempt.rehash.take().zip(self.verifiers.as_ref()) {
                    verifiers.pool.send(&mut vec![SecretCheck {
                        worker,
                        connection,
                        secret,
                        stranger: None,
                        attempt: attempt.presence(),
                    }]);
                }
                return Some(self.check_room(client).unwrap_or_else(
                    || match client.admit(policy, *principal) {
                        Ok(()) => Verdict::Admitted(attempt.take_proof().unwrap_or_default()),
                        Err(reason) => self.refuse(client, user, vec![reason]),
                    },
                ));
            }
        }
        None
    }

    /// Refuses a client if its node or listener is full.
    fn check_room(&self, client: &Client) -> Option<Verdict> {
        let all = self.all.borrow();
        let admitted = || all.values().filter(|other| other.is_admitted());
        if admitted().count() >= CLIENTS_MAX {
            return Some(self.refuse_by_limit(
                client,
                ProviderReason::busy("the node has 1,000 Kafka connections; this limit is fixed"),
            ));
        }
        let is_full = admitted().filter(|other| other.listener.number == client.listener.number).count()
            >= client.listener.connections_max?;
        let reason = "the listener is full (listener.*.connections_max)";
        is_full.then(|| {
            self.refuse_by_limit(client, ProviderReason::limit("listener.*.connections_max", reason))
        })
    }

    fn refuse(&self, client: &Client, user: Option<String>, reasons: Vec<ProviderReason>) -> Verdict {
        self.context.config.log.shared.totals().add_refused(Connect::Unauthorized);
        client.report_as(user, reasons);
        Verdict::Refused
    }

    fn refuse_by_limit(&self, client: &Client, reason: ProviderReason) -> Verdict {
        self.context.config.log.shared.totals().add_refused(Connect::Quota);
        client.report_as(None, vec![reason]);
        Verdict::Unavailable
    }
}
