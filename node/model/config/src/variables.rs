//! Variables of the environment that look like those of this program, and are no settings.
//!
//! A near miss of a setting is a mistake, because the node would run without that setting, which may be its ACL file.

use strsim::osa_distance;

use crate::suggestion::meant_variable;

/// The first word of our variables.
const PREFIX: &str = "HOLDFAST";

/// Names the settings file, so a near miss of it loses all settings.
const CONFIG: &str = "HOLDFAST_CONFIG";
/// Other names for it, which are too far from it for a typo.
const CONFIG_SYNONYMS: [&str; 5] = ["cfg", "conf", "conf_file", "configfile", "configuration"];

/// The other variables of this program that are no settings.
const OTHER_NAMES: [&str; 7] = [
    "HOLDFAST_URL",
    "HOLDFAST_LOG",
    "HOLDFAST_IGNORE_LOCAL_REPLICAS",
    "HOLDFAST_FAULT",
    "HOLDFAST_HOUSEKEEPING_SPEED",
    "HOLDFAST_TINY_SIZES",
    "HOLDFAST_TOKEN",
];

/// Words that show the wish to protect a node, however far the rest of the name is from a setting.
const PROTECTING_WORDS: [&str; 9] =
    ["access", "acl", "acls", "auth", "oidc", "passwd", "passwords", "ssl", "tls"];

/// What to do about a variable that is no setting.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum UnknownVariable {
    /// It has another purpose.
    Ignore,
    /// The node starts with this warning.
    Warn(String),
    /// The node does not start, for this reason.
    Refuse(String),
}

/// The name after the prefix, which may be in lowercase, have one wrong letter, or lack its separator. `None`: the variable is not
/// meant for us.
pub(crate) fn without_prefix(variable: &str) -> Option<&str> {
    let is_prefix = |start: &str| osa_distance(&start.to_uppercase(), PREFIX) <= 1;
    let separator = variable.match_indices(['_', '.', '-']).find(|(at, _)| is_prefix(&variable[..*at]));
    let run_together = variable.strip_prefix(PREFIX).filter(|name| !name.is_empty());
    separator.map(|(at, _)| &variable[at + 1..]).or(run_together)
}

/// Decides about a variable that is no setting.
pub(crate) fn judge(variable: &str, value: &str) -> UnknownVariable {
    let has_other_purpose =
        variable == CONFIG || OTHER_NAMES.contains(&variable) || is_of_platform(variable, value);
    let Some(name) = without_prefix(variable).filter(|_| !has_other_purpose) else {
        return UnknownVariable::Ignore;
    };
    let name = name.to_lowercase();
    let others: Vec<&str> = OTHER_NAMES.into_iter().chain([CONFIG]).filter_map(without_prefix).collect();
    let ignored = format!("the environment variable {variable} is not a setting and is ignored");
    let is_protecting = name.split(['_', '.', '-']).any(|word| PROTECTING_WORDS.contains(&word));
    let meant = meant_variable(&name, &others).map(|meant| format!("{PREFIX}_{meant}"));
    match meant.or_else(|| CONFIG_SYNONYMS.contains(&name.as_str()).then(|| CONFIG.to_owned())) {
        Some(meant) if OTHER_NAMES.contains(&meant.as_str()) => {
            UnknownVariable::Warn(format!("{ignored}; did you mean {meant}?"))
        }
        Some(meant) => {
            UnknownVariable::Refuse(format!("no such setting; did you mean {meant}? Rename or unset it"))
        }
        None if is_protecting => UnknownVariable::Refuse(
            "no such setting, so the node would run without that protection; rename or unset it".to_owned(),
        ),
        None => UnknownVariable::Warn(ignored),
    }
}

/// Whether Kubernetes has made the variable for a service, or Docker for a linked container, whose name begins with ours.
fn is_of_platform(variable: &str, value: &str) -> bool {
    let is_number = |word: &str| word.parse::<u16>().is_ok();
    let is_url = ["tcp://", "udp://", "sctp://"].iter().any(|scheme| value.starts_with(scheme));
    let words: Vec<&str> = variable.split('_').collect();
    // NAME_SERVICE_PORT_PORTNAME, and NAME_PORT_1883_TCP with _ADDR, _PORT or _PROTO.
    let is_of_port = |pair: &[&str]| pair == ["SERVICE", "PORT"] || pair[0] == "PORT" && is_number(pair[1]);
    match words[..] {
        [.., "SERVICE", "HOST"] => true,
        [.., "PORT"] if is_url => true,
        // Docker adds the path of the link, and each variable of the linked container.
        [.., "NAME"] if value.starts_with('/') => true,
        _ => words.windows(2).any(is_of_port) || variable.contains("_ENV_"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::key::KEYS;

    #[test]
    fn a_near_miss_of_a_setting_is_refused_with_the_right_name() {
        for (typed, meant) in [
            ("HOLDFAST_ACCESS_ACLFILE", "ACCESS_ACL_FILE"),
            ("HOLDFAST_ACL_FILE", "ACCESS_ACL_FILE"),
            ("HOLDFAST_ACLFILE", "ACCESS_ACL_FILE"),
            ("HOLDFAST_ACCESS__ACL_FILE", "ACCESS_ACL_FILE"),
            ("HOLDFAST_access.acl_file", "ACCESS_ACL_FILE"),
            ("holdfast_access_acl_file", "ACCESS_ACL_FILE"),
            ("HOLDFST_ACCESS_ACL_FILE", "ACCESS_ACL_FILE"),
            ("HOLD_FAST_ACCESS_ACL_FILE", "ACCESS_ACL_FILE"),
            ("HOLDFASTACCESS_ACL_FILE", "ACCESS_ACL_FILE"),
            ("HOLDFAST_CONF", "CONFIG"),
            ("HOLDFAST_PASSWORDFILE", "ACCESS_PASSWORD_FILE"),
            ("HOLDFAST_PASSWORD_FILE", "ACCESS_PASSWORD_FILE"),
            ("HOLDFAST_ACCESS_PASSWD_FILE", "ACCESS_PASSWORD_FILE"),
            ("HOLDFAST_ALLOW_ANONYMUS", "ALLOW_ANONYMOUS"),
            ("HOLDFAST_MQTT_ALLOW_ANONYMOUS", "ALLOW_ANONYMOUS"),
            ("HOLDFAST_CONFIG_FILE", "CONFIG"),
            ("HOLDFAST_DATADIR", "DATA_DIR"),
            ("HOLDFAST_SEEDS", "CLUSTER_SEEDS"),
            ("HOLDFAST_MQTT_MAX_CONNECTIONS", "MQTT_CONNECTIONS_MAX"),
            ("HOLDFAST_LISTENER_OLD_PLANT_ADRESS", "LISTENER_OLD_PLANT_ADDRESS"),
        ] {
            let text = format!("no such setting; did you mean HOLDFAST_{meant}? Rename or unset it");
            assert_eq!(judge(typed, "x"), UnknownVariable::Refuse(text), "{typed}");
        }
    }

    #[test]
    fn a_name_that_asks_for_protection_is_refused_without_a_near_setting() {
        for name in ["ACCESS_RULES", "ACL", "ACL_PATH", "PASSWORDS", "AUTH_ENABLED", "TLS_VERIFY"] {
            assert!(matches!(judge(&format!("HOLDFAST_{name}"), "x"), UnknownVariable::Refuse(_)), "{name}");
        }
    }

    #[test]
    fn each_setting_without_its_last_letter_is_refused() {
        for key in KEYS {
            let mut typed = key.environment().replace('*', "PLANT");
            typed.pop();
            assert!(matches!(judge(&typed, "x"), UnknownVariable::Refuse(_)), "{typed}");
        }
    }

    #[test]
    fn the_variables_of_services_and_links_are_ignored_whatever_their_names() {
        let mut services = vec!["HOLDFAST".to_owned(), "HOLDFAST_1".to_owned(), "HOLDFAST_MQTT".to_owned()];
        services.extend(KEYS.iter().map(|key| key.environment().replace('*', "PLANT")));
        for service in services {
            for (end, value) in [
                ("SERVICE_HOST", "10.0.0.1"),
                ("SERVICE_PORT", "1883"),
                ("SERVICE_PORT_MQTT_TLS", "8883"),
                ("PORT", "tcp://10.0.0.1:1883"),
                ("PORT_7883_UDP", "udp://10.0.0.1:7883"),
                ("PORT_1883_TCP_ADDR", "10.0.0.1"),
                ("PORT_1883_TCP_PORT", "1883"),
                ("PORT_1883_TCP_PROTO", "tcp"),
                ("NAME", "/web/holdfast"),
                ("ENV_HOLDFAST_DATA_DIR", "/data"),
            ] {
                assert_eq!(
                    judge(&format!("{service}_{end}"), value),
                    UnknownVariable::Ignore,
                    "{service}_{end}"
                );
            }
        }
    }

    #[test]
    fn other_names_get_a_warning() {
        for name in [
            "",
            "VERSION",
            "IMAGE",
            "TAG",
            "USER",
            "PASSWORD",
            "PORT",
            "HOME",
            "BIN",
            "RUN_DATA",
            "TOKEN_FILE",
        ] {
            assert!(matches!(judge(&format!("HOLDFAST_{name}"), "1"), UnknownVariable::Warn(_)), "{name}");
        }
        let level = judge("HOLDFAST_LOG_LEVEL", "debug");
        assert!(matches!(level, UnknownVariable::Warn(text) if text.ends_with("did you mean HOLDFAST_LOG?")));
    }
}
