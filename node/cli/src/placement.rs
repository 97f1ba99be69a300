//! Commands that decide where replicas and clients are, and when they move.

use std::time::Duration;

use clap::{Subcommand, ValueEnum};
use holdfast_node_api::node_names::NodeRef;

use crate::client::ApiArgs;
use crate::commands::rebalance::RATE_MAX;
use crate::commands::reshape::ReshapeArgs;
use crate::times::length;

/// A command about the placement of replicas.
#[derive(Debug, Subcommand)]
pub enum PlacementCommand {
    /// Rebuilds the replicas of a dead node on other nodes now, without waiting for cluster.replace_after
    Replace {
        /// Number or host of the node
        #[arg(value_name = "NODE")]
        node: NodeRef,
        /// The node whose API is used
        #[command(flatten)]
        api: ApiArgs,
    },
    /// Announces that a node will be stopped for a while: it gets no replicas, and is not replaced automatically
    Maintenance {
        /// Number or host of the node
        #[arg(value_name = "NODE")]
        node: NodeRef,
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
    /// Gives a running cluster more partitions or session groups, or other routing rules; all clients are disconnected once
    Reshape {
        /// The new shape
        #[command(flatten)]
        args: ReshapeArgs,
        /// The node whose API is used
        #[command(flatten)]
        api: ApiArgs,
    },
    /// Disconnects clients of the fuller nodes until all nodes have about the same number; Ctrl-C stops it
    Rebalance {
        /// Clients to disconnect per second
        #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u64).range(1..=RATE_MAX))]
        rate: u64,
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
