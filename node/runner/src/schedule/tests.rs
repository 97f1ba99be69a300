//! The scheduler on virtual time.

use proptest::prelude::*;

use super::*;

const SECOND: Duration = Duration::from_secs(1);
const START: Duration = Duration::ZERO;

/// A scheduler with one message for each of `keys`. A message is its index.
fn scheduler(messages_max: usize, keys: &[u64]) -> Scheduler<usize> {
    let settings = ScheduleSettings {
        concurrency: 4,
        messages_max,
        bytes_max: 1_000,
        wait: Duration::ZERO,
        attempts_max: 20,
        delay: SECOND,
        delay_max: 60 * SECOND,
        dead_letter: DeadLetterAction::Publish,
    };
    let mut scheduler = Scheduler::new(settings, 100, 7);
    keys.iter().enumerate().for_each(|(number, key)| scheduler.push(Item::new(number, *key, 10, START)));
    scheduler
}

fn messages(request: &Request<usize>) -> Vec<usize> {
    request.items.iter().map(|item| item.message).collect()
}

/// Messages with the seconds at which they ended.
type Ended = Vec<(usize, u64)>;

/// Runs for a day; a 502 takes 10 ms. `answer` gets message and second. Returns deliveries and dead letters.
fn run_against(
    mut scheduler: Scheduler<usize>,
    url: fn(usize) -> usize,
    mut answer: impl FnMut(usize, u64) -> Option<Failure>,
) -> [Ended; 2] {
    let (mut now, mut delivered, mut dead) = (START, Vec::new(), Vec::new());
    while let Some(due) = scheduler.wake_at().filter(|due| now.max(*due) < 86_400 * SECOND) {
        now = now.max(due);
        let Some(request) = scheduler.next_request(now) else { continue };
        let failure = messages(&request).into_iter().find_map(|one| answer(one, now.as_secs()));
        if failure == Some(bad_gateway()) {
            now += SECOND / 100;
        }
        let ended = |item: Item<usize>| (item.message, now.as_secs());
        if let Some(failure) = failure {
            dead.extend(
                scheduler.failed(request, &failure, now, |one, other| url(*one) == url(*other)).map(ended),
            );
        } else {
            scheduler.succeeded(&request);
            dead.extend(request.overtaken.into_iter().flatten().map(|(item, _)| ended(item)));
            delivered.extend(request.items.into_iter().map(ended));
        }
    }
    [delivered, dead]
}

/// Fails each request with a bad message, for a day. Returns the seconds of all deliveries and of all dead letters.
fn run(scheduler: Scheduler<usize>, kind: FailureKind, is_bad: fn(usize) -> bool) -> [Vec<u64>; 2] {
    run_against(scheduler, |_| 0, |one, _| is_bad(one).then(|| Failure::new(kind, "")))
        .map(|ended| ended.into_iter().map(|(_, second)| second).collect())
}

fn bad_gateway() -> Failure {
    Failure { may_be_poison: true, ..Failure::unavailable("502") }
}

/// Exactly the messages `bad` are dead letters, and the others have arrived once, in the order of their keys.
fn assert_ended(keys: &[u64], ended: &[Ended; 2], bad: &[usize]) {
    let [mut delivered, dead] =
        ended.each_ref().map(|all| all.iter().map(|(one, _)| *one).collect::<Vec<_>>());
    assert_eq!(dead, bad);
    let mut expected: Vec<_> = (0..keys.len()).filter(|one| !bad.contains(one)).collect();
    expected.sort_by_key(|one| keys[*one]);
    delivered.sort_by_key(|one| keys[*one]);
    assert_eq!(delivered, expected);
}

#[test]
fn poisoned_messages_whose_key_fills_the_window_are_soon_dead_letters() {
    let keys = [1, 2].repeat(200);
    for messages_max in [1, 100] {
        for bad in [&[4][..], &[4, 6], &[4, 6, 8]] {
            let ended = run_against(
                scheduler(messages_max, &keys),
                |_| 0,
                |one, _| bad.contains(&one).then(bad_gateway),
            );
            assert_ended(&keys, &ended, bad);
            assert!(ended[1][0].1 < 120, "{:?}", ended[1]);
        }
    }
}

#[test]
fn a_poisoned_message_of_the_only_key_is_a_dead_letter_unless_dead_letters_stop() {
    let (keys, answer) = ([1; 5], |one, _| (one == 0).then(bad_gateway));
    assert_ended(&keys, &run_against(scheduler(1, &keys), |_| 0, answer), &[0]);
    let mut stopping = scheduler(1, &keys);
    stopping.settings.dead_letter = DeadLetterAction::Stop;
    assert!(run_against(stopping, |_| 0, answer).iter().all(Vec::is_empty));
}

#[test]
fn an_outage_of_the_target_of_a_key_or_of_a_url_costs_no_message_and_no_order() {
    for keys in [vec![1; 400], [1, 2].repeat(200), (0..400).map(|one| one % 50).collect()] {
        for (every, messages_max, end) in [(1, 1, 40_000), (2, 1, 40_000), (1, 10, 3_000), (2, 10, 3_000)] {
            let url: fn(usize) -> usize = if every == 1 { |_| 0 } else { |one| one % 2 };
            let answer = |one, second| (url(one) == 0 && second < end).then(bad_gateway);
            assert_ended(&keys, &run_against(scheduler(messages_max, &keys), url, answer), &[]);
        }
    }
}

#[test]
fn a_target_that_fails_at_random_or_flaps_costs_no_message() {
    for keys in [vec![1; 200], [1, 2, 3, 4].repeat(50)] {
        for percent in [10, 50, 85] {
            let mut dice = (0u64..).map(|seed| holdfast_node_base::routing::hash(&seed.to_le_bytes()) % 100);
            let answer = |_, _| (dice.next() < Some(percent)).then(bad_gateway);
            assert_ended(&keys, &run_against(scheduler(1, &keys), |_| 0, answer), &[]);
        }
        let flapping = |_, second| (second % 30 < 29).then(bad_gateway);
        assert_ended(&keys, &run_against(scheduler(1, &keys), |_| 0, flapping), &[]);
    }
}

#[test]
fn a_message_that_is_limited_for_its_rate_is_never_overtaken() {
    let keys = [1, 2].repeat(200);
    for retry_after in [None, Some(SECOND)] {
        let limited = || Failure { retry_after, ..Failure::unavailable("429") };
        let answer = |one, second| (one == 0 && second < 40_000).then(limited);
        assert_ended(&keys, &run_against(scheduler(1, &keys), |_| 0, answer), &[]);
    }
}

#[test]
fn a_forbidden_batch_is_halved_at_once_and_a_forbidden_integration_still_backs_off() {
    let (keys, forbidden) =
        (Vec::from_iter(0..100), || Failure { may_be_poison: true, ..Failure::misconfigured("403") });
    for bad in 0..100 {
        let [delivered, _] = run_against(scheduler(100, &keys), |_| 0, |one, _| (one == bad).then(forbidden));
        // Until a request has succeeded, the refusal of a single message counts as an outage.
        assert!(delivered.len() == 99 && delivered[98].1 <= u64::from(bad == 0), "{bad}: {delivered:?}");
    }
    let mut requests = 0;
    run_against(
        scheduler(100, &keys),
        |_| 0,
        |_, second| {
            requests += u32::from(second < 60);
            Some(forbidden())
        },
    );
    assert!(requests < 16, "{requests}");
}

#[test]
fn an_outage_makes_no_dead_letter() {
    for kind in [FailureKind::Unavailable, FailureKind::Misconfigured] {
        let [_, dead] = run(scheduler(10, &[1, 2].repeat(100)), kind, |_| true);
        assert!(dead.is_empty(), "{kind:?}");
    }
}

#[test]
fn a_target_that_fails_all_messages_unclearly_costs_one_an_hour() {
    let [_, dead] = run(scheduler(10, &[1, 2].repeat(40)), FailureKind::Unclear, |_| true);
    assert!(dead.len() == 23 && dead[0] >= 3_600, "{dead:?}");
    let [_, dead] = run(scheduler(10, &[1, 2].repeat(100)), FailureKind::Unclear, |_| true);
    assert!(dead.len() <= 8 + 23 && dead[0] > 600, "a full window: {dead:?}");
}

#[test]
fn two_bad_messages_whose_keys_fill_the_window_do_not_hold_it() {
    let keys = [[1, 2].repeat(100), vec![3]].concat();
    let [delivered, dead] = run(scheduler(1, &keys), FailureKind::Unclear, |message| message < 2);
    assert!(delivered.len() == 199 && dead.len() == 2 && dead[1] < 30, "{dead:?}");
}

#[test]
fn a_message_that_looks_like_an_outage_holds_only_its_key() {
    let keys: Vec<u64> = (0..64).collect();
    for messages_max in [1, 100] {
        let [delivered, dead] =
            run(scheduler(messages_max, &keys), FailureKind::Misconfigured, |one| one == 5);
        assert!(delivered.len() == 63 && delivered[62] < 30 && dead.is_empty(), "{delivered:?}");
    }
}

#[test]
fn one_probe_at_a_time_tries_a_failed_target_after_doubled_delays() {
    let (mut scheduler, mut now) = (scheduler(1, &[1, 2, 3, 4, 5]), START);
    let requests: Vec<_> = std::iter::from_fn(|| scheduler.next_request(now)).collect();
    assert_eq!(requests.len(), 4);
    for request in requests {
        scheduler.failed(request, &Failure::unavailable(""), now, |_, _| true);
    }
    for seconds in [1, 2, 4, 8, 16, 32, 60, 60] {
        let due = scheduler.wake_at().expect("a probe");
        assert!((800 * seconds..=1_200 * seconds).contains(&(due - now).as_millis()));
        assert!(scheduler.next_request(now).is_none());
        now = due;
        let probe = scheduler.next_request(now).expect("a probe");
        assert!(scheduler.next_request(now).is_none());
        scheduler.failed(probe, &Failure::unavailable(""), now, |_, _| true);
    }
}

#[test]
fn retry_after_holds_up_to_ten_minutes_although_an_earlier_request_succeeds() {
    let mut scheduler = scheduler(1, &[1, 2]);
    let [first, second] = [(); 2].map(|()| scheduler.next_request(START).expect("a request"));
    scheduler.failed(
        first,
        &Failure { retry_after: Some(Duration::MAX), ..Failure::unavailable("") },
        START,
        |_, _| true,
    );
    scheduler.succeeded(&second);
    assert_eq!(scheduler.wake_at(), Some(600 * SECOND));
}

#[test]
fn a_batch_waits_until_it_is_full_or_old_and_leaves_expired_messages_out() {
    let mut scheduler = scheduler(3, &[1, 2]);
    scheduler.settings.wait = SECOND;
    assert!(scheduler.next_request(START).is_none());
    scheduler.push(Item::new(2, 3, 5_000, START));
    assert_eq!(scheduler.next_request(START).as_ref().map(messages), Some(vec![0, 1]));
    assert_eq!(scheduler.next_request(START).as_ref().map(messages), Some(vec![2]));
    scheduler.push(Item { expires_at: Some(SECOND), ..Item::new(3, 4, 10, START) });
    scheduler.push(Item::new(4, 5, 10, START));
    assert_eq!(scheduler.wake_at(), Some(SECOND));
    assert_eq!(scheduler.next_request(SECOND).as_ref().map(messages), Some(vec![4]));
    assert_eq!(scheduler.expired, [3]);
}

/// The same with three publishers, which take turns.
fn with_publishers(messages_max: usize, keys: &[u64]) -> Scheduler<usize> {
    let mut scheduler = scheduler(messages_max, keys);
    for item in scheduler.queues.values_mut().flatten() {
        item.publisher = Some(item.message as u64 % 3);
    }
    scheduler
}

#[test]
fn a_target_that_refuses_all_publishers_costs_one_message_and_no_order() {
    for keys in [vec![1; 90], [1, 2, 3].repeat(30), (0..90).collect()] {
        for (messages_max, end) in [(1, 2), (1, 40_000), (10, 2), (10, 40_000)] {
            let answer = |_, second| (second < end).then(|| Failure::refused("400"));
            assert_ended(&keys, &run_against(with_publishers(messages_max, &keys), |_| 0, answer), &[0]);
        }
    }
}

#[test]
fn probes_find_a_good_message_behind_the_bad_ones_of_several_publishers() {
    for keys in [vec![1; 90], [1, 2, 3].repeat(30), (0..90).collect()] {
        let [delivered, dead] = run(with_publishers(10, &keys), FailureKind::Refused, |one| one < 80);
        assert!(delivered.len() == 10 && delivered[9] < 30 && dead.len() == 80, "{delivered:?}");
    }
}

#[test]
fn a_full_window_of_refused_messages_makes_room_slowly() {
    let [_, dead] = run(with_publishers(1, &[1; 110]), FailureKind::Refused, |_| true);
    assert!(dead.len() == 11 && dead[1] > 600 && dead[10] > dead[1] + 400, "{dead:?}");
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn no_mix_of_results_loses_or_repeats_a_parked_message(
        keys in prop::collection::vec(0..6u64, 1..80),
        messages_max in 1..4usize,
        choices in prop::collection::vec(any::<usize>(), 0..300),
    ) {
        let mut scheduler = with_publishers(messages_max, &keys);
        for item in scheduler.queues.values_mut().flatten().filter(|item| item.message % 7 == 0) {
            item.expires_at = Some(3 * SECOND);
        }
        let (mut choices, mut now) = (choices.into_iter(), START);
        let (mut under_way, mut ended) = (Vec::new(), Vec::new());
        loop {
            under_way.extend(std::iter::from_fn(|| scheduler.next_request(now)));
            if under_way.is_empty() {
                let Some(due) = scheduler.wake_at() else { break };
                now = now.max(due);
                continue;
            }
            let choice = choices.next().unwrap_or(0);
            let request = under_way.remove(choice / 20 % under_way.len());
            let failure = match choice % 20 {
                0 => {
                    scheduler.succeeded(&request);
                    ended.extend(messages(&request));
                    continue;
                }
                1 => Failure::unavailable("503"),
                2 => Failure::new(FailureKind::Unclear, "500"),
                3 => Failure::refused("413"),
                _ => Failure::refused("400"),
            };
            ended.extend(scheduler.failed(request, &failure, now, |_, _| true).map(|item| item.message));
        }
        ended.append(&mut scheduler.expired);
        ended.sort_unstable();
        prop_assert_eq!(ended, Vec::from_iter(0..keys.len()));
        prop_assert!(scheduler.queues.is_empty());
    }

    #[test]
    fn each_message_ends_once_and_in_the_order_of_its_key(
        keys in prop::collection::vec(0..6u64, 1..80),
        messages_max in 1..20usize,
        choices in prop::collection::vec(any::<usize>(), 0..19),
    ) {
        let (mut scheduler, mut now) = (scheduler(messages_max, &keys), START);
        let (mut choices, mut under_way, mut ended) = (choices.into_iter(), Vec::new(), Vec::new());
        let is_bad = |message: &usize| message % 11 == 3;
        while ended.len() < keys.len() {
            while let Some(request) = scheduler.next_request(now) {
                let mut others = under_way.iter().flat_map(messages);
                prop_assert!(others.all(|other| request.items.iter().all(|item| item.key != keys[other])));
                prop_assert!(request.items.len() <= messages_max && under_way.len() < 4);
                under_way.push(request);
            }
            if under_way.is_empty() {
now = now.max(scheduler.wake_at().expect("messages wait"));
                continue;
            }
            let choice = choices.next().unwrap_or(0);
            let request = under_way.remove(choice / 3 % under_way.len());
            let kind = match choice % 3 {
                1 => FailureKind::Unavailable,
                2 => FailureKind::Unclear,
                _ if messages(&request).iter().any(is_bad) => FailureKind::Refused,
                _ => {
                    scheduler.succeeded(&request);
                    ended.extend(messages(&request));
                    continue;
                }
            };
            let dead = scheduler.failed(request, &Failure::new(kind, ""), now, |_, _| true).map(|item| item.message);
            prop_assert!(dead.iter().all(is_bad));
            ended.extend(dead);
        }
        let mut expected: Vec<usize> = (0..keys.len()).collect();
        expected.sort_by_key(|message| keys[*message]);
        ended.sort_by_key(|message| keys[*message]);
        prop_assert_eq!(ended, expected);
        prop_assert!(scheduler.queues.is_empty());
    }
}
