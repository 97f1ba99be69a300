//! The setting that an unknown key or variable probably means.

use strsim::osa_distance;

use crate::key::{KEYS, LISTENER};

/// Stands for the name of a listener where the unknown key has none.
const ANY_LISTENER: &str = "NAME";

/// Describes an unknown key of the settings file.
pub(crate) fn unknown_key(name: &str) -> String {
    let lowercase = name.to_lowercase();
    let parts: Vec<&str> = lowercase.split('.').collect();
    let listener = if let [_, listener, _] = parts[..] { listener } else { ANY_LISTENER };
    let known: Vec<String> = KEYS.iter().map(|key| key.name.replace('*', listener)).collect();
    let of_flag = setting_of_flag(&lowercase);
    let section = format!("{name}.");
    if let Some(example) =
        of_flag.is_none().then(|| known.iter().find(|key| key.starts_with(&section))).flatten()
    {
        return format!("is a section, not a setting; it has keys such as {example}");
    }
    if lowercase == "log.level" {
        return "no such setting; the environment variable HOLDFAST_LOG sets the log level".to_owned();
    }
    if lowercase == "mqtt.drop_outdated_wills" {
        return "no such setting any more, because late wills need none; remove the line".to_owned();
    }
    // A line that is appended to a file lands in its last section.
    let top_level =
        KEYS.iter().map(|key| key.name).find(|key| parts.len() == 2 && *key == last_part(&lowercase));
    match of_flag.or(top_level).or_else(|| nearest(&lowercase, &known)).filter(|near| *near != name) {
        Some(near) if name.contains('.') && !near.contains('.') => {
            format!("no such setting; did you mean {near}? It belongs above the first [section]")
        }
        Some(near) => format!("no such setting; did you mean {near}?"),
        None if name.starts_with(LISTENER) && known.contains(&lowercase) => {
            "the name of a listener may have only lowercase letters, digits, `_` and `-`".to_owned()
        }
        None => "no such setting".to_owned(),
    }
}

/// The variable that an unknown one probably means, both without their prefix. `name` is in lowercase. `others` are the variables
/// that are read, but are not settings.
pub(crate) fn meant_variable(name: &str, others: &[&str]) -> Option<String> {
    let parts = words(name);
    // The name of a listener may have several words.
    let ends = if is_typo(parts[0], "listener") { 2..parts.len() } else { 0..0 };
    let mut listeners: Vec<String> = ends.map(|end| parts[1..end].join("_")).collect();
    listeners.push(ANY_LISTENER.to_owned());
    let mut known: Vec<String> = others.iter().map(|other| other.to_lowercase()).collect();
    for listener in &listeners {
        known.extend(KEYS.iter().map(|key| key.name.replace('*', listener).replace('.', "_")));
    }
    let name = parts.join("_");
    let meant = setting_of_flag(&name).or_else(|| nearest(&name, &known)).or_else(|| run_together(&name))?;
    Some(meant.replace('.', "_").to_uppercase())
}

/// The setting whose last part has several words, which `name` lacks the separators of: `access.acl_file` for `aclfile`.
fn run_together(name: &str) -> Option<&'static str> {
    let joined = words(name).concat();
    let keys = KEYS.iter().map(|key| key.name).filter(|key| !key.starts_with(LISTENER));
    keys.filter(|key| last_part(key).contains('_'))
        .find(|key| is_typo(&joined, &words(last_part(key)).concat()))
}

/// The setting of the flag with this name: `seeds` for `cluster.seeds`.
fn setting_of_flag(name: &str) -> Option<&'static str> {
    let flag = format!("--{}", name.replace('_', "-"));
    KEYS.iter().find(|key| key.flag == Some(flag.as_str())).map(|key| key.name)
}

/// A name with a typo, else the same key in another section, else the name with the most words in common.
fn nearest<'a>(name: &str, known: &'a [String]) -> Option<&'a str> {
    let all = || known.iter().map(String::as_str);
    let distance = |other: &&str| osa_distance(name, other);
    let misspelled = all().filter(|other| is_typo(name, other)).min_by_key(distance);
    let misplaced = || all().filter(|other| last_part(other) == last_part(name)).min_by_key(distance);
    let reworded = || {
        let similar = all().filter(|other| common_words_percent(name, other) >= 60);
        similar.min_by_key(|other| (100 - common_words_percent(name, other), distance(other)))
    };
    misspelled.or_else(misplaced).or_else(reworded)
}

fn last_part(key: &str) -> &str {
    key.rsplit('.').next().unwrap_or(key)
}

fn words(name: &str) -> Vec<&str> {
    name.split(['.', '_', '-']).collect()
}

/// Allows one wrong letter in four, and two at most.
fn is_typo(typed: &str, known: &str) -> bool {
    osa_distance(typed, known) <= (known.len() / 4).min(2)
}

fn common_words_percent(typed: &str, known: &str) -> usize {
    let typed = words(typed);
    let known = words(known);
    let common = known.iter().filter(|word| typed.iter().any(|other| is_typo(other, word))).count();
    200 * common.min(typed.len()) / (typed.len() + known.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_key_names_the_nearest_setting() {
        for (typed, meant) in [
            ("mqtt.recieve_maximum", "mqtt.receive_maximum"),
            ("storrage.fsync", "storage.fsync"),
            ("partition", "partitions"),
            ("data-dir", "data_dir"),
            ("Retention.Age", "retention.age"),
            ("password_file", "access.password_file"),
            ("seeds", "cluster.seeds"),
            ("mqtt", "listeners.mqtt"),
            ("listener.mqtt", "listeners.mqtt"),
            ("listeners.plant.kind", "listener.plant.kind"),
            ("listener.plant.adress", "listener.plant.address"),
            ("mqtt.max_connections", "mqtt.connections_max"),
            ("mqtt.max_packet_size", "mqtt.packet_bytes_max"),
            ("retention.max_age", "retention.age"),
        ] {
            assert_eq!(unknown_key(typed), format!("no such setting; did you mean {meant}?"), "{typed}");
        }
        assert!(unknown_key("mqtt.data_dir").ends_with("data_dir? It belongs above the first [section]"));
        assert!(unknown_key("listeners.allow_anonymous").contains("mean allow_anonymous? It belongs above"));
        assert!(unknown_key("retention").starts_with("is a section"));
        assert!(unknown_key("log.level").contains("HOLDFAST_LOG"));
        assert!(unknown_key("mqtt.drop_outdated_wills").ends_with("remove the line"));
        assert!(unknown_key("listener.a b.kind").starts_with("the name of a listener"));
        for typed in ["x", "", "mqtt.surprise", "\u{e4}.\u{f6}"] {
            assert_eq!(unknown_key(typed), "no such setting", "{typed}");
        }
    }
}
