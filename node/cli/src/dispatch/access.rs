//! The commands for users, roles and blocks.

use serde_json::json;

use super::passwords::read_password_text;
use crate::access::{AccessCommand, BlockCommand, RoleCommand, UserCommand};
use crate::client::{ApiArgs, ApiClient, CallError};
use crate::commands::access::{
    AccessCommandError, UserChange, add_block, allow_topics, change_user, encode, list_access,
};
use crate::commands::access::{remove_access, set_role, show_access, test_access};
use crate::commands::access_import::{plan_mosquitto, plan_tbmq, store};
use crate::commands::documents::set_block;
use crate::output::{with_api, with_report, with_verdict};

pub(super) fn run_access(args: &ApiArgs, command: AccessCommand) -> u8 {
    match command {
        AccessCommand::Import { .. } => with_report(args, |api| access(api, command)),
        AccessCommand::Test { check: true, .. } => {
            with_verdict(args, |api| access(api, command), |result| result["allowed"] == true)
        }
        AccessCommand::Test { .. } => with_api(args, |api| access(api, command)),
    }
}

pub(super) fn user(api: &ApiClient, command: UserCommand) -> Result<String, AccessCommandError> {
    let password = |stdin: bool| match stdin.then(read_password_text).transpose() {
        Ok(password) => Ok(password),
        Err(error) => Err(CallError::Password(error)),
    };
    let changed = |name: &str, change| change_user(api, name, false, change);
    let path = |name: &str| format!("users/{}", encode(name));
    match command {
        UserCommand::Add { name, roles, client_ids, password_stdin } => {
            let (password, roles, client_ids) = (password(password_stdin)?, Some(roles), Some(client_ids));
            let change = UserChange { roles, client_ids, password, ..UserChange::default() };
            change_user(api, &name, true, change)
        }
        UserCommand::Password { name, password_stdin } => {
            let password = password(password_stdin)?;
            changed(&name, UserChange { generate: password.is_none(), password, ..UserChange::default() })
        }
        UserCommand::Roles { name, roles } => {
            changed(&name, UserChange { roles: Some(roles), ..UserChange::default() })
        }
        UserCommand::Disable { name } => {
            changed(&name, UserChange { enabled: Some(false), ..UserChange::default() })
        }
        UserCommand::Enable { name } => {
            changed(&name, UserChange { enabled: Some(true), ..UserChange::default() })
        }
        UserCommand::List => list_access(api, "users", &["user", "client_id", "roles", "disabled", "note"]),
        UserCommand::Show { name } => show_access(api, &path(&name)),
        UserCommand::Remove { name } => remove_access(api, &path(&name)),
    }
}

pub(super) fn role(api: &ApiClient, command: RoleCommand) -> Result<String, AccessCommandError> {
    let path = |name: &str| format!("roles/{}", encode(name));
    match command {
        RoleCommand::Set { name, file: Some(file), .. } | RoleCommand::Set { name, path: Some(file), .. } => {
            set_role(api, &name, &file)
        }
        RoleCommand::Set { name, allow, replay, .. } => allow_topics(api, &name, &allow, replay),
        RoleCommand::List => list_access(api, "roles", &["name", "version", "changed"]),
        RoleCommand::Show { name } => show_access(api, &path(&name)),
        RoleCommand::Remove { name } => remove_access(api, &path(&name)),
    }
}

pub(super) fn block(api: &ApiClient, command: BlockCommand) -> Result<String, AccessCommandError> {
    let path = |kind: &str, value: &str| format!("blocks/{kind}/{}", encode(value));
    match command {
        BlockCommand::Add { kind, value, until, reason, discard_will } => {
            let block = json!({ "until": until, "reason": reason, "discard_will": discard_will });
            add_block(api, (kind.text(), &value), &block)
        }
        BlockCommand::List => list_access(api, "blocks", &["kind", "value", "until", "reason"]),
        BlockCommand::Show { kind, value } => show_access(api, &path(kind.text(), &value)),
        BlockCommand::Set { kind, value, file } => set_block(api, kind.text(), &value, &file),
        BlockCommand::Remove { kind, value } => remove_access(api, &path(kind.text(), &value)),
    }
}

fn access(api: &ApiClient, command: AccessCommand) -> Result<String, AccessCommandError> {
    match command {
        AccessCommand::Test { user, client_id, publish, subscribe, qos, retain, .. } => {
            let action = if publish.is_some() { "publish" } else { "subscribe" };
            let topic = publish.or(subscribe);
            let question = json!({
                "user": user, "client_id": client_id.unwrap_or_default(), "action": action, "topic": topic, "qos": qos, "retain": retain,
            });
            test_access(api, &question)
        }
        AccessCommand::Import { mosquitto_passwords: Some(passwords), mosquitto_acl, dry_run, .. } => {
            store(api, plan_mosquitto(&passwords, mosquitto_acl.as_deref()), dry_run)
        }
        AccessCommand::Import { tbmq_csv, allow_no_password, dry_run, .. } => store(
            api,
            plan_tbmq(&tbmq_csv.expect("clap asks for one of the files"), allow_no_password),
            dry_run,
        ),
    }
}
