//! The one place where a worker waits: for its sockets, for another thread, or for a time.

use std::collections::VecDeque;
use std::io::{self, ErrorKind};
use std::time::Duration;

use mio::event::Event;
use mio::net::TcpStream;
use mio::{Events, Interest, Poll, Token, Waker};

use crate::wakeup::Wakeup;

/// Events that one turn takes.
const EVENTS_MAX: usize = 1_024;
const WAKEUP: Token = Token(usize::MAX);
/// Tokens below it are slots of connections.
const FIRST_LINGERING: usize = 1 << 32;

/// What a socket belongs to.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Source {
    /// The connection in this slot.
    Connection(u32),
    /// This place of [`Lingering`](crate::linger::Lingering).
    Lingering(usize),
}

impl Source {
    fn token(self) -> Token {
        match self {
            Self::Connection(slot) => Token(slot as usize),
            Self::Lingering(at) => Token(FIRST_LINGERING + at),
        }
    }

    fn of_token(Token(number): Token) -> Self {
        number.checked_sub(FIRST_LINGERING).map_or(Self::Connection(number as u32), Self::Lingering)
    }
}

/// What has changed at a socket. After an error both directions count as ready, so that the next call finds it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Readiness {
    pub(crate) is_readable: bool,
    pub(crate) is_writable: bool,
    pub(crate) has_hung_up: bool,
}

impl Readiness {
    fn of(event: &Event) -> Self {
        let has_hung_up = event.is_read_closed() || event.is_error();
        Self {
            is_readable: event.is_readable() || has_hung_up,
            is_writable: event.is_writable() || event.is_write_closed() || event.is_error(),
            has_hung_up,
        }
    }
}

pub(crate) struct Poller {
    poll: Poll,
    events: Events,
    /// Those of the last wait that are not taken.
    pending: VecDeque<(Source, Readiness)>,
    /// Whether the kernel may have more events than the last wait has taken.
    has_more: bool,
    wakeup: Wakeup,
}

impl Poller {
    pub(crate) fn new(wakeup: Wakeup) -> io::Result<Self> {
        let poll = Poll::new()?;
        wakeup.set_poller(Waker::new(poll.registry(), WAKEUP)?);
        Ok(Self {
            poll,
            events: Events::with_capacity(EVENTS_MAX),
            pending: VecDeque::new(),
            has_more: false,
            wakeup,
        })
    }

    /// Watches a socket until it is closed. The next wait reports its present state.
    pub(crate) fn watch(&self, stream: &mut TcpStream, source: Source) -> io::Result<()> {
        self.poll.registry().register(stream, source.token(), Interest::READABLE | Interest::WRITABLE)
    }

    /// From now on watches only the input of a socket. The next wait reports what it has already.
    pub(crate) fn watch_input(&self, stream: &mut TcpStream, source: Source) -> io::Result<()> {
        self.poll.registry().reregister(stream, source.token(), Interest::READABLE)
    }

    /// Waits for at most `timeout`. During the first `pause` of it, sockets do not end the wait. Returns whether another thread has.
    pub(crate) fn wait(&mut self, pause: Duration, timeout: Duration) -> io::Result<bool> {
        let pause = if self.has_more { Duration::ZERO } else { pause.min(timeout) };
        let is_woken_in_pause = !pause.is_zero() && self.wakeup.park(pause);
        let rest = if is_woken_in_pause { Duration::ZERO } else { timeout - pause };
        let (polled, is_woken) = self.wakeup.poll(rest, |time| self.poll.poll(&mut self.events, Some(time)));
        match polled {
            // A process that was stopped and continued gets this.
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            polled => polled?,
        }
        let events = self.events.iter().filter(|event| event.token() != WAKEUP);
        self.pending.extend(events.map(|event| (Source::of_token(event.token()), Readiness::of(event))));
        // One of them may have been the wake-up.
        self.has_more = self.pending.len() >= EVENTS_MAX - 1;
        Ok(is_woken_in_pause || is_woken)
    }

    /// The next event of the last wait.
    pub(crate) fn next_event(&mut self) -> Option<(Source, Readiness)> {
        self.pending.pop_front()
    }
}
