//! Dashboards and alerts use only metrics that a node serves.

use std::collections::BTreeSet;

use crate::source::{none, tree};

/// Every string under a key of this name, anywhere in a JSON document.
fn strings_under(key: &str, value: &serde_json::Value, found: &mut Vec<String>) {
    match value {
        serde_json::Value::Object(map) => {
            for (own, value) in map {
                match value.as_str() {
                    Some(text) if own == key => found.push(text.to_owned()),
                    _ => strings_under(key, value, found),
                }
            }
        }
        serde_json::Value::Array(values) => values.iter().for_each(|value| strings_under(key, value, found)),
        _ => {}
    }
}

/// The metric names of a PromQL expression.
fn metrics_of(expression: &str) -> BTreeSet<String> {
    const WORDS: [&str; 14] = [
        "by",
        "without",
        "on",
        "ignoring",
        "group_left",
        "group_right",
        "and",
        "or",
        "unless",
        "bool",
        "offset",
        "atan2",
        "inf",
        "nan",
    ];
    let mut names = BTreeSet::new();
    let bytes = expression.as_bytes();
    let mut at = 0;
    let skip = |from: usize, close: u8| {
        bytes[from..].iter().position(|b| *b == close).map_or(bytes.len(), |n| from + n + 1)
    };
    while at < bytes.len() {
        match bytes[at] {
            b'{' => at = skip(at, b'}'),
            b'[' => at = skip(at, b']'),
            b'"' => at = skip(at + 1, b'"'),
            b'$' | b'0'..=b'9' => {
                at += bytes[at + 1..].iter().take_while(|b| b.is_ascii_alphanumeric() || **b == b'_').count()
                    + 1
            }
            b if b.is_ascii_alphabetic() || b == b'_' || b == b':' => {
                let length = bytes[at..]
                    .iter()
                    .take_while(|b| b.is_ascii_alphanumeric() || matches!(b, b'_' | b':'))
                    .count();
                let name = &expression[at..at + length];
                at += length;
                let rest = expression[at..].trim_start();
                let grouping =
                    ["by", "without", "on", "ignoring", "group_left", "group_right"].contains(&name);
                if grouping && rest.starts_with('(') {
                    at = skip(at, b')');
                } else if !rest.starts_with('(')
                    && !WORDS.contains(&name.to_lowercase().as_str())
                    && !grouping_follows(rest)
                {
                    names.insert(name.to_owned());
                }
            }
            _ => at += 1,
        }
    }
    names
}

/// An aggregation may name its labels before its argument: `sum by (x) (y)`.
fn grouping_follows(rest: &str) -> bool {
    ["by", "without"]
        .iter()
        .any(|word| rest.strip_prefix(word).is_some_and(|rest| rest.trim_start().starts_with('(')))
}

#[test]
fn dashboards_show_only_metrics_that_are_served() {
    let sources = tree();
    let served: String = sources
        .iter()
        .filter(|source| source.path.contains("/src/metrics") && source.path.ends_with(".rs"))
        .map(|source| source.text.as_str())
        .collect();
    let mut faults = Vec::new();
    let mut shown = 0;
    for source in sources.iter().filter(|source| source.path.starts_with("grafana/")) {
        let mut expressions = Vec::new();
        if source.path.ends_with(".json") {
            let dashboard = serde_json::from_str(&source.text).expect("a dashboard is JSON");
            strings_under("expr", &dashboard, &mut expressions);
        } else {
            let rules = source.text.lines().filter_map(|line| line.trim().strip_prefix("expr: "));
            expressions.extend(rules.map(str::to_owned));
        }
        for name in expressions.iter().flat_map(|expression| metrics_of(expression)) {
            shown += 1;
            let base =
                ["_bucket", "_sum", "_count"].iter().find_map(|end| name.strip_suffix(end)).unwrap_or(&name);
            let known = [&name, base].iter().any(|name| served.contains(&format!("\"{name}\"")));
            // Prometheus makes one series itself.
            if name != "up" && (!name.starts_with("holdfast_") || !known) {
                faults.push(format!("{} shows {name}, which no metrics.rs has", source.path));
            }
        }
    }
    assert!(shown > 0, "no dashboard shows anything");
    none(faults);
}

#[test]
fn metric_names_are_found_in_promql() {
    let found = metrics_of(
        "sum by (type) (rate(holdfast_a_total{node=\"x_y\"}[$__rate_interval])) / on(le) holdfast_b > bool 1e3",
    );
    assert_eq!(found.into_iter().collect::<Vec<_>>(), ["holdfast_a_total", "holdfast_b"]);
}
