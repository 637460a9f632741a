//! Splits a shell script into commands and words, removes quotes, and expands variables.

/// The deepest nesting of `${A:-${B:-…}}`.
const NESTING_MAX: usize = 16;

/// Why the value of a word is unknown.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Cause {
    #[error("refers to a variable that is not set; export that, or put a literal $ in single quotes")]
    Unset,
    #[error("comes from a prompt; source the file first, or write the value into it")]
    Prompt,
    #[error("depends on a command, condition or expansion that needs a shell; write the value in single quotes")]
    NeedsShell,
    #[error("has spaces, special characters or typographic quotes; put the value in plain single quotes")]
    Unquoted,
    #[error("is not assigned in a known form; write export NAME='VALUE'")]
    Syntax,
}

/// Returns the value of a variable.
pub(super) type Lookup<'a> = &'a dyn Fn(&str) -> Result<String, Cause>;

/// A word after expansion.
#[derive(Default)]
pub(super) struct Word {
    pub(super) text: String,
    /// Why `text` is incomplete.
    pub(super) problem: Option<Cause>,
}

impl Word {
    fn append(&mut self, part: Result<String, Cause>) {
        match part {
            Ok(text) => self.text.push_str(&text),
            // A shell treats an unset variable as empty, so any other cause weighs more.
            Err(cause) => self.problem = self.problem.filter(|first| *first != Cause::Unset).or(Some(cause)),
        }
    }

    pub(super) fn to_value(&self) -> Result<String, Cause> {
        self.problem.map_or_else(|| Ok(self.text.clone()), Err)
    }
}

/// The unread part of a script. Its methods return `None` if a quote or bracket is not closed.
pub(super) struct Lexer<'a> {
    pub(super) rest: &'a str,
}

impl<'a> Lexer<'a> {
    pub(super) fn skip(&mut self, prefix: &str) -> bool {
        self.rest.strip_prefix(prefix).map(|rest| self.rest = rest).is_some()
    }

    fn read_letter(&mut self) -> Option<char> {
        let letter = self.rest.chars().next()?;
        self.rest = &self.rest[letter.len_utf8()..];
        Some(letter)
    }

    fn read_while(&mut self, matches: impl Fn(char) -> bool) -> &'a str {
        let (text, rest) = self.rest.split_at(self.rest.find(|letter| !matches(letter)).unwrap_or(self.rest.len()));
        self.rest = rest;
        text
    }

    fn read_through(&mut self, end: char) -> Option<&'a str> {
        let text = self.read_while(|letter| letter != end);
        self.read_letter().map(|_| text)
    }

    fn is_at_operator(&self) -> bool {
        self.rest.is_empty() || ["\n", ";", "&&", "||"].iter().any(|operator| self.rest.starts_with(operator))
    }

    /// Reads the words of a command. It leaves a following `&&` or `||`.
    pub(super) fn read_command(&mut self, lookup: Lookup<'_>) -> Option<Vec<Word>> {
        let mut words = Vec::new();
        loop {
            self.read_while(|letter| letter.is_whitespace() && letter != '\n');
            if self.skip("#") {
                self.read_while(|letter| letter != '\n');
            } else if self.skip("\n") || self.skip(";") || self.is_at_operator() {
                return Some(words);
            } else if !self.skip("\\\n") {
                words.push(self.read_word(lookup)?);
            }
        }
    }

    fn read_word(&mut self, lookup: Lookup<'_>) -> Option<Word> {
        let mut word = Word::default();
        while !self.is_at_operator() && !self.rest.starts_with(char::is_whitespace) {
            match self.read_letter()? {
                '\'' => word.text.push_str(self.read_through('\'')?),
                '"' => self.read_quoted(&mut word, '"', lookup, 0)?,
                '\\' => word.text.extend(self.read_letter().filter(|letter| *letter != '\n')),
                // Bash's mark of a translatable string.
                '$' if self.rest.starts_with('"') => {}
                '$' if self.skip("'") => {
                    let text = self.read_through('\'')?;
                    word.append(if text.contains('\\') { Err(Cause::NeedsShell) } else { Ok(text.to_owned()) });
                }
                '$' => word.append(self.expand(lookup, 0)?),
                '`' => word.append(self.read_through('`').map(|_| Err(Cause::NeedsShell))?),
                '~' if word.text.ends_with('=') && self.rest.starts_with('/') => word.append(lookup("HOME")),
                '&' | '|' | '<' | '>' | '(' | ')' | '\u{200b}' | '\u{2018}'..='\u{201e}' => {
                    word.append(Err(Cause::Unquoted))
                }
                letter => word.text.push(letter),
            }
        }
        // In `PASSWORD=a;b`, the operator is more likely a part of the value than the start of a command.
        let attached = self.rest.trim_start_matches([';', '&', '|']).split(char::is_whitespace).next().unwrap_or("");
        if word.text.contains('=') && !["", "export", "fi"].contains(&attached) && !attached.starts_with("OS_") {
            word.append(Err(Cause::Unquoted));
        }
        Some(word)
    }

    /// Reads the text in double quotes, or the default of a variable, through `end`.
    fn read_quoted(&mut self, word: &mut Word, end: char, lookup: Lookup<'_>, depth: usize) -> Option<()> {
        loop {
            match self.read_letter().filter(|_| depth <= NESTING_MAX)? {
                letter if letter == end => return Some(()),
                '"' => self.read_quoted(word, '"', lookup, depth + 1)?,
                '\\' if self.rest.starts_with(['$', '`', '"', '\\', '\n']) => {
                    word.text.extend(self.read_letter().filter(|letter| *letter != '\n'));
                }
                // Their meaning in a default depends on the quotes around the variable.
                '\'' | '\\' | '~' if end == '}' => word.append(Err(Cause::NeedsShell)),
                '$' => word.append(self.expand(lookup, depth)?),
                '`' => word.append(self.read_through('`').map(|_| Err(Cause::NeedsShell))?),
                letter => word.text.push(letter),
            }
        }
    }

    /// Expands the text after a `$`.
    fn expand(&mut self, lookup: Lookup<'_>, depth: usize) -> Option<Result<String, Cause>> {
        if self.skip("(") {
            self.skip_subshell()?;
            return Some(Err(Cause::NeedsShell));
        }
        let has_braces = self.skip("{");
        let name = self.read_while(is_name_letter);
        if !has_braces && name.is_empty() {
            let is_special = self.rest.starts_with(['$', '!', '?', '#', '*', '@', '-', '[']);
            return Some(if is_special { Err(Cause::NeedsShell) } else { Ok("$".to_owned()) });
        }
        let value = lookup(name);
        if !has_braces || self.skip("}") {
            return Some(value);
        }
        let is_absent = (self.skip(":") && value.as_deref() == Ok("")) || value == Err(Cause::Unset);
        let operator = self.read_letter()?;
        let mut default = Word::default();
        self.read_quoted(&mut default, '}', lookup, depth + 1)?;
        Some(match operator {
            '-' | '=' if is_absent => default.to_value(),
            '-' | '=' | '?' => value,
            _ => Err(Cause::NeedsShell),
        })
    }

    fn skip_subshell(&mut self) -> Option<()> {
        let mut depth = 1_usize;
        while depth > 0 {
            match self.read_letter()? {
                '(' => depth += 1,
                ')' => depth -= 1,
                quote @ ('\'' | '"') => _ = self.read_through(quote)?,
                '\\' => _ = self.read_letter()?,
                _ => {}
            }
        }
        Some(())
    }
}

pub(super) fn is_name_letter(letter: char) -> bool {
    letter.is_ascii_alphanumeric() || letter == '_'
}
