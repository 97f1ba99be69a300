//! Server-sent events: a response that goes on. <https://html.spec.whatwg.org/multipage/server-sent-events.html>

use std::convert::Infallible;
use std::pin::Pin;
use std::task::{Context, Poll};

use axum::body::{Body, Bytes, HttpBody};
use axum::http::header;
use axum::response::{IntoResponse, Response};
use hyper::body::Frame;
use serde::Serialize;
use tokio::sync::mpsc;

/// Events that wait for the socket of a reader.
const WAITING_MAX: usize = 16;

/// Sends events to one reader.
pub(crate) struct Events(mpsc::Sender<Bytes>);

/// The reader has gone.
pub(crate) struct Gone;

/// The body of the response.
struct EventBody(mpsc::Receiver<Bytes>);

impl HttpBody for EventBody {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        self.0.poll_recv(context).map(|bytes| bytes.map(|bytes| Ok(Frame::data(bytes))))
    }
}

impl Events {
    /// A sender, and the response that carries its events.
    pub(crate) fn new() -> (Self, Response) {
        let (sender, receiver) = mpsc::channel(WAITING_MAX);
        let head = [
            (header::CONTENT_TYPE, "text/event-stream"),
            (header::CACHE_CONTROL, "no-store"),
            // nginx would collect the events.
            (header::HeaderName::from_static("x-accel-buffering"), "no"),
        ];
        (Self(sender), (head, Body::new(EventBody(receiver))).into_response())
    }

    /// Sends an event with JSON data. Waits while the reader is slow.
    ///
    /// # Errors
    /// [`Gone`] if the reader has closed the connection.
    pub(crate) async fn send(&self, name: &str, data: &impl Serialize) -> Result<(), Gone> {
        let data = serde_json::to_string(data).unwrap_or_default();
        self.write(format!("event: {name}\ndata: {data}\n\n")).await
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
        self.write(format!("id: {number}\n")).await?;
        self.send(name, data).await
    }

    /// Sends a comment, which keeps the connection open.
    ///
    /// # Errors
    /// As [`Events::send`].
    pub(crate) async fn keep_open(&self) -> Result<(), Gone> {
        self.write(":\n\n".to_owned()).await
    }

    /// Whether the reader has closed the connection.
    pub(crate) fn is_gone(&self) -> bool {
        self.0.is_closed()
    }

    async fn write(&self, text: String) -> Result<(), Gone> {
        self.0.send(text.into()).await.map_err(|_| Gone)
    }
}
