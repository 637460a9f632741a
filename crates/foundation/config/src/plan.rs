//! Turns a change request and the current state into one transaction, or into a refusal that lists the allowed values.
//! Pure.
//!
//! Every transaction rewrites the head, which must be unchanged since it was read. So all changes are serialized, and
//! one with an unknown outcome can be retried.

use store::{DecodeError, Key, Reader, Record, Revision, Txn};
use world::Wall;

use crate::document::{Document, Slot, StoredValue, Values};
use crate::key::Spec;
use crate::keys;
use crate::scope::Level;
use crate::source;
use crate::stored::{Change, Head, Line, ValueRecord};

/// Changes that the history keeps.
pub const HISTORY_MAX: u64 = 1000;
/// The limit of configured values: all of them are sent to every process.
pub const VALUES_MAX: usize = 4096;
/// The limit of values in one change. A transaction also contains the head (twice), the entry of the history, and the entry
/// that it replaces.
pub const LINES_MAX: usize = 96;

/// A requested change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ChangeRequest {
    /// Set this value.
    Set(Slot, String),
    /// Remove the value.
    Unset(Slot),
    /// Restore everything as it was at this revision of the store.
    RollBack(u64),
}

/// Why a change is refused. Nothing was changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// No such key.
    #[error("there is no key {key:?}{}", did_you_mean(*nearest))]
    UnknownKey {
        /// The given name.
        key: String,
        /// The most similar key, if there is one.
        nearest: Option<&'static str>,
    },
    /// The key cannot be set there.
    #[error("{key} cannot be set for {scope}: it can be set for {}", levels(allowed))]
    WrongScope {
        /// The key.
        key: &'static str,
        /// Where it was to be set.
        scope: String,
        /// Where it can be set.
        allowed: &'static [Level],
    },
    /// The scope has an invalid name.
    #[error(
        "{scope:?} is not a valid scope: a name has 1 to {} bytes, no slash and no control characters",
        crate::scope::NAME_BYTES_MAX
    )]
    BadName {
        /// The given scope.
        scope: String,
    },
    /// The key does not accept this value.
    #[error("{key} cannot be {text:?}: it takes {allowed}")]
    BadValue {
        /// The key.
        key: &'static str,
        /// The rejected value.
        text: String,
        /// The value that it accepts.
        allowed: String,
    },
    /// Too many values are set.
    #[error(
        "{VALUES_MAX} values are set already, and all of them go to every process: unset some first, or set one for \
             the zone, the role or the cell in place of many"
    )]
    TooMany,
    /// The history does not reach back that far.
    #[error(
        "the history holds the last {HISTORY_MAX} changes, and reaches back to revision {reaches}: {wanted} is older"
    )]
    TooOld {
        /// The revision to restore.
        wanted: u64,
        /// The oldest revision that can be restored.
        reaches: u64,
    },
    /// The revision does not exist yet.
    #[error("revision {wanted} does not exist yet: the store is at {now}")]
    NotYet {
        /// The revision to restore.
        wanted: u64,
        /// The store's revision.
        now: u64,
    },
    /// More values than one transaction can hold.
    #[error(
        "{lines} values differ from what they were at revision {wanted}, and one change can touch {LINES_MAX}: go back \
             in steps, to revisions between"
    )]
    TooLarge {
        /// The revision to restore.
        wanted: u64,
        /// How many values would change.
        lines: usize,
    },
}

fn did_you_mean(nearest: Option<&'static str>) -> String {
    match nearest {
        Some(name) => format!("; did you mean {name}?"),
        None => "; `mainstay config get --all` lists them".to_owned(),
    }
}

/// The kinds of scopes, as the end of a sentence.
pub fn levels(allowed: &[Level]) -> String {
    let label = |level: &Level| match level {
        Level::Cell => "the cell",
        Level::Zone => "a zone",
        Level::Role => "a role",
        Level::Node => "a node",
    };
    let all: Vec<&str> = allowed.iter().map(label).collect();
    match all.split_last() {
        Some((last, [])) => (*last).to_owned(),
        Some((last, rest)) => format!("{} or {last}", rest.join(", ")),
        None => "nothing".to_owned(),
    }
}

/// The author and time of a change.
#[derive(Clone, Debug)]
pub struct Stamp {
    /// The author.
    pub author: String,
    /// The time.
    pub at: Wall,
    /// A random token for this change.
    pub token: [u8; 16],
}

/// The plan for a change.
#[derive(Debug)]
pub(crate) enum ChangePlan {
    /// No change is needed.
    Nothing(Document),
    /// Commit this.
    Write { txn: Txn, lines: Vec<Line> },
}

/// The result of planning a change request.
pub(crate) type PlanResult = Result<Result<ChangePlan, Refusal>, DecodeError>;

/// Plans `request` in the state that `reader` shows.
pub(crate) fn plan(reader: &Reader<'_>, request: &ChangeRequest, stamp: &Stamp) -> PlanResult {
    let document = source::document(reader);
    let target = match target(reader, &document, request)? {
        Ok(target) => target,
        Err(refusal) => return Ok(Err(refusal)),
    };
    let lines = difference(&document.values, &target);
    if lines.is_empty() {
        return Ok(Ok(ChangePlan::Nothing(document)));
    }
    // If there are too many values already (set by another release), their number may be reduced.
    if target.len() > VALUES_MAX && target.len() > document.values.len() {
        return Ok(Err(Refusal::TooMany));
    }
    let rolled_back_to = match request {
        ChangeRequest::RollBack(wanted) if lines.len() > LINES_MAX => {
            return Ok(Err(Refusal::TooLarge { wanted: *wanted, lines: lines.len() }));
        }
        ChangeRequest::RollBack(wanted) => Some(*wanted),
        ChangeRequest::Set(..) | ChangeRequest::Unset(_) => None,
    };
    write(reader, lines, rolled_back_to, stamp).map(Ok)
}

/// All values after `request`.
fn target(
    reader: &Reader<'_>,
    document: &Document,
    request: &ChangeRequest,
) -> Result<Result<Values, Refusal>, DecodeError> {
    let mut values = document.values.clone();
    match request {
        ChangeRequest::Set(slot, text) => match check(slot, text) {
            Ok(configured) => drop(values.insert(slot.clone(), configured)),
            Err(refusal) => return Ok(Err(refusal)),
        },
        ChangeRequest::Unset(slot) => {
            // A key that this release does not know can be removed at its scope, by its exact name.
            if values.remove(slot).is_none()
                && let Err(refusal) = check_slot(slot)
            {
                return Ok(Err(refusal));
            }
        }
        ChangeRequest::RollBack(wanted) => return earlier(reader, values, *wanted),
    }
    Ok(Ok(values))
}

/// Whether `text` can be set in `slot`; the value in its canonical form.
pub fn check(slot: &Slot, text: &str) -> Result<StoredValue, Refusal> {
    let spec = check_slot(slot)?;
    let value = spec.kind.parse_typed(text).map_err(|error| Refusal::BadValue {
        key: keys::display_name(spec.name),
        text: text.to_owned(),
        allowed: error.explain(&spec.kind),
    })?;
    Ok(StoredValue { schema: spec.schema, text: spec.kind.write(&value) })
}

/// The key of this name.
pub fn known(key: &str) -> Result<&'static Spec, Refusal> {
    let unknown = || Refusal::UnknownKey { key: key.to_owned(), nearest: keys::nearest(key) };
    keys::find(key).ok_or_else(unknown)
}

fn check_slot(slot: &Slot) -> Result<&'static Spec, Refusal> {
    let spec = known(&slot.key)?;
    let level = slot.scope.level();
    if !level.is_some_and(|level| spec.levels.contains(&level)) {
        let scope = level.map_or_else(|| slot.scope.to_string(), |level| levels(&[level]));
        return Err(Refusal::WrongScope { key: keys::display_name(spec.name), scope, allowed: spec.levels });
    }
    if !slot.scope.has_valid_name() {
        return Err(Refusal::BadName { scope: slot.scope.to_string() });
    }
    Ok(spec)
}

/// All values at revision `wanted`: the present ones, with every later change undone, the newest first.
fn earlier(reader: &Reader<'_>, mut values: Values, wanted: u64) -> Result<Result<Values, Refusal>, DecodeError> {
    let (head, _) = head(reader)?;
    let now = reader.revision().as_u64();
    if wanted > now {
        return Ok(Err(Refusal::NotYet { wanted, now }));
    }
    let reaches = head.forgotten.as_u64();
    if wanted < reaches {
        return Ok(Err(Refusal::TooOld { wanted, reaches }));
    }
    let later = source::history(reader)?.into_iter().filter(|(_, revision)| revision.as_u64() > wanted);
    let lines: Vec<Line> = later.flat_map(|(change, _)| change.lines).collect();
    // The history may be that of the original cell. A rollback neither confirms a restore nor withdraws that.
    for line in lines.into_iter().rev().filter(|line| line.slot.key != keys::REPLACES_ORIGINAL.spec().name) {
        match line.old {
            Some(configured) => drop(values.insert(line.slot, configured)),
            None => drop(values.remove(&line.slot)),
        }
    }
    Ok(Ok(values))
}

fn head(reader: &Reader<'_>) -> Result<(Head, Option<Revision>), DecodeError> {
    let found = reader.get::<Head>(Head::ID)?;
    Ok(found.map_or((Head::default(), None), |(head, revision)| (head, Some(revision))))
}

fn difference(present: &Values, target: &Values) -> Vec<Line> {
    let changed = target.iter().filter(|(slot, configured)| present.get(slot) != Some(configured));
    let gone = present.iter().filter(|(slot, _)| !target.contains_key(slot));
    let changed = changed.map(|(slot, configured)| Line {
        slot: slot.clone(),
        old: present.get(slot).cloned(),
        new: Some(configured.clone()),
    });
    let gone = gone.map(|(slot, configured)| Line { slot: slot.clone(), old: Some(configured.clone()), new: None });
    changed.chain(gone).collect()
}

fn write(
    reader: &Reader<'_>,
    lines: Vec<Line>,
    rolled_back_to: Option<u64>,
    stamp: &Stamp,
) -> Result<ChangePlan, DecodeError> {
    let (head, at) = head(reader)?;
    let number = head.changes.saturating_add(1);
    let mut txn = Txn::new();
    let mut next = Head { changes: number, ..head };
    if let Some(oldest) = number.checked_sub(HISTORY_MAX).filter(|oldest| *oldest > 0) {
        let key: Key = Change::key_of(&Change::id_of(oldest));
        if let Some(entry) = reader.entry(&key) {
            let made = Change::decode_entry(entry).map(|(change, modified)| change.revision(modified));
            next.forgotten = made.unwrap_or(entry.modified);
            txn.delete(key);
        }
    }
    txn.upsert(next.key(), at, next.encode());
    for line in &lines {
        match &line.new {
            Some(configured) => {
                let set = ValueRecord { slot: line.slot.clone(), configured: configured.clone() };
                txn.put(set.key(), set.encode());
            }
            None => drop(txn.delete(ValueRecord::key_of(&line.slot))),
        }
    }
    let change = Change {
        number,
        at: stamp.at,
        author: stamp.author.clone(),
        lines: lines.clone(),
        rolled_back_to,
        token: stamp.token,
        original_revision: None,
    };
    txn.put(change.key(), change.encode());
    Ok(ChangePlan::Write { txn, lines })
}
