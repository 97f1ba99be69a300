//! Faults that are injected to test the checkers. Without debug assertions [`Fault::is_in`] is `false` at compile time.

use holdfast_log::Sabotage;

/// A fault. Each violates one guarantee, and the checker of that guarantee has to find it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// A message is acknowledged before it is on the disk.
    AckBeforeSync,
    /// Nothing is synced. Only a simulated disk has this fault.
    NeverSync,
    /// A resumed session continues at the end of the log, not at its cursor.
    ForgetCursor,
    /// The floors of a session group leave out new sessions, so retention removes their messages.
    FloorIgnoresSession,
    /// A leader accepts repeated messages.
    ForgetTokens,
    /// The messages of one turn of a worker are appended in reverse.
    ReverseBatch,
    /// A silent node is fenced in no partition.
    SkipFence,
    /// A silent node is not fenced in one partition.
    SkipOneFence,
    /// An old owner of a session does not learn that it has lost it.
    KeepOldOwner,
    /// Some retained messages are not replaced.
    KeepRetained,
    /// A read is answered without the leader.
    SkipReadIndex,
    /// A former leader continues to feed, and its frames are accepted.
    AcceptFormerFeed,
    /// A piece of a feed lacks the records of all entries but its first.
    PieceLosesEntry,
    /// A feed names a proposal that it has not come to.
    ProgressPassesFeed,
    /// Session Present is sometimes 0 although there is a session.
    DenySession,
    /// A session that reads the log gets messages that match none of its filters.
    IgnoreFilter,
    /// Unfinished messages of a member that leaves a shared subscription are lost.
    LoseShared,
    /// A message of a shared subscription is delivered to two members.
    ShareTwice,
    /// Some wills that are due are not published.
    DropWill,
    /// A will is published twice.
    WillTwice,
    /// A QoS 0 message is delivered twice to the sessions of its worker.
    LiveTwice,
    /// A node without connections to others acknowledges messages by itself.
    AckAlone,
    /// A replica votes for every candidate of a term.
    VoteTwice,
    /// A replica votes for candidates whose log is behind its own.
    VoteBlindly,
    /// A replica accepts appends that do not match its log.
    AppendBlindly,
    /// Node 2 does not apply some entries.
    SkipApply,
    /// A worker keeps its clients after the end of the lease, until the hub tells it.
    IgnoreLease,
    /// Live messages do not wait for the retained messages of a new subscription.
    LiveBeforeRetained,
    /// A scan leaves out the topics that were replaced since its subscription started.
    ScanOmitsReplaced,
    /// The row of a retained message is sent even if a later message has replaced it.
    RetainedRowUnchecked,
    /// Votes and acknowledgements leave before their write.
    AnswerBeforeSync,
    /// Output of Raft that has nothing to write does not wait for earlier writes.
    EmptyReadyPassesWrite,
    /// The end of a write also confirms the next one.
    ConfirmOpenWrite,
    /// A leader reveals the commit of a change of members before that is on its disk.
    RevealChangeEarly,
    /// A node with a stalled disk goes on leading.
    LeadWhileStalled,
    /// A node with a stalled disk renews its lease.
    RenewWhileStalled,
    /// The delivery watermark passes unacknowledged messages that no window has.
    ReportPassesFlight,
    /// A record does not wait for the dependencies on logs.
    SkipDependency,
    /// The delivery watermark passes records that wait for their turn.
    WatermarkPassesWaiting,
    /// Stored records do not wait for earlier ones of their topic.
    ReorderRetained,
    /// A window lacks the offsets that were delivered ahead of its cursor.
    ForgetAhead,
    /// A backlog is read one partition after the other.
    LagsTakeTurns,
    /// QoS 0 messages get no number.
    Qos0Unnumbered,
    /// A will does not wait for the messages of its connection.
    WillWithoutDependencies,
    /// The messages of a connection do not wait for the will of the connection before it.
    OvertakeWill,
    /// A key moves to another member while the former one has unacknowledged messages of it.
    MoveHeldBucket,
    /// A replica that is behind tells a Kafka consumer that its offset is out of range.
    OutOfRangeAtFollower,
    /// The marker of a fetch passes a record that was not examined.
    MarkerTooFar,
    /// A consumer group takes the commit of an earlier generation.
    CommitOfOldGeneration,
    /// The floor of a consumer group passes its first unread record.
    NeededPassesRecord,
    /// Retention ignores consumer groups.
    FloorIgnoresGroup,
    /// Log cleaning keeps no record for a session that is absent.
    CleaningIgnoresAbsent,
    /// Log cleaning keeps no record for an unacknowledged flight.
    CleaningIgnoresFlights,
    /// A member that has lost the permission discards the messages of its flights.
    DiscardDenied,
    /// A connected member that gets the permission back does not return to its shared subscription.
    MemberStaysOut,
    /// A reader gets the messages of new partitions while it lags in sealed ones.
    OpenBeforeSealed,
    /// The window of a session leaves out the sealed partitions.
    WindowDropsSealed,
    /// A reshape gives subscriptions no start in the new partitions.
    StartNotAdded,
    /// A reshape forgets which incoming QoS 2 messages are stored.
    IntentNotMarked,
    /// A session that has moved to a new group also stays in its former one, with its will.
    SessionKeptTwice,
    /// A reshape leaves the retained messages behind.
    RetainedNotMoved,
    /// The answer to a survey lacks its last retained message.
    SurveyLosesMessage,
    /// An MQTT 3.x client gets an acknowledgement for a message that it may not publish.
    AcknowledgeDenied,
    /// A topic rule acknowledges a refused message of MQTT 3.x, and stores no dead letter.
    RuleDropsRefused,
    /// Retention ignores the dead letters that are owed.
    FloorIgnoresLetters,
    /// An operator is told that a session is forgotten, and it stays.
    ForgetKeepsSession,
    /// The status of a session leaves out its messages in flight, so the harm counts too few, and a trace calls them delivered.
    StatusOmitsFlights,
    /// A retained will is late behind the value of any other client.
    WillTakenForLate,
    /// The repeat behind a late will does not name the publisher of its value.
    RepeatIgnoresNoLocal,
    /// Retention ignores a session that was resumed with a Session Expiry Interval of 0.
    FloorIgnoresResumed,
    /// A shared subscription without a policy drops what a member cannot get or finish.
    ShareDropsUndelivered,
    /// An MQTT 3.x client is disconnected for a forbidden message, whatever the setting is.
    RefusalDisconnects,
    /// A delayed message whose publisher has lost the permission gets no dead letter.
    DelayDropsForbidden,
    /// The log cannot tell that a dead letter is retried a second time.
    RetryWithoutToken,
    /// A new dispatcher ignores what members have finished since the last window.
    MoveForgetsFinished,
    /// After a restore, a Packet Identifier is used without a release.
    RestoreKeepsIdentifiers,
    /// The harm leaves out the permissions that durable subscriptions lose.
    RestrictionIsHarmless,
    /// The harm leaves out the backlog of an integration without dead letters whose requests change.
    DropIsHarmless,
    /// Expired messages count as waiting.
    CountIncludesExpired,
    /// Retried dead letters do not count as waiting.
    CountOmitsRetries,
    /// The health takes a drained node for one that serves.
    DrainedAsReserve,
}

impl Fault {
    /// All faults with their names.
    pub const ALL: [(&str, Fault); 81] = [
        ("ack-before-sync", Fault::AckBeforeSync),
        ("never-sync", Fault::NeverSync),
        ("forget-cursor", Fault::ForgetCursor),
        ("floor-ignores-session", Fault::FloorIgnoresSession),
        ("forget-tokens", Fault::ForgetTokens),
        ("reverse-batch", Fault::ReverseBatch),
        ("skip-fence", Fault::SkipFence),
        ("skip-one-fence", Fault::SkipOneFence),
        ("keep-old-owner", Fault::KeepOldOwner),
        ("keep-retained", Fault::KeepRetained),
        ("skip-read-index", Fault::SkipReadIndex),
        ("accept-former-feed", Fault::AcceptFormerFeed),
        ("piece-loses-entry", Fault::PieceLosesEntry),
        ("progress-passes-feed", Fault::ProgressPassesFeed),
        ("deny-session", Fault::DenySession),
        ("ignore-filter", Fault::IgnoreFilter),
        ("lose-shared", Fault::LoseShared),
        ("share-twice", Fault::ShareTwice),
        ("drop-will", Fault::DropWill),
        ("will-twice", Fault::WillTwice),
        ("live-twice", Fault::LiveTwice),
        ("ack-alone", Fault::AckAlone),
        ("vote-twice", Fault::VoteTwice),
        ("vote-blindly", Fault::VoteBlindly),
        ("append-blindly", Fault::AppendBlindly),
        ("skip-apply", Fault::SkipApply),
        ("ignore-lease", Fault::IgnoreLease),
        ("live-before-retained", Fault::LiveBeforeRetained),
        ("scan-omits-replaced", Fault::ScanOmitsReplaced),
        ("retained-row-unchecked", Fault::RetainedRowUnchecked),
        ("answer-before-sync", Fault::AnswerBeforeSync),
        ("empty-ready-passes-write", Fault::EmptyReadyPassesWrite),
        ("confirm-open-write", Fault::ConfirmOpenWrite),
        ("reveal-change-early", Fault::RevealChangeEarly),
        ("lead-while-stalled", Fault::LeadWhileStalled),
        ("renew-while-stalled", Fault::RenewWhileStalled),
        ("report-passes-flight", Fault::ReportPassesFlight),
        ("skip-dependency", Fault::SkipDependency),
        ("watermark-passes-waiting", Fault::WatermarkPassesWaiting),
        ("reorder-retained", Fault::ReorderRetained),
        ("forget-ahead", Fault::ForgetAhead),
        ("lags-take-turns", Fault::LagsTakeTurns),
        ("qos0-unnumbered", Fault::Qos0Unnumbered),
        ("will-without-dependencies", Fault::WillWithoutDependencies),
        ("overtake-will", Fault::OvertakeWill),
        ("move-held-bucket", Fault::MoveHeldBucket),
        ("out-of-range-at-follower", Fault::OutOfRangeAtFollower),
        ("marker-too-far", Fault::MarkerTooFar),
        ("commit-of-old-generation", Fault::CommitOfOldGeneration),
        ("needed-passes-record", Fault::NeededPassesRecord),
        ("floor-ignores-group", Fault::FloorIgnoresGroup),
        ("cleaning-ignores-absent", Fault::CleaningIgnoresAbsent),
        ("cleaning-ignores-flights", Fault::CleaningIgnoresFlights),
        ("discard-denied", Fault::DiscardDenied),
        ("member-stays-out", Fault::MemberStaysOut),
        ("open-before-sealed", Fault::OpenBeforeSealed),
        ("window-drops-sealed", Fault::WindowDropsSealed),
        ("start-not-added", Fault::StartNotAdded),
        ("intent-not-marked", Fault::IntentNotMarked),
        ("session-kept-twice", Fault::SessionKeptTwice),
        ("retained-not-moved", Fault::RetainedNotMoved),
        ("survey-loses-message", Fault::SurveyLosesMessage),
        ("acknowledge-denied", Fault::AcknowledgeDenied),
        ("rule-drops-refused", Fault::RuleDropsRefused),
        ("floor-ignores-letters", Fault::FloorIgnoresLetters),
        ("forget-keeps-session", Fault::ForgetKeepsSession),
        ("status-omits-flights", Fault::StatusOmitsFlights),
        ("will-taken-for-late", Fault::WillTakenForLate),
        ("repeat-ignores-no-local", Fault::RepeatIgnoresNoLocal),
        ("floor-ignores-resumed", Fault::FloorIgnoresResumed),
        ("share-drops-undelivered", Fault::ShareDropsUndelivered),
        ("refusal-disconnects", Fault::RefusalDisconnects),
        ("delay-drops-forbidden", Fault::DelayDropsForbidden),
        ("retry-without-token", Fault::RetryWithoutToken),
        ("move-forgets-finished", Fault::MoveForgetsFinished),
        ("restore-keeps-identifiers", Fault::RestoreKeepsIdentifiers),
        ("restriction-is-harmless", Fault::RestrictionIsHarmless),
        ("drop-is-harmless", Fault::DropIsHarmless),
        ("count-includes-expired", Fault::CountIncludesExpired),
        ("count-omits-retries", Fault::CountOmitsRetries),
        ("drained-as-reserve", Fault::DrainedAsReserve),
    ];

    /// The fault with this name.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.iter().find(|(known, _)| *known == name).map(|(_, fault)| *fault)
    }

    /// Name of the fault.
    pub fn name(self) -> &'static str {
        let known = Self::ALL.iter().find(|(_, fault)| *fault == self);
        known.map_or("", |(name, _)| name)
    }

    /// The fault in the form of the log engine, if it violates a rule of Raft.
    pub const fn of_log(injected: Option<Self>) -> Option<Sabotage> {
        match injected {
            Some(Self::VoteTwice) => Some(Sabotage::VoteTwice),
            Some(Self::VoteBlindly) => Some(Sabotage::VoteBlindly),
            Some(Self::AppendBlindly) => Some(Sabotage::AppendBlindly),
            Some(Self::AnswerBeforeSync) => Some(Sabotage::AnswerBeforeSync),
            Some(Self::EmptyReadyPassesWrite) => Some(Sabotage::EmptyReadyPassesWrite),
            Some(Self::ConfirmOpenWrite) => Some(Sabotage::ConfirmOpenWrite),
            Some(Self::RevealChangeEarly) => Some(Sabotage::RevealChangeEarly),
            Some(Self::LeadWhileStalled) => Some(Sabotage::LeadWhileStalled),
            _ => None,
        }
    }

    /// Whether this fault is `injected`.
    pub const fn is_in(self, injected: Option<Self>) -> bool {
        cfg!(debug_assertions)
            && match injected {
                Some(injected) => injected as u8 == self as u8,
                None => false,
            }
    }
}

/// Simulated differences between nodes, for tests. Without debug assertions there are none.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Pretence {
    /// Error of the wall clock in milliseconds.
    pub clock_ms: i64,
    /// Highest feature level that the node knows.
    pub level: Option<u32>,
}

impl Pretence {
    /// Parses `clock-ms=NUMBER` or `feature-level=NUMBER`.
    pub fn named(text: &str) -> Option<Self> {
        let (what, number) = text.split_once('=')?;
        match what {
            "clock-ms" => Some(Self { clock_ms: number.parse().ok()?, level: None }),
            "feature-level" => Some(Self { clock_ms: 0, level: Some(number.parse().ok()?) }),
            _ => None,
        }
    }
}
