//! Tells a worker which of its sockets without CONNECT have to make room for newer ones.

use std::sync::Arc;
use std::task::{self, Context, Waker};

use holdfast_node_channel::Mailbox;
use holdfast_node_channel::sockets::Permit;

use crate::poller::Source;
use crate::wakeup::Wakeup;

pub(crate) struct Evictions {
    notices: Arc<Mailbox<Source>>,
}

/// The waker of one permit.
struct Notice {
    source: Source,
    notices: Arc<Mailbox<Source>>,
}

impl task::Wake for Notice {
    fn wake(self: Arc<Self>) {
        self.notices.send_one(self.source);
    }
}

impl Evictions {
    pub(crate) fn new(wakeup: Wakeup) -> Self {
        Self { notices: Arc::new(Mailbox::waking(Box::new(wakeup))) }
    }

    /// Whether the socket has to be closed now. If it has to later, [`Evictions::take_notices`] names it.
    pub(crate) fn is_evicted(&self, permit: &mut Permit, source: Source) -> bool {
        if !permit.is_evictable() {
            return false;
        }
        let waker = Waker::from(Arc::new(Notice { source, notices: Arc::clone(&self.notices) }));
        permit.poll_evicted(&mut Context::from_waker(&waker)).is_ready()
    }

    /// The sockets to ask about. Their places may have gone to others.
    pub(crate) fn take_notices(&self) -> Vec<Source> {
        let mut sources = Vec::new();
        self.notices.take(&mut sources);
        sources
    }
}
