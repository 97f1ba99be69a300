//! The tasks of the Kafka thread, and the events that they wait for.

use std::cell::RefCell;
use std::net::Ipv4Addr;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{self, Poll};

use futures_util::future::LocalBoxFuture;
use futures_util::stream::{FuturesUnordered, StreamExt};
use holdfast_node_authentication::Verifiers;
use holdfast_node_channel::kafka::KafkaEvent;
use holdfast_node_channel::query::Query;
use holdfast_node_channel::{
    Accepted, Event, FetchEvent, FetchKind, FetchRequest, Mailbox, Request, SecretResult, Wake,
};
use holdfast_node_state::access::AccessOp;
use tokio::sync::oneshot;

use crate::api::{Broker, Connection, answer_query};
use crate::clients::Clients;
use crate::context::{Context, ServiceConfig};
use crate::groups::Groups;
use crate::reads::{Readers, Reads, ReplicaReader};
use crate::removals::find_removals;

/// The Kafka side of a node, without sockets.
pub struct Service {
    pub(crate) broker: Rc<Broker>,
    tasks: FuturesUnordered<LocalBoxFuture<'static, ()>>,
    fetches: Arc<Mailbox<FetchEvent>>,
    /// Sockets that the driver has to take.
    pub(crate) accepted: Vec<Accepted>,
    pub(crate) is_stopped: bool,
}

struct WakeInbox(Arc<Mailbox<Event>>);

impl Wake for WakeInbox {
    fn wake(&self) {
        self.0.wake_reader();
    }
}

impl Drop for Service {
    fn drop(&mut self) {
        // Tasks refer to the context, and through it to the store.
        self.broker.context.spawned.take();
    }
}

impl Service {
    /// A service that reads on the thread of its caller and verifies no secrets, for simulations.
    pub fn without_threads(config: ServiceConfig) -> Self {
        let reader = ReplicaReader::new(config.log.clone(), config.route.partitions());
        Self::new(config, Readers::Inline(RefCell::new(reader).into()), None)
    }

    pub(crate) fn new(config: ServiceConfig, readers: Readers, verifiers: Option<Verifiers>) -> Self {
        let fetches = Arc::new(Mailbox::waking(Box::new(WakeInbox(Arc::clone(&config.inbox)))));
        let context = Rc::new(Context::new(config));
        let reads = Rc::new(Reads::new(Rc::clone(&context), readers));
        reads.send(FetchRequest::Listen(FetchKind::Kafka, Arc::clone(&fetches)));
        let (groups, clients) =
            (Groups::start(&context, &reads), Clients::new(Rc::clone(&context), verifiers));
        let broker = Rc::new(Broker { context, reads, groups, clients, memory: Default::default() });
        Self { broker, tasks: FuturesUnordered::new(), fetches, accepted: Vec::new(), is_stopped: false }
    }

    /// Answers a request, which comes without its length, on an anonymous connection of its own from loopback.
    pub fn request(&self, frame: Vec<u8>) -> oneshot::Receiver<Vec<u8>> {
        let mut connection =
            Connection::new(Rc::clone(&self.broker), Rc::default(), Ipv4Addr::LOCALHOST.into());
        let (reply, answer) = oneshot::channel();
        self.broker
            .context
            .spawn(async move { drop(connection.answer(&frame).await.map(|bytes| reply.send(bytes))) });
        answer
    }

    /// Takes the events, then lets the tasks go on. `waker` is told when one of them can continue.
    pub fn turn(&mut self, waker: &mut task::Context<'_>) {
        let (context, mut events, mut fetches) = (Rc::clone(&self.broker.context), Vec::new(), Vec::new());
        context.config.inbox.take(&mut events);
        events.into_iter().for_each(|event| self.handle(event));
        self.fetches.take(&mut fetches);
        for event in fetches {
            match event {
                FetchEvent::Asked(id, partition, question) => {
                    context.spawn(Rc::clone(&self.broker.reads).answer_node(id, partition, question))
                }
                FetchEvent::Answered(number, answer) => context.node_answered(number, answer),
                FetchEvent::ReadRetained(..) | FetchEvent::Clean(_) => {
                    unreachable!("only the log reader is asked for them")
                }
            }
        }
        context.timers.fire();
        self.tasks.extend(context.spawned.take());
        while self.tasks.poll_next_unpin(waker) == Poll::Ready(Some(())) {}
    }

    fn handle(&mut self, event: Event) {
        let Broker { context, clients, .. } = &*self.broker;
        let hub = &context.config.log.hub;
        match event {
            Event::Kafka(event) => self.handle_own(*event),
            Event::Accepted(accepted) => self.accepted.push(accepted),
            Event::Stop => self.is_stopped = true,
            Event::Boot(boot) => {
                context.boot.set(boot);
                context.changed.notify_waiters();
                clients.refresh();
            }
            Event::AccessChanged(change) => {
                clients.follow_access(&change);
                hub.send_one(Request::AccessInForce { worker: context.config.worker, number: change.number });
            }
            Event::CountClosed(question) => clients.count_harmed(&question),
            Event::CredentialsFound { connection, found } => {
                clients.advance(connection, |attempt, policy| attempt.credentials_found(policy, found))
            }
            Event::ServiceAnswered { connection, answer } => {
                clients.advance(connection, |attempt, policy| attempt.provider_answered(policy, answer))
            }
            Event::SecretChecked { result: SecretResult::Rehashed(Some(change)), .. } => {
                let op = AccessOp { changes: vec![*change], ..AccessOp::default() };
                hub.send_one(Request::Query(Query::ChangeAccess {
                    op,
                    confirm: false,
                    reply: oneshot::channel().0,
                }));
            }
            Event::SecretChecked { connection, result } => {
                clients.advance(connection, |attempt, policy| attempt.checked(policy, result))
            }
            // The others are for workers.
            _ => {}
        }
    }

    fn handle_own(&self, event: KafkaEvent) {
        let Broker { context, groups, reads, .. } = &*self.broker;
        match event {
            KafkaEvent::Appended => reads.appended.notify_waiters(),
            KafkaEvent::Topology(topology) => {
                context.topology.replace(topology);
                context.changed.notify_waiters();
            }
            KafkaEvent::Views(views, version) => {
                context.views_version.set(views.values().map(|view| view.created).fold(version, u64::max));
                context.views.replace(views);
            }
            KafkaEvent::Call(_, message) if message.is_answer => {
                context.node_answered(message.number, Some(message.body))
            }
            KafkaEvent::Call(node, message) => context.spawn(Rc::clone(groups).answer_node(node, message)),
            KafkaEvent::FindRemovals(cut) => {
                context.spawn(find_removals(Rc::clone(context), Rc::clone(reads), cut))
            }
            KafkaEvent::Query(query) => context.spawn(answer_query(Rc::clone(&self.broker), query)),
        }
    }
}
