//! Session ids: a listener may name a session after its authenticated user, so that tenants can use the same client ids.

use crate::placeholders::translate;
use crate::template::Names;

const PREFIX_BYTES_MAX: usize = 64;
const FORMS: [(&str, Form); 3] =
    [("${user}:${client_id}", Form::UserAndClientId), ("${user}", Form::User), ("${cn}", Form::CommonName)];

/// The setting `session_id` of a listener.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SessionIdTemplate {
    /// Fixed text, which keeps apart listeners whose users have the same names.
    prefix: String,
    form: Form,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Form {
    UserAndClientId,
    User,
    CommonName,
}

/// The ids of a client on a listener with `session_id`.
#[derive(Debug, PartialEq, Eq)]
pub struct ClientIds<'a> {
    /// The id of its session in the cluster.
    pub session: String,
    /// The value of `${client_id}` and `%c` in its rules.
    pub in_rules: &'a str,
}

impl SessionIdTemplate {
    /// Checks a setting. The error follows the name of the setting.
    pub fn parse(text: &str) -> Result<Self, &'static str> {
        const EXPECTED: &str = "must be \"${user}:${client_id}\", \"${user}\" or \"${cn}\", \
            after an optional prefix of up to 64 letters, digits, `-`, `_`, `.` and `:`";
        let text = translate(text).map_err(|_| EXPECTED)?;
        let found = FORMS.into_iter().find_map(|(end, form)| Some((text.strip_suffix(end)?, form)));
        let (prefix, form) = found.ok_or(EXPECTED)?;
        let is_plain = prefix.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.:".contains(&byte));
        if !is_plain || prefix.len() > PREFIX_BYTES_MAX {
            return Err(EXPECTED);
        }
        Ok(Self { prefix: prefix.to_owned(), form })
    }

    /// Whether each client needs a certificate.
    pub fn needs_certificate(&self) -> bool {
        self.form == Form::CommonName
    }

    /// The ids of a client with these verified names. The error says which name it lacks.
    pub fn fill<'a>(&self, names: Names<'a>) -> Result<ClientIds<'a>, &'static str> {
        let (name, fault) = if self.needs_certificate() {
            (names.common_name, "it is anonymous, or has no certificate with a Common Name")
        } else {
            (names.user, "its user name is missing or was not verified")
        };
        let name = name.filter(|name| !name.is_empty()).ok_or(fault)?;
        let prefix = &self.prefix;
        Ok(match self.form {
            Form::UserAndClientId => ClientIds {
                session: format!("{prefix}{}:{}", escape(name), names.client_id),
                in_rules: names.client_id,
            },
            Form::User | Form::CommonName => ClientIds { session: format!("{prefix}{name}"), in_rules: name },
        })
    }

    /// [`ClientIds::in_rules`] of a stored session. `None`: this template has not made its id.
    pub(crate) fn id_in_rules<'a>(&self, session_id: &'a str, user: Option<&str>) -> Option<&'a str> {
        let rest = session_id.strip_prefix(&self.prefix)?;
        match self.form {
            Form::UserAndClientId => rest.strip_prefix(&escape(user?))?.strip_prefix(':'),
            Form::User => (user == Some(rest)).then_some(rest),
            Form::CommonName => Some(rest),
        }
    }
}

/// Without it, the client `b:c` of the user `a` would have the id of the client `c` of the user `a:b`.
fn escape(user: &str) -> String {
    user.replace('%', "%25").replace(':', "%3A")
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;

    #[test]
    fn different_names_give_different_ids_that_can_be_taken_apart() {
        let template = SessionIdTemplate::parse("site:${username}:%c").unwrap();
        let parts = ["a", "b", ":", "a:", ":b", "a:b", "b:b", "a%3Ab", "a%253Ab"];
        let mut seen = HashSet::new();
        for (user, client_id) in parts.into_iter().flat_map(|user| parts.map(|id| (Some(user), id))) {
            let ids = template.fill(Names { user, client_id, common_name: None }).unwrap();
            assert_eq!(template.id_in_rules(&ids.session, user), Some(client_id));
            assert!(seen.insert(ids.session), "{user:?} {client_id}");
        }
    }

    #[test]
    fn a_template_that_could_give_two_users_one_id_is_refused() {
        for text in
            ["", "pump", "${client_id}", "${user}${client_id}", "${client_id}:${user}", "${zone}:${user}"]
        {
            assert!(SessionIdTemplate::parse(text).is_err(), "{text}");
        }
    }
}
