//! The differences between a resource in the source and its import.

use std::fmt;

use serde::Serialize;

use crate::document::{Document, Key};
use crate::members::Members;

/// The consequence of a finding.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    /// The resource is imported in another form.
    Translated,
    /// The resource, or one of its attributes, stays in the source. That blocks nothing.
    Left,
    /// The resource cannot be imported, which blocks its project's cutover.
    Refused,
}

/// A statement about one resource. Its texts may contain tenants' input.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Finding {
    /// The consequence.
    pub verdict: Verdict,
    /// The document.
    pub key: Key,
    /// The resource's name, which may be empty.
    pub name: String,
    /// The document's project.
    pub project: Option<String>,
    /// The cause and the fix.
    pub text: String,
}

/// Two projects that must be cut over together.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Link {
    /// The project of `key`.
    pub project: String,
    /// The other project.
    pub other: String,
    /// The document that connects them.
    pub key: Key,
    /// The connection.
    pub reason: String,
}

/// Collects findings and links.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Findings {
    /// The findings.
    pub entries: Vec<Finding>,
    /// The links between projects.
    pub links: Vec<Link>,
}

impl Findings {
    /// Records that the resource is imported in another form.
    pub fn translate(&mut self, document: &Document, text: impl fmt::Display) {
        self.add(Verdict::Translated, document, text.to_string());
    }

    /// Records that the resource or an attribute stays in the source.
    pub fn leave(&mut self, document: &Document, text: impl fmt::Display) {
        self.add(Verdict::Left, document, text.to_string());
    }

    /// Records that the resource cannot be imported.
    pub fn refuse(&mut self, document: &Document, text: impl fmt::Display) {
        self.add(Verdict::Refused, document, text.to_string());
    }

    /// Names the members that have a value, and were neither read nor ignored. Their values may be secret.
    pub fn leave_unread(&mut self, document: &Document, members: &Members<'_>) {
        for name in members.list_unread() {
            self.leave(document, format_args!("its attribute {name} is not imported"));
        }
    }

    /// Records that the document's project must be cut over with `other`, unless they are the same.
    pub fn link(&mut self, document: &Document, other: &str, reason: impl fmt::Display) {
        if let Some(project) = document.project.clone().filter(|project| project != other) {
            self.links.push(Link { project, other: other.to_owned(), key: document.key(), reason: reason.to_string() });
        }
    }

    /// The findings that block a cutover.
    pub fn refusals(&self) -> impl Iterator<Item = &Finding> {
        self.entries.iter().filter(|finding| finding.verdict == Verdict::Refused)
    }

    fn add(&mut self, verdict: Verdict, document: &Document, text: String) {
        let name = document.name().to_owned();
        self.entries.push(Finding { verdict, key: document.key(), name, project: document.project.clone(), text });
    }
}
