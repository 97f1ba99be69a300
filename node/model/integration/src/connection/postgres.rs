//! A connection to PostgreSQL, for integrations and authentication providers, and the classes of its errors.
//!
//! It keeps no state between transactions, so a pooler may give each one another server connection.

use std::error::Error as _;
use std::sync::Arc;
use std::time::Duration;

use holdfast_node_access::DatabaseUrl;
use rustls::ClientConfig;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::task::JoinSet;
use tokio_postgres::config::SslMode;
use tokio_postgres::error::DbError;
use tokio_postgres::{Client, Config, Error, NoTls};

use super::connector::{Stream, StreamIo, handshake};
use super::server::Server;
use super::tls::connection_failure;
use crate::failure::{Failure, FailureKind, Steps};

/// The message SSLRequest.
const SSL_REQUEST: [u8; 8] = [0, 0, 0, 8, 4, 210, 22, 47];
/// Characters of a message of the server that a failure keeps.
const MESSAGE_MAX: usize = 300;

/// What a login needs.
pub struct DatabaseLogin<'a> {
    /// Servers, user and database.
    pub url: &'a DatabaseUrl,
    /// Password of the user.
    pub password: Option<&'a [u8]>,
    /// For the servers that the URL reaches with TLS. `None`: there is none.
    pub tls: Option<Arc<ClientConfig>>,

    /// Limit of each step and statement.
    pub timeout: Duration,
}

/// An open connection. Dropping it closes its socket, and so ends its transaction.
pub struct DatabaseConnection {
    /// Its calls go through [`DatabaseConnection::call`].
    pub client: Client,
    driver: JoinSet<Result<(), Error>>,
    server: Server,
    timeout: Duration,
}

impl DatabaseLogin<'_> {
    /// The servers, in their order.
    pub fn servers(&self) -> Vec<Server> {
        self.url.servers.iter().cloned().map(|(host, port)| Server { host, port }).collect()
    }

    /// Says why TLS was tried, if the operator has not asked for it.
    fn with_advice(&self, mut failure: Failure) -> Failure {
        if self.url.chosen_tls.is_none() && failure.kind == FailureKind::Misconfigured {
            failure.reason += "; TLS is the default beyond loopback, and `?sslmode=disable` at the end of `url` turns it off";
        }
        failure
    }

    /// Logs in over a new stream without TLS.
    pub async fn open(
        &self,
        server: &Server,
        stream: Stream,
        steps: &mut Steps,
    ) -> Result<DatabaseConnection, Failure> {
        let mut stream = stream.into_io();
        if let Some(config) = self.tls.as_ref().filter(|_| self.url.uses_tls_to(&server.host)) {
            let secured = async {
                start_tls(server, Arc::clone(config), stream)
                    .await
                    .map_err(|failure| self.with_advice(failure))
            };
            stream = steps.run("tls", self.timeout, secured).await?;
        }
        let mut config = Config::new();
        config
            .user(&self.url.user)
            .dbname(&self.url.database)
            .application_name("holdfast")
            .ssl_mode(SslMode::Disable);
        if let Some(password) = self.password {
            config.password(password);
        }
        let login =
            async { config.connect_raw(stream, NoTls).await.map_err(|error| failure(server, &error)) };
        let (client, driver) = steps.run("login", self.timeout, login).await?;
        Ok(DatabaseConnection {
            client,
            driver: JoinSet::from_iter([driver]),
            server: server.clone(),
            timeout: self.timeout,
        })
    }
}

/// It reads a single byte before the handshake, so no plain text can pass for a part of the secured stream.
async fn start_tls(
    server: &Server,
    config: Arc<ClientConfig>,
    mut stream: Box<dyn StreamIo>,
) -> Result<Box<dyn StreamIo>, Failure> {
    let broken = |error| connection_failure(server, &error);
    stream.write_all(&SSL_REQUEST).await.map_err(broken)?;
    if stream.read_u8().await.map_err(broken)? != b'S' {
        return Err(Failure::misconfigured(format!("{server} does not offer TLS")));
    }
    Ok(Box::new(handshake(server, config, stream).await?))
}

impl DatabaseConnection {
    /// Begins a transaction; `mode` continues its BEGIN. The server ends it if this node freezes between two statements.
    pub async fn begin(&self, mode: &str) -> Result<(), Failure> {
        let ms = self.timeout.as_millis();
        self.execute(&format!(
            "BEGIN ISOLATION LEVEL READ COMMITTED {mode}; SET LOCAL statement_timeout = {ms}; \
             SET LOCAL idle_in_transaction_session_timeout = {ms}; SET CONSTRAINTS ALL IMMEDIATE"
        ))
        .await
    }

    /// Runs statements without parameters.
    pub async fn execute(&self, statements: &str) -> Result<(), Failure> {
        self.call(self.client.batch_execute(statements)).await
    }

    /// Waits for a call that has no values of clients.
    pub async fn call<T>(&self, call: impl Future<Output = Result<T, Error>>) -> Result<T, Failure> {
        self.in_time(call).await?.map_err(|error| failure(&self.server, &error))
    }

    /// Waits for a call with values of clients. Its failure is `Refused` if they have caused it.
    pub async fn call_with_values<T>(
        &self,
        call: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Failure> {
        self.in_time(call).await?.map_err(|error| match error.as_db_error() {
            Some(error) if is_of_value(error) => Failure {
                body: Some(message(error)),
                ..Failure::refused(format!(
                    "{} refuses a row (SQLSTATE {})",
                    self.server,
                    error.code().code()
                ))
            },
            _ => failure(&self.server, &error),
        })
    }

    /// Waits until the server has closed the connection.
    pub async fn closed(&mut self) {
        self.driver.join_next().await;
    }

    async fn in_time<T>(&self, call: impl Future<Output = T>) -> Result<T, Failure> {
        let Self { server, timeout, .. } = self;
        tokio::time::timeout(*timeout, call)
            .await
            .map_err(|_| Failure::unavailable(format!("timeout: {server} did not respond in {timeout:?}")))
    }
}

/// Whether a value has caused an error. The codes are those of appendix A of PostgreSQL's manual.
fn is_of_value(error: &DbError) -> bool {
    let code = error.code().code();
    let is_in_statement =
        error.position().is_some() || error.where_().is_some_and(|context| !context.starts_with("COPY"));
    matches!(code.get(..2), Some("22" | "23" | "44" | "54" | "P0"))
        // A trigger may raise any code.
        || error.routine() == Some("exec_stmt_raise") && !may_pass(code)
        // Row-level security.
        || error.routine() == Some("ExecWithCheckOptions")
        // Types such as tsvector, ltree, xml and geometry report bad input like this.
        || matches!(code, "42601" | "42602" | "42622" | "0A000" | "XX000") && !is_in_statement
}

fn failure(server: &Server, error: &Error) -> Failure {
    if let Some(error) = error.as_db_error() {
        let code = error.code().code();

        let kind = if may_pass(code) { FailureKind::Unavailable } else { FailureKind::Misconfigured };
        let failure = Failure::new(kind, format!("{server} responded: {} (SQLSTATE {code})", message(error)));
        return Failure { code: Some(format!("{server} SQLSTATE {code}")), ..failure };
    }
    match error.source().map(|cause| (cause, cause.downcast_ref())) {
        Some((_, Some(cause))) => connection_failure(server, cause),
        Some((cause, None)) => Failure::misconfigured(format!("{server}: {error}: {cause}")),
        None => Failure::unavailable(format!("the connection to {server} failed: {error}")),
    }
}

fn message(error: &DbError) -> String {
    error.message().chars().take(MESSAGE_MAX).collect()
}

fn may_pass(code: &str) -> bool {
    matches!(code.get(..2), Some("08" | "25" | "40" | "53" | "55" | "57" | "58"))
}
