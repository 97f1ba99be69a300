//! Access control, limits, transports and bad input.

mod abuse;
mod access;
mod access_changes;
mod admins;
mod certificates;
mod limits;
mod mutated;
mod providers;
mod sequences;
mod strangers;
mod transports;
