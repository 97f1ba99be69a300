//! The dead letters of refused messages that nobody has collected. They are owed, so a list has them whatever retention has deleted.
//!
//! The list is read as `holdfast dead-letter list` does: first from the history, and then the leaders say which are owed.

use std::time::Duration;

use holdfast_node_base::logged_message::LoggedMessage;
use holdfast_node_base::topic::REFUSED_LETTERS;
use holdfast_node_channel::history::{
    HistoryCursor, HistoryError, HistoryFilter, HistoryPage, HistoryQuery, HistoryRequest,
};
use holdfast_node_channel::query::Query;
use holdfast_node_channel::query::dead_letters::{LetterOffsets, LetterQuery};

use super::questions::answer;
use crate::sim::consumer::{RULE_LETTERS, parse_refusal_letter};
use crate::sim::features::{cannot_be_told, may_delay};
use crate::sim::world::World;

/// Letters of one page, at most.
const PAGE_MESSAGES_MAX: usize = 50;

/// Enters the owed letters into the ledger.
pub(super) fn read_owed(world: &mut World) {
    let senders = world
        .recorder
        .history
        .publishers
        .iter()
        .filter(|facts| cannot_be_told(&facts.name) || may_delay(facts));
    let filters = Vec::from_iter(senders.map(|facts| format!("{REFUSED_LETTERS}{}/#", facts.name)));
    for filter in filters.iter().map(String::as_str).chain([RULE_LETTERS]) {
        read_source(world, filter);
    }
}

fn read_source(world: &mut World, filter: &str) {
    let mut from = Some(HistoryCursor::default());
    while let Some(cursor) = from {
        let page: Option<HistoryPage> = answer(world, "a page of dead letters", |node, reply| {
            // After an error the reply is dropped, and another node is asked.
            let reply = Box::new(|page: Result<HistoryPage, HistoryError>| {
                if let Ok(page) = page {
                    let _ = reply.send(page);
                }
            });
            node.ask_history(HistoryRequest::Page(Box::new(query(filter, cursor.clone())), reply));
        });
        let Some(page) = page else { return };
        enter_owed(world, &page.messages);
        from = page.next;
    }
}

fn enter_owed(world: &mut World, letters: &[LoggedMessage]) {
    if letters.is_empty() {
        return;
    }
    let mut offsets = LetterOffsets::new();
    letters.iter().for_each(|letter| offsets.entry(letter.partition).or_default().push(letter.offset));
    let owed = answer(world, "the owed dead letters", |node, reply| {
        node.ask(Query::DeadLetters(LetterQuery::FindOwed(offsets.clone(), reply)));
    });
    let Some(owed) = owed else { return };
    for letter in letters.iter().filter(|letter| owed[&letter.partition].offsets.contains(&letter.offset)) {
        world.counts.add("owed dead letters at the end");
        let record = letter.record();
        let message = parse_refusal_letter(&world.recorder.history, record.topic, record.payload);
        world.recorder.ledger.refusal_letters.extend(message);
    }
}

fn query(filter: &str, from: HistoryCursor) -> HistoryQuery {
    HistoryQuery {
        filter: HistoryFilter { reads_bundles: true, ..HistoryFilter::topics(filter) },
        from,
        until: u64::MAX,
        below: Vec::new(),
        messages_max: PAGE_MESSAGES_MAX,
        bytes_max: usize::MAX,
        read_max: u64::MAX,
        time_max: Duration::MAX,
    }
}
