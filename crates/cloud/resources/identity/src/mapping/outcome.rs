//! The result of an evaluation, and its explanation. Texts from claims are displayed quoted and escaped.

use std::collections::BTreeSet;
use std::fmt;

/// The most values that an explanation lists.
const SHOWN_VALUES_MAX: usize = 20;
/// The most bytes that it shows of each.
const SHOWN_BYTES_MAX: usize = 200;

/// The result of applying a mapping to claims.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Evaluation {
    /// The outcome of each rule. It reveals the rules, and is only for administrators.
    pub rules: Vec<RuleOutcome>,
    /// The combination of all rules that matched.
    pub result: Result<MappedIdentity, MappingError>,
}

/// The local identity of a person.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MappedIdentity {
    /// The user.
    pub user: MappedUser,
    /// The groups that the rules name by id.
    pub group_ids: BTreeSet<String>,
    /// The groups that they name otherwise.
    pub group_names: BTreeSet<GroupName>,
    /// The projects in which the user gets roles, each once.
    pub projects: Vec<MappedProject>,
}

/// The origin of a mapped user.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum UserType {
    /// The first login creates it.
    #[default]
    Ephemeral,
    /// It must exist.
    Local,
}

/// A mapped user. It has an id, a name or both, and neither is blank.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MappedUser {
    /// Its origin.
    pub kind: UserType,
    /// Its id at the provider, or the id of a local user.
    pub id: Option<String>,
    /// Its name.
    pub name: Option<String>,
    /// Its email address.
    pub email: Option<String>,
    /// Its domain; `None`: the provider's.
    pub domain: Option<DomainRef>,
}

impl MappedUser {
    /// The text from which Keystone derives the id of an ephemeral user.
    pub fn unique_id(&self) -> String {
        let id = self.id.as_deref().or(self.name.as_deref()).unwrap_or_default();
        // Python's `quote` leaves slashes unchanged.
        id.split('/').map(crate::signature::escaped).collect::<Vec<_>>().join("/")
    }

    /// The name, or else the id.
    pub fn display_name(&self) -> &str {
        self.name.as_deref().or(self.id.as_deref()).unwrap_or_default()
    }
}

/// A domain, as a rule names it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DomainRef {
    /// By its id.
    Id(String),
    /// By its name.
    Name(String),
}

/// A group, by its name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct GroupName {
    /// The name.
    pub name: String,
    /// Its domain.
    pub domain: DomainRef,
}

/// A project, and the user's roles in it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MappedProject {
    /// Its name.
    pub name: String,
    /// Its domain; `None`: the provider's.
    pub domain: Option<DomainRef>,
    /// The names of the roles, each once.
    pub roles: Vec<String>,
}

/// The claims yield no identity. The messages reveal no value of a rule or a claim.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MappingError {
    /// No rule with a `local` entry matches.
    #[error("no rule of the mapping matches the claims")]
    NoMatch,
    /// The user's id or name is missing or blank.
    #[error("the mapping yields no user id or name. Map `user` to a claim that is never empty, such as sub")]
    NoUser,
    /// A placeholder that needs one value has none, or several.
    #[error("the claim {claim:?} yields {count} values where the mapping needs one. Use another claim, or a whitelist")]
    ValueCount {
        /// Its name in the rule.
        claim: String,
        /// The number of values.
        count: usize,
    },
    /// A placeholder such as `{0[1]}` points beyond the end.
    #[error("the claim {claim:?} is too short for the index in its placeholder. Use a smaller index")]
    ShortClaim {
        /// Its name in the rule.
        claim: String,
    },
    /// The claim of `projects_json` has another format.
    #[error("the claim {claim:?} is not a JSON list of projects with name and roles. Correct it at the provider")]
    InvalidProjects {
        /// Its name in the rule.
        claim: String,
    },
    /// The result is too large.
    #[error("the mapping yields more than {limit} {kind}. Select fewer with a whitelist")]
    TooMany {
        /// The kind of resource, in the plural.
        kind: &'static str,
        /// The limit.
        limit: usize,
    },
    /// The evaluation has exceeded its budget.
    #[error("the claims are too large for this mapping. Send fewer values, or use fewer regular expressions")]
    TooCostly,
}

/// The first condition of a rule that does not hold. Long lists and values end with `…`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Mismatch {
    /// The provider did not send the claim.
    #[error("claim {claim:?} is missing")]
    MissingClaim {
        /// Its name in the rule.
        claim: String,
    },
    /// The name fits several claims.
    #[error("several claims have the name {claim:?}")]
    AmbiguousClaim {
        /// The name in the rule.
        claim: String,
    },
    /// `any_one_of` lists none of the values.
    #[error("claim {claim:?} needs one of {expected:?}, but has {found:?}")]
    MissingValue {
        /// Its name in the rule.
        claim: String,
        /// The rule's values or regular expressions.
        expected: Vec<String>,
        /// The claim's values.
        found: Vec<String>,
    },
    /// `not_any_of` lists a value.
    #[error("claim {claim:?} has the excluded value {value:?}")]
    ExcludedValue {
        /// Its name in the rule.
        claim: String,
        /// The first such value.
        value: String,
    },
}

/// The reason why a rule that matched contributes less than it lists.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Note {
    /// The claim is an empty list, or its filter has removed all values.
    NoValues {
        /// Its name in the rule.
        claim: String,
        /// The values before the filter.
        found: Vec<String>,
    },
    /// Only the last `projects` count.
    ProjectsReplaced {
        /// The number of the rule that has those.
        by_rule: usize,
    },
}

/// The outcome of one rule. It is displayed as one line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RuleOutcome {
    /// Its position, from 1.
    pub number: usize,
    /// `None`: it matched.
    pub mismatch: Option<Mismatch>,
    /// Remarks about a match.
    pub notes: Vec<Note>,
}

impl fmt::Display for Note {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Note::NoValues { claim, found } if found.is_empty() => write!(f, "claim {claim:?} is empty"),
            Note::NoValues { claim, found } => write!(f, "the filter of claim {claim:?} removes all of {found:?}"),
            Note::ProjectsReplaced { by_rule } => write!(f, "the last projects of rule {by_rule} replace its projects"),
        }
    }
}

impl fmt::Display for RuleOutcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.mismatch {
            Some(mismatch) => write!(f, "rule {} does not match: {mismatch}", self.number)?,
            None => write!(f, "rule {} matches", self.number)?,
        }
        self.notes.iter().try_for_each(|note| write!(f, "; {note}"))
    }
}

/// The beginning of a text, for a message.
pub(super) fn shorten(text: &str) -> String {
    let end = text.floor_char_boundary(SHOWN_BYTES_MAX);
    format!("{}{}", &text[..end], if end < text.len() { "…" } else { "" })
}

/// The beginning of a list, for a message.
pub(super) fn sample<'a>(mut values: impl Iterator<Item = &'a str>) -> Vec<String> {
    let mut shown: Vec<String> = values.by_ref().take(SHOWN_VALUES_MAX).map(shorten).collect();
    shown.extend(values.next().map(|_| "…".to_owned()));
    shown
}
