//! Messages reach their subscribers: order, backlogs, shared subscriptions and takeovers.

mod backlog;
mod cluster_live;
mod feeds;
mod floods;
mod history;
mod leader_moves;
mod many_workers;
mod order;
mod qos2_crash;
mod remote_reads;
mod replay;
mod routing_rules;
mod shared;
mod slow_subscriber;
mod takeover;
mod watermarks;
