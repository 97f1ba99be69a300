//! The commands that look at the cluster, or change its nodes.

use std::io::IsTerminal;
use std::time::Duration;

use holdfast_node_api::node_names::NodeRef;

use crate::client::ApiArgs;
use crate::commands::check_upgrade::check_upgrade;
use crate::commands::node_names::number_of;
use crate::commands::nodes::{self, force_hand_over};
use crate::commands::rebalance::{empty_node, rebalance};
use crate::commands::status::{self, StatusLayout, check};
use crate::output::{FAILED, print_line, print_misuse, with_api, with_report};
use crate::placement::{MovesAction, PlacementCommand};

pub(super) fn status(args: &ApiArgs, partitions: bool) -> u8 {
    let layout = if std::io::stdout().is_terminal() {
        StatusLayout::Terminal { partitions }
    } else {
        StatusLayout::Piped
    };
    with_api(args, |api| status::status(api, layout))
}

pub(super) fn check_status(args: &ApiArgs) -> u8 {
    let mut code = 3;
    with_api(args, |api| {
        check(api).map(|(text, found)| {
            code = found;
            text
        })
    });
    code
}

pub(super) fn check_before_upgrade(args: &ApiArgs) -> u8 {
    let mut has_found = false;
    let code = with_api(args, |api| {
        check_upgrade(api).map(|(text, found)| {
            has_found = found;
            text
        })
    });
    if has_found { FAILED } else { code }
}

pub(super) fn hand_over(args: &ApiArgs, force: bool, wait: Duration) -> u8 {
    let run = if force { force_hand_over } else { nodes::hand_over };
    match args.of_one_node() {
        Ok(args) => with_report(&args, |api| run(api, wait, &mut print_line)),
        Err(error) => print_misuse(&error),
    }
}

pub(super) fn drain(args: &ApiArgs, node: &NodeRef, rate: Option<u64>, wait: Duration) -> u8 {
    with_report(args, |api| {
        let node = number_of(api, node)?;
        if let Some(rate) = rate {
            empty_node(api, node, rate, &mut print_line)?;
        }
        nodes::drain(api, node, wait, &mut print_line)
    })
}

pub(super) fn change_placement(command: PlacementCommand) -> u8 {
    match command {
        PlacementCommand::Replace { node, api } => {
            with_api(&api, |api| nodes::replace(api, number_of(api, &node)?))
        }
        PlacementCommand::Maintenance { node, length, api, .. } => {
            with_api(&api, |api| nodes::maintain(api, number_of(api, &node)?, length))
        }
        PlacementCommand::Moves { action, api } => {
            with_api(&api, |api| nodes::pause_moves(api, action == MovesAction::Pause))
        }
        PlacementCommand::Reshape { args, api: node } => {
            with_api(&node, |api| args.run(api, &node, &mut print_line))
        }
        PlacementCommand::Rebalance { rate, api } => {
            with_report(&api, |api| rebalance(api, rate, &mut print_line))
        }
    }
}
