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
    let mut scheduler = Scheduler::new(settings, 7);
    keys.iter().enumerate().for_each(|(number, key)| scheduler.push(Item::new(number, *key, 10, START)));
    scheduler
}

fn messages(request: &Request<usize>) -> Vec<usize> {
    request.items.iter().map(|item| item.message).collect()
}

/// Fails all requests for a day, or until the first dead letter. Returns its time.
fn first_dead_letter(mut scheduler: Scheduler<usize>, kind: FailureKind) -> Option<Duration> {
    let mut now = START;
    while now < 86_400 * SECOND {
        now = now.max(scheduler.wake_at().expect("messages wait"));
        let request = scheduler.next_request(now).expect("it is due");
        if scheduler.failed(request, &Failure::new(kind, ""), now).is_some() {
            return Some(now);
        }
    }
    None
}

#[test]
fn an_outage_makes_no_dead_letter() {
    for kind in [FailureKind::Unavailable, FailureKind::Misconfigured, FailureKind::Unclear] {
        assert_eq!(first_dead_letter(scheduler(10, &[1, 2, 1, 3]), kind), None, "{kind:?}");
    }
}

#[test]
fn the_only_key_gives_a_message_up_after_an_hour() {
    let at = first_dead_letter(scheduler(1, &[1, 1]), FailureKind::Unclear).expect("a dead letter");
    assert!((3_600..3_673).contains(&at.as_secs()), "{at:?}");
}

#[test]
fn one_probe_at_a_time_tries_a_failed_target_after_doubled_delays() {
    let (mut scheduler, mut now) = (scheduler(1, &[1, 2, 3, 4, 5]), START);
    let requests: Vec<_> = std::iter::from_fn(|| scheduler.next_request(now)).collect();
    assert_eq!(requests.len(), 4);
    for request in requests {
        scheduler.failed(request, &Failure::unavailable(""), now);
    }
    for seconds in [1, 2, 4, 8, 16, 32, 60, 60] {
        let due = scheduler.wake_at().expect("a probe");
        assert!((800 * seconds..=1_200 * seconds).contains(&(due - now).as_millis()));
        assert!(scheduler.next_request(now).is_none());
        now = due;
        let probe = scheduler.next_request(now).expect("a probe");
        assert!(scheduler.next_request(now).is_none());
        scheduler.failed(probe, &Failure::unavailable(""), now);
    }
}

#[test]
fn retry_after_holds_up_to_ten_minutes_although_an_earlier_request_succeeds() {
    let mut scheduler = scheduler(1, &[1, 2]);
    let [first, second] = [(); 2].map(|()| scheduler.next_request(START).expect("a request"));
    scheduler.failed(first, &Failure { retry_after: Some(Duration::MAX), ..Failure::unavailable("") }, START);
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

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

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
                now = scheduler.wake_at().expect("messages wait");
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
            let dead = scheduler.failed(request, &Failure::new(kind, ""), now).map(|item| item.message);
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
