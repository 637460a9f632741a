//! Regular expressions in Python's syntax, on an engine that needs linear time.

use regex::{Regex, RegexBuilder};

/// The longest expression.
const SOURCE_BYTES_MAX: usize = 4096;
/// The engine reports only whether a compiled expression exceeds a limit, so its size is the first of these that it fits.
const SIZES: [usize; 6] = [4 << 10, 16 << 10, 64 << 10, 256 << 10, 1 << 20, 4 << 20];
/// The compiled size of all expressions of a mapping. Each login compiles them.
const TOTAL_BYTES_MAX: usize = 16 << 20;
/// To ignore case, the engine visits every code point of a class. Each counts as this many bytes.
const FOLDED_CODE_POINT_BYTES: usize = 4;
/// About the number of code points in `\w`.
const WORD_CODE_POINTS: usize = 150_000;
/// The least size of a state of a compiled expression.
const STATE_BYTES: usize = 24;

/// A regular expression cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum PatternError {
    #[error("the regular expression is invalid: {0}")]
    Syntax(String),
    #[error("look-ahead and look-behind are not supported. Exclude values with not_any_of or blacklist")]
    LookAround,
    #[error("the regular expressions are too large. Use fewer, or smaller counts, or [a-z0-9_] instead of \\w")]
    TooLarge,
}

/// A compiled expression.
#[derive(Clone, Debug)]
pub(super) struct Pattern {
    pub(super) regex: Regex,
    /// An upper bound of the states that a byte passes.
    pub(super) steps_per_byte: usize,
}

/// Compiles the expressions of one mapping.
#[derive(Default)]
pub(super) struct Compiler {
    used_bytes: usize,
}

impl Compiler {
    pub(super) fn compile(&mut self, source: &str) -> Result<Pattern, PatternError> {
        if source.len() > SOURCE_BYTES_MAX {
            return Err(PatternError::TooLarge);
        }
        let translation = translate(source)?;
        if may_ignore_case(source) {
            self.used_bytes += translation.class_code_points * FOLDED_CODE_POINT_BYTES;
        }
        let available = TOTAL_BYTES_MAX.saturating_sub(self.used_bytes);
        for size in SIZES.into_iter().filter(|size| *size <= available) {
            match RegexBuilder::new(&translation.text).size_limit(size).build() {
                Ok(regex) => {
                    self.used_bytes += size;
                    let expanded = (source.len() + 1).saturating_mul(translation.repetitions);
                    return Ok(Pattern { regex, steps_per_byte: expanded.min(size / STATE_BYTES) });
                }
                Err(regex::Error::CompiledTooBig(_)) => {}
                Err(error) => {
                    // The earlier lines repeat the translated expression.
                    let message = error.to_string();
                    let cause = message.lines().last().unwrap_or_default();
                    return Err(PatternError::Syntax(cause.trim_start_matches("error: ").to_owned()));
                }
            }
        }
        Err(PatternError::TooLarge)
    }
}

/// An expression in the engine's syntax.
struct Translation {
    text: String,
    /// The product of all counts, such as `{4}`.
    repetitions: usize,
    /// An upper bound of the sizes of all character classes, before their negation.
    class_code_points: usize,
}

/// Rewrites the parts that the engine would read differently than Python.
fn translate(source: &str) -> Result<Translation, PatternError> {
    let mut text = String::new();
    let mut repetitions = 1_usize;
    let mut class_code_points = 0;
    // The offset in `text` of the members of the open character class.
    let mut class_start = None;
    let mut letters = source.chars();
    while let Some(letter) = letters.next() {
        let rest = letters.as_str();
        if class_start.is_some() {
            class_code_points += count_code_points(letter, rest.chars().next());
        }
        match (letter, class_start) {
            ('\\', _) => match letters.next() {
                Some('Z') => text.push_str("\\z"),
                Some('p' | 'P') => return Err(PatternError::Syntax("Python has no Unicode properties".to_owned())),
                // Python ignores the backslash. The engine would see a word boundary, or an error.
                Some(escaped) if matches!(escaped, '<' | '>') || !escaped.is_ascii() => text.push(escaped),
                Some(escaped) => text.extend(['\\', escaped]),
                None => text.push('\\'),
            },
            ('(', None) if ["?=", "?!", "?<=", "?<!"].iter().any(|kind| rest.starts_with(kind)) => {
                return Err(PatternError::LookAround);
            }
            ('[', None) => {
                text.push(letter);
                class_start = Some(text.len());
            }
            // As the first member, a bracket does not close the class.
            (']', Some(start)) if !matches!(&text[start..], "" | "^") => {
                text.push(letter);
                class_start = None;
            }
            // Python has no nested classes, set operations or comments in a class.
            ('[' | ']' | '&' | '~' | '#' | ' ', Some(_)) => text.extend(['\\', letter]),
            ('-', Some(_)) if text.ends_with('-') && !text.ends_with("\\-") => text.push_str("\\-"),
            ('{', None) => match parse_count(rest) {
                Some(count) => {
                    repetitions = repetitions.saturating_mul(count.max(1));
                    text.push_str(if rest.starts_with(',') { "{0" } else { "{" });
                }
                None => text.push_str("\\{"),
            },
            _ => text.push(letter),
        }
    }
    Ok(Translation { text, repetitions, class_code_points })
}

/// The most code points that a character of a class adds, given the one after it.
fn count_code_points(letter: char, next: Option<char>) -> usize {
    match (letter, next) {
        ('\\', Some('w')) => WORD_CODE_POINTS,
        ('\\', Some('S' | 'W' | 'D' | 'x' | 'u' | 'U')) => char::MAX as usize,
        // It may end a range.
        ('\\', Some(member)) | (member, _) => member as usize,
    }
}

/// Whether the expression seems to have a flag such as `(?i)` or `(?si:…)`.
fn may_ignore_case(source: &str) -> bool {
    source.split('?').skip(1).any(|rest| rest.chars().take_while(char::is_ascii_alphabetic).any(|flag| flag == 'i'))
}

/// The larger bound of the count after an opening brace; `None`: the brace is literal.
fn parse_count(rest: &str) -> Option<usize> {
    let (count, _) = rest.split_once('}')?;
    let bounds = || count.splitn(2, ',');
    let is_count = !count.is_empty() && bounds().all(|bound| bound.bytes().all(|byte| byte.is_ascii_digit()));
    is_count.then(|| bounds().filter_map(|bound| bound.parse().ok()).max().unwrap_or(1))
}
