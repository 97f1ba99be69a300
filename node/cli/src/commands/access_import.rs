//! `holdfast access import`: users and rules of mosquitto and TBMQ, stored in the cluster through the admin API.

use std::collections::BTreeMap;
use std::path::Path;

use holdfast_node_access::{ANONYMOUS_ROLE, PasswordHash, parse_acl_file, parse_password_file};
use holdfast_node_api::secret::SecretDigest;
use serde_json::{Value, json};
use ureq::http::Method;

use super::access::{AccessCommandError, encode, read};
use crate::client::ApiClient;

/// Hexadecimal digits in the name of a role of TBMQ.
const ROLE_DIGITS: usize = 12;
/// Lines of one request.
const LINES_MAX: usize = 10_000;
/// Role for the rules that a mosquitto file has for all clients. No user of a password file has a name with a colon, so no role
/// of a user has this name.
const EVERYBODY: &str = "mosquitto:all";
/// Role of all users if mosquitto has no rules.
const UNLIMITED: &str = "mosquitto:open";

/// Credentials and roles, as the API takes them.
#[derive(Debug, Default)]
struct Import {
    roles: BTreeMap<String, Value>,
    credentials: Vec<Value>,
}

/// Imports a password file and an ACL file of mosquitto. Each section of the ACL file becomes a role.
///
/// # Errors
/// [`AccessCommandError`] if a file cannot be used, or the node refuses it.
pub fn import_mosquitto(
    api: &ApiClient,
    passwords: &Path,
    acl: Option<&Path>,
) -> Result<String, AccessCommandError> {
    let acl = acl.map(read_acl).transpose()?;
    mosquitto(passwords, acl.as_deref())?.store(api)
}

fn read_acl(file: &Path) -> Result<String, AccessCommandError> {
    let text = read(file)?;
    match parse_acl_file(&text) {
        Ok(_) => Ok(text),
        Err(faults) => {
            let faults: Vec<String> =
                faults.iter().map(|fault| format!("line {}: {}", fault.line, fault.text)).collect();
            Err(AccessCommandError::Content { path: file.display().to_string(), faults: faults.join("\n") })
        }
    }
}

fn mosquitto(passwords: &Path, acl: Option<&str>) -> Result<Import, AccessCommandError> {
    let users = parse_password_file(&read(passwords)?).map_err(|faults| {
        let faults: Vec<String> =
            faults.iter().map(|fault| format!("line {}: {}", fault.line, fault.text)).collect();
        AccessCommandError::Content { path: passwords.display().to_string(), faults: faults.join("\n") }
    })?;
    let mut import = Import::default();
    let sections = acl.map(sections).unwrap_or_default();
    for (name, rules) in &sections {
        import.roles.insert(name.clone(), json!({ "rules": rules, "partial": "filter" }));
    }
    let mut names: Vec<_> = users.iter().collect();
    names.sort_unstable_by_key(|(name, _)| name.to_owned());
    for (name, hash) in names {
        let own = format!("mosquitto-{name}");
        let roles: Vec<String> =
            [own, EVERYBODY.to_owned()].into_iter().filter(|role| sections.contains_key(role)).collect();
        // Without an ACL file every user of mosquitto may do everything.
        let roles = if acl.is_none() { vec![UNLIMITED.to_owned()] } else { roles };
        import.credentials.push(json!({ "user": name, "password_hash": hash.to_text(), "roles": roles }));
    }
    if acl.is_none() {
        let all = json!({ "rules": [{"allow": "both", "topic": "#"}, {"allow": "both", "topic": "$SYS/#"}] });
        import.roles.insert(UNLIMITED.to_owned(), all);
    }
    Ok(import)
}

/// The rules of a valid ACL file by the name of their role.
fn sections(text: &str) -> BTreeMap<String, Vec<Value>> {
    let mut own = ANONYMOUS_ROLE.to_owned();
    // Without this role anonymous clients might do everything.
    let mut roles: BTreeMap<String, Vec<Value>> = [(own.clone(), Vec::new())].into();
    for line in text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let (word, rest) = line.split_once(char::is_whitespace).unwrap_or((line, ""));
        let rest = rest.trim();
        if word == "user" {
            own = format!("mosquitto-{rest}");
            continue;
        }
        let (access, filter) = match rest.split_once(char::is_whitespace) {
            Some((access @ ("read" | "write" | "readwrite" | "deny"), filter)) => (access, filter.trim()),
            _ => ("readwrite", rest),
        };
        // For mosquitto only `%c` and `%u` of a pattern are placeholders.
        let (client_id, user) =
            if word == "pattern" { ("${client_id}", "${user}") } else { ("${%}c", "${%}u") };
        let filter =
            filter.replace("${", "${$}{").replace("%C", "${%}C").replace("%c", client_id).replace("%u", user);
        let rule = match access {
            "read" => json!({ "allow": "subscribe", "topic": filter }),
            "write" => json!({ "allow": "publish", "topic": filter }),
            "deny" => json!({ "deny": "both", "topic": filter }),
            _ => json!({ "allow": "both", "topic": filter }),
        };
        let role = if word == "pattern" { EVERYBODY } else { &own };
        roles.entry(role.to_owned()).or_default().push(rule);
    }
    roles
}

/// Imports the CSV file of TBMQ's bulk provisioning. Credentials with the same patterns share a role.
///
/// # Errors
/// [`AccessCommandError`] if the file cannot be used, or the node refuses it.
pub fn import_tbmq(api: &ApiClient, file: &Path) -> Result<String, AccessCommandError> {
    tbmq(&read(file)?)
        .map_err(|faults| AccessCommandError::Content { path: file.display().to_string(), faults })?
        .store(api)
}

/// Column of a TBMQ file by its name, whatever its case and with spaces or underscores.
fn column(headers: &csv::StringRecord, name: &str) -> Option<usize> {
    headers.iter().position(|header| header.trim().to_lowercase().replace('_', " ") == name)
}

/// The separator of a table as a spreadsheet saves it, and the table from its header on.
fn separator(text: &str) -> (u8, &str) {
    let is_header = |line: &str| !line.starts_with("sep=") && line.contains(char::is_alphabetic);
    let table = &text[text.split_inclusive('\n').take_while(|line| !is_header(line)).map(str::len).sum()..];
    let header = table.lines().next().unwrap_or_default();
    (header.bytes().find(|byte| b",;\t|".contains(byte)).unwrap_or(b','), table)
}

fn tbmq(text: &str) -> Result<Import, String> {
    let (separator, table) = separator(text);
    let first_line = text[..text.len() - table.len()].lines().count() + 2;
    let mut reader = csv::ReaderBuilder::new()
        .delimiter(separator)
        .flexible(true)
        .trim(csv::Trim::All)
        .from_reader(table.as_bytes());
    let headers = reader.headers().map_err(|error| error.to_string())?.clone();
    let names =
        ["client id", "username", "password", "sub auth rule patterns", "pub auth rule patterns", "name"];
    let columns = names.map(|name| column(&headers, name));
    if columns[0].is_none() && columns[1].is_none() {
        return Err("the first line names neither a column `Client ID` nor `Username`".to_owned());
    }
    let mut import = Import::default();
    for (number, record) in (first_line..).zip(reader.records()) {
        let record = record.map_err(|error| error.to_string())?;
        if record.iter().all(str::is_empty) {
            continue;
        }
        let cell = |at: usize| columns[at].and_then(|at| record.get(at)).filter(|cell| !cell.is_empty());
        // A missing column allows everything, and an empty cell nothing.
        let patterns = |at: usize| -> Vec<&str> {
            match columns[at] {
                None => vec![".*"],
                Some(_) => cell(at).unwrap_or_default().split(';').filter(|one| !one.is_empty()).collect(),
            }
        };
        let (subscribe, publish) = (patterns(3), patterns(4));
        let role = json!({ "patterns": { "publish": publish, "subscribe": subscribe } });
        // The name follows from the rules, so that no later import changes those of an earlier one.
        let name = format!("tbmq-{}", &SecretDigest::of(&role.to_string()).to_hex()[..ROLE_DIGITS]);
        import.roles.insert(name.clone(), role);
        let Some(password) = cell(2) else {
            return Err(format!("line {number} has no password; Holdfast stores no credential without one"));
        };
        let hash = PasswordHash::of_chosen(password.as_bytes()).map_err(|error| error.to_string())?;
        import.credentials.push(json!({
            "user": cell(1),
            "client_id": cell(0),
            "password_hash": hash.to_text(),
            "roles": [name],
            "note": cell(5).unwrap_or_default(),
        }));
    }
    Ok(import)
}

impl Import {
    fn store(self, api: &ApiClient) -> Result<String, AccessCommandError> {
        for (name, role) in &self.roles {
            api.send(Method::PUT, &format!("/api/v1/access/roles/{}", encode(name)), Some(role))?;
        }
        let (mut written, mut failed, mut errors) = (0, 0, String::new());
        for (part, lines) in self.credentials.chunks(LINES_MAX).enumerate() {
            let lines: Vec<String> = lines.iter().map(Value::to_string).collect();
            let answer = api.send_text("/api/v1/access/import", lines.join("\n"))?;
            written += answer["written"].as_u64().unwrap_or(0);
            failed += answer["failed"].as_u64().unwrap_or(0);
            for error in answer["errors"].as_array().into_iter().flatten() {
                let line = error["line"].as_u64().unwrap_or(0) + (part * LINES_MAX) as u64;
                errors.push_str(&format!("\ncredential {line}: {}", error["error"].as_str().unwrap_or("?")));
            }
        }
        let roles = self.roles.len();
        Ok(format!(
            "{written} credentials and {roles} roles are stored, {failed} credentials are not{errors}"
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sections_of_an_acl_file_become_roles() {
        let text = "topic read open\n# none\nuser ann\ntopic a/#\ntopic deny a/b\npattern write dev/%c/%u\n";
        let roles = sections(text);
        let expected = json!({
            "anonymous": [{ "allow": "subscribe", "topic": "open" }],
            "mosquitto-ann": [{ "allow": "both", "topic": "a/#" }, { "deny": "both", "topic": "a/b" }],
            "mosquitto:all": [{ "allow": "publish", "topic": "dev/${client_id}/${user}" }],
        });
        assert_eq!(json!(roles), expected);
        assert_eq!(sections("topic %u/${user}")["anonymous"][0]["topic"], "${%}u/${$}{user}");
    }

    #[test]
    fn rows_of_tbmq_become_credentials_and_shared_roles() {
        let text = "Name,Client ID,Username,Password,Sub auth rule patterns,Pub auth rule patterns\n\
                    one,c1,,secret,a/.*;b,\n\"two, too\",,u2,secret,a/.*;b,\nthree,c3,u3,secret,,x\n";
        let import = tbmq(text).expect("a good file");
        assert_eq!(import.roles.len(), 2);
        let patterns_of = |credential: &Value| {
            let role = credential["roles"][0].as_str().expect("a role");
            import.roles[role]["patterns"].clone()
        };
        let [one, two, three] = &import.credentials[..] else { panic!("{:?}", import.credentials) };
        assert_eq!(patterns_of(one), json!({ "publish": [], "subscribe": ["a/.*", "b"] }));
        assert_eq!((&two["note"], &two["roles"]), (&json!("two, too"), &one["roles"]));
        assert_eq!(
            (&three["user"], patterns_of(three)),
            (&json!("u3"), json!({ "publish": ["x"], "subscribe": [] }))
        );
        assert!(tbmq("Name,Password\na,b\n").is_err() && tbmq("Username,Password\na,\n").is_err());
    }

    #[test]
    fn tables_of_spreadsheets_give_what_a_clean_one_gives() {
        let clean = "Username,Password,Sub auth rule patterns\nann,kelp,\"a;b\"\n";
        let roles = tbmq(clean).unwrap().roles;
        for saved in [
            format!("sep=;\n{}", clean.replace(',', ";")),
            clean.replace(',', "\t"),
            format!(",,\n{clean},,\n  \n"),
        ] {
            let import = tbmq(&saved).unwrap();
            assert_eq!((&import.roles, import.credentials.len()), (&roles, 1), "{saved}");
        }
    }
}
