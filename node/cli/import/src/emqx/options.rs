//! The files of EMQX, and those of its settings that the files do not show.

use std::path::PathBuf;

use clap::{Args, ValueEnum};

/// Arguments of `holdfast import emqx`.
#[derive(Clone, Debug, Default, Args)]
pub struct EmqxArgs {
    /// Users of the built-in database, as CSV or JSON; may be repeated
    #[arg(long, value_name = "FILE", required_unless_present_any = ["acl", "rules"])]
    pub users: Vec<PathBuf>,
    /// acl.conf
    #[arg(long, value_name = "FILE")]
    pub acl: Option<PathBuf>,
    /// Rules of the built-in database, as its API returns them for users, clients or all; may be repeated
    #[arg(long, value_name = "FILE")]
    pub rules: Vec<PathBuf>,
    /// Which of the two is first in authorization.sources; needed if both are given
    #[arg(long, value_name = "SOURCE")]
    pub first: Option<FirstSource>,
    /// authorization.no_match
    #[arg(long, value_name = "DECISION", default_value = "deny", value_parser = ["allow", "deny"])]
    pub no_match: String,
    /// EMQX_SECURITY_PROFILE, for rules that ask for it [default: such a rule counts only if it denies]
    #[arg(long, value_name = "PROFILE", value_parser = ["legacy", "hardened"])]
    pub security_profile: Option<String>,
    /// Also give the rules to clients without a user name: replaces the role `anonymous`
    #[arg(long)]
    pub anonymous: bool,
    /// user_id_type
    #[arg(long, value_name = "TYPE", default_value = "username", value_parser = ["username", "clientid"])]
    pub user_id_type: String,
    /// password_hash_algorithm.name [default: bcrypt, sha, sha256 or sha512, by the form of each hash]
    #[arg(long, value_name = "NAME", value_parser = ["plain", "sha", "sha256", "sha512", "bcrypt", "pbkdf2"])]
    pub hash: Option<String>,
    /// Its salt_position [default: both prefix and suffix are tried]
    #[arg(long, value_name = "POSITION", value_parser = ["prefix", "suffix", "disable"])]
    pub salt_position: Option<String>,
    /// Its mac_fun, for pbkdf2
    #[arg(long, value_name = "NAME", requires = "hash", required_if_eq("hash", "pbkdf2"), value_parser = ["sha", "sha256", "sha384", "sha512"])]
    pub mac_fun: Option<String>,
    /// Its iterations, for pbkdf2
    #[arg(long, value_name = "N", requires = "hash", required_if_eq("hash", "pbkdf2"))]
    pub iterations: Option<u32>,
}

/// A source of authorization.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum FirstSource {
    /// The file
    Acl,
    /// The built-in database
    Rules,
}
