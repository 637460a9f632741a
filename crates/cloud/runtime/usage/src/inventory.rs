//! The inventory: the sizes of all billable resources, written to the audit log when it begins and once a month.
//!
//! Each commit adds one batch as an entry and advances [`Progress`], which is its precondition. So all coordinators may
//! work on it, any may die, and each batch is written once. Batches are read from different states; every item has its
//! record's revision, which orders it among the resource's changes. A cell without billable resources writes no entry.

use std::time::Duration;

use audit_log::{Actor, ActorType, Entry, Outcome, StoredEntry, Usage};
use prost::Message;
use proto::audit::state::v1::InventoryBatch;
use proto::usage::state::v1::InventoryProgress;
use store::{About, CompleteView, Key, KeyRange, Reader, Record, RecordLimit, Redaction, Txn, WrittenBy};
use world::{TimeBounds, Wall, World};

use crate::month::Month;
use crate::size::{ResourceType, Size};

/// The most records that one batch reads under the view's lock.
const BATCH_RECORDS_MAX: usize = 500;
/// A batch ends once it has this size.
const BATCH_BYTES: usize = 64 * 1024;
/// The longest sleep, since the wall clock may be set.
const SLEEP_MAX: Duration = Duration::from_secs(3600);
const RETRY_PAUSE_MIN: Duration = Duration::from_secs(1);
/// An inventory that began further in the future is from a wrong clock, and does not replace this month's.
const FUTURE_MAX: Duration = Duration::from_secs(24 * 3600);

/// The progress of the newest inventory. It is never removed.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Progress(pub(crate) InventoryProgress);

impl Progress {
    pub(crate) const ID: &'static str = "inventory";

    /// Whether no batch is due. An inventory with a wrong date would spoil that month, and reports can do without one for a while.
    fn is_current(&self, time: TimeBounds) -> bool {
        let began = Wall::from_micros(self.0.began_us);
        let is_outdated =
            time.has_surely_passed(Month::containing(began).end()) || !time.may_have_passed(began.before(FUTURE_MAX));
        self.0.is_complete && !(is_outdated && time.is_confirmed())
    }
}

impl Record for Progress {
    const TABLE: &'static str = "usage/";
    const ABOUT: About<Progress> =
        About::new("progress of the usage inventory", WrittenBy::Cell, RecordLimit::Operators)
            .with_redaction(Redaction::Withheld);
    type Stored = InventoryProgress;
    type Id = str;

    fn id(&self) -> String {
        Progress::ID.to_owned()
    }

    fn to_stored(&self) -> InventoryProgress {
        self.0.clone()
    }

    fn from_stored(stored: InventoryProgress) -> Result<Progress, String> {
        Ok(Progress(stored))
    }
}

/// Writes inventories from the coordinator `process`, whose `view` is complete. Between them it reads only that view.
pub fn start(world: &World, view: &CompleteView, process: &str) {
    let own_world = world.clone();
    let view = view.clone();
    let process = process.to_owned();
    world.spawn("usage inventory", async move { run(&own_world, &view, &process).await });
}

async fn run(world: &World, view: &CompleteView, process: &str) {
    let mut pause = RETRY_PAUSE_MIN;
    loop {
        let time = world.time();
        let progress = view.peek(|reader| reader.get::<Progress>(Progress::ID));
        if matches!(progress, Ok(Some((progress, _))) if progress.is_current(time)) {
            world
                .sleep(time.wait_for(Month::containing(time.estimate()).end()).clamp(RETRY_PAUSE_MIN, SLEEP_MAX))
                .await;
        } else if let Err(error) = view.decide(|reader, txn| add_batch(world, process, reader, txn)).await {
            tracing::warn!(%error, "the usage inventory cannot be written; retrying");
            world.sleep(pause).await;
            pause = (pause * 2).min(SLEEP_MAX);
        } else {
            pause = RETRY_PAUSE_MIN;
        }
    }
}

/// Adds the next batch to `txn`, if one is due. An unfinished inventory is completed before the next one begins.
pub(crate) fn add_batch(world: &World, process: &str, reader: &Reader<'_>, txn: &mut Txn) -> Result<(), String> {
    let time = world.time();
    let now = time.estimate();
    let key = Progress::key_of(Progress::ID);
    let found = reader.get::<Progress>(Progress::ID).map_err(|error| error.to_string())?;
    let fresh = |first_began_us| InventoryProgress { began_us: now.as_micros(), first_began_us, ..<_>::default() };
    let mut progress = match &found {
        Some((progress, _)) if progress.is_current(time) => return Ok(()),
        Some((Progress(progress), _)) if !progress.is_complete => progress.clone(),
        Some((Progress(progress), _)) => InventoryProgress {
            clock_faults: progress.clock_faults.clone(),
            ..fresh(progress.first_began_us.min(now.as_micros()))
        },
        None => fresh(now.as_micros()),
    };
    let (usage, cursor) = read_batch(reader, &Key::new(progress.cursor.clone()));
    (progress.is_complete, progress.cursor) = (cursor.is_none(), cursor.map(|key| key.to_bytes()).unwrap_or_default());
    if !usage.is_empty() || (progress.is_complete && progress.batches > 0) {
        let batch =
            InventoryBatch { began_us: progress.began_us, number: progress.batches, is_last: progress.is_complete };
        let name = process.to_owned();
        let entry = StoredEntry(Entry {
            id: world.random::<16>().to_vec().into(),
            at_us: now.as_micros(),
            actor: Some(Actor { r#type: ActorType::Process.into(), id: name.clone(), name, ..Actor::default() }),
            process: process.to_owned(),
            action: "usage inventory".to_owned(),
            outcome: Outcome::Success.into(),
            usage,
            inventory: Some(batch),
            ..Entry::default()
        });
        txn.put(entry.key(), entry.encode());
        progress.batches += 1;
    }
    txn.upsert(key, found.map(|(_, revision)| revision), Progress(progress).encode());
    Ok(())
}

/// The sizes of the next records after `cursor`, and the next cursor; `None` after the last record.
pub(crate) fn read_batch(reader: &Reader<'_>, cursor: &Key) -> (Vec<Usage>, Option<Key>) {
    let (mut items, mut records, mut bytes) = (Vec::new(), 0, 0);
    for table in ResourceType::TABLES {
        for (key, entry) in reader.range(KeyRange::prefix(table.prefix().as_bytes()).between(Some(cursor), None)) {
            if let Some(size) = entry.record().and_then(|value| Size::of(table, value)) {
                let item = Usage { revision: entry.modified.as_u64(), ..size.to_usage(reader, key) };
                bytes += item.encoded_len();
                items.push(item);
            }
            records += 1;
            if records == BATCH_RECORDS_MAX || bytes >= BATCH_BYTES {
                return (items, Some(key.clone()));
            }
        }
    }
    (items, None)
}
