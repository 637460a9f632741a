//! Evaluates the assignments of a shell script.
//!
//! A value that needs a shell is an error only when it is used, so that a prompt string or a helper function does no harm.

use std::collections::BTreeMap;

use super::lexer::{Cause, Lexer, Word, is_name_letter};

/// Returns a variable of the process.
pub type Environment<'a> = &'a dyn Fn(&str) -> Option<String>;

/// Why a file does not give a variable.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum OpenrcError {
    #[error("line {0} has a quote or bracket that is not closed")]
    Unclosed(usize),
    #[error("line {line}: {name} {cause}")]
    Value { line: usize, name: String, cause: Cause },
    #[error("it does not set {0}")]
    Missing(String),
    #[error("line {line} is not understood, and no other sets {name}; write export NAME='VALUE'")]
    UnknownCommand { line: usize, name: String },
}

struct Assignment {
    line: usize,
    value: Result<String, Cause>,
}

/// The state of a script.
pub(super) struct Script<'a> {
    environment: Environment<'a>,
    variables: BTreeMap<String, Assignment>,
    line: usize,
    first_unknown_line: Option<usize>,
    /// Whether each enclosing block runs. `None` is unknown, here and below.
    blocks: Vec<Option<bool>>,
    /// Whether a preceding `&&` or `||` lets the current command run.
    guard: Option<bool>,
    /// Whether the last command has succeeded.
    status: Option<bool>,
}

impl<'a> Script<'a> {
    pub(super) fn evaluate(text: &str, environment: Environment<'a>) -> Result<Script<'a>, OpenrcError> {
        let mut script = Script {
            environment,
            variables: BTreeMap::new(),
            line: 1,
            first_unknown_line: None,
            blocks: Vec::new(),
            guard: Some(true),
            status: None,
        };
        let mut lexer = Lexer { rest: text };
        while !lexer.rest.is_empty() {
            let start = lexer.rest;
            let words = lexer.read_command(&|name| script.look_up(name)).ok_or(OpenrcError::Unclosed(script.line))?;
            let status = script.execute(&words);
            // An operator continues across line ends.
            if !words.is_empty() {
                script.status = script.guard.and_then(|has_run| if has_run { status } else { script.status });
                script.guard = Some(true);
            }
            if lexer.skip("&&") {
                script.guard = script.status;
            } else if lexer.skip("||") {
                script.guard = script.status.map(|has_succeeded| !has_succeeded);
            }
            script.line += start[..start.len() - lexer.rest.len()].matches('\n').count();
        }
        Ok(script)
    }

    /// Returns a variable of the file. As in OpenStack's clients, an empty one is not set.
    pub(super) fn get(&self, name: &str) -> Result<Option<String>, OpenrcError> {
        let Some(Assignment { line, value }) = self.variables.get(name) else { return Ok(None) };
        match value {
            // Two stray quotes have paired up.
            Ok(text) if text.contains('\n') => Err(OpenrcError::Unclosed(*line)),
            Ok(text) => Ok(Some(text.clone()).filter(|text| !text.is_empty())),
            Err(cause) => Err(OpenrcError::Value { line: *line, name: name.to_owned(), cause: *cause }),
        }
    }

    pub(super) fn require(&self, name: &str) -> Result<String, OpenrcError> {
        self.get(name)?.ok_or_else(|| self.explain_absence(name))
    }

    pub(super) fn explain_absence(&self, name: &str) -> OpenrcError {
        match self.first_unknown_line {
            Some(line) => OpenrcError::UnknownCommand { line, name: name.to_owned() },
            None => OpenrcError::Missing(name.to_owned()),
        }
    }

    /// Uses the environment's value of `name`, if the file has none or needs a shell for it.
    pub(super) fn inherit(&mut self, name: &str) {
        let is_open =
            self.variables.get(name).is_none_or(|known| matches!(known.value, Err(Cause::Prompt | Cause::NeedsShell)));
        if is_open && let Some(value) = (self.environment)(name) {
            self.variables.insert(name.to_owned(), Assignment { line: self.line, value: Ok(value) });
        }
    }

    fn look_up(&self, name: &str) -> Result<String, Cause> {
        self.variables
            .get(name)
            .map_or_else(|| (self.environment)(name).ok_or(Cause::Unset), |known| known.value.clone())
    }

    fn assign(&mut self, name: &str, value: Result<String, Cause>) {
        let has_condition = |condition| self.guard == condition || self.blocks.contains(&condition);
        if !has_condition(Some(false)) {
            let value = if has_condition(None) { Err(Cause::NeedsShell) } else { value };
            self.variables.insert(name.to_owned(), Assignment { line: self.line, value });
        }
    }

    /// Opens or closes a block if `word` is a keyword for that.
    fn apply_keyword(&mut self, word: &str) -> bool {
        match word {
            // An `if` has two levels: no earlier branch has run, and this branch runs.
            "if" => self.blocks.extend([self.guard, Some(true)]),
            "then" => {
                self.blocks.pop();
                self.blocks.push(self.status);
            }
            "elif" | "else" => {
                if let [.., is_open, branch] = &mut self.blocks[..] {
                    if *is_open != Some(false) && *branch != Some(false) {
                        *is_open = branch.map(|_| false);
                    }
                    *branch = Some(true);
                }
            }
            "fi" => self.blocks.truncate(self.blocks.len().saturating_sub(2)),
            "do" | "case" | "{" => self.blocks.push(None),
            "done" | "esac" | "}" => _ = self.blocks.pop(),
            _ => return false,
        }
        true
    }

    /// Applies a command, and returns whether it succeeds.
    fn execute(&mut self, words: &[Word]) -> Option<bool> {
        let keywords = words.iter().take_while(|word| self.apply_keyword(&word.text)).count();
        let words = &words[keywords..];
        let texts: Vec<&str> = words.iter().map(|word| word.text.as_str()).collect();
        match texts[..] {
            ["[" | "[[", test @ ("-z" | "-n"), text, _] | ["test", test @ ("-z" | "-n"), text] => {
                return matches!(words[2].problem, None | Some(Cause::Unset))
                    .then_some(text.is_empty() == (test == "-z"));
            }
            [] | ["echo" | "printf" | "for" | "[" | "[[", ..] => return None,
            ["unset", ref names @ ..] => names.iter().for_each(|name| self.assign(name, Ok(String::new()))),
            ["read", ref names @ ..] => names.iter().for_each(|name| self.assign(name, Err(Cause::Prompt))),
            // The forms of csh and fish.
            ["setenv", name, _] | ["set", "-x" | "-gx" | "-xg", name, _] => self.assign(name, words.last()?.to_value()),
            ["export" | "declare" | "typeset" | "readonly" | "set", ..] => self.assign_all(&words[1..]),
            [first, ..] if split_assignment(first).is_some() => self.assign_all(words),
            [first, second, ..] if first.chars().all(is_name_letter) && second.starts_with('=') => {
                self.assign_all(words)
            }
            _ => {
                self.reject_command(&texts);
                return None;
            }
        }
        Some(true)
    }

    fn assign_all(&mut self, words: &[Word]) {
        let mut words = words.iter().peekable();
        while let Some(word) = words.next() {
            let is_variable = |next: &&Word| next.text.starts_with("OS_") || split_assignment(&next.text).is_some();
            // A shell allows no spaces around `=`, but their meaning is clear.
            let sign = words.next_if(|next| !word.text.contains('=') && next.text.starts_with('='));
            let text = format!("{}{}", word.text, sign.map_or("", |sign| &sign.text));
            let Some((name, value)) = split_assignment(&text) else {
                if text.contains('=') || words.peek().is_some_and(|next| !is_variable(next)) {
                    self.reject_command(&[&text]);
                }
                continue;
            };
            let mut value = sign.unwrap_or(word).to_value().map(|_| value.to_owned());
            if value.as_deref() == Ok("")
                && let Some(next) = words.next_if(|next| sign.is_some() || !is_variable(next))
            {
                value = next.to_value();
            }
            let has_remainder = words.peek().is_some_and(|next| !is_variable(next));
            self.assign(name, if has_remainder { Err(Cause::Unquoted) } else { value });
        }
    }

    /// Notes an unknown command. It may be meant to change the variables that it names.
    fn reject_command(&mut self, words: &[&str]) {
        self.first_unknown_line.get_or_insert(self.line);
        // The start of a function.
        if words.iter().any(|word| word.ends_with('{')) {
            self.blocks.push(None);
        }
        let names = words.iter().flat_map(|word| word.split(|letter| !is_name_letter(letter)));
        names.filter(|name| name.starts_with("OS_")).for_each(|name| self.assign(name, Err(Cause::Syntax)));
    }
}

fn split_assignment(word: &str) -> Option<(&str, &str)> {
    word.split_once('=').filter(|(name, _)| !name.is_empty() && name.chars().all(is_name_letter))
}
