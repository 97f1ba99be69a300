//! What the history answers about owed records while a round moves them into bundles.

use holdfast_node_base::logged_message::HistoryPosition;
use holdfast_node_channel::history::HistoryFilter;

use super::*;
use crate::partition_reader::PartitionReader;
use crate::questions::{
    FindMatches, LastMessage, MessageAt, Question, ReadMessages, answer_encoded, answer_locally, encode,
};

const LETTERS: &str = "$dead_letter/out";

/// A log with three dead letters before much history, its reader, and the offsets of the letters.
fn log_with_letters() -> (Log, PartitionReader, Vec<u64>) {
    let mut log = Log::new();
    let letters = log.publish(LETTERS, 3);
    log.publish("history", 100);
    let history =
        PartitionReader::new(log.engine.reader(), Arc::clone(&log.cleaned), ReadThresholds::default());
    (log, history, letters)
}

fn bundle_letters(log: &mut Log) {
    log.clean(&[claim("out", LETTERS, 0)], log.limits());
    assert!(log.offsets().start > 3);
}

fn letters_from(from: u64) -> ReadMessages {
    let filter = HistoryFilter { reads_bundles: true, ..HistoryFilter::topics(LETTERS) };
    let after = HistoryPosition::default();
    ReadMessages { from, below: u64::MAX, after, filter, messages_max: 9, bytes_max: u64::MAX }
}

#[test]
fn a_read_during_which_its_records_move_into_a_bundle_is_refused_and_its_repeat_finds_them() {
    let (mut log, mut history, letters) = log_with_letters();
    let overtaken = history.between_cuts(PARTITION, 0, |_| {
        bundle_letters(&mut log);
        Ok(())
    });
    assert!(matches!(overtaken, Err(ReadError::NotHeld { .. })));
    let repeated = answer_locally(&letters_from(0), PARTITION, &mut history).unwrap();
    assert_eq!(Vec::from_iter(repeated.messages.iter().map(|letter| letter.offset)), letters);
}

#[test]
fn a_cut_below_a_read_does_not_disturb_it() {
    let (mut log, mut history, _) = log_with_letters();
    let read = history.between_cuts(PARTITION, log.offsets().end, |_| {
        bundle_letters(&mut log);
        Ok(())
    });
    assert_eq!(read, Ok(()));
}

#[test]
fn no_question_about_owed_records_is_answered_with_an_index_from_before_the_cut() {
    fn is_answered(question: &impl Question, history: &mut PartitionReader) -> bool {
        answer_encoded(&encode(question), PARTITION, history).is_some()
    }
    let (mut log, mut history, _) = log_with_letters();
    let mut answered = || {
        let matches = FindMatches {
            topics: LETTERS.into(),
            offsets: 0..3,
            reception: Default::default(),
            qos0_from: 0,
        };
        [
            is_answered(&letters_from(0), &mut history),
            is_answered(&MessageAt(0), &mut history),
            is_answered(&LastMessage { topic: LETTERS.into(), until: u64::MAX }, &mut history),
            is_answered(&matches, &mut history),
        ]
    };
    bundle_letters(&mut log);
    assert_eq!(answered(), [true; 4]);
    log.cleaned[0].publish(0, BundleIndex::default());
    assert_eq!(answered(), [false; 4]);
}
