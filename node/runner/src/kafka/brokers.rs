//! The connections to the brokers of a Kafka cluster. Addresses from its metadata are checked like configured ones.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use holdfast_node_integration::batch::{MaySend, check_may_send};
use holdfast_node_integration::connection::server::Server;
use holdfast_node_integration::failure::{Failure, FailureKind, InvalidSetting, Steps};
use holdfast_node_integration::kafka::sasl::SaslLogin;
use holdfast_node_integration::kafka::settings::KafkaSettings;
use kafka_protocol::protocol::StrBytes;

use super::connection::Connection;
use super::layout::VersionedRequest;
use super::sasl::log_in;
use crate::outbound::{Connector, Outbound};

/// An idle connection is not used after this time: a firewall may have forgotten it.
const IDLE_MAX: Duration = Duration::from_secs(180);

/// Sends requests to brokers.
pub(super) struct Brokers {
    /// The setting `servers`; at least one.
    pub(super) bootstrap: Vec<Server>,
    pub(super) timeout: Duration,
    connector: Connector,
    login: Option<SaslLogin>,
    outbound: Outbound,
    client_id: StrBytes,
    /// A request takes its connection out, and returns it after a whole answer.
    idle: Mutex<HashMap<Server, Connection>>,
}

impl Brokers {
    pub(super) fn new(
        settings: &KafkaSettings,
        integration: &str,
        outbound: &Outbound,
    ) -> Result<Self, InvalidSetting> {
        Ok(Self {
            bootstrap: settings.servers()?,
            timeout: settings.timeout.0,
            connector: outbound.connector(settings.tls.clone(), settings.timeout.0),
            login: settings.login()?,
            outbound: outbound.clone(),
            client_id: format!("holdfast-{integration}").into(),
            idle: Mutex::default(),
        })
    }

    /// Connects and logs in.
    pub(super) async fn open(&self, server: &Server, steps: &mut Steps) -> Result<Connection, Failure> {
        let stream = self.connector.connect(server, steps).await?;
        let mut connection = Connection::new(stream, server.clone(), self.client_id.clone(), self.timeout);
        let login = async {
            connection.read_versions().await?;
            let Some(login) = &self.login else { return Ok(()) };
            log_in(login, &mut connection, &self.outbound).await
        };
        steps.run("login", self.timeout, login).await?;
        Ok(connection)
    }

    /// Sends a request to one broker.
    pub(super) async fn call<R: VersionedRequest>(
        &self,
        server: &Server,
        request: &R,
        may_send: MaySend<'_>,
    ) -> Result<R::Response, Failure> {
        let kept = self.idle().remove(server);
        let mut connection = match kept {
            Some(connection) => connection,
            None => Box::pin(self.open(server, &mut Steps::default())).await?,
        };
        check_may_send(may_send)?;
        let answer = connection.call(request).await?;
        self.idle().insert(server.clone(), connection);
        Ok(answer)
    }

    /// Sends a request to brokers until one answers: a connected one, those of the settings, and then `others`.
    pub(super) async fn call_any<R: VersionedRequest>(
        &self,
        others: &[Server],
        request: &R,
        may_send: MaySend<'_>,
    ) -> Result<R::Response, Failure> {
        let mut servers =
            Vec::from_iter(self.idle().values().min_by_key(|one| one.used_at).map(|one| one.server.clone()));
        servers.extend_from_slice(&self.bootstrap);
        servers.extend(others.iter().filter(|server| !self.bootstrap.contains(server)).cloned());
        let mut worst = Failure::unavailable("no broker is known");
        for server in &servers {
            check_may_send(may_send)?;
            match self.call(server, request, may_send).await {
                Ok(answer) => return Ok(answer),
                Err(_) if worst.kind == FailureKind::Misconfigured => {}
                Err(failure) => worst = failure,
            }
        }
        Err(worst)
    }

    fn idle(&self) -> MutexGuard<'_, HashMap<Server, Connection>> {
        let mut idle = self.idle.lock().unwrap_or_else(PoisonError::into_inner);
        idle.retain(|_, connection| connection.used_at.elapsed() < IDLE_MAX);
        idle
    }
}
