//! Recovery in place: each remaining node keeps its directory, and only the groups without a majority are changed.

use std::path::{Path, PathBuf};

use holdfast_cluster::ClusterRecord;
use holdfast_cluster::rollback::refusal;
use holdfast_log::{Continuation, GroupSpec, NodeId, Recovery};
use holdfast_node_api::node_names::NodeRef;
use holdfast_node_base::routing::{META, Partition};
use holdfast_node_cli::commands::status::columns;

use super::dates::Dates;
use super::list::{ListError, ReplicaList};
use super::member_names::member_names;
use super::plan::{GroupPlan, Plan};
use super::{Directory, RecoverError, RecoveryReport, name, open};

const NOTHING_TO_RECOVER: &str = "\
Every group has a majority on the remaining nodes, so no data is lost. Nothing was changed. Start the nodes, and remove the
lost ones with `holdfast remove`.";

const MEANING: &str = "\
These groups have lost their majority, or a directory was rolled back. What they acknowledged after the last entry is lost,
and their other replicas are deleted. All other groups stay as they are.";

const ADVICE: &str = "\
Nothing was changed. If a lost node can still be started, start it instead. Otherwise make a copy of each remaining directory.
Then run this command with the same lists and --i-accept-data-loss on every remaining node.";

const AFTERWARDS: &str = "\
Run this command with the same lists on every remaining node. Then start them with the same command lines as before. The lost
nodes have to join as new ones, after `holdfast set-aside`.";

/// Writes the list of the replicas in `dir` to `file`. Does not change the directory.
///
/// # Errors
/// [`RecoverError`] if the directory cannot be read, or the file cannot be written. The command prints it.
pub fn write_list(dir: &Path, file: &Path) -> Result<RecoveryReport, RecoverError> {
    let Directory { record, recovery, .. } = open(dir)?;
    record.identity.check_node(dir, None)?;
    let list = ReplicaList::new(&record, &recovery, refusal::read(dir, &record.identity)?.is_some())?;
    list.write(file)?;
    let (node, usable) =
        (list.member.node, list.groups.iter().filter(|group| group.replica.is_some()).count());
    let text = format!(
        "{} lists {usable} usable replicas of node {node}. Do not start the node before the recovery is complete.",
        file.display()
    );
    Ok(RecoveryReport { text, whole: true })
}

/// Reports which groups have lost their majority with the nodes `lost`, and how they would continue. `lists` are the files of
/// all remaining nodes. Changes nothing.
///
/// # Errors
/// [`RecoverError`] if the directory cannot be read, or the lists fit neither each other nor it. The command prints it.
pub fn report_in_place(
    dir: &Path,
    lists: &[PathBuf],
    lost: &[NodeRef],
) -> Result<RecoveryReport, RecoverError> {
    let (plan, directory, is_recovered) = prepare(dir, lists, lost)?;
    let may_start = directory.record.identity.check_node(dir, None).is_ok();
    let advice = if is_recovered && may_start { recovered_text(&plan, dir) } else { ADVICE.to_owned() };
    Ok(report(&plan, &Dates::read(&directory.recovery), &advice))
}

/// Carries out the part of the plan that concerns `dir`. The parameters are those of [`report_in_place`]. After a crash it
/// can be called again.
///
/// # Errors
/// As for [`report_in_place`], and if the directory cannot be written.
pub fn recover_in_place(
    dir: &Path,
    lists: &[PathBuf],
    lost: &[NodeRef],
) -> Result<RecoveryReport, RecoverError> {
    let (plan, Directory { mut record, mut recovery, .. }, is_recovered) = prepare(dir, lists, lost)?;
    let dates = Dates::read(&recovery);
    if !plan.groups.is_empty() && !is_recovered {
        let identity = &mut record.identity;
        identity.cluster_id.clone_from(&plan.cluster_id);
        identity.former_cluster_ids.clone_from(&plan.former_cluster_ids);
        identity.lost_nodes.clone_from(&plan.lost_nodes);
        record.members.clone_from(&plan.members);
        record.begin_recovery(dir)?;
        plan.groups.iter().for_each(|group| plan_group(&plan, group, record.identity.node_id, &mut recovery));
        if plan.is_rolled_back {
            recovery.forget_peers();
        }
        recovery.accept_data_loss()?;
    }
    ClusterRecord::end_recovery(dir)?;
    refusal::remove_ended(dir, &record.identity);
    Ok(report(&plan, &dates, &recovered_text(&plan, dir)))
}

/// Makes the plan and opens the directory. The flag says whether its replicas have followed the plan already.
fn prepare(dir: &Path, lists: &[PathBuf], lost: &[NodeRef]) -> Result<(Plan, Directory, bool), RecoverError> {
    let lists: Vec<ReplicaList> =
        lists.iter().map(|path| ReplicaList::read(path)).collect::<Result<_, _>>()?;
    let directory = open(dir)?;
    let names = member_names(&directory.record, &directory.recovery);
    let lost =
        lost.iter().map(|node| names.find(node)).collect::<Result<Vec<_>, _>>().map_err(ListError::from)?;
    let plan = Plan::new(&lists, &lost)?;
    let is_refused = refusal::read(dir, &directory.record.identity)?.is_some();
    let now = ReplicaList::new(&directory.record, &directory.recovery, is_refused)?;
    let listed =
        lists.iter().find(|list| list.member.uuid == now.member.uuid && list.member.node == now.member.node);
    let listed = listed.ok_or_else(|| ListError::OtherDirectory(dir.to_owned()))?;
    if now != *listed && now.cluster_id != plan.cluster_id {
        return Err(ListError::Outdated(dir.to_owned()).into());
    }
    // A node cannot start between the change of its cluster id and that of its replicas.
    Ok((plan, directory, now.groups != listed.groups))
}

/// Plans the change of one group in the directory of node `own`.
fn plan_group(plan: &Plan, group: &GroupPlan, own: u64, recovery: &mut Recovery) {
    // A node has one replica of the meta group for life, so the other nodes stay members.
    let of_meta = |node: u64| {
        let member = plan.members.iter().find(|member| member.node == node).expect("it has a list");
        (member.meta_replica_id(), NodeId::new(node))
    };
    let others = plan.members.iter().filter(|member| group.group == META && member.node != own);
    let learners = others.map(|member| of_meta(member.node)).collect();
    let continuation = Continuation { gap: Some(group.gap), learners, highest: group.highest };
    match (group.node == own, &group.replica) {
        (true, Some(_)) => recovery.keep(group.group, continuation),
        (true, None) => {
            recovery.create(group.group, Partition::of_group(group.group).is_some(), continuation)
        }
        (false, _) if group.group == META => {
            let (replica, voters) = (of_meta(own).0, vec![of_meta(group.node)]);
            recovery.rejoin(&GroupSpec { id: META, history: false, replica, voters });
        }
        (false, _) => recovery.delete(group.group),
    }
}

fn recovered_text(plan: &Plan, dir: &Path) -> String {
    format!("{} is recovered, and belongs to cluster {}.\n{AFTERWARDS}", dir.display(), plan.cluster_id)
}

fn report(plan: &Plan, dates: &Dates, advice: &str) -> RecoveryReport {
    if plan.groups.is_empty() {
        return RecoveryReport { text: NOTHING_TO_RECOVER.to_owned(), whole: true };
    }
    let table = columns(
        &["group", "node", "term", "last entry", "until", "remark"],
        plan.groups.iter().map(|group| row(group, dates)).collect(),
    );
    RecoveryReport { text: format!("{table}\n{MEANING}\n\n{advice}"), whole: true }
}

fn row(plan: &GroupPlan, dates: &Dates) -> Vec<String> {
    let none = || "-".to_owned();
    let rest = match &plan.replica {
        None => [none(), none(), none(), "no usable replica is left: ALL its data is lost".to_owned()],
        Some(replica) => [
            replica.term.to_string(),
            replica.last.to_string(),
            dates.text(replica.stamp),
            match replica {
                _ if !replica.is_complete => "its copy was not complete: older messages are lost",
                _ if !replica.votes => "was not a voter, and may lack many entries",
                _ => "",
            }
            .to_owned(),
        ],
    };
    [name(plan.group), plan.node.to_string()].into_iter().chain(rest).collect()
}
