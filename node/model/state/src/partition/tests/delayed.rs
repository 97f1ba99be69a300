//! A delayed message leaves its partition once, whoever proposes that and however often.

use holdfast_node_base::message::{Extension, PackedRecords, Record};

use crate::changes::Changes;
use crate::partition::delayed::{DelayHeader, DelayKey};
use crate::partition::{Admission, Admitted, PartitionState};

fn entry(record: Record<'_>) -> Vec<u8> {
    PackedRecords::from_iter([record]).into_payload()
}

#[test]
fn only_the_first_record_that_publishes_or_cancels_a_delayed_message_is_admitted() {
    let key = DelayKey { due: 6_001, offset: 7 };
    let cancelled = key.discarding_record();
    let published = Record { topic: "lamp", payload: b"off", extension: Extension::default(), ..cancelled };
    let header = DelayHeader { seconds: 5, ..DelayHeader::default() };
    let waiting = entry(header.waiting_record(Record { token: None, ..published }, &mut Vec::new()));
    let mut stored = Changes::default();
    PartitionState::default().apply(7, 1_000, &waiting, &mut stored);
    let [(row_key, Some(row))] = &stored.rows[..] else { panic!("it has one row") };

    for (first, second) in [(published, published), (published, cancelled), (cancelled, published)] {
        let mut state = PartitionState::default();
        assert!(state.load(row_key, row));
        assert_eq!([6_000, 6_001].map(|now| state.delayed.overdue_ms(now)), [None, Some(0)]);
        let mut leader = Admission::default();
        assert_ne!(leader.admit(&state, 1, entry(first).into()), Admitted::Nothing);
        assert_eq!(leader.admit(&state, 1, entry(second).into()), Admitted::Nothing);

        let mut changes = Changes::default();
        state.apply(8, 6_001, &entry(first), &mut changes);
        assert_eq!(changes.rows, [(row_key.clone(), None)]);
        assert_eq!(state.delayed.discarded().count(), usize::from(first == cancelled));
        let mut next_leader = Admission::default();
        assert_eq!(next_leader.admit(&state, 1, entry(second).into()), Admitted::Nothing);
    }
}
