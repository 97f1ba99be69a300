//! Messages on their way to the nodes of their subscribers: feeds, QoS 0, fetches and retained messages.

pub(crate) mod commit_waiters;
pub(crate) mod fetches;
pub(crate) mod barriers;
pub(crate) mod feeds;
mod pauses;
mod qos0;
pub(crate) mod sys_topics;
pub(crate) mod retained;
pub(crate) mod retained_surveys;
pub(crate) mod retained_searches;
mod scan_jobs;
mod large_pages;
pub(crate) mod retained_reads;
pub(crate) mod shared_pages;
