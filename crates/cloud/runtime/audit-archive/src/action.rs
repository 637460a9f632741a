//! The conditions of a query on an entry's action and outcome. Pure. No index helps with them.

use proto::audit::state::v1::Outcome;
use proto::audit::v1::QueryRequest;

/// Parts of the actions that begin or end a session.
const SESSION_ACTIONS: [&str; 4] = ["login", "console session", "/console/session", "/auth/tokens"];

/// A text is not the name of an outcome.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not an outcome; use success, failure, cancelled or denied")]
pub struct UnknownOutcomeError(String);

/// Selects entries by action and outcome. The default selects all.
#[derive(Clone, Debug, Default)]
pub struct ActionFilter {
    /// Words that all must match, in lower case.
    words: Vec<String>,
    outcome: Option<Outcome>,
}

/// The fields of an entry that an [`ActionFilter`] reads.
#[derive(Default)]
pub(crate) struct ActionFields<'a> {
    pub(crate) action: &'a [u8],
    /// The type and the detail of the main resource.
    pub(crate) resource_type: &'a [u8],
    pub(crate) detail: &'a [u8],
    pub(crate) outcome: i32,
    pub(crate) is_operation: bool,
}

impl ActionFilter {
    /// The conditions of `request`.
    pub fn parse(request: &QueryRequest) -> Result<ActionFilter, UnknownOutcomeError> {
        let outcome = match request.outcome.trim().to_lowercase().as_str() {
            "" => None,
            "success" | "succeeded" | "ok" => Some(Outcome::Success),
            "failure" | "failed" | "error" => Some(Outcome::Failure),
            "cancelled" | "canceled" | "aborted" => Some(Outcome::Cancelled),
            "denied" | "refused" => Some(Outcome::Denied),
            _ => return Err(UnknownOutcomeError(request.outcome.clone())),
        };
        Ok(ActionFilter { words: request.action.split_whitespace().map(str::to_lowercase).collect(), outcome })
    }

    pub(crate) fn matches(&self, fields: &ActionFields<'_>) -> bool {
        self.outcome.is_none_or(|outcome| i32::from(outcome) == fields.outcome)
            && self.words.iter().all(|word| fields.matches(word))
    }
}

impl ActionFields<'_> {
    fn matches(&self, word: &str) -> bool {
        match word {
            "login" | "logins" => self.is_session(),
            "change" | "changes" if !self.is_operation => self.is_change(),
            "create" if !self.is_operation => self.is_change() && self.is_creation(),
            "delete" if !self.is_operation => self.is_change() && self.is_deletion(),
            "update" => self.is_change() && !self.is_creation() && !self.is_deletion(),
            // Some actions have the verb, and others the noun.
            "migrate" | "migration" => contains(self.action, "migrat"),
            "evacuate" | "evacuation" => contains(self.action, "evacuat"),
            _ => contains(self.action, word) || contains(self.resource_type, word),
        }
    }

    fn is_session(&self) -> bool {
        SESSION_ACTIONS.iter().any(|part| contains(self.action, part))
    }

    /// Reads and throttled requests are in the log when they were refused.
    fn is_change(&self) -> bool {
        !self.is_session()
            && !["GET ", "HEAD ", "rate-limited "].iter().any(|start| self.action.starts_with(start.as_bytes()))
    }

    /// A server's record outlives the request to delete it, so the detail alone does not show a deletion.
    fn is_deletion(&self) -> bool {
        self.detail == b"deleted" || contains(self.action, "delete")
    }

    /// A refused request has no resource, so its route decides.
    fn is_creation(&self) -> bool {
        let posts_to_collection = self.action.starts_with(b"POST ") && self.action.ends_with(b"s");
        self.detail == b"created" || (self.resource_type.is_empty() && posts_to_collection)
    }
}

/// `word` must not be empty.
fn contains(text: &[u8], word: &str) -> bool {
    text.windows(word.len()).any(|window| window.eq_ignore_ascii_case(word.as_bytes()))
}
