//! Commands that decide when replicas move.

use std::time::Duration;

use clap::{Subcommand, ValueEnum};
use holdfast_node_base::units::duration;

use crate::client::ApiArgs;

/// A command about the placement of replicas.
#[derive(Debug, Subcommand)]
pub enum PlacementCommand {
    /// Rebuilds the replicas of a dead node on other nodes now, without waiting for cluster.replace_after
    Replace {
        /// Number of the node
        #[arg(value_name = "NODE")]
        node: u64,
        /// The node whose API is used
        #[command(flatten)]
        api: ApiArgs,
    },
    /// Announces that a node will be stopped for a while: it gets no replicas, and is not replaced automatically
    Maintenance {
        /// Number of the node
        #[arg(value_name = "NODE")]
        node: u64,
        /// Length of the maintenance, such as 2h
        #[arg(long = "for", value_name = "TIME", value_parser = length, required_unless_present = "end")]
        length: Option<Duration>,
        /// End the maintenance now
        #[arg(long, conflicts_with = "length")]
        end: bool,
        /// The node whose API is used
        #[command(flatten)]
        api: ApiArgs,
    },
    /// Pauses or resumes the moves of replicas between nodes; `holdfast status` shows them
    Moves {
        /// The action
        action: MovesAction,
        /// The node whose API is used
        #[command(flatten)]
        api: ApiArgs,
    },
}

/// Argument of `holdfast moves`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum MovesAction {
    /// Start no new moves, not even for a dead or drained node
    Pause,
    /// Allow new moves again
    Resume,
}

fn length(text: &str) -> Result<Duration, String> {
    let length = duration(text).filter(|length| (1..=u32::MAX.into()).contains(&length.as_secs()));
    length.ok_or_else(|| "write a time of at least one second, such as 30m or 2h".to_owned())
}
