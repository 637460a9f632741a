//! The state that a store records about itself: whether it is a cell, and the cell's format level.
//!
//! It is one record, `cell/mark`, written by the first start of a cell, by copies and restores, and by the end of an upgrade. A
//! store without it is empty, or has not been converted. Call [`check`] before anything else when opening a store to run
//! a cell on it.
//!
//! From format 3 on, the record has version 2. Older releases cannot decode that, so they refuse to start, and exit if they are
//! running.

use proto::release::Format;
use proto::store::state::v1 as stored;
use store::{
    About, CompleteView, DecodeError, Generation, Key, Precondition, ReadError, Reader, Record, RecordLimit, Redaction,
    Revision, Store, Txn, WrittenBy,
};
use world::Wall;

/// The state of a store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    /// It is being filled, and holds only a part of a cell.
    Filling,
    /// It holds the whole cell.
    Complete,
    /// The cell was copied to another store; this one holds its old state.
    Abandoned,
}

/// The store's record about itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mark {
    /// The state of the store.
    pub state: State,
    /// The source of the copy, or its destination; informational.
    pub location: String,
    /// The generation of the store in which the cell continues.
    pub generation: Generation,
    /// When it was written, by the writer's clock; informational.
    pub at: Wall,
    /// The format level of the cell.
    pub format: Format,
}

impl Mark {
    /// Its one key.
    pub const KEY: Key = Key::MARK;
    const ID: &'static str = "mark";

    /// The mark of `store`, with the revision at which it was written.
    pub async fn of(store: &dyn Store) -> Result<Option<(Mark, Revision)>, NotACell> {
        let found = store.get(&Mark::KEY).await?;
        Ok(found.as_ref().map(Mark::decode_entry).transpose()?)
    }

    /// The mark of a cell of the current format that was created in its store.
    pub fn of_new_cell(generation: Generation, at: Wall) -> Mark {
        Mark { state: State::Complete, location: String::new(), generation, at, format: Format::CURRENT }
    }
}

impl Record for Mark {
    const TABLE: &'static str = "cell/";
    const ABOUT: About<Mark> =
        About::new("mark of the cell", WrittenBy::Both, RecordLimit::Operators).with_redaction(Redaction::Included);
    const VERSION: u8 = 2;
    type Stored = stored::Mark;
    type Id = str;

    fn version(&self) -> u8 {
        if self.format >= Format::V3 { 2 } else { 1 }
    }

    fn id(&self) -> String {
        Mark::ID.to_owned()
    }

    fn to_stored(&self) -> stored::Mark {
        let state = match self.state {
            State::Filling => stored::State::Arriving,
            State::Complete => stored::State::Here,
            State::Abandoned => stored::State::Left,
        };
        stored::Mark {
            state: state.into(),
            location: self.location.clone(),
            generation: self.generation.as_u64(),
            at_us: self.at.as_micros(),
            format: self.format.to_field(),
        }
    }

    fn from_stored(stored: stored::Mark) -> Result<Mark, String> {
        let state = match stored.state() {
            stored::State::Arriving => State::Filling,
            stored::State::Here => State::Complete,
            stored::State::Left => State::Abandoned,
            stored::State::Unspecified => return Err(format!("no such state: {}", stored.state)),
        };
        let generation = Generation::new(stored.generation).ok_or("no such generation")?;
        let (at, format) = (Wall::from_micros(stored.at_us), Format::new(stored.format));
        Ok(Mark { state, location: stored.location, generation, at, format })
    }
}

/// Why no cell can run on a store.
#[derive(Debug, thiserror::Error)]
pub enum NotACell {
    /// The cell was copied to another store.
    #[error(
        "the cell has left this store: since generation {generation} it is in {to}. Start it from there; the data here is as \
         it was then"
    )]
    Abandoned {
        /// The other store.
        to: String,
        /// The generation of the other store.
        generation: Generation,
    },
    /// The store holds only a part of a cell.
    #[error("this store holds only a part of {from}: the copy or restore that began it has not ended; run that again")]
    Incomplete {
        /// The source of the unfinished copy.
        from: String,
    },
    /// Its format level is newer than this process supports.
    #[error(
        "the cell has format {format}, and this process supports format {supported} at most: install a newer release"
    )]
    TooNew {
        /// The level of the cell.
        format: Format,
        /// The newest level of the process.
        supported: Format,
    },
    /// The store cannot be read at the moment.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// This release cannot decode the mark.
    #[error("this release does not understand the state of the store: start the release that wrote it")]
    Damaged(#[from] DecodeError),
}

/// Checks that a cell may run on `store`. Call it before any other read or write.
///
/// # Errors
/// The reason why not, with the fix.
pub async fn check(store: &dyn Store) -> Result<(), NotACell> {
    check_mark(Mark::of(store).await?.as_ref(), Format::CURRENT).map(drop)
}

/// The precondition for the commits of a process that supports formats up to `supported`, and the level of the cell.
///
/// # Errors
/// If that process must not commit.
pub async fn precondition(store: &dyn Store, supported: Format) -> Result<(Precondition, Format), NotACell> {
    let mark = Mark::of(store).await?;
    let format = check_mark(mark.as_ref(), supported)?;
    let unchanged = match mark {
        Some((_, revision)) => Precondition::RevisionIs(Mark::KEY, revision),
        None => Precondition::Absent(Mark::KEY),
    };
    Ok((unchanged, format))
}

/// The format level of the cell, and the revision since which it applies.
pub fn level(reader: &Reader<'_>) -> (Format, Revision) {
    match reader.shared::<Mark>(Mark::ID) {
        Ok(Some((mark, revision))) => (mark.format, revision),
        // A process exits if it cannot read the mark: see `wait_until_unusable`.
        Ok(None) | Err(_) => (Format::PREVIOUS, Revision::ZERO),
    }
}

/// Whether the cell has reached `format`. A feature passes the level that introduced it, such as [`Format::V5`].
pub fn has_format(reader: &Reader<'_>, format: Format) -> bool {
    level(reader).0 >= format
}

/// Adds to `txn` the change that raises the cell to the current format. Adds nothing if it is already there.
pub fn raise(reader: &Reader<'_>, txn: &mut Txn, now: Wall) -> Result<(), DecodeError> {
    match reader.get::<Mark>(Mark::ID)? {
        Some((mark, _)) if mark.format >= Format::CURRENT => {}
        Some((mark, revision)) => {
            txn.replace(Mark::KEY, revision, Mark { format: Format::CURRENT, ..mark }.encode());
        }
        None => {
            txn.create(Mark::KEY, Mark::of_new_cell(reader.revision().generation(), now).encode());
        }
    }
    Ok(())
}

/// Completes with the reason once the store that `view` follows may no longer be used. This stops a process that was
/// left running during a copy or an upgrade.
pub async fn wait_until_unusable(view: &CompleteView) -> NotACell {
    loop {
        let (seen, mark) = view.peek(|reader| (reader.revision(), reader.get::<Mark>(Mark::ID)));
        if let Err(why) = mark.map_err(NotACell::from).and_then(|mark| check_mark(mark.as_ref(), Format::CURRENT)) {
            return why;
        }
        view.changed(&[Mark::TABLE], seen).await;
    }
}

/// The level of the cell, if a process that supports formats up to `supported` may use the store.
fn check_mark(mark: Option<&(Mark, Revision)>, supported: Format) -> Result<Format, NotACell> {
    let Some((mark, _)) = mark else { return Ok(Format::PREVIOUS) };
    match mark.state {
        State::Complete if mark.format > supported => Err(NotACell::TooNew { format: mark.format, supported }),
        State::Complete => Ok(mark.format),
        State::Abandoned => Err(NotACell::Abandoned { to: mark.location.clone(), generation: mark.generation }),
        State::Filling => Err(NotACell::Incomplete { from: mark.location.clone() }),
    }
}

/// Orders the record at `key` by its creation, for a retention. A restore loses that order, so only records from before the last
/// change of the mark depend on their timestamp `created`.
pub fn creation_order(reader: &Reader<'_>, key: &Key, created: Wall) -> impl Ord + use<> {
    let marked = reader.entry(&Mark::KEY).map(|mark| mark.modified);
    (reader.entry(key).map(|entry| entry.created).max(marked), created.sort_key())
}
