//! Queries of providers to PostgreSQL: read-only, on a few connections that are kept.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use holdfast_node_access::{Database, Provider};
use holdfast_node_integration::connection::addresses::refusal_for_providers;
use holdfast_node_integration::connection::connector::{Route, connect};
use holdfast_node_integration::connection::postgres::{DatabaseConnection, DatabaseLogin};
use holdfast_node_integration::connection::tls::TlsFiles;
use holdfast_node_integration::failure::{Failure, Steps};
use tokio_postgres::types::Type;

/// Queries of one provider on this node at a time, and so its connections. Further clients wait in the queue.
pub(crate) const CONNECTIONS_MAX: usize = 4;
/// Time without a query after which they are closed.
const IDLE_MAX: Duration = Duration::from_secs(50);
/// Limit of a query, and of each step of a connection.
const STEP_MAX: Duration = Duration::from_secs(3);

/// Name and edition of a provider.
type PoolKey = (Arc<str>, u64);

struct Pool {
    idle: RefCell<Vec<DatabaseConnection>>,
    used_at: Cell<Instant>,
}

#[derive(Default)]
pub(crate) struct DatabaseClient {
    pools: RefCell<HashMap<PoolKey, Rc<Pool>>>,
}

impl DatabaseClient {
    /// The rows for a user name and a client id. The failure is `Refused` if a name does not fit the type of its column.
    pub(crate) async fn query(
        &self,
        provider: &Provider,
        database: &Database,
        names: [Option<&str>; 2],
        deadline: Instant,
    ) -> Result<Vec<String>, Failure> {
        let new = || Rc::new(Pool { idle: RefCell::default(), used_at: Cell::new(Instant::now()) });
        let pool = Rc::clone(
            self.pools
                .borrow_mut()
                .entry((Arc::clone(provider.name()), provider.edition()))
                .or_insert_with(new),
        );
        pool.used_at.set(Instant::now());
        let late = |_| Err(Failure::unavailable("the database did not respond in time"));
        tokio::time::timeout_at(deadline.into(), pool.query(database, names)).await.unwrap_or_else(late)
    }

    pub(crate) fn close_unused(&self) {
        self.pools.borrow_mut().retain(|_, pool| pool.used_at.get().elapsed() < IDLE_MAX);
    }
}

impl Pool {
    async fn query(
        &self,
        database: &Database,
        [user, client_id]: [Option<&str>; 2],
    ) -> Result<Vec<String>, Failure> {
        let kept = std::iter::from_fn(|| self.idle.borrow_mut().pop())
            .find(|connection| !connection.client.is_closed());
        let connection = match kept {
            Some(connection) => connection,
            None => open(database).await?,
        };
        connection.begin("READ ONLY").await?;
        let rows = connection
            .call_with_values(
                connection
                    .client
                    .query_typed(&database.statement, &[(&user, Type::TEXT), (&client_id, Type::TEXT)]),
            )
            .await;
        connection.execute("ROLLBACK").await?;
        self.idle.borrow_mut().push(connection);
        Ok(rows?.iter().map(|row| row.try_get(0).unwrap_or_default()).collect())
    }
}

async fn open(database: &Database) -> Result<DatabaseConnection, Failure> {
    let files = TlsFiles {
        ca: database.ca.as_ref().map(|pem| Box::<[u8]>::from(pem.as_bytes()).into()),
        cert: None,
        key: None,
        skip_name_check: database.skip_name_check,
    };
    let tls = database.url.has_tls().then(|| files.config().map(Arc::new)).transpose()?;
    let login =
        DatabaseLogin { url: &database.url, password: database.password.as_deref(), tls, timeout: STEP_MAX };
    let mut result = Err(Failure::misconfigured("the URL has no host"));
    for server in login.servers() {
        let steps = &mut Steps::default();
        result = async {
            login
                .open(
                    &server,
                    connect(Route::Direct(&server), refusal_for_providers, || Ok(None), STEP_MAX, steps)
                        .await?,
                    steps,
                )
                .await
        }
        .await;
        if result.is_ok() {
            break;
        }
    }
    result
}
