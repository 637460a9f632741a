//! One occurrence of a kind of problem.

use world::Wall;

use crate::problems::kind::ProblemKind;

/// The most servers that one problem names.
pub const SERVERS_NAMED_MAX: usize = 10;

/// One occurrence of a kind of problem.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// Its kind.
    pub kind: ProblemKind,
    /// The process (`ROLE/NAME`), etcd member or resource that has it, or `cell`.
    pub subject: String,
    /// The resource, the cause and the fix, without control characters.
    pub message: String,
    /// The first [`SERVERS_NAMED_MAX`] affected servers.
    pub servers: Vec<AffectedServer>,
    /// The number of all affected servers.
    pub server_count: usize,
    /// The details, if the subject is a tenant's resource that does not serve.
    pub impact: Option<Box<Impact>>,
}

/// A tenant's resource that does not serve.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Impact {
    /// The kind of problem.
    pub kind: ProblemKind,
    /// The type of the resource, such as `server`.
    pub resource: &'static str,
    /// Its id.
    pub id: String,
    /// Its name, as its user wrote it.
    pub name: String,
    /// Its project.
    pub project: String,
    /// When the problem began, if that is known.
    pub since: Option<Wall>,
    /// The cause.
    pub cause: String,
    /// The fix, or the cell's next step.
    pub fix: String,
}

impl From<Impact> for Problem {
    fn from(impact: Impact) -> Problem {
        let Impact { kind, resource, id, name, project, cause, fix, .. } = &impact;
        let problem =
            Problem::new(*kind, id, format!("{resource} {name:?} ({id}) of project {project:?}: {cause}. {fix}"));
        let server = (*resource == "server").then(|| AffectedServer { id: id.clone(), name: name.clone() });
        Problem { impact: Some(Box::new(impact)), ..problem.affecting(usize::from(server.is_some()), server) }
    }
}

/// A server that a problem affects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AffectedServer {
    /// Its id.
    pub id: String,
    /// Its name, as its user wrote it.
    pub name: String,
}

impl Problem {
    /// A problem without affected servers.
    pub fn new(kind: ProblemKind, subject: impl AsRef<str>, message: impl AsRef<str>) -> Problem {
        let (subject, message) = (printable(subject.as_ref()), printable(message.as_ref()));
        Problem { kind, subject, message, servers: Vec::new(), server_count: 0, impact: None }
    }

    /// Adds the first of `count` affected servers. Only those that are named are taken from `servers`.
    #[must_use]
    pub fn affecting(self, count: usize, servers: impl IntoIterator<Item = AffectedServer>) -> Problem {
        Problem { servers: servers.into_iter().take(SERVERS_NAMED_MAX).collect(), server_count: count, ..self }
    }
}

/// `text` with escapes in place of the characters that could control a terminal or reorder a line.
pub fn printable(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        if character.is_control() || matches!(character, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}') {
            escaped.extend(character.escape_default());
        } else {
            escaped.push(character);
        }
    }
    escaped
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_are_escaped() {
        let problem = Problem::new(ProblemKind::UnknownGuest, "a\nb", "gäst \u{1b}[2J\u{202e}");
        assert_eq!((&*problem.subject, &*problem.message), ("a\\nb", "gäst \\u{1b}[2J\\u{202e}"));
    }

    #[test]
    fn only_the_first_servers_are_named() {
        let endless = std::iter::repeat(AffectedServer { id: "1".into(), name: "web".into() });
        let problem = Problem::new(ProblemKind::NodeDown, "agent/n1", "down").affecting(500, endless);
        assert_eq!((problem.servers.len(), problem.server_count), (SERVERS_NAMED_MAX, 500));
    }
}
