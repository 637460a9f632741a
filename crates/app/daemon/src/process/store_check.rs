//! Checks a store before a cell runs on it.

use anyhow::{Context, bail};
use store::{CommitError, Record, Revision, Store, Txn};
use store_format::Mark;
use world::World;

use crate::home::Home;

/// Checks that a cell may run on `store`. An empty store starts a new cell, unless this home has seen one before: then
/// the data was lost.
pub async fn admit(home: &Home, store: &dyn Store) -> anyhow::Result<()> {
    let may_have_moved = home.cell.joined.is_some() && home.cell.store.is_embedded();
    store_format::mark::check(store).await.context(if may_have_moved {
        "this host cannot use the store of the cell; if that has moved to etcd since this host joined, create \
         a token and run mainstay join here again"
    } else {
        "no cell can run on this store"
    })?;
    if !note(home, store.head().await?)? && home.noted_generation()?.is_some() {
        bail!(
            "the store of this cell ({}) is empty, and held the cell before. Restore it from a backup, with `mainstay \
             restore --from DESTINATION` (docs/operator/recovery.md)",
            home.cell.store
        );
    }
    Ok(())
}

/// Starts a new cell at the newest format level. Changes nothing unless `store` is empty.
pub async fn mark_if_new(world: &World, store: &dyn Store) -> anyhow::Result<()> {
    let deadline = world.now() + store::DECIDE_TIMEOUT;
    loop {
        let head = store.head().await?;
        if head > Revision::first_of(head.generation()) {
            return Ok(());
        }
        let mut txn = Txn::new();
        txn.create(Mark::KEY, Mark::of_new_cell(head.generation(), world.wall()).encode());
        match store.commit(txn).await {
            Ok(_) | Err(CommitError::Conflict { .. }) => return Ok(()),
            Err(CommitError::Unknown { .. }) if world.now() < deadline => {}
            Err(error) => return Err(error).context("cannot create the cell in its store"),
        }
    }
}

/// Records the generation of the store at `head` in `home`. This marks that the home has seen the cell, and ensures that
/// a later restore gets a higher generation. Returns `false` if the store is empty.
pub fn note(home: &Home, head: Revision) -> anyhow::Result<bool> {
    let holds_something = head > Revision::first_of(head.generation());
    if holds_something {
        home.note_generation(head.generation())?;
    }
    Ok(holds_something)
}

#[cfg(test)]
mod tests {
    use store::Key;
    use world::os::OsHost;

    use super::*;
    use crate::home::HomeOptions;

    #[tokio::test]
    async fn empty_store_starts_a_cell_but_does_not_replace_one() {
        let dir = tempfile::tempdir().unwrap();
        let world = OsHost::world(tokio::runtime::Handle::current(), dir.path());
        let home = Home::open_or_create(&world, &dir.path().join("home"), &HomeOptions::default()).unwrap();
        let store = store::memory::open(&world);
        admit(&home, &store).await.unwrap();
        admit(&home, &store).await.expect("the first start was killed before anything was written");
        let mut txn = store::Txn::new();
        txn.create(Key::from("a"), "");
        store.commit(txn).await.unwrap();
        assert!(note(&home, store.head().await.unwrap()).unwrap());
        let refused = admit(&home, &store::memory::open(&world)).await.unwrap_err().to_string();
        assert!(refused.contains("mainstay restore"), "{refused}");
        admit(&home, &store).await.unwrap();
    }
}
