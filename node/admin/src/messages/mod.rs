//! Routes about messages: history, live view, publishing, topics, traces and dead letters.

use crate::auth::routes::Routes;

mod request;
mod unanswered;
mod history;
mod live;
mod topic_rule_test;
mod publish;
mod topics;
mod retained_topics;
mod trace;
mod delivery_end;
mod delayed;
mod delayed_publish;
mod republish_trace;
mod topic_rules;
pub(crate) mod dead_letters;
mod owed_letters;

/// Adds the routes of this folder.
pub(crate) fn add(routes: &mut Routes) {
    history::add(routes);
    live::add(routes);
    publish::add(routes);
    request::add(routes);

    topics::add(routes);
    trace::add(routes);
    delayed::add(routes);
    topic_rule_test::add(routes);
}
