//! Server-sent events: a response that goes on. <https://html.spec.whatwg.org/multipage/server-sent-events.html>

use std::convert::Infallible;

use axum::http::header;
use axum::response::sse::{Event, Sse};
use axum::response::{IntoResponse, Response};
use futures_util::stream::{self, StreamExt};
use serde::Serialize;
use tokio::sync::mpsc;

/// Events that wait for the socket of a reader.
const WAITING_MAX: usize = 16;

/// Sends events to one reader.
pub(crate) struct Events(mpsc::Sender<Event>);

/// The reader has gone.
pub(crate) struct Gone;

impl Events {
    /// A sender, and the response that carries its events.
    pub(crate) fn new() -> (Self, Response) {
        let (sender, mut receiver) = mpsc::channel(WAITING_MAX);
        let events = stream::poll_fn(move |context| receiver.poll_recv(context)).map(Ok::<_, Infallible>);
        let head = [
            (header::CACHE_CONTROL, "no-store"),
            // nginx would collect the events.
            (header::HeaderName::from_static("x-accel-buffering"), "no"),
        ];
        (Self(sender), (head, Sse::new(events)).into_response())
    }

    /// Sends an event with JSON data. Waits while the reader is slow.
    ///
    /// # Errors
    /// [`Gone`] if the reader has closed the connection.
    pub(crate) async fn send(&self, name: &str, data: &impl Serialize) -> Result<(), Gone> {
        self.write(with_data(Event::default(), name, data)).await
    }

    /// Sends an event with a number, which a reader shows when it connects again.
    ///
    /// # Errors
    /// As [`Events::send`].
    pub(crate) async fn send_numbered(
        &self,
        name: &str,
        number: u64,
        data: &impl Serialize,
    ) -> Result<(), Gone> {
        self.write(with_data(Event::default().id(number.to_string()), name, data)).await
    }

    /// Sends a comment, which keeps the connection open.
    ///
    /// # Errors
    /// As [`Events::send`].
    pub(crate) async fn keep_open(&self) -> Result<(), Gone> {
        self.write(Event::DEFAULT_KEEP_ALIVE).await
    }

    /// Whether the reader has closed the connection.
    pub(crate) fn is_gone(&self) -> bool {
        self.0.is_closed()
    }

    async fn write(&self, event: Event) -> Result<(), Gone> {
        self.0.send(event).await.map_err(|_| Gone)
    }
}

fn with_data(event: Event, name: &str, data: &impl Serialize) -> Event {
    event.event(name).data(serde_json::to_string(data).unwrap_or_default())
}
