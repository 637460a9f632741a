//! The shell of taking over: gives the state machine what is known, makes the attempts that it asks for, and drives what was
//! taken.
//!
//! It sleeps until the list of coordinators changes, an operation without a live owner changes, or the machine wants to look
//! again; which it does only while there is such an operation.

use std::sync::Arc;

use futures_util::future::select;
use planted::Bug;
use store::{CommitError, Entry, Reader, Record, Revision, Txn};

use super::{Coordinator, RETRY_PAUSE, drive};
use crate::record::{JournalEntry, Work, WorkId};
use crate::takeover::{Seen, Told, Tried};

/// An operation as it is in the store.
struct Found {
    work: Work,
    revision: Revision,
    mark: Revision,
}

impl Found {
    fn seen(&self) -> Seen {
        Seen { work: self.work.id, owner: self.work.owner.clone(), mark: self.mark }
    }
}

/// The newest revision of an operation's record, written at `revision`, and its journal.
fn mark(reader: &Reader<'_>, work: WorkId, revision: Revision) -> Revision {
    reader.range(JournalEntry::of(work)).map(|(_, entry)| entry.modified).max().unwrap_or_default().max(revision)
}

impl Coordinator {
    /// Takes over operations without a live owner, until the process ends.
    pub(super) async fn take_over_from_others(self: Arc<Self>) {
        let world = self.ring.world().clone();
        loop {
            let changes = self.directory.changes();
            let news = self.take_over.lock().told(Told::by(&self.directory));
            if news {
                self.look_through().await;
            }
            let look = self.take_over.lock().look(world.now());
            for attempt in look.take {
                let coordinator = Arc::clone(&self);
                world.spawn("take over", async move { coordinator.attempt_to_take(attempt).await });
            }
            let told = std::pin::pin!(self.directory.changed(changes));
            let stirred = std::pin::pin!(self.stirred.notified());
            let due = std::pin::pin!(async {
                match look.again {
                    Some(when) => world.sleep_until(when).await,
                    None => std::future::pending().await,
                }
            });
            let _whichever_comes_first = select(select(told, stirred), due).await;
        }
    }

    /// Gives the machine every operation whose owner is not alive.
    async fn look_through(&self) {
        let forsaken = |owner: &str| self.take_over.lock().forsaken(owner);
        let seen = loop {
            let read = self.view.read_skipping_unreadable(|reader| {
                let works = reader.all::<Work>().filter_map(Result::ok).filter(|(work, _)| forsaken(&work.owner));
                let found =
                    works.map(|(work, revision)| Found { mark: mark(reader, work.id, revision), work, revision });
                found.map(|found| found.seen()).collect::<Vec<_>>()
            });
            match read.await {
                Ok(seen) => break seen,
                Err(error) => tracing::warn!(%error, "cannot look for operations without an owner yet; retrying"),
            }
            self.ring.world().sleep(RETRY_PAUSE).await;
        };
        let (now, mut machine) = (self.ring.world().now(), self.take_over.lock());
        for seen in seen {
            machine.seen(now, seen);
        }
    }

    /// Called when an operation's record was written or removed.
    pub(super) fn notice_work(self: &Arc<Self>, id: WorkId, entry: Option<&Entry>) {
        let Some(entry) = entry else { return self.take_over.lock().ended(id) };
        let Ok((Work { owner, .. }, mark)) = Work::decode_entry(entry) else { return };
        let (now, own) = (self.ring.world().now(), owner == self.options.owner);
        // The creation of an operation is no news to the one who drives it; a later change by another process is.
        if entry.modified > entry.created {
            let driven = self.active.lock().get(&id).map(|active| Arc::clone(&active.changed));
            match driven {
                Some(changed) => {
                    changed.notify_one();
                    if !own {
                        self.take_over.lock().lost(now, id);
                    }
                }
                // Taken by a commit whose outcome was unknown.
                None if own => self.begin(id),
                None => {}
            }
        }
        if self.take_over.lock().seen(now, Seen { work: id, owner, mark }) {
            self.stirred.notify_one();
        }
    }

    /// Called when an operation's journal was written.
    pub(super) fn notice_journal(&self, key: &str, entry: Option<&Entry>) {
        let mut machine = self.take_over.lock();
        if machine.is_idle() {
            return;
        }
        let work = key.split('/').next().and_then(|work| work.parse::<WorkId>().ok());
        if let (Some(work), Some(entry)) = (work, entry)
            && machine.moved(self.ring.world().now(), work, entry.modified)
        {
            self.stirred.notify_one();
        }
    }

    async fn attempt_to_take(self: &Arc<Self>, seen: Seen) {
        let work = seen.work;
        let tried = self.take(&seen).await;
        let taken = tried == Tried::Taken;
        self.take_over.lock().tried(self.ring.world().now(), work, tried);
        self.stirred.notify_one();
        if taken {
            self.begin(work);
        }
    }

    /// Takes an operation over, if it is still in the state that was seen.
    async fn take(&self, seen: &Seen) -> Tried {
        let id = seen.work;
        let read = self.view.read_skipping_unreadable(|reader| {
            let found = reader.get::<Work>(&id).ok().flatten();
            found.map(|(work, revision)| Found { mark: mark(reader, id, revision), work, revision })
        });
        let found = match read.await {
            Ok(Some(found)) if self.knows(&found.work) => found,
            Ok(_) => return Tried::Nothing,
            Err(_) => return Tried::NotNow,
        };
        if found.seen() != *seen {
            return Tried::Moved(found.seen());
        }
        let Some(name) = self.name.lock().clone() else { return Tried::Nothing };
        let generation = self.view.revision().generation();
        let taken = taken(&found.work, &self.options.owner, name.life(), generation);
        let mut txn = Txn::new();
        name.bind(&mut txn);
        if planted::is(Bug::TakesWithoutALook) {
            txn.put(taken.key(), taken.encode());
        } else {
            txn.replace(taken.key(), found.revision, taken.encode());
        }
        let (_, mut span) = drive::trace_of(self, &taken).span("take over");
        match span.note(self.view.store().commit(txn).await) {
            Ok(_) => {
                let (from, epoch) = (&seen.owner, taken.epoch.as_u64());
                tracing::info!(work = %id, subject = taken.subject, from, epoch, "took over an operation");
                Tried::Taken
            }
            Err(CommitError::Conflict { key, .. }) if self.loses_name(&key) => Tried::Nothing,
            Err(CommitError::Conflict { .. }) => Tried::Lost,
            // If it happened after all, the watch reports an operation of this coordinator.
            Err(error) => {
                tracing::info!(work = %id, %error, "cannot take over an operation yet; retrying");
                Tried::NotNow
            }
        }
    }

    fn knows(&self, work: &Work) -> bool {
        self.workflow(work).is_some()
    }
}

/// `work` as an operation of another owner.
fn taken(work: &Work, owner: &str, life: crate::name::Life, generation: store::Generation) -> Work {
    let epoch = if planted::is(Bug::TakesUnderTheOldEpoch) { work.epoch } else { work.epoch.raised(generation) };
    Work { owner: owner.to_owned(), life, epoch, taken_from: Some(work.owner.clone()), ..work.clone() }
}
