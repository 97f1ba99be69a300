//! The clients that wait for a request to their service or database. The time of a service begins only with the request.
//!
//! Invariant: nothing is asked about a client that has left.

use std::collections::VecDeque;
use std::sync::Arc;

use holdfast_node_access::{Method, Provider};
use holdfast_node_channel::waiting_room::{Waiting, WaitingRoom};
use holdfast_node_channel::{ServiceCall, ServiceQuestion};

use crate::database_client::CONNECTIONS_MAX;

/// Requests at one time, of all providers together.
const REQUESTS_MAX: usize = 100;
/// Clients that wait for one of them.
const WAITING_MAX: usize = 10_000;
/// Bytes of their questions. A single one can have a password of 64 KiB, which JSON may make six times as long.
const WAITING_BYTES_MAX: usize = 32 * 1024 * 1024;

/// Times are monotonic, in ms.
#[derive(Default)]
pub(crate) struct ServiceQueue {
    /// The providers take turns, and the next is first.
    providers: VecDeque<ProviderQueue>,
    /// Bytes of the questions that wait.
    bytes: usize,
}

struct ProviderQueue {
    name: Arc<str>,
    waiting: WaitingRoom<ServiceCall>,
    /// Its requests that are under way.
    requests: usize,
}

impl ServiceQueue {
    /// Adds a call, or returns it if too many wait.
    pub(crate) fn push(&mut self, call: ServiceCall, now: u64) -> Result<(), ServiceCall> {
        let waiting: usize = self.providers.iter().map(|provider| provider.waiting.len()).sum();
        let bytes = self.bytes + question_bytes(&call.question);
        if waiting >= WAITING_MAX || bytes > WAITING_BYTES_MAX {
            return Err(call);
        }
        self.bytes = bytes;
        let name = call.question.provider.name();
        let at = self.providers.iter().position(|provider| provider.name == *name).unwrap_or_else(|| {
            let name = Arc::clone(name);
            self.providers.push_back(ProviderQueue { name, waiting: WaitingRoom::default(), requests: 0 });
            self.providers.len() - 1
        });
        self.providers[at].waiting.push(call, now);
        Ok(())
    }

    /// The next call for whose request there is room. The caller reports its end with [`ServiceQueue::finish`].
    pub(crate) fn begin(&mut self, now: u64) -> Option<ServiceCall> {
        if self.providers.iter().map(|provider| provider.requests).sum::<usize>() >= REQUESTS_MAX {
            return None;
        }
        loop {
            let at = self.providers.iter().position(|provider| provider.may_begin(now))?;
            let provider = &mut self.providers[at];
            let next = provider.waiting.pop(now)?;
            self.bytes -= question_bytes(&next.item.question);
            if is_awaited(&next) {
                provider.requests += 1;
                self.providers.rotate_left(at + 1);
                return Some(next.item);
            }
        }
    }

    /// A request to the provider with this name has ended.
    pub(crate) fn finish(&mut self, name: &str) {
        if let Some(provider) = self.providers.iter_mut().find(|provider| *provider.name == *name) {
            provider.requests -= 1;
        }
    }

    /// Removes the calls of clients that have left, so that they keep no other out.
    pub(crate) fn sweep(&mut self) {
        for provider in &mut self.providers {
            provider.waiting.retain(|call| {
                let stays = is_awaited(call);
                self.bytes -= if stays { 0 } else { question_bytes(&call.item.question) };
                stays
            });
        }
        self.providers.retain(|provider| provider.requests > 0 || !provider.waiting.is_empty());
    }
}

impl ProviderQueue {
    fn may_begin(&self, now: u64) -> bool {
        self.waiting.peek(now).is_some_and(|next| self.requests < requests_max(&next.item.question.provider))
    }
}

fn requests_max(provider: &Provider) -> usize {
    if matches!(provider.method(), Method::Database(_)) { CONNECTIONS_MAX } else { REQUESTS_MAX }
}

fn is_awaited(call: &Waiting<ServiceCall>) -> bool {
    call.item.attempt.strong_count() > 0
}

fn question_bytes(question: &ServiceQuestion) -> usize {
    question.body.len() + question.user.as_deref().map_or(0, str::len)
}
