//! The layout of `--help`: commands in groups, and an example for each.

use std::fmt::Write;

use clap::Command;

const GROUPS: [(&str, &str); 9] = [
    ("Run and watch", "start check-config check-upgrade status mute ready events rates"),
    (
        "Messages",
        "publish subscribe request messages retained delayed topics trace dead-letter topic-rule integration",
    ),
    ("Clients", "clients client subscriptions shared shared-policy refusals"),
    ("Kafka consumers", "view group"),
    ("Client access", "user role block provider cert-rule limits access passwd cert"),
    ("Configuration as a file", "export apply"),
    ("Administrators", "admin token audit"),
    (
        "Nodes and data",
        "hand-over drain maintenance replace remove moves reshape rebalance backup restore recover set-aside convert import",
    ),
    ("Other", "context completions man version"),
];

const EXAMPLES: &[&str] = &[
    "start --data-dir data --seeds a:7883,b:7883,c:7883",
    "check-config --config holdfast.toml",
    "check-upgrade --data-dir data",
    "status --check",
    "ready --http 10.0.0.2:8083",
    "events --since 2h",
    "rates --since 1d",
    "hand-over --wait 1m",
    "drain 3 --wait 10m",
    "replace 3",
    "maintenance 3 --for 2h",
    "moves pause",
    "reshape --nodes-expected 25 --dry-run",
    "rebalance --rate 200",
    "remove 3",
    "backup --out backup",
    "backup --out s3://backups/holdfast/",
    "backup list s3://backups/holdfast/",
    "backup verify night.backup",
    "restore night.backup --data-dir restored",
    "restore night.backup --config /etc/holdfast/holdfast.toml",
    "export --users",
    "apply cluster.toml --prune --dry-run",
    "apply cluster.toml --prune --safe",
    "mute few_zones --for 30d",
    "recover --data-dir data",
    "set-aside --data-dir data",
    "convert --data-dir data",
    "publish plant/7/order --file order.json --property source=erp",
    "request plant/7/command status --timeout 10s",
    "subscribe 'plant/#' --count 10",
    "messages 'plant/#' --from 5m",
    "retained 'plant/+/state'",
    "topics plant",
    "trace pump-07 plant/7/order",
    "clients --user pumps --state disconnected",
    "client list --behind",
    "client show pump-07",
    "client events pump-07",
    "client capture pump-07 --for 5m",
    "client disconnect pump-07 --forget",
    "client subscribe pump-07 'plant/7/#'",
    "client unsubscribe pump-07 'plant/7/#'",
    "subscriptions --topic plant/7/order",
    "delayed list 'plant/#'",
    "delayed cancel --filter plant/7/light",
    "dead-letter list refused:pump-07",
    "dead-letter retry refused:pump-07 --from 1h",
    "dead-letter discard refused:pump-07 --to 1h",
    "shared list",
    "shared set workers --ack-timeout 5m --attempts-max 5 --strategy hash_topic",
    "shared policies",
    "shared unset workers",
    "shared give-up '$share/workers/jobs/#'",
    "shared dead-letters workers",
    "shared retry workers --from 1h",
    "shared discard workers --to 1h",
    "shared reset '$share/erp/plant/#' 1h",
    "shared-policy list",
    "shared-policy show workers",
    "shared-policy set workers workers.toml",
    "shared-policy remove workers",
    "view list",
    "view set sensors sensors.toml",
    "view show sensors",
    "view remove sensors",
    "group list",
    "group show billing",
    "group reset billing 1h",
    "group release billing",
    "group remove billing",
    "integration list",
    "integration set orders orders.toml",
    "integration show orders",
    "integration status orders",
    "integration test orders --send",
    "integration preview orders",
    "integration pause orders",
    "integration resume orders",
    "integration seek orders 1h",
    "integration skip orders 3:1200",
    "integration dead-letters orders",
    "integration retry orders --from 1h",
    "integration discard orders --to 1h",
    "integration remove orders",
    "user add pump-07 --role device --json",
    "user password pump-07",
    "user roles pump-07 device",
    "user disable pump-07",
    "user enable pump-07",
    "user list",
    "user show pump-07",
    "user remove pump-07",
    "role set device --allow 'plant/${user}/#'",
    "role set device device.toml",
    "role list",
    "role show device",
    "role remove device",
    "block add user pump-07 --until 2h",
    "block list",
    "block show user pump-07",
    "block set user pump-07 block.toml",
    "block remove user pump-07",
    "provider list",
    "provider show tokens",
    "provider set tokens tokens.json",
    "provider remove tokens",
    "topic-rule list",
    "topic-rule show commands",
    "topic-rule set commands commands.toml",
    "topic-rule remove commands",
    "topic-rule test plant/7/command 120 --user ann",
    "topic-rule dead-letters commands",
    "topic-rule retry commands --from 1h",
    "topic-rule discard commands --to 1h",
    "cert-rule list",
    "cert-rule show pumps",
    "cert-rule set pumps pumps.json",
    "cert-rule remove pumps",
    "limits show",
    "limits set limits.json",
    "limits remove",
    "refusals --limit 10",
    "access test --user pump-07 --client-id pump-07 --publish plant/7/order",
    "access import --mosquitto-passwords passwords --dry-run",
    "passwd passwords pump-07",
    "cert key --out link.key",
    "cert new --out certs --nodes 3",
    "cert node 4 --authority certs --out node-4",
    "cert server --out certs --hosts mqtt.example",
    "cert server --authority certs --out renewed --hosts mqtt.example",
    "cert client --out certs --name pump-07",
    "admin add ops --role operator",
    "admin password ops",
    "admin list",
    "admin remove ops",
    "token new prometheus --role metrics --for 90d",
    "token list",
    "token remove prometheus",
    "audit --limit 20",
    "import mosquitto mosquitto.conf --out site",
    "import emqx --users users.csv --dry-run",
    "import tbmq credentials.csv --dry-run",
    "context set plant --http https://a:8083,https://b:8083 --token-file plant.token",
    "context use plant",
    "context list",
    "context remove plant",
    "completions bash",
    "man --out man",
    "version",
];

/// The command line with this layout.
pub fn arrange(root: Command) -> Command {
    let (mut list, header, literal) =
        (String::new(), root.get_styles().get_header(), root.get_styles().get_literal());
    for (title, names) in GROUPS {
        let _ = writeln!(list, "\n{header}{title}:{header:#}");
        for command in names.split(' ').filter_map(|name| root.find_subcommand(name)) {
            let about = command.get_about().map(ToString::to_string).unwrap_or_default();
            let short = about
                .split(if about.len() > 84 { &[':', ';'][..] } else { &[';'] })
                .next()
                .unwrap_or_default();
            let _ = writeln!(list, "  {literal}{:<15}{literal:#}{short}", command.get_name());
        }
    }
    let template = format!(
        "{{about}}\n\n{{usage-heading}} {{usage}}\n{list}\n{header}Options:{header:#}\n{{options}}\n\n`holdfast help COMMAND` has an example.\n"
    );
    root.help_template(template)
        .mut_subcommand("ready", about_one_node)
        .mut_subcommand("hand-over", about_one_node)
        .mut_subcommands(|command| with_examples(command, ""))
}

fn about_one_node(command: Command) -> Command {
    let help = "The node as PORT, HOST:PORT or https://HOST:PORT; HOLDFAST_URL and contexts do not choose it [default: 127.0.0.1:8083]";
    command.mut_arg("http", |http| http.value_name("ADDR").help(help))
}

fn with_examples(command: Command, parent: &str) -> Command {
    let path = format!("{parent}{} ", command.get_name());
    let own: Vec<_> = EXAMPLES
        .iter()
        .filter(|example| format!("{example} ").starts_with(&path))
        .map(|example| format!("\n  holdfast {example}"))
        .collect();
    if command.get_after_help().is_some_and(|text| text.to_string().contains("\n  holdfast "))
        && !command.has_subcommands()
    {
        return command;
    }
    let rest = command.get_after_help().map(|text| format!("\n\n{text}")).unwrap_or_default();
    let header = *command.get_styles().get_header();
    let text =
        format!("{header}Example{}:{header:#}{}{rest}", if own.len() > 1 { "s" } else { "" }, own.concat());
    command.after_help(text).mut_subcommands(|command| with_examples(command, &path))
}

#[cfg(test)]
mod tests {
    use clap::{CommandFactory, Parser};

    use super::*;
    use crate::Cli;

    #[test]
    fn each_command_has_a_group_a_valid_example_and_no_doubled_default() {
        let invalid: Vec<_> = EXAMPLES
            .iter()
            .filter(|example| Cli::try_parse_from(format!("holdfast {example}").split(' ')).is_err())
            .collect();
        assert!(invalid.is_empty(), "{invalid:?}");
        let mut open: Vec<_> = arrange(Cli::command()).get_subcommands().cloned().collect();
        assert_eq!(
            open.len(),
            open.iter()
                .filter(|command| GROUPS
                    .iter()
                    .any(|(_, names)| names.split(' ').any(|name| name == command.get_name())))
                .count()
        );
        while let Some(mut command) = open.pop() {
            open.extend(command.get_subcommands().cloned());
            let help = command.render_help().to_string();
            assert!(
                help.contains("\n  holdfast ")
                    && help.lines().all(|line| line.matches("[default").count() < 2),
                "{help}"
            );
        }
    }
}
