//! How an operator ends a consumer that keeps messages on disk.

use holdfast_node_api::findings::{Consumer, ConsumerKind, Finding};
use holdfast_node_api::format::printable;
use holdfast_node_base::topic::dead_letter_source;
use holdfast_node_channel::kept_history::{Keeper, KeeperKind, is_whole_name};
use holdfast_node_integration::row::CLIENT_ID_PREFIX;

use crate::monitor::shares::ShareSamples;

/// A consumer that keeps messages, as retention names it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Holding {
    Consumer(Consumer),
    /// `$share/name/filter`. It ends with the sessions of its members.
    Share(String),
}

impl Holding {
    /// The holder of owed messages with this name. `None`: they are dead letters, which have a finding of their own.
    pub(super) fn of_holder(name: &str, is_shared: bool) -> Option<Self> {
        let consumer = |kind, name: &str| Self::Consumer(Consumer { kind, name: name.to_owned() });
        match name.strip_prefix(CLIENT_ID_PREFIX) {
            _ if dead_letter_source(name).is_some() => None,
            _ if is_shared => Some(Self::Share(name.to_owned())),
            Some(integration) => Some(consumer(ConsumerKind::Integration, integration)),
            None => Some(consumer(ConsumerKind::Session, name)),
        }
    }

    /// `None`: the keeper is no reader.
    pub(super) fn of_keeper(keeper: &Keeper) -> Option<Self> {
        let kind = match keeper.kind() {
            KeeperKind::Replay => ConsumerKind::Session,
            KeeperKind::Integration => ConsumerKind::Integration,
            KeeperKind::ConsumerGroup => ConsumerKind::ConsumerGroup,
            _ => return None,
        };
        Some(Self::Consumer(Consumer { kind, name: keeper.name.clone() }))
    }

    /// The subject of a finding about it. An integration has the client id of its session.
    pub(super) fn subject(&self) -> String {
        match self {
            Self::Consumer(Consumer { kind: ConsumerKind::Integration, name }) => {
                format!("{CLIENT_ID_PREFIX}{name}")
            }
            Self::Consumer(Consumer { name, .. }) | Self::Share(name) => name.clone(),
        }
    }

    /// It as the subject of a sentence.
    pub(super) fn title(&self) -> String {
        match self {
            Self::Consumer(Consumer { kind: ConsumerKind::Session, name }) => format!("Session {name}"),
            Self::Consumer(Consumer { kind: ConsumerKind::Integration, name }) => {
                format!("Integration {name}")
            }
            Self::Consumer(Consumer { kind: ConsumerKind::ConsumerGroup, name }) => {
                format!("Consumer group {name}")
            }
            Self::Share(name) => format!("Shared subscription {name}"),
        }
    }

    /// Adds the way to end it to a finding.
    pub(super) fn add_removal(&self, mut finding: Finding, shares: &ShareSamples) -> Finding {
        let session = |name: &String| Consumer { kind: ConsumerKind::Session, name: name.clone() };
        finding.consumers = match self {
            // The start of a long name may be the name of another consumer.
            Self::Consumer(consumer) => {
                Vec::from_iter(is_whole_name(&consumer.name).then(|| consumer.clone()))
            }
            Self::Share(name) => {
                shares.by_name.get(name).iter().flat_map(|share| &share.members).map(session).collect()
            }
        };
        let commands: Option<Vec<String>> = finding.consumers.iter().map(command).collect();
        let removal = match (commands.filter(|commands| !commands.is_empty()), self) {
            (Some(commands), _) => format!("end it and give up its backlog with `{}`", commands.join("; ")),
            (None, Self::Share(_)) => {
                "remove the sessions of its members with `holdfast client disconnect ID --forget`".to_owned()
            }
            (None, Self::Consumer(_)) => "remove it in the console".to_owned(),
        };
        finding.advice = format!("{} If it will not return, {removal}.", finding.advice);
        finding
    }
}

/// The command that removes a consumer. `None`: its name has a character that a terminal does not show as it is.
fn command(Consumer { kind, name }: &Consumer) -> Option<String> {
    if printable(name) != *name {
        return None;
    }
    let (command, flag) = match kind {
        ConsumerKind::Session => ("client disconnect", " --forget"),
        ConsumerKind::Integration => ("integration remove", ""),
        ConsumerKind::ConsumerGroup => ("group remove", ""),
    };
    Some(if is_plain(name) {
        format!("holdfast {command} {name}{flag}")
    } else {
        format!("holdfast {command}{flag} {}", shell_word(name))
    })
}

fn is_plain(name: &str) -> bool {
    name.starts_with(|first: char| first.is_ascii_alphanumeric())
        && name.chars().all(|one| one.is_ascii_alphanumeric() || "-_.:/".contains(one))
}

/// A name as the last argument of a command. A client chooses its name, and an operator pastes the command into a shell.
pub(super) fn shell_word(name: &str) -> String {
    if is_plain(name) { name.to_owned() } else { format!("-- '{}'", name.replace('\'', r"'\''")) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::findings::FindingCode;

    fn advised(name: &str) -> Finding {
        let finding = FindingCode::BacklogFillsDisk.finding(name, String::new());
        Holding::of_holder(name, false).unwrap().add_removal(finding, &ShareSamples::default())
    }

    #[test]
    fn a_name_stays_one_argument_of_the_command() {
        for (name, command) in [
            ("pump-17", "`holdfast client disconnect pump-17 --forget`"),
            ("--all", "`holdfast client disconnect --forget -- '--all'`"),
            ("a'; reboot", r"`holdfast client disconnect --forget -- 'a'\''; reboot'`"),
            ("$integration/orders", "`holdfast integration remove orders`"),
            ("a\nb", "in the console"),
        ] {
            assert!(advised(name).advice.contains(command), "{}", advised(name).advice);
        }
    }

    #[test]
    fn a_name_that_may_be_shortened_gets_no_command_and_no_button() {
        let finding = advised(&"x".repeat(256));
        assert!(finding.consumers.is_empty() && !finding.advice.contains("holdfast"), "{finding:?}");
    }
}
