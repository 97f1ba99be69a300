//! The syntax of the files in `~/.aws`. It is INI, with one level of nesting:
//!
//! ```text
//! [profile night]
//! s3 =
//!   addressing_style = virtual
//! ```

use std::collections::BTreeMap;

/// The values of a section. A nested one has a name like `s3/addressing_style`.
pub(super) type Section = BTreeMap<String, String>;

/// The values under `[NAME]` or `[profile NAME]`. `None`: there is no such section.
pub(super) fn profile(text: &str, name: &str) -> Option<Section> {
    section(text, |title| title == name || is_title(title, "profile", name))
}

/// The values under `[services NAME]`.
pub(super) fn services(text: &str, name: &str) -> Section {
    section(text, |title| is_title(title, "services", name)).unwrap_or_default()
}

/// A name with spaces stands in quotes.
fn is_title(title: &str, kind: &str, name: &str) -> bool {
    title
        .split_once(char::is_whitespace)
        .is_some_and(|(first, rest)| first == kind && rest.trim().trim_matches(['"', '\'']) == name)
}

fn section(text: &str, is_wanted: impl Fn(&str) -> bool) -> Option<Section> {
    let mut values = Section::new();
    let mut is_inside = false;
    let mut is_found = false;
    // The last name without a value, and its indentation. The lines that are indented further belong to it.
    let mut parent: Option<(String, usize)> = None;
    for whole_line in text.lines() {
        let line = whole_line.trim();
        if line.starts_with(['#', ';']) {
            continue;
        }
        if let Some((title, _)) = line.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
            is_inside = is_wanted(title.trim());
            is_found |= is_inside;
            parent = None;
        } else if is_inside && let Some((name, value)) = line.split_once(['=', ':']) {
            let name = name.trim().to_lowercase();
            let value = value.trim();
            let indentation = whole_line.len() - whole_line.trim_start().len();
            parent.take_if(|(_, of_parent)| indentation <= *of_parent);
            match &parent {
                None if value.is_empty() => parent = Some((name, indentation)),
                None => drop(values.insert(name, value.to_owned())),
                Some(_) if value.is_empty() => {}
                Some((parent, _)) => drop(values.insert(format!("{parent}/{name}"), value.to_owned())),
            }
        }
    }
    is_found.then_some(values)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pairs(section: &Section) -> Vec<(&str, &str)> {
        section.iter().map(|(name, value)| (&**name, &**value)).collect()
    }

    #[test]
    fn a_profile_has_only_its_own_values() {
        let text = "region = none\n[default]\r\nAWS_Key = a=b:c \r\n# region = old\n\n[profile night] ; cron\nregion: eu\n\
                    [services night]\nregion = us\n[profile  \"by day\"]\nregion=ap";
        assert_eq!(pairs(&profile(text, "default").unwrap()), [("aws_key", "a=b:c")]);
        assert_eq!(pairs(&profile(text, "night").unwrap()), [("region", "eu")]);
        assert_eq!(pairs(&profile(text, "by day").unwrap()), [("region", "ap")]);
        assert_eq!(pairs(&services(text, "night")), [("region", "us")]);
        assert_eq!(profile(text, "nihgt"), None);
    }

    #[test]
    fn an_indented_value_belongs_to_the_name_without_a_value_above_it() {
        let text = "[default]\n s3 =\n\t\turl = http://a\n\n# b\n   style = path\n sqs =\n  url = http://b\n key = k\n  secret = s";
        let expected = [
            ("key", "k"),
            ("s3/style", "path"),
            ("s3/url", "http://a"),
            ("secret", "s"),
            ("sqs/url", "http://b"),
        ];
        assert_eq!(pairs(&profile(text, "default").unwrap()), expected);
    }
}
