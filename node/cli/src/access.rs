//! Arguments of `holdfast user`, `role`, `block` and `access`.

use std::path::PathBuf;

use clap::{Subcommand, ValueEnum};

/// Commands for users.
#[derive(Debug, Subcommand)]
pub enum UserCommand {
    /// Adds a user; without --password-stdin a password is generated and shown once. For an existing user the roles are
    /// replaced, which needs a yes if it loses one, and the fields that you do not give stay
    Add {
        /// Name of the user
        #[arg(value_name = "NAME")]
        name: String,
        /// Role of the user; may be repeated
        #[arg(long = "role", value_name = "ROLE")]
        roles: Vec<String>,
        /// Client id that the user may use; may be repeated [default: any, or those of an existing user]
        #[arg(long = "client-id", value_name = "ID")]
        client_ids: Vec<String>,
        /// Read the password from standard input instead of generating one
        #[arg(long)]
        password_stdin: bool,
    },
    /// Lists the stored users
    List,
    /// Shows a user, without its password
    Show {
        /// Name of the user
        #[arg(value_name = "NAME")]
        name: String,
    },
    /// Replaces the roles of a user
    Roles {
        /// Name of the user
        #[arg(value_name = "NAME")]
        name: String,
        /// The new roles; a user without roles has no permissions
        #[arg(value_name = "ROLE")]
        roles: Vec<String>,
    },
    /// Gives a user a new password, and disconnects its clients
    Password {
        /// Name of the user
        #[arg(value_name = "NAME")]
        name: String,
        /// Read the password from standard input instead of generating one
        #[arg(long)]
        password_stdin: bool,
    },
    /// Disables a user, and disconnects its clients
    Disable {
        /// Name of the user
        #[arg(value_name = "NAME")]
        name: String,
    },
    /// Lets a disabled user connect again
    Enable {
        /// Name of the user
        #[arg(value_name = "NAME")]
        name: String,
    },
    /// Removes a user, disconnects its clients, and ends their sessions
    Remove {
        /// Name of the user
        #[arg(value_name = "NAME")]
        name: String,
    },
}

/// Commands for roles.
#[derive(Debug, Subcommand)]
pub enum RoleCommand {
    /// Saves a role, from a file or with the topics that it allows
    Set {
        /// Name of the role
        #[arg(value_name = "NAME")]
        name: String,
        /// TOML or JSON file with the rules, as {"rules": [{"allow": "both", "topic": "plant/${user}/#"}]}
        #[arg(value_name = "FILE", required_unless_present_any = ["allow", "file"], conflicts_with_all = ["allow", "file"])]
        path: Option<PathBuf>,
        /// The same as FILE
        #[arg(long, value_name = "FILE", conflicts_with = "allow")]
        file: Option<PathBuf>,
        /// Topics to which its users may publish and subscribe, as plant/${user}/#; may be repeated
        #[arg(long, value_name = "FILTER")]
        allow: Vec<String>,
        /// With --allow: its users may also replay earlier messages
        #[arg(long, requires = "allow", conflicts_with_all = ["path", "file"])]
        replay: bool,
    },
    /// Lists the roles
    List,
    /// Shows the rules of a role
    Show {
        /// Name of the role
        #[arg(value_name = "NAME")]
        name: String,
    },
    /// Removes a role; its users lose its permissions at once
    Remove {
        /// Name of the role
        #[arg(value_name = "NAME")]
        name: String,
    },
}

/// What a block applies to.
#[derive(Clone, Copy, Debug, ValueEnum)]
#[value(rename_all = "snake_case")]
pub enum BlockKindArg {
    /// One client id
    ClientId,
    /// One user
    User,
    /// An address or a network, as 10.0.0.0/8
    Address,
    /// Client ids that a regular expression matches
    Pattern,
}

impl BlockKindArg {
    /// The kind as the API names it.
    pub fn text(self) -> &'static str {
        match self {
            Self::ClientId => "client_id",
            Self::User => "user",
            Self::Address => "address",
            Self::Pattern => "pattern",
        }
    }
}

/// Commands for blocked clients.
#[derive(Debug, Subcommand)]
pub enum BlockCommand {
    /// Blocks clients, and disconnects them
    Add {
        /// What is blocked
        #[arg(value_name = "KIND")]
        kind: BlockKindArg,
        /// The client id, user, address or pattern
        #[arg(value_name = "VALUE")]
        value: String,
        /// Time at which the block expires, such as 2h (from now), 18:00 or 2026-12-31T12:00:00Z [default: never]
        #[arg(long, value_name = "TIME", value_parser = crate::times::future)]
        until: Option<String>,
        /// Note for other operators
        #[arg(long, value_name = "TEXT", default_value = "")]
        reason: String,
        /// Do not publish the wills of the clients
        #[arg(long)]
        discard_will: bool,
    },
    /// Lists the blocks
    List,
    /// Prints a block as JSON
    Show {
        /// What is blocked
        #[arg(value_name = "KIND")]
        kind: BlockKindArg,
        /// The client id, user, address or pattern
        #[arg(value_name = "VALUE")]
        value: String,
    },
    /// Creates or replaces a block from a file
    Set {
        /// What is blocked
        #[arg(value_name = "KIND")]
        kind: BlockKindArg,
        /// The client id, user, address or pattern
        #[arg(value_name = "VALUE")]
        value: String,
        /// A TOML or JSON file with `until`, `reason` and `discard_will`
        file: PathBuf,
    },
    /// Removes a block
    Remove {
        /// What is blocked
        #[arg(value_name = "KIND")]
        kind: BlockKindArg,
        /// The client id, user, address or pattern
        #[arg(value_name = "VALUE")]
        value: String,
    },
}

/// Commands about access control as a whole.
#[derive(Debug, Subcommand)]
pub enum AccessCommand {
    /// Tests whether a client may publish or subscribe, and shows the rule that applies
    Test {
        /// User name of the client
        #[arg(long, value_name = "NAME")]
        user: Option<String>,
        /// Client id of the client [default: one that the user may use]
        #[arg(long, value_name = "ID")]
        client_id: Option<String>,
        /// Topic that it publishes to
        #[arg(
            long,
            value_name = "TOPIC",
            required_unless_present = "subscribe",
            conflicts_with = "subscribe"
        )]
        publish: Option<String>,
        /// Topic of messages that it receives
        #[arg(long, value_name = "TOPIC")]
        subscribe: Option<String>,
        /// QoS of the message that it publishes [default: any]
        #[arg(long, value_name = "QOS", requires = "publish", value_parser = clap::value_parser!(u8).range(0..=2))]
        qos: Option<u8>,
        /// That message has the RETAIN flag
        #[arg(long, requires = "publish")]
        retain: bool,
        /// Exit with code 3 if it is refused
        #[arg(long)]
        check: bool,
    },
    /// Stores the users and rules of another broker
    Import {
        /// Password file of mosquitto
        #[arg(long, value_name = "FILE", required_unless_present = "tbmq_csv", conflicts_with = "tbmq_csv")]
        mosquitto_passwords: Option<PathBuf>,
        /// ACL file of mosquitto
        #[arg(long, value_name = "FILE", requires = "mosquitto_passwords")]
        mosquitto_acl: Option<PathBuf>,
        /// CSV file of TBMQ's bulk provisioning
        #[arg(long, value_name = "FILE")]
        tbmq_csv: Option<PathBuf>,
        /// Import rows without a password: anybody can connect with their names
        #[arg(long, requires = "tbmq_csv")]
        allow_no_password: bool,
        /// Check and report everything, and write nothing
        #[arg(long)]
        dry_run: bool,
    },
}
