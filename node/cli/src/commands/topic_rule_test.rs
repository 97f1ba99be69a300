//! The command `topic-rule test`.

use std::path::PathBuf;

use clap::Args;
use holdfast_node_api::format::printable;
use serde_json::json;
use ureq::http::Method;

use super::access::cell;
use super::files::read_document;
use super::messages::PublishArgs;
use crate::client::{ApiClient, CallError};

/// A message and its publisher.
#[derive(Debug, Args)]
pub struct TopicRuleTestArgs {
    #[command(flatten)]
    pub(super) message: PublishArgs,
    /// Client Identifier of the publisher
    #[arg(long, value_name = "ID")]
    client_id: Option<String>,
    /// Authenticated user name of the publisher
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
    /// Common Name of the publisher's certificate
    #[arg(long, value_name = "NAME")]
    cn: Option<String>,
    /// Apply the rule in this TOML or JSON file instead of the stored rules
    #[arg(long, value_name = "FILE")]
    rule: Option<PathBuf>,
    /// Exit with code 3 if the message is refused
    #[arg(long)]
    pub(super) check: bool,
}

impl TopicRuleTestArgs {
    pub(super) fn run(&self, api: &ApiClient) -> Result<String, CallError> {
        let question = json!({
            "message": self.message.body(&self.message.payload.read()?),
            "client_id": self.client_id,
            "user": self.user,
            "cn": self.cn,
            "rule": self.rule.as_deref().map(read_document).transpose()?,
        });
        let result = api.send(Method::POST, "/api/v1/access/topic_rule_test", Some(&question))?;
        let verdict =
            result["refusal"].as_str().map_or_else(|| "accepted".to_owned(), |why| format!("refused: {why}"));
        let mut lines = vec![verdict, format!("matching rules: {}", cell(&result["rules"]))];
        lines.extend(result["expiry_seconds"].as_u64().map(|seconds| format!("expiry: {seconds}s")));
        for property in result["user_properties"].as_array().into_iter().flatten() {
            lines.push(printable(&format!(
                "property: {}={}",
                cell(&property["name"]),
                cell(&property["value"])
            )));
        }
        Ok(lines.join("\n"))
    }
}
