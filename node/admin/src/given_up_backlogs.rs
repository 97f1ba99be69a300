//! The event of an integration that gives up its backlog, with the `seek` that brings the backlog back.
//!
//! The event is a part of the audit record of the change. So the cluster stores both or neither, whichever route made the change.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use holdfast_node_channel::query::Query;
use holdfast_node_channel::query::status::StatusQuery;
use holdfast_node_integration::row::client_id;
use holdfast_node_state::access::{AccessChange, AuditedAction, BACKLOG_GIVEN_UP};
use tokio::time::Instant;

use crate::context::state::ApiState;
use crate::http::problem::Problem;
use crate::integration_loss::{Cause, Loss, losses};

/// Time for which the change waits for the count.
const COUNT_MAX: Duration = Duration::from_secs(1);

/// The events that these changes cause. The caller stores them with the changes.
///
/// # Errors
/// [`Problem`] if this node cannot read its rows. A group without a leader is no error, because it must not hold up the change.
pub(crate) async fn events(api: &ApiState, changes: &[AccessChange]) -> Result<Vec<AuditedAction>, Problem> {
    let mut losses = losses(api, changes, Instant::now() + COUNT_MAX).await?;
    losses.retain(|loss| !loss.count.is_none());
    if losses.is_empty() {
        return Ok(Vec::new());
    }
    let question = |reply| Query::Status(StatusQuery::LogBounds { hold: Vec::new(), reply });
    let logs = api.ask(question).await.unwrap_or_default();
    let event = |loss: Loss| AuditedAction {
        kind: BACKLOG_GIVEN_UP.to_owned(),
        client_id: Some(client_id(&loss.name)),
        // `AuditedAction::new` would cut the sentence, and the offsets in it.
        name: sentence(loss, &logs),
    };
    Ok(losses.into_iter().map(event).collect())
}

/// `logs` are the offsets that each partition has. A seek accepts only those.
fn sentence(Loss { name, cause, count, mut starts }: Loss, logs: &[Range<u64>]) -> String {
    let mut limit = "";
    for (partition, start) in &mut starts {
        let Some(log) = logs.get(*partition as usize) else { continue };
        if *start < log.start {
            limit = " A seek brings back only what is still in the history.";
        }
        *start = log.start.max(*start).min(log.end);
    }
    let backlog = match cause {
        _ if count.messages == 0 => "may have given up a backlog".to_owned(),
        Cause::Limit(_) => format!("may lose a part of its backlog of {}", count.words("message")),
        _ => format!("gave up a backlog of {}", count.words("message")),
    };
    let position = if starts.is_empty() { "earliest".to_owned() } else { seek_argument(&starts) };
    // The command line would read such a name as a flag.
    let separator = if name.starts_with('-') { "-- " } else { "" };
    let seek = format!("run `holdfast integration seek {separator}{name} {position}`");
    let rest = match cause {
        Cause::Removal => format!("it was removed. To bring the backlog back, create it again and {seek}"),
        Cause::Seek => format!("a seek passed it. To bring the backlog back, {seek}"),
        Cause::Selection(reason) => format!(
            "{reason}. To bring the backlog back, undo the change and {seek}, which also repeats what was sent since"
        ),
        Cause::Limit(limit) => format!(
            "`{limit}` was lowered. To keep the backlog, raise the limit again; no seek brings back what retention deletes"
        ),
    };
    format!("Integration {name} {backlog}, because {rest}.{limit}")
}

/// Offsets by partition, as `holdfast integration seek` takes them.
pub(crate) fn seek_argument(offsets: &BTreeMap<u32, u64>) -> String {
    let pairs: Vec<_> = offsets.iter().map(|(partition, offset)| format!("{partition}:{offset}")).collect();
    pairs.join(",")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backlog::MessageCount;

    #[test]
    fn without_a_known_position_the_seek_goes_to_the_start_of_the_log() {
        let count = MessageCount::UNCOUNTED;
        let loss = Loss { name: "-x".into(), cause: Cause::Removal, count, starts: BTreeMap::new() };
        assert_eq!(
            sentence(loss, &[]),
            "Integration -x may have given up a backlog, because it was removed. To bring the backlog back, create it again and \
             run `holdfast integration seek -- -x earliest`."
        );
    }
}
