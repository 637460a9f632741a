//! The keys of usage counters.

use networks::ProjectId;
use store::Key;

use crate::id::ObjectKind;

/// The prefix of the usage counters.
pub const USAGE: &str = "lb/use/";

/// The counter of a project's objects of one kind.
pub fn usage(project: &ProjectId, kind: ObjectKind) -> Key {
    Key::from(format!("{USAGE}{project}/{}", kind.name()))
}

/// The kind that a [`usage`] counter counts.
pub fn counted_kind(key: &Key) -> Option<ObjectKind> {
    ObjectKind::named(key.to_text().strip_prefix(USAGE)?.rsplit_once('/')?.1)
}
