//! Integrations over HTTP, under `/api/v1/integrations`, and their files.
//!
//! Settings, pause and commands are one row of the meta group. A change is answered when it is in force on all nodes.

mod documents;
mod commands;
mod trials;
mod remote_tests;
mod files;
mod status;
mod restored;
mod pauses;
mod rows;
mod schemas;

use crate::auth::routes::Routes;

pub(crate) use commands::seek_offsets;
pub(crate) use documents::stored_form;
pub(crate) use files::{differing_files, local_files, watch};
pub(crate) use pauses::pause_findings;
pub(crate) use remote_tests::RemoteTests;
pub(crate) use rows::{audited, check_name, created_at};
pub(crate) use status::count_waiting;
pub(crate) use trials::test_here;

/// Adds the routes of this folder.
pub(crate) fn add(routes: &mut Routes) {
    commands::add(routes);
    documents::add(routes);
    status::add(routes);
    trials::add(routes);
}
