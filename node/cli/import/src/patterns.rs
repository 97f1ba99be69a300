//! Texts of other brokers in the spelling of rules: regular expressions of Java and PCRE, and literal topics.

/// A text in which nothing is a placeholder.
pub(crate) fn literal(text: &str) -> String {
    text.replace("${", "${$}{")
}

/// The expression that matches the same here. Classes such as `\w` have only ASCII there, and would have more here.
pub(crate) fn translate(pattern: &str) -> Result<String, String> {
    let refuse = |what: &str| {
        Err(format!(
            "the pattern {pattern:?} has {what}, which is not supported; rewrite the pattern without it"
        ))
    };
    let (mut translated, mut chars, mut depth) = (String::new(), pattern.chars(), 0_usize);
    while let Some(char) = chars.next() {
        let rest = chars.as_str();
        match char {
            '\\' if rest.starts_with('Q') => {
                let quoted = &rest[1..];
                let (quoted, after) = quoted.split_once("\\E").unwrap_or((quoted, ""));
                translated += &regex::escape(quoted);
                chars = after.chars();
                continue;
            }
            '\\' => {
                translated += &match chars.next() {
                    Some(class @ ('d' | 'w' | 's' | 'D' | 'W' | 'S')) => {
                        let set = match class {
                            'd' | 'D' => "0-9",
                            'w' | 'W' => "0-9A-Za-z_",
                            _ => r"\t-\r\x20",
                        };
                        format!("[{}{set}]", if class.is_uppercase() { "^" } else { "" })
                    }
                    Some(plain @ ('<' | '>')) => plain.to_string(),
                    Some(other @ ('p' | 'P' | 'b' | 'B' | 'v' | '1'..='9')) => {
                        return refuse(&format!("\\{other}"));
                    }
                    Some(other) => format!("\\{other}"),
                    None => return refuse("a backslash at its end"),
                };
                continue;
            }
            '(' if depth == 0 && ["?=", "?!", "?<=", "?<!"].iter().any(|start| rest.starts_with(start)) => {
                return refuse("a look-ahead or look-behind");
            }
            '*' | '+' | '?' | '}' if depth == 0 && rest.starts_with('+') => {
                return refuse("a possessive quantifier");
            }
            '[' if depth > 0 => return refuse("a class inside a class"),
            '-' | '~' | '&' if depth > 0 && rest.starts_with(char) => {
                return refuse("an operator inside a class");
            }
            '[' => depth += 1,
            ']' => depth = 0,
            _ => {}
        }
        translated.push(char);
    }
    Ok(translated)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_matches_no_more_than_in_java() {
        let matches = |pattern, text| regex::Regex::new(&translate(pattern).unwrap()).unwrap().is_match(text);
        assert!(matches(r"^[\w-]\d\Q.+\E\<$", "-1.+<"));
        assert!(!matches(r"\w", "\u{e4}") && !matches(r"\d", "\u{663}") && !matches(r"\Q.\E", "a"));
        assert!(
            ["a*+a", "(?!a).*", "[[:alpha:]]", r"\p{Alpha}", r"(a)\1"]
                .iter()
                .all(|pattern| translate(pattern).is_err())
        );
    }
}
