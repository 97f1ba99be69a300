//! Rebalances, step by step.

use holdfast_node_state::session::consumer_groups::Protocol;

use super::*;

fn request(id: &str, instance: Option<&str>, topic: u8) -> JoinRequest {
    let protocols = vec![Protocol { name: "range".into(), metadata: vec![0, 0, 0, 0, 0, 1, 0, 1, topic] }];
    let member = MemberRow {
        id: id.into(),
        instance: instance.map(Into::into),
        session_timeout: 6_000,
        rebalance_timeout: 20_000,
        protocols,
        ..MemberRow::default()
    };
    JoinRequest { member, protocol_type: "consumer".into(), takes_id_first: false }
}

fn member(id: &str, generation: i32) -> MemberId {
    MemberId { generation, id: id.into(), instance: None }
}

fn got<T>(pending: Pending<T>) -> Result<T, ErrorCode> {
    pending?.try_recv().expect("it is answered")
}

/// Generation 1 with the static leader `a`, and `b`.
fn stable() -> Membership {
    let mut group = Membership::default();
    let joins = [("a", Some("first")), ("b", None)]
        .map(|(id, instance)| group.join(request("", instance, b't'), id.into(), 0));
    group.expire(group.next_deadline().unwrap());
    assert_eq!(joins.map(|join| got(join).unwrap().generation.unwrap().members.len()), [2, 0]);
    let waiting = group.sync(&member("b", 1), BTreeMap::new(), 300);
    assert_eq!(group.check_commit(&member("b", 1), 300), Err(ErrorCode::RebalanceInProgress));
    assert_eq!(
        got(group.sync(&member("a", 1), [("a".into(), vec![1]), ("b".into(), vec![2])].into(), 300)),
        Ok(vec![1])
    );
    assert_eq!(got(waiting), Ok(vec![2]));
    group
}

#[test]
fn a_new_coordinator_continues_the_stored_generation_with_new_timers() {
    let mut group = Membership::load(stable().unstored.unwrap(), 100_000);
    group.expire(105_999);
    assert_eq!(group.heartbeat(&member("b", 1), 105_999), Ok(()));
    group.expire(106_000);
    assert_eq!(
        ["a", "b"].map(|id| group.heartbeat(&member(id, 1), 106_000).unwrap_err()),
        [ErrorCode::UnknownMemberId, ErrorCode::RebalanceInProgress]
    );
}

#[test]
fn a_commit_counts_until_the_next_generation_and_without_one_only_in_an_empty_group() {
    let mut group = stable();
    group.leave(&member("a", -1), 400).unwrap();
    assert_eq!(group.check_commit(&member("b", 1), 400), Ok(()));
    got(group.join(request("b", None, b't'), String::new(), 400)).unwrap();
    assert_eq!(group.check_commit(&member("b", 1), 400), Err(ErrorCode::IllegalGeneration));
    assert_eq!(group.check_commit(&member("", -1), 400), Err(ErrorCode::UnknownMemberId));
    group.leave(&member("b", -1), 400).unwrap();
    assert_eq!(group.check_commit(&member("", -1), 400), Ok(()));
    assert_eq!((group.next_deadline(), group.unstored.unwrap().members), (None, vec![]));
}

#[test]
fn a_static_member_returns_without_a_rebalance_unless_its_topics_have_changed() {
    let mut group = stable();
    let joined =
        got(group.join(request("", Some("first"), b't'), "c".into(), 400)).unwrap().generation.unwrap();
    assert_eq!((joined.number, &*joined.leader, &*group.unstored.take().unwrap().leader), (1, "a", "c"));
    assert_eq!(got(group.sync(&member("c", 1), BTreeMap::new(), 400)), Ok(vec![1]));
    assert_eq!(
        group.heartbeat(&MemberId { instance: Some("first".into()), ..member("a", 1) }, 400),
        Err(ErrorCode::FencedInstanceId)
    );
    group.join(request("", Some("first"), b'u'), "d".into(), 400).unwrap();
    assert_eq!(group.state(), State::PreparingRebalance);
}

#[test]
fn a_rebalance_goes_on_without_members_that_only_send_heartbeats() {
    let mut group = stable();
    let join = group.join(request("", None, b't'), "c".into(), 1_000);
    for now in (1_000..=21_000).step_by(1_000) {
        assert_eq!(group.heartbeat(&member("b", 1), now), Err(ErrorCode::RebalanceInProgress));
        group.expire(now);
    }
    assert_eq!(got(join).unwrap().generation.unwrap().members.len(), 1);
}

#[test]
fn a_member_that_does_not_fit_is_refused_and_disturbs_nobody() {
    let mut group = stable();
    let mut refusal = |change: fn(&mut MemberRow)| {
        let mut request = request("", None, b't');
        change(&mut request.member);
        group.join(request, "c".into(), 400).unwrap_err()
    };
    assert_eq!(refusal(|member| member.session_timeout = 5_999), ErrorCode::InvalidSessionTimeout);
    assert_eq!(
        refusal(|member| member.protocols[0].name = "sticky".into()),
        ErrorCode::InconsistentGroupProtocol
    );
    assert_eq!(
        refusal(|member| member.protocols[0].metadata = vec![0; BYTES_MAX]),
        ErrorCode::GroupMaxSizeReached
    );
    assert_eq!(refusal(|member| member.id = "made up".into()), ErrorCode::UnknownMemberId);
    let offers = (0..2_000).map(|id| {
        group.join(JoinRequest { takes_id_first: true, ..request("", None, b't') }, id.to_string(), 400)
    });
    assert_eq!((offers.flatten().count(), group.state()), (MEMBERS_MAX - 2, State::Stable));
}
