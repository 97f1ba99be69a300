//! The PostgreSQL target: its connections, its test and its preview.

pub(crate) mod positions;
pub(crate) mod table;

use holdfast_node_access::DatabaseUrl;
use holdfast_node_integration::batch::{Batch, Message, TargetContext, check_may_send};
use holdfast_node_integration::connection::postgres::{DatabaseConnection, DatabaseLogin};
use holdfast_node_integration::connection::secret::SecretValue;
use holdfast_node_integration::connection::server::Server;
use holdfast_node_integration::connection::timeout::TIMEOUT_MAX;
use holdfast_node_integration::failure::{Failure, FailureKind, InvalidSetting, Steps};
use holdfast_node_integration::format::values::Values;
use holdfast_node_integration::outcome::Preview;
use holdfast_node_integration::postgres::conversion::{ColumnType, Conversion};
use holdfast_node_integration::postgres::rows::RowFormat;
use holdfast_node_integration::postgres::settings::PostgresSettings;

use crate::outbound::{Connector, Outbound};
use positions::PositionTables;
use table::Table;

/// A table of PostgreSQL as a target.
pub struct PostgresTarget {
    pub(crate) context: TargetContext,
    pub(crate) format: RowFormat,
    settings: PostgresSettings,
    url: DatabaseUrl,
    connector: Connector,
    outbound: Outbound,
}

impl PostgresTarget {
    pub(crate) fn new(
        settings: &PostgresSettings,
        context: TargetContext,
        outbound: &Outbound,
    ) -> Result<Self, InvalidSetting> {
        let (url, outbound) = (settings.url()?, outbound.through(settings.proxy.as_ref()));
        let connector = outbound
            .connector(url.has_tls().then(|| settings.tls.clone().unwrap_or_default()), settings.timeout.0);
        Ok(Self {
            context,
            format: settings.row_format()?,
            settings: settings.clone(),
            url,
            connector,
            outbound,
        })
    }

    /// The tables of positions; `None`: it writes at least once.
    pub(crate) fn positions(&self) -> Option<PositionTables<'_>> {
        self.settings
            .is_exactly_once()
            .then_some(PositionTables { names: &self.format.tables, context: &self.context })
    }

    pub(crate) fn timeout(&self) -> std::time::Duration {
        self.settings.timeout.0
    }

    /// Connects to the first server that takes writes, and checks the table. `steps` are those of the last server tried.
    pub(crate) async fn connect(&self, steps: &mut Steps) -> Result<(DatabaseConnection, Table), Failure> {
        let read = || {
            Ok((
                self.settings.password_file.as_ref().map(|name| self.outbound.secret(name)).transpose()?,
                self.connector.tls_config()?,
            ))
        };
        let (password, tls) = steps.run("login", TIMEOUT_MAX, async { read() }).await?;

        let login = DatabaseLogin {
            url: &self.url,
            password: password.as_ref().map(SecretValue::expose),
            tls,

            timeout: self.settings.timeout.0,
        };
        let mut result = Err(Failure::misconfigured("the URL has no host"));
        for server in login.servers() {
            steps.0.clear();
            result = self.open(&login, &server, steps).await;
            if !result.as_ref().is_err_and(|failure| failure.kind == FailureKind::Unavailable) {
                break;
            }
        }
        result
    }

    async fn open(
        &self,
        login: &DatabaseLogin<'_>,
        server: &Server,
        steps: &mut Steps,
    ) -> Result<(DatabaseConnection, Table), Failure> {
        let connection =
            login.open(server, self.connector.connect_plain(server, steps).await?, steps).await?;
        let table = steps.run("table", TIMEOUT_MAX, Table::check(&connection, &self.format)).await?;
        Ok((connection, table))
    }

    pub(crate) async fn test(&self, steps: &mut Steps) -> Result<(), Failure> {
        let (connection, _) = self.connect(steps).await?;
        let Some(positions) = self.positions() else { return Ok(()) };
        steps.run("positions", TIMEOUT_MAX, positions.test(&connection)).await
    }

    /// Writes messages without their positions, on a connection of their own.
    pub(crate) async fn send(&self, batch: Batch<'_>) -> Result<(), Failure> {
        let (connection, table) = self.connect(&mut Steps::default()).await?;
        check_may_send(batch.may_send)?;
        connection.begin("").await?;
        let rows: Vec<_> = batch.messages.iter().map(|message| Values::new(message, &self.context)).collect();
        match table.write(&connection, &self.format, &rows).await.map_err(Failure::with_answer)?.pop() {
            Some((_, failure)) => Err(failure),
            None => connection.execute("COMMIT").await,
        }
    }

    /// The values before their conversion, which depends on the table.
    pub(crate) fn preview(&self, message: &Message<'_>) -> Result<Preview, Failure> {
        let values = Values::new(message, &self.context);
        let mut headers = Vec::new();
        let mut bytes = 0;
        self.format.elements.for_each(&values, |row| {
            for column in &self.format.columns {
                let text_as = |conversion| column.text(ColumnType::Scalar(conversion), row);
                let text = text_as(Conversion::Text).or_else(|_| text_as(Conversion::Bytes))?;
                let text = text.unwrap_or("NULL".into()).into_owned();
                bytes += column.name.len() + text.len();
                headers.push((column.name.clone(), text));
            }
            Ok(bytes)
        })?;
        Ok(Preview {
            destination: format!("table {}", self.format.tables.rows),
            headers,
            ..Preview::default()
        })
    }
}
