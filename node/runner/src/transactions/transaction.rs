//! The rows of one transaction. It leaves out the messages that the database has, and finds those that it refuses.

use std::time::Duration;

use foldhash::HashSet;
use holdfast_node_base::logged_message::LoggedMessage;
use holdfast_node_base::metrics::MessageResult;
use holdfast_node_integration::batch::MessageId;
use holdfast_node_integration::connection::postgres::DatabaseConnection;
use holdfast_node_integration::failure::{Failure, FailureKind};
use holdfast_node_integration::format::values::Values;
use holdfast_node_integration::logged::for_target;
use tokio::time::Instant;

use super::confirmed::Confirmed;
use crate::postgres::PostgresTarget;
use crate::postgres::table::{Refusals, Table};

/// Savepoints with rows. Above 64 in one transaction, PostgreSQL slows down all its sessions.
const SAVEPOINTS_MAX: usize = 48;
/// Failed statements of one transaction.
const FAILURES_MAX: usize = 256;

/// What is known about a message that the database may refuse.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Evidence {
    Untried,
    /// It was refused, and nothing has succeeded since.
    Refused,
    /// The database would take a later message, so a refusal of this one is final.
    Overtaken,
}

/// An unfinished message.
pub(super) struct Queued {
    pub(super) packet_id: u16,
    /// Its position in the window. A dead letter that is sent again has another one than its message.
    pub(super) position: MessageId,
    /// Group time at which it was stored there, ms.
    pub(super) stamp: u64,
    pub(super) message: LoggedMessage,
    /// The publisher for which its refusal counts.
    pub(super) publisher: Option<u64>,
    pub(super) evidence: Evidence,
    pub(super) is_retained: bool,
    pub(super) expires_at: Option<Duration>,
    /// The failure of `when` that makes it a dead letter.
    pub(super) condition_failure: Option<Failure>,
    /// The reason why it gets no row. It is counted already.
    pub(super) result: Option<MessageResult>,
}

impl Queued {
    /// Whether this failure may keep it waiting. An unknown error may do so whatever `dead_letter` says.
    pub(super) fn may_wait(&self, failure: &Failure) -> bool {
        self.evidence != Evidence::Overtaken
            && (self.publisher.is_some() || failure.kind != FailureKind::Refused)
    }

    /// Whether the database has passed it. A node that returns to a copy of its directory uses offsets again, with later stamps.
    fn is_passed(&self, offsets: &[i64]) -> bool {
        let (nexts, stamps) = offsets.split_at(offsets.len() / 2);
        let at = usize::from(self.position.partition);
        // Earlier releases store no stamp.
        let is_older = |stamp: i64| stamp == 0 || self.stamp <= stamp.cast_unsigned();
        nexts.get(at).is_some_and(|next| self.position.offset < next.cast_unsigned()) && is_older(stamps[at])
    }

    /// Its name in the table of replays; `None`: its position tells whether the database has it.
    fn replay_id(&self, confirmed: &Confirmed) -> Option<String> {
        let id = MessageId { partition: self.message.partition.get(), offset: self.message.offset };
        (self.is_retained || id != self.position).then(|| confirmed.replay_id(id))?
    }
}

/// A connection that may write.
pub(super) struct Claim {
    pub(super) connection: DatabaseConnection,
    pub(super) table: Table,
    /// As in the database: the next offset of each partition, and then the stamp of the message before each. Empty if rows are written
    /// at least once.
    pub(super) offsets: Vec<i64>,
}

/// A transaction that lacks only its COMMIT.
#[derive(Default)]
pub(super) struct Prepared {
    /// It finishes so many messages from the start of its batch.
    pub(super) count: usize,
    /// Dead letters that were sent again, and that an earlier retry has written.
    pub(super) repeats: Vec<usize>,
    pub(super) refusals: Refusals,
    /// The last message that got a row.
    pub(super) last_written: Option<usize>,
    pub(super) offsets: Vec<i64>,
}

impl Prepared {
    /// Leaves the refusals behind the last row to the next transaction: the table may take nothing from there on.
    fn end_at_last_row(&mut self, batch: &[Queued]) {
        let Some(last) = self.last_written else { return };
        let open = self.refusals.iter().position(|(at, failure)| *at > last && batch[*at].may_wait(failure));
        if let Some(open) = open {
            self.count = self.refusals[open].0;
            self.refusals.truncate(open);
        }
    }
}

/// Writes transactions.
pub(super) struct RowWriter<'a> {
    target: &'a PostgresTarget,
    /// Rows of the next statement. A failure halves it and a success doubles it, so a bad row ends up alone.
    rows_max: usize,
}

impl<'a> RowWriter<'a> {
    pub(super) fn new(target: &'a PostgresTarget) -> Self {
        Self { target, rows_max: 256 }
    }

    /// Begins a transaction, and writes rows and positions for the first messages of a batch.
    pub(super) async fn prepare(
        &mut self,
        claim: &Claim,
        batch: &[Queued],
        confirmed: &Confirmed,
    ) -> Result<Prepared, Failure> {
        let connection = &claim.connection;
        match self.target.positions() {
            Some(tables) => tables.begin(connection).await?,
            None => connection.begin("").await?,
        }
        let is_stored = |queued: &Queued| !queued.is_retained && queued.is_passed(&claim.offsets);
        let mut wanted: Vec<usize> =
            (0..batch.len()).filter(|at| batch[*at].result.is_none() && !is_stored(&batch[*at])).collect();
        let replays: Vec<_> =
            wanted.iter().filter_map(|at| Some((*at, batch[*at].replay_id(confirmed)?))).collect();
        let mut prepared =
            Prepared { count: batch.len(), offsets: claim.offsets.clone(), ..Prepared::default() };
        let with_replays = self.target.positions().filter(|_| !replays.is_empty());
        if let Some(tables) = with_replays {
            let mut known = tables
                .known_replays(connection, &Vec::from_iter(replays.iter().map(|(_, id)| id.as_str())))
                .await?;
            prepared
                .repeats
                .extend(replays.iter().filter(|(_, id)| !known.insert(id.clone())).map(|(at, _)| *at));
            wanted.retain(|at| prepared.repeats.binary_search(at).is_err());
        }
        self.write_rows(claim, batch, &wanted, &mut prepared).await?;
        prepared.end_at_last_row(batch);
        prepared.repeats.retain(|at| *at < prepared.count);
        if let Some(tables) = with_replays {
            let unwritten: HashSet<_> =
                prepared.refusals.iter().map(|(at, _)| at).chain(&prepared.repeats).collect();
            let written: Vec<_> = replays
                .iter()
                .filter(|(at, _)| *at < prepared.count && !unwritten.contains(at))
                .map(|(_, id)| id.as_str())
                .collect();
            tables.add_replays(connection, &written).await?;
        }
        if let Some(tables) = self.target.positions() {
            let partitions = prepared.offsets.len() / 2;
            for queued in &batch[..prepared.count] {
                if !queued.is_retained && !queued.is_passed(&prepared.offsets) {
                    let at = usize::from(queued.position.partition);
                    prepared.offsets[at] = queued.position.offset.cast_signed() + 1;
                    prepared.offsets[partitions + at] = queued.stamp.cast_signed();
                }
            }
            tables.advance(connection, &claim.offsets, &prepared.offsets).await?;
        }
        Ok(prepared)
    }

    async fn write_rows(
        &mut self,
        claim: &Claim,
        batch: &[Queued],
        mut wanted: &[usize],
        prepared: &mut Prepared,
    ) -> Result<(), Failure> {
        let (mut savepoints, mut failures, mut before) = (0, 0, "SAVEPOINT part");
        // A slow table gets short transactions, far from the timeout.
        let end = Instant::now() + self.target.timeout() / 4;
        let mut is_quick = true;
        while !wanted.is_empty() && is_quick && savepoints < SAVEPOINTS_MAX && failures < FAILURES_MAX {
            let (part, rest) = wanted.split_at(self.rows_max.min(wanted.len()));
            let messages: Vec<_> = part.iter().map(|at| for_target(&batch[*at].message)).collect();
            let rows: Vec<_> =
                messages.iter().map(|message| Values::new(message, &self.target.context)).collect();
            if !before.is_empty() {
                claim.connection.execute(before).await?;
            }
            let written = claim.table.write(&claim.connection, &self.target.format, &rows).await;
            is_quick = Instant::now() < end;
            self.rows_max = if written.is_ok() && is_quick {
                self.rows_max.max(2 * part.len())
            } else {
                part.len().div_ceil(2)
            };
            match written {
                Ok(refusals) => {
                    let is_written =
                        |at: &usize| refusals.binary_search_by_key(at, |(refused, _)| *refused).is_err();
                    let last = (0..part.len()).rfind(is_written).map(|at| part[at]);
                    prepared.last_written = last.or(prepared.last_written);
                    prepared.refusals.extend(refusals.into_iter().map(|(at, failure)| (part[at], failure)));
                    (savepoints, wanted, before) = (savepoints + 1, rest, "RELEASE part; SAVEPOINT part");
                }
                Err(failure) if failure.kind != FailureKind::Unavailable && !is_setup_error(&failure) => {
                    claim.connection.execute("ROLLBACK TO part").await?;
                    if failure.kind != FailureKind::Refused {
                        // An unknown error is narrowed down too, unless it comes without any row.
                        claim.table.write(&claim.connection, &self.target.format, &[]).await?;
                    }
                    (failures, before) = (failures + 1, "");
                    if let [at] = part {
                        prepared.refusals.push((*at, failure));
                        wanted = rest;
                    }
                }
                Err(failure) => return Err(failure),
            }
        }
        prepared.count = wanted.first().copied().unwrap_or(batch.len());
        Ok(())
    }
}

/// Whether a privilege, table, column, function or schema is missing. A trigger may need it for only some rows, which are good all the same.
fn is_setup_error(failure: &Failure) -> bool {
    let codes = ["42501", "42P01", "42703", "42883", "3F000"];
    failure.kind == FailureKind::Misconfigured
        && codes.iter().any(|code| failure.reason.contains(&format!("(SQLSTATE {code})")))
}
