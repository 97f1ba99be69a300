//! The questions to the readers at the end of a run.

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use holdfast_chaos_checkers::history::Message;
use holdfast_chaos_checkers::readers::{Listing, Trace};
use holdfast_chaos_net::wire;

use super::auditor::{ABSENT, ANSWER_MAX, Auditor, OWED, OWED_ONCE};
use super::site::{Reply, Site};

/// Filters of the searches: a whole branch, a wildcard in the middle, and a topic.
const FILTERS: [&str; 3] = [OWED, "$audit/+/1", "$audit/owed/0"];
/// Traced messages, at most. They are spread over the whole run.
const TRACES_MAX: usize = 12;
/// Time in which the cursor of a session and the ends of the logs reach every node.
const REPORT_MAX: Duration = Duration::from_secs(10);

/// A question. It returns what agreed, or the violation.
type Question<'a, S> = fn(&mut Questions<'a, S>) -> Result<String, String>;

pub(crate) struct Questions<'a, S> {
    pub(crate) auditor: &'a Auditor,
    pub(crate) site: &'a mut S,
    /// A filter of the other clients, whose messages the record has too. None of them is retained.
    pub(crate) other_filter: Option<&'a str>,
}

impl<'a, S: Site> Questions<'a, S> {
    /// Asks one question for each item. An item is the name of a check, with what agreed or with the violation.
    pub(crate) fn ask(mut self) -> impl Iterator<Item = (&'static str, Result<String, String>)> {
        let all: [(&str, Question<'a, S>); 5] = [
            ("backlog_agrees", |questions| questions.count(false)),
            ("trace_agrees", Self::trace_waiting),
            ("history_agrees", Self::search),
            ("replay_agrees", Self::replay),
            ("backlog_is_delivered", Self::resume),
        ];
        all.into_iter().map(move |(name, question)| (name, question(&mut self)))
    }

    fn filters(&self) -> Vec<&'a str> {
        FILTERS.into_iter().chain(self.other_filter).collect()
    }

    fn count(&mut self, has_returned: bool) -> Result<String, String> {
        self.site.repeat(REPORT_MAX, |site| {
            let backlog = site.repeat(ANSWER_MAX, |site| site.backlog(ABSENT))?;
            self.auditor.record().check_backlog(OWED, backlog, has_returned)?;
            Ok(format!(
                "{}{} messages wait",
                if backlog.is_partial { "at least " } else { "" },
                backlog.waiting
            ))
        })
    }

    /// The topics with a single acknowledged message, the oldest first.
    fn single_topics(&self) -> Vec<String> {
        self.auditor.record().acknowledged(OWED_ONCE).map(|(_, topic)| topic.to_owned()).collect()
    }

    fn trace_waiting(&mut self) -> Result<String, String> {
        let singles = self.single_topics();
        let stride = singles.len().div_ceil(TRACES_MAX).max(1);
        let mut topics: BTreeSet<String> = singles.into_iter().step_by(stride).collect();
        topics.extend(self.auditor.record().acknowledged("$audit/owed/+").map(|(_, topic)| topic.to_owned()));
        let mut finished = 0;
        for topic in &topics {
            finished += usize::from(self.trace(topic, false)? != Trace::Unfinished);
        }
        Ok(format!("{finished} of {} traces have found their message", topics.len()))
    }

    fn trace(&mut self, topic: &str, has_returned: bool) -> Result<Trace, String> {
        self.site.repeat(REPORT_MAX, |site| {
            let trace = site.repeat(ANSWER_MAX, |site| site.trace(ABSENT, topic))?;
            self.auditor.record().check_trace(topic, trace, has_returned).map(|()| trace)
        })
    }

    fn search(&mut self) -> Result<String, String> {
        let mut total = 0;
        for filter in self.filters() {
            let searched = self.site.repeat(S::LAG_MAX, |site| {
                let listing = site.repeat(ANSWER_MAX, |site| site.search(filter))?;
                self.auditor.record().check_listing(filter, &listing, site.kept_from())?;
                Ok(listing.messages.len())
            });
            total += searched.map_err(|why| format!("{filter}: {why}"))?;
        }
        Ok(format!("searches have found {total} messages"))
    }

    fn replay(&mut self) -> Result<String, String> {
        let mut total = 0;
        // The end of a replay is a new message, and the absent session is not to get one.
        for filter in ["$audit/other/1", "$audit/other/+"].into_iter().chain(self.other_filter) {
            let replayed = self.replay_filter(filter);
            total += replayed.map_err(|why| format!("{filter}: {why}"))?;
        }
        Ok(format!("replays have delivered {total} messages"))
    }

    fn replay_filter(&mut self, filter: &str) -> Result<usize, String> {
        let replayed = self.site.repeat(ANSWER_MAX, |site| replay(self.auditor, site, filter))?;
        // A replay does not say what retention has deleted. A later search does, and has the times.
        let later = self.site.repeat(ANSWER_MAX, |site| site.search(filter))?;
        let times: HashMap<Message, u64> = later.messages.into_iter().collect();
        let mut listing = Listing {
            messages: Vec::new(),
            complete_since: later.complete_since.or(self.site.may_cuts_differ().then_some(0)),
        };
        for message in replayed {
            let message = message?;
            listing.messages.push((message, times.get(&message).copied().unwrap_or(0)));
        }
        self.auditor.record().check_listing(filter, &listing, self.site.kept_from())?;
        Ok(listing.messages.len())
    }

    /// Lets the absent session return. Afterwards nothing may wait for it.
    fn resume(&mut self) -> Result<String, String> {
        let mut owed: BTreeSet<Message> =
            self.auditor.record().acknowledged(OWED).map(|(message, _)| message).collect();
        let mut received = Vec::new();
        let mut seen = BTreeSet::new();
        let resumed = self.site.repeat(ANSWER_MAX, |site| {
            site.with_connection(ABSENT, true, |site, connection| {
                site.exchange(connection, Vec::new(), &mut |reply| {
                    // The next connection may get a message again.
                    if let Reply::Message(message) = reply
                        && seen.insert(message)
                    {
                        owed.retain(|other| Ok(*other) != message);
                        received.push(message);
                    }
                    owed.is_empty()
                })
            })
        });
        let messages = received.into_iter().map(|message| message.map(|message| (message, 0)));
        let listing = Listing { messages: messages.collect::<Result<_, _>>()?, complete_since: None };
        self.auditor.record().check_listing(OWED, &listing, Duration::ZERO)?;
        resumed?;
        self.count(true)?;
        if let Some(newest) = self.single_topics().pop() {
            self.trace(&newest, true)?;
        }
        Ok(format!("the absent session has got {} messages", listing.messages.len()))
    }
}

/// Replays the whole history of a filter. A message that is published after the SUBACK waits for the replay, and so ends it.
fn replay<S: Site>(
    auditor: &Auditor,
    site: &mut S,
    filter: &str,
) -> Result<Vec<Result<Message, &'static str>>, String> {
    // Only a durable session keeps retention from its replay, and only a new one begins at the first message.
    let client_id = format!("audit-replay-{}", site.now().as_micros());
    site.with_connection(&client_id, true, |site, connection| {
        let mut out = Vec::new();
        wire::subscribe_from(&mut out, 1, (filter, 1), "first");
        let mut replayed = Vec::new();
        let mut is_granted = false;
        site.exchange(connection, out, &mut |reply| {
            is_granted = matches!(reply, Reply::Subscribed(true));
            // A message may come before the SUBACK. MQTT 5.0, 3.8.4.
            let Reply::Message(message) = reply else { return true };
            replayed.push(message);
            false
        })?;
        if !is_granted {
            return Err("the replay is refused".to_owned());
        }
        let mut out = Vec::new();
        let end = auditor.encode(site.now(), 1, Some(&filter.replace('+', "end")), 0, &mut out);
        site.exchange(connection, out, &mut |reply| {
            let Reply::Message(message) = reply else { return false };
            replayed.push(message);
            message == Ok(end)
        })?;
        Ok(replayed)
    })
}
