//! Erlang terms, as far as `acl.conf` has them.

/// Nesting of tuples and lists. A stored condition is twice as deep, and JSON is read to a depth of 128.
const DEPTH_MAX: usize = 32;

#[derive(Debug, PartialEq)]
pub(super) enum Term<'a> {
    /// An atom or a number.
    Atom(&'a str),
    /// A string or a binary.
    Text(String),
    Tuple(Vec<Self>),
    List(Vec<Self>),
}

/// The text that is not read yet.
pub(super) struct Parser<'a>(pub(super) &'a str);

impl<'a> Parser<'a> {
    /// Passes spaces and comments, and returns the rest.
    pub(super) fn rest(&mut self) -> &'a str {
        self.0 = self.0.trim_start();
        while self.0.starts_with('%') {
            self.0 = self.0.trim_start_matches(|char| char != '\n').trim_start();
        }
        self.0
    }

    fn take(&mut self, token: &str) -> bool {
        self.rest().strip_prefix(token).map(|rest| self.0 = rest).is_some()
    }

    fn expect(&mut self, token: &str) -> Result<(), String> {
        self.take(token).then_some(()).ok_or_else(|| format!("`{token}` is missing"))
    }

    /// The next term with its full stop.
    pub(super) fn statement(&mut self) -> Result<Term<'a>, String> {
        let term = self.term(0)?;
        self.expect(".").map(|()| term)
    }

    fn term(&mut self, depth: usize) -> Result<Term<'a>, String> {
        if depth > DEPTH_MAX {
            Err(format!("the rule is nested deeper than {DEPTH_MAX}"))
        } else if self.take("{") {
            self.items("}", depth).map(Term::Tuple)
        } else if self.take("[") {
            self.items("]", depth).map(Term::List)
        } else if self.take("<<") {
            let text = self.text()?;
            if !self.take("/utf8") && !text.is_ascii() {
                return Err("a binary that is not ASCII needs /utf8".to_owned());
            }
            self.expect(">>").map(|()| Term::Text(text))
        } else if self.rest().starts_with('"') {
            self.text().map(Term::Text)
        } else if self.take("'") {
            let (atom, rest) = self.0.split_once('\'').ok_or("a quote is not closed")?;
            self.0 = rest;
            Ok(Term::Atom(atom))
        } else {
            let (atom, rest) = self.0.split_at(
                self.0
                    .find(|char: char| !char.is_ascii_alphanumeric() && char != '_')
                    .unwrap_or(self.0.len()),
            );
            self.0 = rest;
            if atom.is_empty() {
                Err("expected a name, a quoted string, `{` or `[`".to_owned())
            } else {
                Ok(Term::Atom(atom))
            }
        }
    }

    fn items(&mut self, end: &str, depth: usize) -> Result<Vec<Term<'a>>, String> {
        let mut items = Vec::new();
        while !self.take(end) {
            if !items.is_empty() && !self.take(",") {
                return Err(format!("`,` or `{end}` is missing"));
            }
            items.push(self.term(depth + 1)?);
        }
        Ok(items)
    }

    fn text(&mut self) -> Result<String, String> {
        self.expect("\"")?;
        let (mut text, mut chars) = (String::new(), self.0.chars());
        loop {
            text.push(match chars.next().ok_or("a quote is not closed")? {
                '"' => break,
                '\\' => match chars.next() {
                    Some('s') => ' ',
                    Some('b' | 'd' | 'e' | 'f' | 'n' | 'r' | 't' | 'v' | 'x' | '^' | '0'..='7') | None => return Err("Erlang reads this backslash as the start of a character's code; a pattern needs two".to_owned()),
                    Some(char) => char,
                },
                char => char,
            });
        }
        self.0 = chars.as_str();
        Ok(text)
    }
}
