//! The connections of an integration to one HTTP server, under the node's rules for addresses and with its present certificates.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use holdfast_node_integration::batch::MaySend;
use holdfast_node_integration::connection::connector::Stream;
use holdfast_node_integration::connection::server::Server;
use holdfast_node_integration::connection::tls::{TlsSettings, connection_failure};
use holdfast_node_integration::failure::{Failure, FailureKind, Steps};
use holdfast_node_integration::http::answer::Answer;
use holdfast_node_integration::http::client::{HttpClient, Origin};
use holdfast_node_integration::http::url::UrlTemplate;
use hyper::Request;
use rustls::ClientConfig;
use tokio::io::AsyncReadExt;

use crate::outbound::{Connector, Outbound};

/// A test waits this long for a server to refuse the client certificate.
const ALERT_WAIT: Duration = Duration::from_millis(250);

pub(super) struct Pool {
    client: HttpClient,
    connector: Arc<Connector>,
    timeout: Duration,
    /// The TLS configuration of the last request.
    tls: Mutex<Option<Arc<ClientConfig>>>,
}

impl Pool {
    pub(super) fn new(
        url: &UrlTemplate,
        tls: Option<&TlsSettings>,
        timeout: Duration,
        outbound: &Outbound,
    ) -> Self {
        let tls = url.is_https.then(|| tls.cloned().unwrap_or_default());
        let connector = Arc::new(outbound.connector(tls, timeout).for_http());
        let origin = Origin {
            url: url.origin_url(),
            server: url.server.clone(),
            is_forwarded: connector.is_forwarded,
            timeout,
        };
        let way = (Arc::clone(&connector), url.server.clone());
        let open = move || {
            let (connector, server) = way.clone();
            async move { Ok(connector.connect(&server, &mut Steps::default()).await?.into_io()) }
        };
        Self { client: HttpClient::new(origin, open).for_target(), connector, timeout, tls: Mutex::default() }
    }

    pub(super) fn server(&self) -> &Server {
        self.client.server()
    }

    /// Opens a connection and closes it.
    pub(super) async fn test(&self, steps: &mut Steps) -> Result<(), Failure> {
        // With TLS 1.3 the server judges the client certificate after the client has finished its handshake.
        if let Stream::Tls(mut stream) = self.connector.connect(self.server(), steps).await?
            && let Ok(Err(error)) = tokio::time::timeout(ALERT_WAIT, stream.read(&mut [0])).await
            && let failure = connection_failure(self.server(), &error)
            && failure.kind == FailureKind::Misconfigured
        {
            return steps.run("login", self.timeout, async { Err(failure) }).await;
        }
        Ok(())
    }

    /// Sends a request, and reads at most `body_max` bytes of the answer's body. It follows no redirect.
    pub(super) async fn send(
        &self,
        request: &Request<Bytes>,
        body_max: usize,
        may_send: MaySend<'_>,
    ) -> Result<Answer, Failure> {
        self.reconnect_after_new_certificates()?;
        self.client.send(request, body_max, may_send).await
    }

    fn reconnect_after_new_certificates(&self) -> Result<(), Failure> {
        let Some(present) = self.connector.tls_config()? else { return Ok(()) };
        let last = self.tls.lock().unwrap_or_else(PoisonError::into_inner).replace(Arc::clone(&present));
        if last.is_some_and(|last| !Arc::ptr_eq(&last, &present)) {
            self.client.reconnect();
        }
        Ok(())
    }
}
