//! The user's table: the types of its columns, and the statement that writes rows. Values never become a part of it.

use std::pin::pin;

use bytes::Bytes;
use futures_util::SinkExt;
use holdfast_node_integration::connection::postgres::DatabaseConnection;
use holdfast_node_integration::failure::{Failure, FailureKind};
use holdfast_node_integration::format::values::Values;
use holdfast_node_integration::postgres::conversion::{ColumnType, Conversion};
use holdfast_node_integration::postgres::names::quoted;
use holdfast_node_integration::postgres::rows::RowFormat;
use tokio_postgres::types::{ToSql, Type};
use tokio_postgres::{Client, Error, Row};

/// The server reads one piece of a COPY while the next is made. Unit: bytes.
const PIECE_BYTES: usize = 32 << 10;

/// Times and numbers are named with their precision, so that keys are compared as they are stored. Other types are named
/// without their length: a cast would cut a long text, where an assignment refuses it.
const COLUMNS: &str = "\
    SELECT attname::text, \
        format_type(atttypid, CASE WHEN typcategory IN ('D', 'N', 'T') THEN atttypmod ELSE -1 END), typoutput::text, \
        attnotnull AND NOT atthasdef AND attidentity = '' AND typdefault IS NULL AND NOT relhastriggers, \
        relkind <> 'v' AND NOT relrowsecurity AND NOT relhasrules, \
        (SELECT element.typoutput::text FROM pg_type AS list JOIN pg_type AS element ON element.oid = list.typelem \
            WHERE list.oid IN (atttypid, pg_type.typbasetype) LIMIT 1) \
    FROM pg_attribute JOIN pg_type ON pg_type.oid = atttypid JOIN pg_class ON pg_class.oid = attrelid \
    WHERE attrelid = to_regclass($1) AND attnum > 0 AND NOT attisdropped";

/// A row of [`COLUMNS`].
struct CatalogColumn {
    name: String,
    type_name: String,
    column_type: ColumnType,
    is_required: bool,
    takes_copy: bool,
}

impl CatalogColumn {
    fn read(row: &Row) -> Result<Self, Error> {
        Ok(Self {
            name: row.try_get(0)?,
            type_name: row.try_get(1)?,
            column_type: match row.try_get(2)? {
                "array_out" => ColumnType::Array(
                    row.try_get::<_, Option<&str>>(5)?.map_or(Conversion::Text, Conversion::of),
                ),
                output_function => ColumnType::Scalar(Conversion::of(output_function)),
            },
            is_required: row.try_get(3)?,
            takes_copy: row.try_get(4)?,
        })
    }
}

/// Messages that give no row, by their index.
pub(crate) type Refusals = Vec<(usize, Failure)>;

/// The way to write to a table as it is now.
#[derive(PartialEq)]
pub(crate) struct Table {
    types: Vec<ColumnType>,
    statement: String,
    is_copy: bool,
}

impl Table {
    /// Describes the table, and tries its statement without rows. That needs the rights, the index, and a primary server.
    pub(super) async fn check(connection: &DatabaseConnection, format: &RowFormat) -> Result<Self, Failure> {
        connection.begin("").await?;
        let table = Self::describe(connection, format).await?;
        table.write(connection, format, &[]).await.map_err(|mut failure| {
            if failure.reason.ends_with("42P10)") {
                failure.reason = format!(
                    "`key` needs a unique index: CREATE UNIQUE INDEX ON {} ({});",
                    format.tables.rows,
                    format.names(|column| column.is_key)
                );
            }
            if failure.kind == FailureKind::Refused {
                Failure::misconfigured(failure.with_answer().reason)
            } else {
                failure
            }
        })?;
        connection.execute("ROLLBACK").await.map(|()| table)
    }

    pub(crate) async fn describe(
        connection: &DatabaseConnection,
        format: &RowFormat,
    ) -> Result<Self, Failure> {
        let table = &format.tables.rows;
        let query = async {
            connection
                .client
                .query_typed(COLUMNS, &[(table, Type::TEXT)])
                .await?
                .iter()
                .map(CatalogColumn::read)
                .collect()
        };
        let all: Vec<_> = connection.call(query).await?;
        if all.is_empty() {
            return Err(Failure::misconfigured(format!(
                "there is no table {table}; check the types, and run: {}",
                format.create_table()
            )));
        }
        let found = format.columns.iter().map(|column| {
            all.iter().find(|known| known.name == column.name).ok_or_else(|| {
                let names: Vec<_> = all.iter().map(|known| quoted(&known.name)).collect();
                Failure::misconfigured(format!(
                    "{table} has no column {}, only {}",
                    quoted(&column.name),
                    names.join(", ")
                ))
            })
        });
        let found = found.collect::<Result<Vec<_>, _>>()?;
        if let Some(column) =
            all.iter().find(|known| known.is_required && found.iter().all(|column| column.name != known.name))
        {
            return Err(Failure::misconfigured(format!(
                "{} is NOT NULL and has no default: add it to `columns`",
                quoted(&column.name)
            )));
        }
        let is_copy = all[0].takes_copy && format.columns.iter().all(|column| !column.is_key);
        let statement = if is_copy {
            format!("COPY {table} ({}) FROM STDIN", format.names(|_| true))
        } else {
            insert_statement(format, &found)
        };
        Ok(Self { types: found.iter().map(|column| column.column_type).collect(), statement, is_copy })
    }

    /// Writes all messages that give a row, or none.
    pub(crate) async fn write(
        &self,
        connection: &DatabaseConnection,
        format: &RowFormat,
        rows: &[Values<'_>],
    ) -> Result<Refusals, Failure> {
        if self.is_copy {
            connection.call_with_values(self.copy(&connection.client, format, rows)).await
        } else {
            self.insert(connection, format, rows).await
        }
    }

    async fn copy(
        &self,
        client: &Client,
        format: &RowFormat,
        rows: &[Values<'_>],
    ) -> Result<Refusals, Error> {
        let mut sink = pin!(client.copy_in::<_, Bytes>(&self.statement).await?);
        let (mut piece, mut refusals) = (Vec::new(), Vec::new());
        for (index, values) in rows.iter().enumerate() {
            if let Err(failure) = format.write_lines(&self.types, values, &mut piece) {
                refusals.push((index, failure));
            }
            if piece.len() >= PIECE_BYTES || index + 1 == rows.len() {
                sink.send(Bytes::copy_from_slice(&piece)).await?;
                piece.clear();
            }
        }
        sink.finish().await.map(|_| refusals)
    }

    async fn insert(
        &self,
        connection: &DatabaseConnection,
        format: &RowFormat,
        rows: &[Values<'_>],
    ) -> Result<Refusals, Failure> {
        let mut arrays = vec![Vec::new(); self.types.len()];
        let mut refusals = Vec::new();
        let mut bytes = 0;
        for (index, values) in rows.iter().enumerate() {
            match format.push_rows(&self.types, values, &mut arrays) {
                Ok(added) => bytes += added,
                Err(failure) => refusals.push((index, failure)),
            }
            format.elements.check_size(bytes)?;
        }
        let parameters: Vec<_> =
            arrays.iter().map(|array| (array as &(dyn ToSql + Sync), Type::TEXT_ARRAY)).collect();
        connection.call_with_values(connection.client.execute_typed(&self.statement, &parameters)).await?;
        Ok(refusals)
    }
}

/// An INSERT that takes one array of texts for each column. Of the rows with one key it keeps the newest.
fn insert_statement(format: &RowFormat, found: &[&CatalogColumn]) -> String {
    let list = |item: &dyn Fn(usize) -> Option<String>| {
        (0..found.len()).filter_map(item).collect::<Vec<_>>().join(", ")
    };
    let cast = |at: usize| format!("c{at}::{}", found[at].type_name);
    let insert = format!("INSERT INTO {} AS stored ({})", format.tables.rows, format.names(|_| true));
    let rows = format!(
        "{} FROM unnest({}) WITH ORDINALITY AS batch({}, number)",
        list(&|at| Some(format!("{} AS v{at}", cast(at)))),
        list(&|at| Some(format!("${}", at + 1))),
        list(&|at| Some(format!("c{at}")))
    );
    let key = list(&|at| format.columns[at].is_key.then(|| format!("v{at}")));
    if key.is_empty() {
        return format!("{insert} SELECT {rows} ORDER BY number");
    }
    let (by_time, if_newer) = format
        .newest_by
        .map(|at| {
            (
                format!("v{at} DESC NULLS LAST,"),
                format!("WHERE stored.{0} IS NULL OR stored.{0} <= excluded.{0}", quoted(&found[at].name)),
            )
        })
        .unwrap_or_default();
    format!(
        "{insert} SELECT DISTINCT ON ({key}) {rows} ORDER BY {key}, {by_time} number DESC \
         ON CONFLICT ({}) DO UPDATE SET {} {if_newer}",
        format.names(|column| column.is_key),
        list(&|at| Some(format!("{0} = excluded.{0}", quoted(&found[at].name))))
    )
}
