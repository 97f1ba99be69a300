//! The messages that a changed topic rule refuses, and the promises that it ends.

use std::sync::Arc;

use holdfast_node_api::format::{listed, number};
use holdfast_node_base::cluster_time::{date_of, group_time};
use holdfast_node_base::logged_message::HistoryPosition;
use holdfast_node_base::topic::covers;
use holdfast_node_base::units::duration;
use holdfast_node_channel::history::{HistoryFilter, HistoryQuery, HistoryRequest};
use holdfast_node_integration::topic_rules::{
    RuleApplier, RuleDeadLetter, Sender, TopicRuleDocument, TopicRules,
};

use super::change::ChangedRow;
use super::report::Report;
use crate::access::topic_rules::{all_refusals, checked_document, readers_of};
use crate::context::state::ApiState;
use crate::http::problem::Problem;

/// Ages at which the samples of recent messages begin, ms. Each ends where the next begins, so a busy topic shows its newest too.
const SAMPLE_AGES: [u64; 3] = [3_600_000, 300_000, 10_000];
/// Messages of one sample.
const SAMPLE_MAX: usize = 500;

pub(super) async fn find(api: &ApiState, row: &ChangedRow, report: &mut Report) -> Result<(), Problem> {
    let mut old: Option<TopicRuleDocument> = row.before();
    let new: Option<TopicRuleDocument> = row.after();
    let is_as_before = |new: &TopicRuleDocument| {
        old.as_ref().is_some_and(|old| old.require == new.require && covers(&old.filter, &new.filter))
    };
    if let Some(new) = new.as_ref().filter(|new| new.require.is_some() && !is_as_before(new)) {
        let (refused, sampled) = refused_messages(api, new).await?;
        if refused > 0 {
            // The log does not have the names of most publishers.
            let verb = if new.needs_names() { "may refuse" } else { "refuses" };
            let [refused, sampled] = [refused, sampled].map(number);
            let effect = format!("{verb} {refused} of {sampled} recent messages on {}", new.filter);
            report.side_effect_of_apply(format!("gives the {} a `require` that {effect}", row.label()));
        }
    }
    if let Some(old) = &mut old {
        let successor = new.as_ref().filter(|new| covers(&new.filter, &old.filter));
        let ends_require = old.require.is_some() && successor.is_none_or(|new| new.require.is_none());
        // Such a condition is no promise, and its end is the way back from a mistake.
        if ends_require && is_refusing(api, row.name(), old).await? {
            old.require = None;
        }
        let ended = ended_settings(old, successor);
        if !ended.is_empty() {
            report.effect(format!("ends {} of the {} on {}", listed(&ended), row.label(), old.filter));
        }
    }
    let Some(TopicRuleDocument { filter, expiry: Some(expiry), .. }) = new else { return Ok(()) };
    let former = old.filter(|old| covers(&old.filter, &filter)).and_then(|old| old.expiry);
    if former.is_some_and(|former| duration(&former) <= duration(&expiry)) {
        return Ok(());
    }
    for (plural, names) in readers_of(api, &filter).await? {
        let readers = format!("also for these {plural}: {}", listed(&names));
        report.effect(format!("lets messages on {filter} expire after {expiry}, {readers}"));
    }
    Ok(())
}

/// Whether a stored rule has refused messages in the last hour, or would refuse some that were stored before it.
async fn is_refusing(api: &ApiState, name: &str, rule: &TopicRuleDocument) -> Result<bool, Problem> {
    let since = group_time().saturating_sub(SAMPLE_AGES[0]);
    let has_refused = all_refusals(api).await?.get(name).is_some_and(|refusals| refusals.last >= since);
    Ok(has_refused || !rule.needs_names() && refused_messages(api, rule).await?.0 > 0)
}

/// Applies the `require` of a rule to samples of the stored messages. Returns the number of the refused ones, and that of all.
async fn refused_messages(api: &ApiState, rule: &TopicRuleDocument) -> Result<(u64, u64), Problem> {
    let draft = checked_document(&TopicRuleDocument { deny_delete: false, ..rule.clone() })?;
    let mut rules = RuleApplier::new(Arc::new(TopicRules::of_draft("draft", &draft)));
    let mut counts = (0, 0);
    let starts = SAMPLE_AGES.map(|age| group_time().saturating_sub(age));
    for (at, start) in starts.into_iter().enumerate() {
        let from = HistoryPosition::before(start).into();
        let page = api.dead_letter_query(HistoryFilter::topics(&rule.filter), from, SAMPLE_MAX);
        let query = HistoryQuery { until: starts.get(at + 1).map_or(u64::MAX, |next| next - 1), ..page };
        for message in api.read(|reply| HistoryRequest::Page(Box::new(query), reply)).await?.messages {
            let record = message.record();
            let names = record.extension;
            let sender =
                Sender { client_id: names.client_id(), user: names.user(), common_name: names.common_name() };
            counts.0 += u64::from(rules.apply(record, sender, date_of(message.stamp)).is_err());
            counts.1 += 1;
        }
    }
    Ok(counts)
}

/// The settings on which subscribers can no longer rely. `new` is `None` if it does not cover all topics of `old`.
fn ended_settings(old: &TopicRuleDocument, new: Option<&TopicRuleDocument>) -> Vec<String> {
    let drops = |rule: &TopicRuleDocument| rule.dead_letter == Some(RuleDeadLetter::Drop);
    let settings = [
        ("the dead letters", !drops(old) && new.is_some_and(drops)),
        ("`require`", old.require.is_some() && new.is_none_or(|new| new.require.is_none())),
        ("`add`", old.add.iter().any(|added| new.is_none_or(|new| !new.add.contains(added)))),
        ("`expiry`", old.expiry.is_some() && new.is_none_or(|new| new.expiry.is_none())),
        ("`deny_delete`", old.deny_delete && new.is_none_or(|new| !new.deny_delete)),
    ];
    settings.into_iter().filter(|(_, is_ended)| *is_ended).map(|(name, _)| name.to_owned()).collect()
}
