//! What real devices do, and the devices of a plain benchmark do not.

use std::fmt;
use std::str::FromStr;

const NAMES: [&str; 4] = ["quick", "reconnects", "late-acks", "wildcards"];

/// The habits of a fleet. Its text is `plain`, `real`, or names with `+` between them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Habits {
    /// One client on each node sends 200 of the messages of a second.
    pub quick: bool,
    /// Each second 1 % of the devices reconnect and subscribe.
    pub reconnects: bool,
    /// Devices acknowledge after 0.2 to 1.5 seconds.
    pub late_acks: bool,
    /// A device has five topics, and a wildcard filter for them.
    pub wildcards: bool,
}

impl Habits {
    /// No habit.
    pub const PLAIN: Self = Self { quick: false, reconnects: false, late_acks: false, wildcards: false };
    /// All habits.
    pub const REAL: Self = Self { quick: true, reconnects: true, late_acks: true, wildcards: true };
}

impl FromStr for Habits {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut habits = Self::PLAIN;
        for name in text.split('+') {
            match name {
                "plain" => {}
                "real" => habits = Self::REAL,
                "quick" => habits.quick = true,
                "reconnects" => habits.reconnects = true,
                "late-acks" => habits.late_acks = true,
                "wildcards" => habits.wildcards = true,
                _ => return Err(format!("expected plain, real, or some of {}", NAMES.join("+"))),
            }
        }
        Ok(habits)
    }
}

impl fmt::Display for Habits {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::PLAIN => f.write_str("plain"),
            Self::REAL => f.write_str("real"),
            Self { quick, reconnects, late_acks, wildcards } => {
                let names = NAMES.into_iter().zip([quick, reconnects, late_acks, wildcards]);
                f.write_str(&Vec::from_iter(names.filter_map(|(name, has)| has.then_some(name))).join("+"))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn habits_are_read_as_they_are_written() {
        for text in ["plain", "real", "quick", "reconnects+late-acks+wildcards"] {
            assert_eq!(text.parse::<Habits>().unwrap().to_string(), text);
        }
        assert!("quick+".parse::<Habits>().is_err());
    }
}
