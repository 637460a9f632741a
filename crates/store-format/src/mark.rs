//! The state that a store records about itself: whether it is a cell, and the cell's format level.
//!
//! It is one record, `cell/mark`, written by the first start of a cell, by copies and restores, and by the end of an upgrade. A
//! store without it is empty, or a cell of the previous format. Call [`check`] before anything else when opening a store to run
//! a cell on it.
//!
//! From format 3 on, the record has version 2. Older releases cannot decode that, so they refuse to start, and exit if they are
//! running.

use proto::store::state::v1 as stored;
use release::Format;
use store::{
    About, DecodeError, Generation, Key, Precondition, ReadError, Reader, Record, Revision, Store, Txn, View, WrittenBy,
};
use world::Wall;

/// How a store stands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    /// It is being filled: a part of a cell is here, and no cell yet.
    Arriving,
    /// All of the cell is here.
    Here,
    /// The cell goes on elsewhere: what is here is what it was before.
    Left,
}

/// The record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mark {
    /// How the store stands.
    pub state: State,
    /// Where it came from, or where the cell went; for people.
    pub place: String,
    /// The generation of the store that the cell goes on in.
    pub generation: Generation,
    /// When it was written, by the clock of the writer; for people.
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
        Mark { state: State::Here, place: String::new(), generation, at, format: Format::CURRENT }
    }
}

impl Record for Mark {
    const TABLE: &'static str = "cell/";
    const ABOUT: About<Mark> = About::new("mark of the cell", WrittenBy::Both);
    const VERSION: u8 = 2;
    type Stored = stored::Mark;

    fn version(&self) -> u8 {
        if self.format > Format::PREVIOUS { 2 } else { 1 }
    }

    fn id(&self) -> String {
        Mark::ID.to_owned()
    }

    fn to_stored(&self) -> stored::Mark {
        let state = match self.state {
            State::Arriving => stored::State::Arriving,
            State::Here => stored::State::Here,
            State::Left => stored::State::Left,
        };
        stored::Mark {
            state: state.into(),
            place: self.place.clone(),
            generation: self.generation.as_u64(),
            at_us: self.at.as_micros(),
            format: self.format.to_field(),
        }
    }

    fn from_stored(stored: stored::Mark) -> Result<Mark, String> {
        let state = match stored.state() {
            stored::State::Arriving => State::Arriving,
            stored::State::Here => State::Here,
            stored::State::Left => State::Left,
            stored::State::Unspecified => return Err(format!("no such state: {}", stored.state)),
        };
        let generation = Generation::new(stored.generation).ok_or("no such generation")?;
        let (at, format) = (Wall::from_micros(stored.at_us), Format::new(stored.format));
        Ok(Mark { state, place: stored.place, generation, at, format })
    }
}

/// No cell can run on a store.
#[derive(Debug, thiserror::Error)]
pub enum NotACell {
    /// The cell goes on elsewhere.
    #[error(
        "the cell has left this store: since generation {generation} it is in {to}. Start it from there; the data here is as \
         it was then"
    )]
    Left {
        /// Where.
        to: String,
        /// Since when.
        generation: Generation,
    },
    /// It holds a part of a cell.
    #[error("this store holds only a part of {from}: the copy or restore that began it has not ended; run that again")]
    Half {
        /// Where the rest is.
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
    /// It cannot be asked now.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// It says what this release does not understand.
    #[error("this release does not understand the state of the store: start the release that wrote it")]
    Damaged(#[from] DecodeError),
}

/// Whether a cell may run on `store`. Asked before anything is read or written there.
///
/// # Errors
/// Says why not, and what to do about it.
pub async fn check(store: &dyn Store) -> Result<(), NotACell> {
    judge(Mark::of(store).await?.as_ref(), Format::CURRENT).map(drop)
}

/// The precondition for the commits of a process that supports formats up to `supported`, and the level of the cell.
///
/// # Errors
/// If that process must not commit.
pub async fn precondition(store: &dyn Store, supported: Format) -> Result<(Precondition, Format), NotACell> {
    let mark = Mark::of(store).await?;
    let format = judge(mark.as_ref(), supported)?;
    let unchanged = match mark {
        Some((_, revision)) => Precondition::RevisionIs(Mark::KEY, revision),
        None => Precondition::Absent(Mark::KEY),
    };
    Ok((unchanged, format))
}

/// The format level of the cell, and the revision since which it applies ([`Revision::ZERO`] for the previous format).
pub fn level(reader: &Reader<'_>) -> (Format, Revision) {
    match reader.get::<Mark>(&Mark::ID) {
        Ok(Some((mark, revision))) if mark.format > Format::PREVIOUS => (mark.format, revision),
        // A process exits if it cannot read the mark: see `left`.
        Ok(_) | Err(_) => (Format::PREVIOUS, Revision::ZERO),
    }
}

/// Adds to `txn` that the cell has the current format from now on. Adds nothing if it has that already.
pub fn raise(reader: &Reader<'_>, txn: &mut Txn, now: Wall) -> Result<(), DecodeError> {
    match reader.get::<Mark>(&Mark::ID)? {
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

/// Completes once no cell may run any more on the store that `view` follows, and says why: for a process that was forgotten
/// when the cell was stopped to go elsewhere, or was upgraded.
pub async fn left(view: &View) -> NotACell {
    loop {
        let (seen, mark) = view.peek(|reader| (reader.revision(), reader.get::<Mark>(&Mark::ID)));
        if let Err(why) = mark.map_err(NotACell::from).and_then(|mark| judge(mark.as_ref(), Format::CURRENT)) {
            return why;
        }
        view.advanced(seen).await;
    }
}

/// The level of the cell, if a process that supports formats up to `supported` may use the store.
fn judge(mark: Option<&(Mark, Revision)>, supported: Format) -> Result<Format, NotACell> {
    let Some((mark, _)) = mark else { return Ok(Format::PREVIOUS) };
    match mark.state {
        State::Here if mark.format > supported => Err(NotACell::TooNew { format: mark.format, supported }),
        State::Here => Ok(mark.format),
        State::Left => Err(NotACell::Left { to: mark.place.clone(), generation: mark.generation }),
        State::Arriving => Err(NotACell::Half { from: mark.place.clone() }),
    }
}
