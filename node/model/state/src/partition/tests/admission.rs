//! Admission of proposals: examples, and random orders of proposals and leader changes.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::*;

fn plain() -> Record<'static> {
    Record { retain: false, publisher: 1, epoch: 2, ..retained("a", b"1") }
}

fn payload(records: &[Record<'_>]) -> (u32, Bytes) {
    let mut flags = EntryFlags::default();
    let mut bytes = vec![0];
    for record in records {
        flags = flags.or(record.entry_flags());
        record.encode(&mut bytes);
    }
    bytes[0] = flags.get();
    (u32::try_from(records.len()).unwrap(), bytes.into())
}

fn admit(admission: &mut Admission, world: &World, records: &[Record<'_>]) -> Admitted {
    let (count, payload) = payload(records);
    admission.admit(&world.machine, count, payload)
}

/// The payload of what was admitted.
fn kept(admitted: Admitted) -> Bytes {
    match admitted {
        Admitted::Records { count, payload } => {
            assert_eq!(records(&payload).count(), count as usize);
            payload
        }
        Admitted::Nothing => panic!("nothing is left"),
    }
}

fn once(number: u64) -> Record<'static> {
    Record { token: Some(token(1, number, 1)), ..plain() }
}

#[test]
fn a_plain_proposal_is_admitted_unchanged() {
    let (mut admission, world) = (Admission::default(), World::default());
    let (count, bytes) = payload(&[plain(), plain()]);
    let same = kept(admission.admit(&world.machine, count, bytes.clone()));
    assert_eq!(same.as_ptr(), bytes.as_ptr(), "not even copied");
    // It is not decoded either, or the invalid record would be noticed.
    let unread = Bytes::from_static(&[0, 1, 2, 3]);
    assert_eq!(kept_unread(admission.admit(&world.machine, 1, unread.clone())), unread);
    admission.applied(&unread);
}

fn kept_unread(admitted: Admitted) -> Bytes {
    let Admitted::Records { payload, .. } = admitted else { panic!("left out") };
    payload
}

#[test]
fn a_token_that_is_applied_or_pending_is_left_out() {
    let (mut admission, mut world) = (Admission::default(), World::default());
    let first = kept(admit(&mut admission, &world, &[once(1), once(1), plain(), once(2)]));
    assert_eq!(records(&first).collect::<Vec<_>>(), [once(1), plain(), once(2)]);
    assert_eq!(admit(&mut admission, &world, &[once(2)]), Admitted::Nothing, "pending");
    world.publish(0, 0, &records(&first).collect::<Vec<_>>());
    admission.applied(&first);
    assert_eq!(admit(&mut admission, &world, &[once(2)]), Admitted::Nothing, "applied");
    let rest = kept(admit(&mut admission, &world, &[once(2), once(3)]));
    assert_eq!(records(&rest).collect::<Vec<_>>(), [once(3)]);
}

#[test]
fn records_that_the_engine_did_not_accept_are_admitted_again() {
    let (mut admission, world) = (Admission::default(), World::default());
    let entry = kept(admit(&mut admission, &world, &[once(1)]));
    admission.applied(&entry);
    assert_eq!(kept(admit(&mut admission, &world, &[once(1)])), entry);
    admission.clear();
    assert_eq!(kept(admit(&mut admission, &world, &[once(1)])), entry);
}

#[test]
fn a_fence_refuses_its_epoch_and_earlier_ones_from_its_admission_on() {
    let (mut admission, mut world) = (Admission::default(), World::default());
    let epochs = [(7, 1, 9), (7, 2, 0), (7, 2, 1), (7, 2, 2), (7, 3, 0), (6, 1, 0)];
    let epochs = epochs.map(|(node, boot, number)| ProducerEpoch { node, boot, number });
    let refused =
        |admission: &Admission, world: &World| epochs.map(|one| admission.is_fenced(&world.machine, one));
    assert!(
        admission.admit_fence(&world.machine, epochs[2]) && !admission.admit_fence(&world.machine, epochs[2])
    );
    assert_eq!(refused(&admission, &world), [true, true, true, false, false, false]);
    admission.clear();
    assert_eq!(refused(&admission, &world), [false; 6]);
    world.command(CommandKind::Fence(epochs[2]));
    world.command(CommandKind::Fence(epochs[0]));
    assert_eq!(refused(&admission, &world), [true, true, true, false, false, false]);
    let (key, value) = world.rows.pop_first().unwrap();
    assert!(world.rows.is_empty() && !PartitionState::default().load(&key[..8], &value));
    assert!(!PartitionState::default().load(&key, &value[..value.len() - 1]));
}

#[test]
fn the_tokens_of_an_ended_session_go_and_no_others() {
    let mut world = World::default();
    world.publish(
        0,
        0,
        &[5, 6].map(|incarnation| Record { token: Some(token(incarnation, 1, 1)), ..plain() }),
    );
    for _ in 0..2 {
        world.command(CommandKind::Forget(Forget { incarnations: vec![5] }));
        assert!(!world.machine.is_repeated(token(5, 1, 1)) && world.machine.is_repeated(token(6, 1, 1)));
        assert_eq!(world.rows.len(), 1);
    }
}

#[test]
fn a_settled_proposal_is_a_command_that_changes_nothing() {
    let mut world = World::default();
    let command = Command { kind: Some(CommandKind::Settle(Settle {})) };
    let bytes = prost::Message::encode_to_vec(&command);
    let read: Command = prost::Message::decode(&bytes[..]).unwrap();
    assert_eq!(read, command);
    let mut changes = Changes::default();
    world.machine.command(7, read.kind.unwrap(), &mut changes);
    assert!(changes.rows.is_empty());
}

/// A random record.
#[derive(Clone, Debug)]
struct Made {
    publisher: u64,
    token: Option<(u64, u64)>,
}

impl Made {
    fn with<R>(&self, act: impl FnOnce(Record<'_>) -> R) -> R {
        let token = self.token.map(|(number, open)| token(self.publisher, number, open.min(number)));
        act(Record { publisher: self.publisher, token, ..plain() })
    }
}

fn made() -> impl Strategy<Value = Made> {
    (1..3_u64, prop::option::of((1..7_u64, 1..4_u64)))
        .prop_map(|(publisher, token)| Made { publisher, token })
}

#[derive(Clone, Debug)]
enum Step {
    /// One of two proposers proposes this. Both use the same few tokens, so repetitions are frequent.
    Propose(Vec<Made>),
    /// This number of entries is committed and applied.
    Apply(usize),
    /// This number of entries survives a change of the leader.
    Elect(usize),
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        5 => prop::collection::vec(made(), 1..5).prop_map(Step::Propose),
        3 => (1..4_usize).prop_map(Step::Apply),
        1 => (0..4_usize).prop_map(Step::Elect),
    ]
}

#[derive(Clone, Debug)]
enum Logged {
    Records { proposed: Vec<Made>, payload: Bytes },
    Settle { proposed: Vec<Made> },
}

/// A partition, its leader, and a log that is applied up to some entry.
#[derive(Default)]
struct Storm {
    world: World,
    admission: Admission,
    log: Vec<Logged>,
    applied: usize,
}

impl Storm {
    fn step(&mut self, step: Step) {
        match step {
            Step::Propose(proposed) => self.propose(proposed),
            Step::Apply(count) => self.apply(count),
            Step::Elect(survive) => {
                self.log.truncate(self.applied + survive);
                self.admission.clear();
                self.apply(usize::MAX);
                self.world.machine = self.world.reloaded();
            }
        }
    }

    fn propose(&mut self, proposed: Vec<Made>) {
        let mut flags = EntryFlags::default();
        let mut bytes = vec![0];
        for made in &proposed {
            made.with(|record| {
                flags = flags.or(record.entry_flags());
                record.encode(&mut bytes);
            });
        }
        bytes[0] = flags.get();
        let count = u32::try_from(proposed.len()).unwrap();
        self.log.push(match self.admission.admit(&self.world.machine, count, bytes.into()) {
            Admitted::Records { count, payload } => {
                assert_eq!(records(&payload).count(), count as usize);
                Logged::Records { proposed, payload }
            }
            Admitted::Nothing => Logged::Settle { proposed },
        });
    }

    fn apply(&mut self, count: usize) {
        let until = self.applied.saturating_add(count).min(self.log.len());
        for at in self.applied..until {
            let mut changes = Changes::default();
            match &self.log[at] {
                Logged::Records { payload, .. } => {
                    self.world.machine.apply(at as u64 * 10, 0, payload, &mut changes);
                    self.admission.applied(payload);
                }
                Logged::Settle { .. } => {}
            }
            self.world.keep(changes);
        }
        self.applied = until;
    }
}

/// Checks a log against the guarantees.
#[derive(Default)]
struct Reader {
    tokens: BTreeSet<(u64, u64)>,
    /// Lowest open token, by publisher.
    open: BTreeMap<u64, u64>,
}

impl Reader {
    fn read(&mut self, entry: &Logged) {
        match entry {
            Logged::Settle { proposed } => self.judge(proposed, &mut std::iter::empty()),
            Logged::Records { proposed, payload } => {
                let mut stored = records(payload);
                self.judge(proposed, &mut stored);
                assert!(stored.next().is_none(), "nothing is added");
            }
        }
    }

    /// Checks that each proposed record is, in this order, stored or a repetition of a stored one.
    fn judge<'a>(&mut self, proposed: &[Made], stored: &mut dyn Iterator<Item = Record<'a>>) {
        let mut next = stored.next();
        for made in proposed {
            let is = made.with(|record| next.filter(|next| *next == record).is_some());
            let open = self.open.get(&made.publisher).copied().unwrap_or_default();
            let first = made.token.is_none_or(|token| !self.tokens.contains(&(made.publisher, token.0)));
            let settled = made.token.is_some_and(|token| token.0 < open);
            if is && first {
                self.stored(made);
                next = stored.next();
            } else {
                assert!(!first || settled, "{made:?} is lost");
            }
        }
        assert!(next.is_none(), "{next:?} is a repeat or was never proposed");
    }

    fn stored(&mut self, made: &Made) {
        if let Some((number, open)) = made.token {
            let lowest = self.open.entry(made.publisher).or_default();
            *lowest = open.min(number).max(*lowest);
            assert!(self.tokens.insert((made.publisher, number)), "{made:?} stands twice");
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(1_000))]

    #[test]
    fn the_log_holds_each_token_once(
        steps in prop::collection::vec(step(), 1..40),
    ) {
        let mut storm = Storm::default();
        for step in steps {
            storm.step(step);
        }
        storm.apply(usize::MAX);
        prop_assert!(storm.admission.pending() == 0, "everything is applied, so nothing is pending");
        let mut reader = Reader::default();
        for entry in &storm.log {
            reader.read(entry);
        }
    }
}
