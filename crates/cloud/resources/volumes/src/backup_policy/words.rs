//! Splits a policy into words. Letter case, commas, quotes and extra spaces do not matter.

use std::collections::VecDeque;

/// The words that begin the retention rules.
pub(super) const KEEP: &[&str] = &["keep", "keeping", "retain", "retention"];
const WEEKDAYS: [&str; 7] = ["monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday"];
const NUMBERS: [&str; 12] =
    ["one", "two", "three", "four", "five", "six", "seven", "eight", "nine", "ten", "eleven", "twelve"];

/// Why a policy is refused. The text names the cause and the fix.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct PolicyError(pub(crate) String);

/// Fails with `cause` unless the policy `is_valid`.
pub(super) fn ensure(is_valid: bool, cause: &str) -> Result<(), PolicyError> {
    if is_valid { Ok(()) } else { Err(PolicyError(cause.to_owned())) }
}

/// The remaining words of a policy, in lower case. A number and its unit are separate words.
pub(super) struct Words(pub(super) VecDeque<String>);

impl Words {
    pub(super) fn split(text: &str) -> Words {
        let mut text = text.to_lowercase().replace(['\u{2013}', '\u{2212}'], "-");
        for (written, plain) in [("a.m.", "am"), ("p.m.", "pm"), ("o'clock", ""), ("..", " - "), ("--keep", "keep")] {
            text = text.replace(written, plain);
        }
        let mut spaced = String::new();
        let mut previous = ' ';
        let mut letters = text.chars().peekable();
        while let Some(letter) = letters.next() {
            let precedes_digit = letters.peek().is_some_and(char::is_ascii_digit);
            match letter {
                ',' | ';' | '=' | '&' | '@' | '_' | '(' | ')' | '"' | '\'' | '\u{2018}'..='\u{201d}' => {
                    spaced.push(' ')
                }
                ':' | '/' if previous.is_alphabetic() => spaced.push(' '),
                '.' if !precedes_digit => spaced.push(' '),
                '-' | '+' if !precedes_digit => spaced.extend([' ', letter, ' ']),
                '-' | '+' | '0'..='9' if previous.is_alphabetic() => spaced.extend([' ', letter]),
                _ if previous.is_ascii_digit() && (letter.is_alphabetic() || letter == '+') => {
                    spaced.extend([' ', letter])
                }
                _ => spaced.push(letter),
            }
            previous = letter;
        }
        let words = spaced.split_whitespace().filter(|word| !["and", "the", "of"].contains(word));
        let to_digits = |word: &str| NUMBERS.iter().position(|name| *name == word).map(|index| (index + 1).to_string());
        Words(words.map(|word| to_digits(word).unwrap_or_else(|| word.to_owned())).collect())
    }

    /// Returns the word at `index`, which is empty beyond the end.
    pub(super) fn peek(&self, index: usize) -> &str {
        self.0.get(index).map_or("", String::as_str)
    }

    pub(super) fn advance(&mut self, count: usize) {
        self.0.drain(..count);
    }

    /// Removes the next word if `parse` understands it.
    pub(super) fn accept<T>(&mut self, parse: impl FnOnce(&str) -> Option<T>) -> Option<T> {
        let value = parse(self.0.front()?)?;
        self.advance(1);
        Some(value)
    }

    /// Removes the next word if it is one of `words`.
    pub(super) fn skip(&mut self, words: &[&str]) -> bool {
        self.accept(|next| words.contains(&next).then_some(())).is_some()
    }

    pub(super) fn require<T>(
        &mut self,
        expected: &str,
        parse: impl FnOnce(&str) -> Option<T>,
    ) -> Result<T, PolicyError> {
        self.accept(parse).ok_or_else(|| self.reject(expected))
    }

    /// Describes the next word as unexpected.
    pub(super) fn reject(&self, expected: &str) -> PolicyError {
        let found = self.0.front().map_or_else(|| "the end".to_owned(), |word| format!("`{word:.32}`"));
        PolicyError(format!("expected {expected}, but found {found}"))
    }
}

/// Parses a day of the week into the days since Monday.
pub(super) fn parse_weekday(word: &str) -> Option<u8> {
    let word = word.strip_suffix('s').filter(|singular| singular.ends_with("day")).unwrap_or(word);
    (0..).zip(WEEKDAYS).find(|(_, name)| word.len() >= 3 && name.starts_with(word)).map(|(day, _)| day)
}
