//! How long a response waits for a client that reads nothing.
//!
//! A client that is busy and one that is gone look the same on a socket. So a busy one gives signs of life in other requests.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::Instant;
use tokio_io_timeout::TimeoutStream;

/// The time of the last sign of life of some clients.
#[derive(Debug, Default)]
pub(crate) struct SignOfLife(Mutex<Option<Instant>>);

impl SignOfLife {
    pub(crate) fn renew(&self) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some(Instant::now());
    }

    fn age(&self) -> Option<Duration> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).map(|renewed_at| renewed_at.elapsed())
    }
}

/// Lets a handler extend the time for which its connection waits for the client.
#[derive(Clone, Debug, Default)]
pub(crate) struct Patience(Arc<OnceLock<Arc<SignOfLife>>>);

impl Patience {
    /// From now on the time limit of a write also counts from the last renewal of `sign`.
    pub(crate) fn extend_by(&self, sign: &Arc<SignOfLife>) {
        self.0.get_or_init(|| Arc::clone(sign));
    }
}

/// A socket whose writes fail when the client has neither read nor given a sign of life for `silence_max`.
pub(crate) struct PatientStream {
    stream: Pin<Box<TimeoutStream<TcpStream>>>,
    silence_max: Duration,
    patience: Patience,
}

impl PatientStream {
    pub(crate) fn new(stream: TcpStream, silence_max: Duration, patience: Patience) -> Self {
        let mut stream = TimeoutStream::new(stream);
        stream.set_write_timeout(Some(silence_max));
        Self { stream: Box::pin(stream), silence_max, patience }
    }

    fn poll_patiently(
        &mut self,
        mut write: impl FnMut(Pin<&mut TimeoutStream<TcpStream>>) -> Poll<io::Result<usize>>,
    ) -> Poll<io::Result<usize>> {
        loop {
            let written = std::task::ready!(write(self.stream.as_mut()));
            // A timeout of TCP itself has a code of the system, and is final.
            let is_late = written.as_ref().is_err_and(|error| {
                error.kind() == io::ErrorKind::TimedOut && error.raw_os_error().is_none()
            });
            let time_left = if is_late { self.time_left() } else { None };
            self.stream.as_mut().set_write_timeout_pinned(Some(time_left.unwrap_or(self.silence_max)));
            if time_left.is_none() {
                return Poll::Ready(written);
            }
        }
    }

    /// The time for which the last sign of life still counts.
    fn time_left(&self) -> Option<Duration> {
        self.silence_max.checked_sub(self.patience.0.get()?.age()?)
    }
}

impl AsyncRead for PatientStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.stream.as_mut().poll_read(context, buffer)
    }
}

impl AsyncWrite for PatientStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_patiently(|stream| stream.poll_write(context, bytes))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.poll_patiently(|stream| stream.poll_write_vectored(context, slices))
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream.as_mut().poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream.as_mut().poll_shutdown(context)
    }
}
