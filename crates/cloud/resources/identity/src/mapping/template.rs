//! Texts with placeholders such as `{0}`, and the captured claims that fill them.

use std::borrow::Cow;
use std::collections::BTreeSet;

use super::budget::Budget;
use super::outcome::MappingError;

/// The cost of a byte of output. It limits an evaluation's memory to a few megabytes.
pub(super) const STEPS_PER_OUTPUT_BYTE: usize = 16;

/// Returns the template that yields exactly `text`.
pub fn escape_template(text: &str) -> String {
    text.replace('{', "{{").replace('}', "}}")
}

/// A template cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum TemplateError {
    #[error("it has an invalid placeholder. Write {{0}} for the first claim, and double a literal brace")]
    Syntax,
    #[error(
        "{{{0}}} refers to no claim. Placeholders count from 0, and skip the remote entries with any_one_of or \
         not_any_of. Add an entry that has only a type"
    )]
    NoCapture(usize),
}

#[derive(Clone, Debug)]
enum Part {
    Literal(String),
    /// `{0}`
    Capture(usize),
    /// `{0[1]}`: a value of a list, or a character of a text.
    Item {
        capture: usize,
        position: usize,
    },
}

/// A text in a rule's `local` part.
#[derive(Clone, Debug)]
pub(super) struct Template(Vec<Part>);

impl Template {
    pub(super) fn literal(text: &str) -> Template {
        Template(vec![Part::Literal(text.to_owned())])
    }

    /// Parses a text of a rule that captures `capture_count` claims.
    pub(super) fn parse(text: &str, capture_count: usize) -> Result<Template, TemplateError> {
        let parse_number = |digits: &str| digits.parse::<usize>().map_err(|_| TemplateError::Syntax);
        let mut parts = Vec::new();
        let mut placeholders = 0;
        let mut rest = text;
        while let Some(brace) = rest.find(['{', '}']) {
            let tail = &rest[brace..];
            if tail.starts_with("{{") || tail.starts_with("}}") {
                parts.push(Part::Literal(rest[..=brace].to_owned()));
                rest = &tail[2..];
                continue;
            }
            parts.push(Part::Literal(rest[..brace].to_owned()));
            let closed = tail.strip_prefix('{').and_then(|tail| tail.split_once('}'));
            let (field, after) = closed.ok_or(TemplateError::Syntax)?;
            let item = field.strip_suffix(']').and_then(|field| field.split_once('['));
            let number = item.map_or(field, |(number, _)| number);
            // Python numbers `{}` by its position.
            let capture = if number.is_empty() { placeholders } else { parse_number(number)? };
            if capture >= capture_count {
                return Err(TemplateError::NoCapture(capture));
            }
            parts.push(match item {
                Some((_, position)) => Part::Item { capture, position: parse_number(position)? },
                None => Part::Capture(capture),
            });
            placeholders += 1;
            rest = after;
        }
        parts.push(Part::Literal(rest.to_owned()));
        Ok(Template(parts))
    }

    /// The captures that it inserts without choosing an item.
    fn captures(&self) -> impl Iterator<Item = usize> {
        self.0.iter().filter_map(|part| match part {
            Part::Capture(capture) => Some(*capture),
            Part::Literal(_) | Part::Item { .. } => None,
        })
    }
}

/// The values of a claim that a placeholder can insert.
pub(super) struct Capture<'a> {
    pub(super) claim: &'a str,
    pub(super) values: Vec<Cow<'a, str>>,
    pub(super) is_list: bool,
}

/// The captures of a rule that matched.
pub(super) struct Captures<'a> {
    pub(super) all: Vec<Capture<'a>>,
    pub(super) budget: &'a Budget,
}

impl Captures<'_> {
    /// The number of results that these templates yield together: one for each value of their multi-valued claim.
    pub(super) fn count_rows<'t>(
        &self,
        templates: impl IntoIterator<Item = &'t Template>,
    ) -> Result<usize, MappingError> {
        let used: BTreeSet<usize> = templates.into_iter().flat_map(Template::captures).collect();
        let mut rows = 1;
        for capture in used.into_iter().map(|index| &self.all[index]) {
            // All combinations of two lists would give each role in each project.
            if rows > 1 && capture.values.len() > 1 {
                return Err(capture.refuse_count());
            }
            rows *= capture.values.len();
        }
        Ok(rows)
    }

    /// Renders a template whose claims must have exactly one value.
    pub(super) fn render_single(&self, template: &Template) -> Result<String, MappingError> {
        match template.captures().map(|index| &self.all[index]).find(|capture| capture.values.len() != 1) {
            Some(capture) => Err(capture.refuse_count()),
            None => self.render(template, 0),
        }
    }

    /// Renders one of the rows that [`Captures::count_rows`] counts.
    pub(super) fn render(&self, template: &Template, row: usize) -> Result<String, MappingError> {
        let mut text = String::new();
        for part in &template.0 {
            let addition = match part {
                Part::Literal(literal) => literal.as_str(),
                Part::Capture(capture) => {
                    let capture = &self.all[*capture];
                    capture.find_value(if capture.values.len() == 1 { 0 } else { row })?
                }
                Part::Item { capture, position } => self.all[*capture].find_item(*position, self.budget)?,
            };
            self.budget.charge(addition, STEPS_PER_OUTPUT_BYTE)?;
            text.push_str(addition);
        }
        Ok(text)
    }
}

impl Capture<'_> {
    fn find_value(&self, position: usize) -> Result<&str, MappingError> {
        self.values.get(position).map(|value| &**value).ok_or_else(|| self.refuse_position())
    }

    fn find_item(&self, position: usize, budget: &Budget) -> Result<&str, MappingError> {
        if self.is_list {
            return self.find_value(position);
        }
        let text = self.find_value(0)?;
        budget.charge(text, 1)?;
        let (start, letter) = text.char_indices().nth(position).ok_or_else(|| self.refuse_position())?;
        Ok(&text[start..start + letter.len_utf8()])
    }

    fn refuse_count(&self) -> MappingError {
        MappingError::ValueCount { claim: self.claim.to_owned(), count: self.values.len() }
    }

    fn refuse_position(&self) -> MappingError {
        MappingError::ShortClaim { claim: self.claim.to_owned() }
    }
}
