//! Copies a cell from one store into another, and abandons the old one.
//!
//! The steps happen in this order, each durable before the next. A crash leaves the stores in the state after the last
//! completed step:
//!
//! | step | the source | the target |
//! | --- | --- | --- |
//! | nothing yet | active | empty |
//! | mark the target as being filled | active | not usable |
//! | fill and compare the target | active | not usable |
//! | mark the source as abandoned | refuses to start | not usable |
//! | mark the target as complete | refuses to start | active |
//!
//! So two active cells never exist. A rerun resumes: a source that was abandoned for the same target cannot have
//! changed, and is copied again. Between the fourth and the fifth step no cell can start until the copy is rerun; the
//! opposite order would permit two.
//!
//! A source that only one process can open does not change during the copy. Any other source may change until it is
//! marked as abandoned. So that mark must be the very next commit after the copied state; otherwise the copy is refused
//! and must be rerun with the cell's processes stopped.

use proto::release::Format;
use store::{CommitError, KeyRange, Record, Revision, Store, Txn};
use store_format::{Mark, NotACell, State};
use world::Wall;

use crate::copy::fill::{self, CopyError, FillSummary, Transform};

/// The names of both stores, for messages and marks. They must be the same in each run.
#[derive(Clone, Debug)]
pub struct StoreNames {
    /// The source, as the target records it.
    pub from: String,
    /// The target, as the source records it.
    pub to: String,
    /// The current time.
    pub at: Wall,
}

/// Copies all of `source` to `target`, which must be empty or partly filled by an earlier run, and of a later
/// generation than the source. May be rerun after a crash at any point. Once it returns, the cell is in `target`.
///
/// # Errors
/// See [`CopyError`]. The source stays the active cell, unless it is already marked as abandoned: then the copy must be
/// rerun.
pub async fn copy(
    source: &dyn Store,
    target: &dyn Store,
    ends: &StoreNames,
    carry: Transform<'_>,
) -> Result<FillSummary, CopyError> {
    let left = abandoned_at(source, ends).await?;
    let (before, generation) = (source.head().await?.generation(), target.head().await?.generation());
    if generation <= before {
        let wanted = before.next().unwrap_or(before);
        return Err(CopyError::Generation { found: generation, wanted });
    }
    let format = Mark::of(source).await?.map_or(Format::V2, |(mark, _)| mark.format);
    if format > Format::CURRENT {
        return Err(NotACell::TooNew { format, supported: Format::CURRENT }.into());
    }
    let arriving = Mark { state: State::Filling, location: ends.from.clone(), generation, at: ends.at, format };
    let here = |mark: &Mark| mark.state == State::Complete && mark.location == ends.from;
    if let Some(revision) = left
        && let Some((mark, at)) = Mark::of(target).await?
        && here(&mark)
    {
        // An earlier run made the last commit, but its response was lost.
        return Ok(FillSummary { entries: 0, revision, mark: at });
    }
    let filled = fill::fill_and_compare(source, target, &arriving, carry).await?;
    if left.is_none() {
        abandon(source, ends, &arriving, filled.revision).await?;
    }
    fill::complete(target, &arriving, &filled, Txn::new()).await?;
    Ok(filled)
}

/// The revision at which an earlier run abandoned the source for this target, if one did.
async fn abandoned_at(source: &dyn Store, ends: &StoreNames) -> Result<Option<Revision>, CopyError> {
    match Mark::of(source).await? {
        None | Some((Mark { state: State::Complete, .. }, _)) => Ok(None),
        Some((Mark { state: State::Abandoned, location: place, .. }, at)) if place == ends.to => Ok(Some(at)),
        Some((Mark { state: State::Abandoned, location: to, generation, .. }, _)) => {
            Err(NotACell::Abandoned { to, generation }.into())
        }
        Some((Mark { state: State::Filling, location: from, .. }, _)) => Err(NotACell::Incomplete { from }.into()),
    }
}

/// Marks the source as abandoned, in the commit right after `copied`.
async fn abandon(source: &dyn Store, ends: &StoreNames, arriving: &Mark, copied: Revision) -> Result<(), CopyError> {
    let left = Mark { state: State::Abandoned, location: ends.to.clone(), ..arriving.clone() };
    let before = Mark::of(source).await?;
    if source.head().await? != copied {
        return Err(CopyError::StillWritten);
    }
    let mut txn = Txn::new();
    txn.upsert(Mark::KEY, before.as_ref().map(|(_, revision)| *revision), left.encode());
    match fill::commit(source, txn).await {
        Ok(_) | Err(CommitError::Conflict { .. }) => {}
        Err(error) => return Err(CopyError::Commit(error)),
    }
    match Mark::of(source).await? {
        Some((found, at)) if found == left && first_after(source, copied).await == Some(at) => Ok(()),
        // Abandoned, but not directly after the copied state; or another writer set the mark.
        Some(_) | None => Err(CopyError::StillWritten),
    }
}

/// The first commit after `revision`, if there is one. It cannot be computed, because some engines skip revisions.
/// `None`: that history has been compacted.
async fn first_after(source: &dyn Store, revision: Revision) -> Option<Revision> {
    let mut watch = source.watch(&KeyRange::all(), revision).await.ok()?;
    watch.next().await.ok()?.first().map(|batch| batch.revision)
}
