//! How a coordinator answers each question.

use holdfast_node_api::kafka::ConsumerGroup;
use holdfast_node_channel::kafka::GroupChange;

use super::call::{Answer, Call, Caller, Question};
use super::commits::{commit, reset};
use super::coordinator::Coordinator;
use super::membership::{Joined, Pending};
use super::table::Group;
use crate::timers::unless;
use crate::wire::{ErrorCode, JoinRequest};

/// Time for which an operator waits for new figures of lag, ms.
const SEARCH_WAIT: u64 = 1_500;
/// Bytes of `client.id` in the id of a member.
const ID_PREFIX_BYTES: usize = 64;

pub(super) async fn answer(
    coordinator: &Coordinator,
    Call { group: id, caller, question, .. }: Call,
) -> Result<Answer, ErrorCode> {
    let Coordinator { context, table, .. } = coordinator;
    if matches!(question, Question::Status | Question::List { is_fresh: true }) {
        unless(context.timers.sleep(SEARCH_WAIT), coordinator.searches.next()).await;
    }
    let (id, caller, now) = (&id, &caller, context.timers.now());
    let answer = match question {
        Question::Count => return Ok(Answer::Count(table.borrow().count(caller))),
        Question::List { .. } => {
            let table = table.borrow();
            let groups = table.groups.iter().filter(|(_, group)| group.is_readable_by(caller));
            return Ok(Answer::Groups(
                groups.map(|(id, group)| status(coordinator, id, group, false)).collect(),
            ));
        }
        Question::Status => {
            return Ok(Answer::Groups(vec![status(
                coordinator,
                id,
                table.borrow().readable(id, caller)?,
                true,
            )]));
        }
        Question::Describe => {
            return table
                .borrow()
                .readable(id, caller)
                .map(|Group { members, .. }| Answer::Description(members.state(), members.generation(true)));
        }
        Question::Heartbeat(from) => {
            return table
                .borrow_mut()
                .owned(id, caller)?
                .members
                .heartbeat(&from, now)
                .map(|()| Answer::Done);
        }
        Question::Join(request) => {
            Answer::Joined(wait(coordinator, join(coordinator, id, caller, request)).await?)
        }
        Question::Sync(from, assignments) => {
            let pending = table.borrow_mut().owned(id, caller)?.members.sync(&from, assignments, now);
            Answer::Assignment(wait(coordinator, pending).await?)
        }
        Question::Leave(members) => table.borrow_mut().owned(id, caller).map(|group| {
            Answer::Left(members.iter().map(|member| group.members.leave(member, now).err()).collect())
        })?,
        Question::Commit(from, commits) => {
            commit(coordinator, id, caller, &from, commits).await.map(|()| Answer::Done)?
        }
        Question::Offsets => Answer::Offsets(match table.borrow().readable(id, caller) {
            // The write has to confirm this too, or a client would reset its position.
            Err(ErrorCode::GroupIdNotFound) => Default::default(),
            group => group?.commits(),
        }),
        Question::Change(change) => {
            change_group(coordinator, id, caller, change).await.map(|()| Answer::Done)?
        }
    };
    coordinator.writes.next().await?;
    Ok(answer)
}

async fn wait<T>(coordinator: &Coordinator, pending: Pending<T>) -> Result<T, ErrorCode> {
    // The group has new deadlines.
    coordinator.writes.wanted.notify_one();
    pending?.await.unwrap_or(Err(ErrorCode::NotCoordinator))
}

fn join(
    Coordinator { context, table, .. }: &Coordinator,
    id: &str,
    caller: &Caller,
    request: JoinRequest,
) -> Pending<Joined> {
    let (name, mut table) = (&request.member.client_id, table.borrow_mut());
    let new_id =
        format!("{}-{:016x}", &name[..name.floor_char_boundary(ID_PREFIX_BYTES)], context.new_token());
    let group = table.owned(id, caller)?;
    group.set_owner(caller);
    let pending = group.members.join(request, new_id, context.timers.now());
    if group.offsets.is_empty() && group.members.next_deadline().is_none() {
        // A refused first member leaves no group behind.
        table.remove(id);
    }
    pending
}

fn status(
    Coordinator { context, .. }: &Coordinator,
    id: &str,
    group: &Group,
    is_detailed: bool,
) -> ConsumerGroup {
    group.status(
        id,
        context.config.node,
        group.lags(&context.views.borrow(), is_detailed, context.group_time()),
        is_detailed,
    )
}

async fn change_group(
    coordinator: &Coordinator,
    id: &str,
    caller: &Caller,
    change: GroupChange,
) -> Result<(), ErrorCode> {
    let table = &coordinator.table;
    if table.borrow_mut().owned(id, caller)?.members.count() > 0
        && !matches!(change, GroupChange::DeleteOffsets(_))
    {
        return Err(ErrorCode::NonEmptyGroup);
    }
    match change {
        GroupChange::Delete => table.borrow_mut().remove(id),
        GroupChange::DeleteOffsets(view) => {
            let mut table = table.borrow_mut();
            let group = table.owned(id, caller)?;
            group.offsets.remove(&view).ok_or(ErrorCode::UnknownTopicOrPartition)?;
            group.changed.insert(Some(view));
        }
        GroupChange::Release => table.borrow_mut().owned(id, caller)?.set_owner(caller),
        GroupChange::Reset { view, offsets } => {
            let all = table.borrow().readable(id, caller)?.offsets.keys().cloned().collect();
            reset(coordinator, id, view.map_or(all, |view| vec![view]), offsets).await?;
        }
    }
    coordinator.searches.wanted.notify_one();
    Ok(())
}
