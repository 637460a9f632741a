//! Converts a cell of format 1 to 3, once. No other code runs a cell below [`Format::PREVIOUS`].
//!
//! Old records stay readable, so a conversion is one commit: it raises the level, and sets the keys whose defaults have
//! changed. A kill leaves the old cell or the converted one. The target is the previous level, so that the previous release
//! still runs on the cell until `mainstay upgrade finish`.
//!
//! A store on etcd is not converted: processes of an old release may be running on it.

use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use anyhow::Context;
use config::keys;
use proto::release::Format;
use store::port::Snapshot;
use store::{Key, KeyRange, Record, Store, Txn};
use store_admin::copy::backup::{Header, Writer};
use store_format::{Mark, State};
use world::World;

use crate::home::Home;

/// The records before the conversion, in the home. `mainstay restore` reads that file.
const SAVED_COPY: &str = "store/before-conversion.backup";

/// A process that does not own its store has found it at an old level.
#[derive(Debug, thiserror::Error)]
#[error(
    "the cell has format {0}, and this release runs only formats {previous} and {current}. Nothing was changed. Install \
     release 0.3.0 on all hosts, run `mainstay upgrade finish`, and then install this release \
     (docs/operator/upgrade.md#older-cells)",
    previous = Format::PREVIOUS,
    current = Format::CURRENT
)]
pub struct OldClusterError(Format);

/// The level of the cell in `store`, if it needs a conversion.
async fn find_old_level(store: &dyn Store) -> anyhow::Result<Option<Format>> {
    // etcd scans all keys of a range, whatever the limit. In a large cell that outlasts the timeout, so only a store
    // without a mark is listed.
    let is_marked = Mark::of(store).await?.is_some();
    let has_records = is_marked || !store.range(&KeyRange::all(), 1).await?.entries.is_empty();
    // The mark is read again: another process may be creating the cell, and writes its mark first.
    let level = match Mark::of(store).await? {
        Some((mark, _)) => (mark.state == State::Complete).then_some(mark.format),
        None => has_records.then_some(Format::V2),
    };
    Ok(level.filter(|level| *level < Format::PREVIOUS))
}

/// Refuses a store that needs a conversion.
pub async fn refuse_old_level(store: &dyn Store) -> anyhow::Result<()> {
    find_old_level(store).await?.map_or(Ok(()), |level| Err(OldClusterError(level).into()))
}

/// Converts the embedded store of `home`, if it needs that. No other process may be using it.
pub async fn convert_home(world: &World, home: &Home, store: &dyn Store) -> anyhow::Result<()> {
    let Some(level) = find_old_level(store).await? else { return Ok(()) };
    let snapshot = store.snapshot().await?;
    let header = Header {
        cell: home.cell.name.clone(),
        revision: snapshot.revision(),
        at: world.wall(),
        release: proto::release::VERSION.to_owned(),
        cell_format: level,
    };
    let copy = home.path(SAVED_COPY);
    let saved = save_copy(&header, snapshot, &copy).await;
    saved.with_context(|| format!("the cell was not converted from format {level}: cannot save {}", copy.display()))?;

    let mut txn = retain_defaults(store.snapshot().await?).await?;
    match Mark::of(store).await? {
        Some((mark, revision)) => txn.replace(Mark::KEY, revision, Mark { format: Format::PREVIOUS, ..mark }.encode()),
        None => {
            let mark = Mark::of_new_cell(header.revision.generation(), header.at);
            txn.create(Mark::KEY, Mark { format: Format::PREVIOUS, ..mark }.encode())
        }
    };
    store.commit(txn).await.with_context(|| format!("cannot convert the cell from format {level}"))?;
    tracing::warn!(from = %level, to = %Format::PREVIOUS, copy = %copy.display(), "the cell's format was converted");
    Ok(())
}

/// Converts a backup during its restore: raises `mark`, and returns the writes for the commit that completes the store.
pub async fn convert_backup(mark: &mut Mark, records: Box<dyn Snapshot>) -> anyhow::Result<Txn> {
    if mark.format >= Format::PREVIOUS {
        return Ok(Txn::new());
    }
    mark.format = Format::PREVIOUS;
    retain_defaults(records).await
}

/// The writes that disable the features of format 4 which are on by default, unless `records` configure them.
async fn retain_defaults(mut records: Box<dyn Snapshot>) -> anyhow::Result<Txn> {
    let mut txn = Txn::new();
    config::source::put_cell_value(&mut txn, keys::AUTO_RESTART.spec(), "false");
    config::source::put_cell_value(&mut txn, keys::BIN_RETENTION.spec(), "0");
    loop {
        let page = records.next().await?;
        if page.is_empty() {
            return Ok(txn);
        }
        let is_configured = |key: &Key| page.iter().any(|(stored, _)| stored == key);
        txn.ops.retain(|op| !is_configured(op.key()));
    }
}

/// Writes a durable backup file. It appears only when it is complete.
async fn save_copy(header: &Header, mut records: Box<dyn Snapshot>, path: &Path) -> anyhow::Result<()> {
    let part = path.with_extension("part");
    let mut file = File::options().write(true).create(true).truncate(true).mode(0o600).open(&part)?;
    let (mut writer, first) = Writer::begin(header);
    file.write_all(&first)?;
    loop {
        let page = records.next().await?;
        if page.is_empty() {
            break;
        }
        file.write_all(&writer.page(&page))?;
    }
    file.write_all(&writer.end())?;
    file.sync_all()?;
    fs::rename(&part, path)?;
    Ok(File::open(path.parent().context("it has no directory")?)?.sync_all()?)
}

#[cfg(test)]
mod tests;
