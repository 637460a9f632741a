//! Copies a cell from one store into another, and abandons the old one.
//!
//! The steps happen in this order, each durable before the next. After a crash between two, the stores are in the state
//! between:
//!
//! | step | the source | the target |
//! | --- | --- | --- |
//! | nothing yet | is the cell | is empty |
//! | the target says that it is being filled | is the cell | is no cell |
//! | it is filled, and compared | is the cell | is no cell |
//! | the source says that it is left | starts no more | is no cell |
//! | the target says that it is complete | starts no more | is the cell |
//!
//! So there is never a moment with two cells. Run again, it continues: a source that was abandoned for this same target cannot
//! have changed, and is copied again. Between the fourth and the fifth step no cell can start until the copy is run again; the
//! other order would permit two of them.
//!
//! A source that is held by one process alone does not change while the copy holds it. Any other source may change until it
//! says that it is abandoned. So that is committed as the very next commit after the copied state; otherwise the copy is
//! refused and must be run again, with the processes of the cell stopped.

use release::Format;
use store::{CommitError, KeyRange, Record, Revision, Store, Txn};
use store_format::{Mark, NotACell, State};
use world::Wall;

use crate::fill::{self, Carry, CopyError, Filled};

/// The two ends, for people and for the marks: the same words at each run.
#[derive(Clone, Debug)]
pub struct Ends {
    /// The source, as the target records it.
    pub from: String,
    /// The target, as the source records it.
    pub to: String,
    /// Now.
    pub at: Wall,
}

/// Copies all of `source` to `target`, which must be empty, or a part of an earlier run, and of the generation after the
/// source's or a later one. May be run again after a crash at any point. Once it returns, the cell is in `target`.
///
/// # Errors
/// See [`CopyError`]. The source is the cell then, unless it says itself that it is left: then only running this again helps.
pub async fn copy(source: &dyn Store, target: &dyn Store, ends: &Ends, carry: Carry<'_>) -> Result<Filled, CopyError> {
    let left = leaves(source, ends).await?;
    let (before, generation) = (source.head().await?.generation(), target.head().await?.generation());
    if generation <= before {
        let wanted = before.next().unwrap_or(before);
        return Err(CopyError::Generation { found: generation, wanted });
    }
    let format = Mark::of(source).await?.map_or(Format::PREVIOUS, |(mark, _)| mark.format);
    if format > Format::CURRENT {
        return Err(NotACell::TooNew { format, supported: Format::CURRENT }.into());
    }
    let arriving = Mark { state: State::Arriving, place: ends.from.clone(), generation, at: ends.at, format };
    let here = |mark: &Mark| mark.state == State::Here && mark.place == ends.from;
    if let Some(revision) = left
        && let Some((mark, at)) = Mark::of(target).await?
        && here(&mark)
    {
        // The last commit of an earlier run, whose answer was lost.
        return Ok(Filled { entries: 0, revision, mark: at });
    }
    let filled = fill::arrive(source, target, &arriving, carry).await?;
    if left.is_none() {
        leave(source, ends, &arriving, filled.revision).await?;
    }
    fill::complete(target, &arriving, &filled).await?;
    Ok(filled)
}

/// Whether an earlier run has left the source for this target already, and when.
async fn leaves(source: &dyn Store, ends: &Ends) -> Result<Option<Revision>, CopyError> {
    match Mark::of(source).await? {
        None | Some((Mark { state: State::Here, .. }, _)) => Ok(None),
        Some((Mark { state: State::Left, place, .. }, at)) if place == ends.to => Ok(Some(at)),
        Some((Mark { state: State::Left, place: to, generation, .. }, _)) => {
            Err(NotACell::Left { to, generation }.into())
        }
        Some((Mark { state: State::Arriving, place: from, .. }, _)) => Err(NotACell::Half { from }.into()),
    }
}

/// Lets the source say that the cell has left it, right after the state `copied`.
async fn leave(source: &dyn Store, ends: &Ends, arriving: &Mark, copied: Revision) -> Result<(), CopyError> {
    let left = Mark { state: State::Left, place: ends.to.clone(), ..arriving.clone() };
    let before = Mark::of(source).await?;
    if source.head().await? != copied {
        return Err(CopyError::StillWritten);
    }
    let mut txn = Txn::new();
    match &before {
        Some((_, revision)) => txn.replace(Mark::KEY, *revision, left.encode()),
        None => txn.create(Mark::KEY, left.encode()),
    };
    match fill::commit(source, txn).await {
        Ok(_) | Err(CommitError::Conflict { .. }) => {}
        Err(error) => return Err(CopyError::Commit(error)),
    }
    match Mark::of(source).await? {
        Some((found, at)) if found == left && first_after(source, copied).await == Some(at) => Ok(()),
        // Left, but not at once after what was copied; or others have written the mark.
        Some(_) | None => Err(CopyError::StillWritten),
    }
}

/// The first commit after `revision`, if there is one. The revision alone does not tell, because some engines skip numbers.
/// `None`: that history is not kept any more.
async fn first_after(source: &dyn Store, revision: Revision) -> Option<Revision> {
    let mut watch = source.watch(&KeyRange::all(), revision).await.ok()?;
    watch.next().await.ok()?.first().map(|batch| batch.revision)
}
