//! Holdfast's own tables in the database. They change in the same transactions as the user's table.
//!
//! Invariant: a transaction commits only if epoch and offsets are those that its runner saw last. So neither an earlier
//! runner nor a server that has lost commits takes a row.

use foldhash::HashSet;
use holdfast_node_base::routing::hash;
use holdfast_node_integration::batch::TargetContext;
use holdfast_node_integration::connection::postgres::DatabaseConnection;
use holdfast_node_integration::failure::{Failure, FailureKind};
use holdfast_node_integration::postgres::names::TableNames;
use tokio_postgres::Row;
use tokio_postgres::types::{FromSqlOwned, ToSql, Type};

/// A runner that freezes inside a COPY keeps its locks, and no timeout of the server ends that.
const END_PREDECESSORS: &str = "\
    SELECT pg_terminate_backend(pid) FROM pg_stat_activity \
    WHERE application_name = $4 \
        AND usename = session_user AND datname = current_database() AND pid <> pg_backend_pid() AND xact_start IS NOT NULL";

type Parameter<'a> = (&'a (dyn ToSql + Sync), Type);

/// The rows of one integration in these tables. Arrays have two items for each partition: first all offsets, then all stamps.
#[derive(Clone, Copy)]
pub(crate) struct PositionTables<'a> {
    pub(super) names: &'a TableNames,
    pub(super) context: &'a TargetContext,
}

impl PositionTables<'_> {
    /// Tries each statement, and changes nothing.
    pub(super) async fn test(self, connection: &DatabaseConnection) -> Result<(), Failure> {
        let context = &TargetContext { cluster: "test".to_owned(), ..self.context.clone() };
        PositionTables { context, ..self }.begin_claim(connection, &[]).await?;
        connection.execute("ROLLBACK").await
    }

    /// Shuts out earlier runners. Returns the offset behind the last message that the database has of each generation.
    pub(crate) async fn claim(
        self,
        connection: &DatabaseConnection,
        generations: &[i64],
    ) -> Result<Vec<i64>, Failure> {
        let offsets = self.begin_claim(connection, generations).await?;
        connection.execute("COMMIT").await?;
        // The user may lack this right, and needs it only to get past the locks of a frozen runner.
        let _ =
            self.query::<bool>(connection, END_PREDECESSORS, &[(&self.transaction_name(), Type::TEXT)]).await;
        Ok(offsets)
    }

    /// Begins a transaction under a name by which a successor finds it. A pooler would pass the name of a connection on to others.
    pub(crate) async fn begin(self, connection: &DatabaseConnection) -> Result<(), Failure> {
        connection.begin(&format!("; SET LOCAL application_name = '{}'", self.transaction_name())).await
    }

    fn transaction_name(self) -> String {
        format!(
            "holdfast {:x}",
            hash(format!("{} {}", self.context.cluster, self.context.integration).as_bytes())
        )
    }

    async fn begin_claim(
        self,
        connection: &DatabaseConnection,
        generations: &[i64],
    ) -> Result<Vec<i64>, Failure> {
        let TableNames { positions, replays, .. } = self.names;
        let claim = format!(
            "INSERT INTO {positions} AS stored (cluster, integration, epoch, generations, next_offsets) \
             VALUES ($1, $2, $3, $4, array_fill(0, ARRAY[cardinality($4)])) \
             ON CONFLICT (cluster, integration) DO UPDATE SET epoch = $3, generations = $4, next_offsets = ARRAY( \
                 SELECT CASE WHEN stored.generations[at] = $4[at] THEN stored.next_offsets[at] ELSE 0 END \
                 FROM generate_subscripts($4, 1) AS at ORDER BY at) \
             WHERE stored.epoch <= $3 RETURNING next_offsets"
        );
        let claimed = async {
            connection.begin("").await?;
            self.create(
                connection,
                positions,
                "epoch bigint NOT NULL, generations bigint[] NOT NULL, \
                 next_offsets bigint[] NOT NULL, PRIMARY KEY (cluster, integration)",
            )
            .await?;
            self.create(connection, replays, "message text, PRIMARY KEY (cluster, integration, message)")
                .await?;
            self.add_replays(connection, &[]).await?;
            self.query::<Vec<i64>>(connection, &claim, &[(&generations, Type::INT8_ARRAY)]).await
        };
        let mut rows = claimed.await.map_err(|failure| match failure.kind {
            FailureKind::Misconfigured => Failure::misconfigured(format!(
                "cannot create or use the tables {positions} and {replays}: {failure}; \
                 grant the permission, or set `exactly_once = false` to write at least \
                 once"
            )),
            _ => failure,
        })?;
        rows.pop().filter(|offsets| offsets.len() == generations.len()).ok_or_else(|| {
            Failure::unavailable(format!(
                "{positions} shows that a newer run of this integration has taken over"
            ))
        })
    }

    /// IF NOT EXISTS alone would need the right to create a table that exists.
    async fn create(
        self,
        connection: &DatabaseConnection,
        table: &str,
        columns: &str,
    ) -> Result<(), Failure> {
        if self.query::<bool>(connection, "SELECT to_regclass($4) IS NULL", &[(&table, Type::TEXT)]).await?
            != [true]
        {
            return Ok(());
        }
        let create =
            format!("CREATE TABLE IF NOT EXISTS {table} (cluster text, integration text, {columns})");
        match connection.execute(&format!("SAVEPOINT creation; {create}")).await {
            // IF NOT EXISTS fails if another transaction creates the table at the same time. A second attempt finds that table.
            Err(failure) if failure.kind == FailureKind::Misconfigured => {
                connection.execute(&format!("ROLLBACK TO creation; {create}")).await
            }
            result => result,
        }
    }

    /// Moves the offsets, and locks them until the transaction ends.
    pub(crate) async fn advance(
        self,
        connection: &DatabaseConnection,
        from: &[i64],
        to: &[i64],
    ) -> Result<(), Failure> {
        let (table, condition) =
            (&self.names.positions, "(cluster, integration, epoch, next_offsets) = ($1, $2, $3, $4)");
        self.expect_row(
            connection,
            &format!("UPDATE {table} SET next_offsets = $5 WHERE {condition} RETURNING true"),
            [from, to],
        )
        .await
    }

    /// Checks that the database still has these offsets.
    pub(crate) async fn verify(
        self,
        connection: &DatabaseConnection,
        offsets: &[i64],
    ) -> Result<(), Failure> {
        let statement = format!(
            "SELECT true FROM {} WHERE (cluster, integration, next_offsets) = ($1, $2, $4)",
            self.names.positions
        );
        self.expect_row(connection, &statement, [offsets, &[]]).await
    }

    async fn expect_row(
        self,
        connection: &DatabaseConnection,
        statement: &str,
        [from, to]: [&[i64]; 2],
    ) -> Result<(), Failure> {
        let rows = self
            .query::<bool>(connection, statement, &[(&from, Type::INT8_ARRAY), (&to, Type::INT8_ARRAY)])
            .await?;
        rows.first().map(drop).ok_or_else(|| {
            Failure::unavailable(format!("the positions in {} have changed", self.names.positions))
        })
    }

    /// Those of these messages that were written before.
    pub(crate) async fn known_replays(
        self,
        connection: &DatabaseConnection,
        ids: &[&str],
    ) -> Result<HashSet<String>, Failure> {
        let statement = format!(
            "SELECT message FROM {} WHERE (cluster, integration) = ($1, $2) AND message = ANY($4)",
            self.names.replays
        );
        Ok(self.query(connection, &statement, &[(&ids, Type::TEXT_ARRAY)]).await?.into_iter().collect())
    }

    pub(crate) async fn add_replays(
        self,
        connection: &DatabaseConnection,
        ids: &[&str],
    ) -> Result<(), Failure> {
        let statement = format!(
            "INSERT INTO {} (cluster, integration, message) SELECT $1, $2, unnest($4) RETURNING message IS NULL",
            self.names.replays
        );
        self.query::<bool>(connection, &statement, &[(&ids, Type::TEXT_ARRAY)]).await.map(drop)
    }

    /// The first column of a statement. Its first parameters are cluster, integration and epoch.
    async fn query<T: FromSqlOwned>(
        self,
        connection: &DatabaseConnection,
        statement: &str,
        further: &[Parameter<'_>],
    ) -> Result<Vec<T>, Failure> {
        let TargetContext { cluster, integration, epoch, .. } = self.context;
        let epoch = epoch.cast_signed();
        let first: [Parameter<'_>; 3] =
            [(cluster, Type::TEXT), (integration, Type::TEXT), (&epoch, Type::INT8)];
        let parameters = [&first[..], further].concat();
        connection
            .call(async {
                connection
                    .client
                    .query_typed(statement, &parameters)
                    .await?
                    .iter()
                    .map(|row: &Row| row.try_get(0))
                    .collect()
            })
            .await
    }
}
