//! Counts the sockets of one listener, so that they leave the rest of the node its file descriptors.
//!
//! Every machine can open a socket and send nothing. Such a socket is evictable: when there is no room for a new one,
//! the oldest of them is closed. The sockets of clients that have identified themselves stay.
//!
//! Invariant: no more sockets than `all_max` have a permit, and a new one gets its permit only while fewer than `evictable_max`
//! are evictable or about to close.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};

use holdfast_node_base::metrics::DESCRIPTORS;
use tokio::sync::oneshot;

/// The sockets of one listener.
#[derive(Debug)]
pub struct Sockets {
    all_max: usize,
    evictable_max: usize,
    state: Mutex<State>,
    /// A permit was given back, or a socket is not evictable any more.
    changed: Condvar,
}

#[derive(Debug, Default)]
struct State {
    /// Sockets with a permit.
    open: usize,
    /// Those of them that are evictable, the oldest first, each with the channel to its owner.
    evictable: BTreeMap<u64, oneshot::Sender<()>>,
    /// Sockets whose owners were asked to close them, and have not done so yet.
    evicting: usize,
    /// Number of the next permit.
    next: u64,
}

/// Reason why there is no permit for a new socket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Full {
    /// The owner of an older socket was asked to close it, which makes room.
    Evicting,
    /// All sockets belong to clients that have identified themselves.
    Identified,
}

impl Sockets {
    /// Admits at most `all_max` sockets, of which at most `evictable_max` have not identified themselves.
    pub fn new(all_max: usize, evictable_max: usize) -> Arc<Self> {
        let (state, changed) = (Mutex::default(), Condvar::new());
        Arc::new(Self { all_max, evictable_max, state, changed })
    }

    /// The most sockets that have not identified themselves.
    pub fn evictable_max(&self) -> usize {
        self.evictable_max
    }

    /// Returns a permit for a new socket.
    ///
    /// # Errors
    /// [`Full`] if there is no room. The owner of the oldest evictable socket is asked to close it, if there is one.
    pub fn try_admit(self: &Arc<Self>) -> Result<Permit, Full> {
        self.admit_or_evict(&mut self.lock())
    }

    /// Returns a permit for a new socket, after an older one was closed if necessary. `None`: all belong to clients
    /// that have identified themselves.
    pub fn admit(self: &Arc<Self>) -> Option<Permit> {
        let mut state = self.lock();
        loop {
            match self.admit_or_evict(&mut state) {
                Ok(permit) => return Some(permit),
                Err(Full::Identified) => return None,
                Err(Full::Evicting) => {
                    state = self.changed.wait(state).unwrap_or_else(PoisonError::into_inner);
                }
            }
        }
    }

    fn admit_or_evict(self: &Arc<Self>, state: &mut State) -> Result<Permit, Full> {
        if state.open < self.all_max && state.evictable.len() + state.evicting < self.evictable_max {
            let (evict, evicted) = oneshot::channel();
            let number = state.next;
            state.next += 1;
            state.open += 1;
            DESCRIPTORS.add_socket();
            state.evictable.insert(number, evict);
            return Ok(Permit { sockets: Arc::clone(self), number, evicted: Some(evicted) });
        }
        // One socket at a time makes room for one.
        if state.evicting == 0 {
            let Some((_, evict)) = state.evictable.pop_first() else { return Err(Full::Identified) };
            state.evicting += 1;
            // The owner holds the other end as long as it holds the permit.
            let _ = evict.send(());
        }
        Err(Full::Evicting)
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Counts one socket for as long as it lives: drop it after the socket.
#[derive(Debug)]
pub struct Permit {
    sockets: Arc<Sockets>,
    number: u64,
    /// `None`: the socket stays.
    evicted: Option<oneshot::Receiver<()>>,
}

impl Permit {
    /// Whether the socket is closed when a newer one needs the room.
    pub fn is_evictable(&self) -> bool {
        self.evicted.is_some()
    }

    /// Keeps the socket, because its client has identified itself, even if its owner was just asked to close it.
    pub fn identified(&mut self) {
        if self.evicted.take().is_some() {
            self.sockets.lock().remove_evictable(self.number);
            self.sockets.changed.notify_all();
        }
    }

    /// Makes the socket the newest evictable one, even if its owner was just asked to close it.
    pub fn renew(&mut self) {
        let (evict, evicted) = oneshot::channel();
        let mut state = self.sockets.lock();
        if self.evicted.replace(evicted).is_some() {
            state.remove_evictable(self.number);
        }
        self.number = state.next;
        state.next += 1;
        state.evictable.insert(self.number, evict);
        self.sockets.changed.notify_all();
    }

    /// Ready when the socket has to be closed for a newer one.
    pub fn poll_evicted(&mut self, context: &mut Context<'_>) -> Poll<()> {
        match &mut self.evicted {
            Some(evicted) => Pin::new(evicted).poll(context).map(|_| ()),
            None => Poll::Pending,
        }
    }

    /// Waits until the socket has to be closed for a newer one.
    pub async fn evicted(&mut self) {
        poll_fn(|context| self.poll_evicted(context)).await;
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut state = self.sockets.lock();
        if self.evicted.is_some() {
            state.remove_evictable(self.number);
        }
        state.open -= 1;
        DESCRIPTORS.remove_socket();
        drop(state);
        self.sockets.changed.notify_all();
    }
}

impl State {
    /// Removes a socket that is closed or no longer evictable.
    fn remove_evictable(&mut self, number: u64) {
        if self.evictable.remove(&number).is_none() {
            self.evicting -= 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_evicted(permit: &mut Permit) -> bool {
        permit.poll_evicted(&mut Context::from_waker(std::task::Waker::noop())).is_ready()
    }

    #[test]
    fn the_oldest_silent_socket_makes_room_for_a_new_one() {
        let sockets = Sockets::new(10, 2);
        let [mut first, mut second] = [(); 2].map(|()| sockets.try_admit().expect("there is room"));
        assert_eq!(sockets.try_admit().map(drop), Err(Full::Evicting));
        assert_eq!(sockets.try_admit().map(drop), Err(Full::Evicting), "one is enough");
        assert!(is_evicted(&mut first) && !is_evicted(&mut second));
        drop(first);
        let _third = sockets.try_admit().expect("there is room");
        assert_eq!(sockets.try_admit().map(drop), Err(Full::Evicting));
        assert!(is_evicted(&mut second));
    }

    #[test]
    fn a_client_that_has_identified_itself_stays() {
        let sockets = Sockets::new(3, 2);
        let mut clients: Vec<Permit> = Vec::new();
        for _ in 0..3 {
            let mut permit = sockets.try_admit().expect("there is room");
            permit.identified();
            clients.push(permit);
        }
        assert_eq!(sockets.try_admit().map(drop), Err(Full::Identified));
        assert!(clients.iter_mut().all(|client| !is_evicted(client)));
        clients.pop();
        sockets.try_admit().expect("there is room again");
    }

    #[test]
    fn a_client_that_identifies_itself_at_the_last_moment_stays() {
        let sockets = Sockets::new(10, 2);
        let [mut first, mut second] = [(); 2].map(|()| sockets.try_admit().expect("there is room"));
        assert_eq!(sockets.try_admit().map(drop), Err(Full::Evicting));
        first.identified();
        assert!(!is_evicted(&mut first) && !is_evicted(&mut second));
        let _third = sockets.try_admit().expect("the first is not counted among the silent ones any more");
        assert_eq!(sockets.try_admit().map(drop), Err(Full::Evicting));
        assert!(is_evicted(&mut second));
    }

    #[test]
    fn whoever_waits_for_room_gets_it_when_the_evicted_socket_is_closed() {
        let sockets = Sockets::new(1, 1);
        let mut first = sockets.try_admit().expect("there is room");
        let waiting = Arc::clone(&sockets);
        let waits = std::thread::spawn(move || waiting.admit().is_some());
        while !is_evicted(&mut first) {
            std::thread::yield_now();
        }
        drop(first);
        assert!(waits.join().expect("it does not panic"));
    }
}
