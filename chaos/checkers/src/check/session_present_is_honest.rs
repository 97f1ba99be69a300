//! Session Present is 0 at the first connection of a durable client, and 1 at all later ones.

use std::collections::{HashMap, HashSet};

use crate::history::{EventKind, History};

pub(super) fn check(history: &History) -> Vec<String> {
    let mut connections: HashMap<&str, u32> = HashMap::new();
    let mut broken = Vec::new();
    // Clients with an unanswered CONNECT: their session may exist already.
    let mut unanswered: HashSet<&str> = HashSet::new();
    let mut kills = 0;
    for event in &history.events {
        let (client, session_present) = match &event.kind {
            EventKind::Connected { client, session_present } => (client, *session_present),
            EventKind::Unanswered { client } => {
                unanswered.insert(client);
                continue;
            }
            // A CONNECT that was still under way may have made a new session.
            EventKind::Forgotten { client } => {
                connections.remove(client.as_str());
                unanswered.insert(client);
                continue;
            }
            EventKind::Killed(round) => {
                kills = *round;
                continue;
            }
            _ => continue,
        };
        let count = connections.entry(client).or_insert(0);
        *count += 1;
        let unknown = *count == 1 && unanswered.contains(client.as_str());
        if session_present != (*count > 1) && !unknown {
            let when = event.at.as_secs_f64();
            broken.push(format!(
                "connection {count} of {client} at {when:.4} s, after kill {kills}, had Session Present {}",
                u8::from(session_present)
            ));
        }
    }
    broken
}
