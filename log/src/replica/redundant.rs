//! Messages that a later one of the same turn makes unnecessary. Raft permits the loss of any message.

use raft::eraftpb::{Message, MessageType};

/// Keeps only the highest accepting response, and no empty append that another append follows.
pub(super) fn drop_redundant(messages: &mut Vec<Message>) {
    let mut kept = 0;
    for at in 0..messages.len() {
        if !is_redundant(&messages[at], &messages[at + 1..]) {
            messages.swap(kept, at);
            kept += 1;
        }
    }
    messages.truncate(kept);
}

fn is_redundant(message: &Message, later: &[Message]) -> bool {
    let kind = |message: &Message| (message.get_msg_type(), message.to, message.term, message.reject);
    matches!(message.get_msg_type(), MessageType::MsgAppend | MessageType::MsgAppendResponse)
        && message.entries.is_empty()
        && !message.reject
        && later.iter().any(|later| kind(later) == kind(message) && later.index >= message.index)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn kept(mut messages: Vec<Message>) -> Vec<u64> {
        drop_redundant(&mut messages);
        messages.iter().map(|message| message.index).collect()
    }

    #[test]
    fn the_highest_acceptance_stays_with_all_rejections() {
        let response = |(index, reject)| Message {
            msg_type: MessageType::MsgAppendResponse,
            index,
            reject,
            ..Message::default()
        };
        assert_eq!(
            kept([(1, false), (2, true), (3, true), (5, false), (4, false)].map(response).into()),
            [2, 3, 5, 4]
        );
    }

    #[test]
    fn an_empty_append_stays_only_as_the_last_one_for_its_follower() {
        let append = |(to, index, entries)| {
            let entries = vec![Default::default(); entries].into();
            Message { msg_type: MessageType::MsgAppend, to, index, entries, ..Message::default() }
        };
        assert_eq!(kept([(1, 1, 0), (2, 2, 0), (1, 3, 1), (1, 4, 0)].map(append).into()), [2, 3, 4]);
    }
}
