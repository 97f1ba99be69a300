//! The threads: `kafka` has the sockets and all tasks, and `kafka-read` and `kafka-old` read, match and encode.

mod socket;

use std::future::poll_fn;
use std::io;
use std::pin::pin;
use std::rc::Rc;
use std::sync::{Arc, Mutex, mpsc};
use std::task::Poll;
use std::thread::JoinHandle;
use std::time::Duration;

use holdfast_node_authentication::Verifiers;
use holdfast_node_base::threads::builder;
use holdfast_node_channel::thread_progress::{Progress, ThreadKind, WAIT_MAX};
use holdfast_node_transport::TransportConfig;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::clients::ListenerConfig;
use crate::context::ServiceConfig;
use crate::reads::{Job, Readers, ReplicaReader};
use crate::service::Service;

/// Time between two looks for connections whose token, certificate or lease has ended, ms.
const REFRESH_INTERVAL: u64 = 1_000;
/// Niceness of the threads that read old records.
const OLD_NICE: i32 = 10;

/// What the threads need beside the service.
pub struct KafkaThreads {
    /// Is told by the mailbox of the service.
    pub wakeup: Arc<Notify>,
    /// Verify what clients show.
    pub verifiers: Verifiers,
    /// The Kafka listeners.
    pub listeners: Vec<ListenerConfig>,
    /// The layers of all listeners, by number.
    pub transports: Arc<[TransportConfig]>,
    /// Threads for recent records. Old ones have as many.
    pub readers: usize,
}

impl KafkaThreads {
    /// Starts the threads. They end after `Event::Stop`, the returned one last.
    ///
    /// # Errors
    /// The system refuses a thread.
    pub fn spawn(self, config: ServiceConfig) -> io::Result<JoinHandle<()>> {
        let mut threads = Vec::new();
        let recent = self.spawn_readers(&config, ThreadKind::KafkaRead, 0, &mut threads)?;
        let old = self.spawn_readers(&config, ThreadKind::KafkaOld, OLD_NICE, &mut threads)?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let progress = config.log.shared.threads.watch(ThreadKind::Kafka);
        builder("kafka").spawn(move || {
            let service =
                Service::new(config, Readers::Threads { recent, old }, Some(self.verifiers.clone()));
            runtime.block_on(self.run(service, progress));
            // A thread that panicked has ended as well.
            threads.into_iter().for_each(|thread| drop(thread.join()));
        })
    }

    fn spawn_readers(
        &self,
        config: &ServiceConfig,
        kind: ThreadKind,
        nice: i32,
        threads: &mut Vec<JoinHandle<()>>,
    ) -> io::Result<mpsc::Sender<Job>> {
        let (sender, jobs) = mpsc::channel::<Job>();
        let jobs = Arc::new(Mutex::new(jobs));
        for _ in 0..self.readers {
            let (jobs, mut reader) =
                (Arc::clone(&jobs), ReplicaReader::new(config.log.clone(), config.route.partitions()));
            reader.yields = nice > 0;
            let progress = config.log.shared.threads.watch(kind);
            threads.push(builder(kind.name()).spawn(move || {
                // If this fails, the thread competes with delivery at equal priority.
                let _ = rustix::process::nice(nice);
                while let Some(job) = next_job(&jobs, &progress) {
                    job(&mut reader);
                }
            })?);
        }
        Ok(sender)
    }

    async fn run(&self, mut service: Service, progress: Progress) {
        let (broker, listeners) =
            (Rc::clone(&service.broker), Vec::from_iter(self.listeners.iter().cloned().map(Rc::new)));
        let (context, mut refresh_at) = (&broker.context, 0);
        let (mut event, mut timer) = (pin!(self.wakeup.notified()), pin!(tokio::time::sleep(Duration::ZERO)));
        let mut timer_at = 0;
        poll_fn(|waker| {
            while event.as_mut().poll(waker).is_ready() {
                event.set(self.wakeup.notified());
            }
            service.turn(waker);
            // The refresh brings a turn each second.
            progress.step();
            for accepted in service.accepted.drain(..) {
                let listener = listeners
                    .iter()
                    .find(|listener| listener.number == accepted.listener)
                    .expect("it is a Kafka listener");
                let task = socket::serve(
                    Rc::clone(&broker),
                    Rc::clone(listener),
                    &self.transports[usize::from(listener.number)],
                    accepted,
                );
                task.into_iter().for_each(|task| context.spawn(task));
                waker.waker().wake_by_ref();
            }
            let now = context.timers.now();
            if now >= refresh_at {
                refresh_at = now + REFRESH_INTERVAL;
                broker.clients.refresh();
            }
            let due_at =
                context.timers.next_deadline().map_or(refresh_at, |deadline| deadline.min(refresh_at));
            if due_at < timer_at || timer.is_elapsed() {
                timer_at = due_at;
                timer.as_mut().reset(Instant::now() + Duration::from_millis(due_at.saturating_sub(now)));
            }
            if timer.as_mut().poll(waker).is_ready() {
                waker.waker().wake_by_ref();
            }
            if service.is_stopped { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }
}

/// Waits for the next job of a reader. `None`: the service has ended.
fn next_job(jobs: &Mutex<mpsc::Receiver<Job>>, progress: &Progress) -> Option<Job> {
    // Only one reader at a time waits at the queue.
    let jobs = progress.excused(|| jobs.lock()).ok()?;
    loop {
        match progress.idle(|| jobs.recv_timeout(WAIT_MAX)) {
            Err(mpsc::RecvTimeoutError::Timeout) => {}
            received => return received.ok(),
        }
    }
}
