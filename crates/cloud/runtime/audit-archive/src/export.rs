//! Sends the log to S3 and to syslog, at least once.
//!
//! An export reads the local segment files, so an outage of its destination delays nothing else. Its cursor is in the
//! store and advances after delivery. The first coordinator by name exports, and the next one continues if that fails.

mod syslog;

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use config::{Syslog, keys};
use futures_util::future::select;
use object_store::ObjectStoreExt;
use prost::Message;
use proto::audit::state::v1::{Entry, ExportCursor};
use serde_json::{Value, json};
use store::{About, DecideError, Record, RecordLimit, Redaction, WrittenBy};

use crate::archive::Archive;
use crate::block_set::{self, label};
use crate::filter::ENTRY_VERSION;
use crate::problems::Topic;
use crate::replica::segment_name;
use crate::segment::{self, Block};

const RETRY_FIRST: Duration = Duration::from_secs(1);
const RETRY_LAST: Duration = Duration::from_secs(60);
/// The time for the delivery of one segment.
const DELIVERY_WAIT_MAX: Duration = Duration::from_secs(120);
/// The pause after an upload that reached the end of the log, so that a busy cell does not create many tiny objects.
const S3_PAUSE: Duration = Duration::from_secs(30);

/// A kind of destination.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Sink {
    S3,
    Syslog,
}

impl Sink {
    fn name(self) -> &'static str {
        match self {
            Sink::S3 => "s3",
            Sink::Syslog => "syslog",
        }
    }
}

/// The progress of an export. There is one for each sink, and nothing removes it.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Cursor(ExportCursor);

impl Record for Cursor {
    const TABLE: &'static str = "audit/export/";
    const ABOUT: About<Cursor> =
        About::new("audit log export", WrittenBy::Cell, RecordLimit::Operators).with_redaction(Redaction::Withheld);
    type Stored = ExportCursor;
    type Id = str;

    fn id(&self) -> String {
        self.0.sink.clone()
    }

    fn to_stored(&self) -> ExportCursor {
        self.0.clone()
    }

    fn from_stored(stored: ExportCursor) -> Result<Cursor, String> {
        Ok(Cursor(stored))
    }
}

pub(crate) async fn run(archive: Arc<Archive>, sink: Sink) {
    let (settings, directory, world) = (&archive.context.settings, &archive.context.directory, archive.world());
    let topic = Topic::Export(sink.name());
    let mut retry = throttle::Retry::new(RETRY_FIRST, RETRY_LAST);
    loop {
        let (configuration, listings) = (settings.revision(), directory.control_changes());
        let (destination, key, wake) = match sink {
            Sink::S3 => (settings.get(&keys::AUDIT_BUCKET).map(|it| it.to_string()), "audit.bucket", &archive.wake_s3),
            Sink::Syslog => {
                (settings.get(&keys::AUDIT_SYSLOG).map(|it| it.to_string()), "audit.syslog", &archive.wake_syslog)
            }
        };
        // A restored copy would mix its entries into the original's log. The cursor waits, so none is skipped.
        let Some(destination) = destination.filter(|_| settings.get(&keys::REPLACES_ORIGINAL)) else {
            archive.problems.set(topic.clone(), None);
            settings.changed(configuration).await;
            continue;
        };
        let export = Export { archive: &archive, sink, destination };
        let result = if archive.peers.rank() == 0 { Box::pin(export.step()).await } else { Ok(false) };
        let problem = |error| {
            format!(
                "the export of the audit log to {} fails ({error}): check {key} and the receiver",
                export.destination
            )
        };
        archive.problems.set(topic.clone(), result.as_ref().err().map(problem));
        let reconfigured = pin!(settings.changed(configuration));
        match result {
            Ok(true) => {
                retry.reset();
                if sink == Sink::S3 && export.backlog() <= 1 {
                    select(reconfigured, world.sleep(S3_PAUSE)).await;
                }
            }
            Ok(false) => {
                let (woken, relisted) = (pin!(wake.notified()), pin!(directory.control_changed(listings)));
                select(reconfigured, select(woken, relisted)).await;
            }
            Err(_) => {
                select(reconfigured, world.sleep(retry.pause(world))).await;
            }
        }
    }
}

struct Export<'a> {
    archive: &'a Archive,
    sink: Sink,
    destination: String,
}

impl Export<'_> {
    /// The last block that this destination has received; 0 for a new destination.
    fn cursor(&self) -> u64 {
        let cursor = self.archive.context.view.peek(|reader| reader.get::<Cursor>(self.sink.name())).ok().flatten();
        cursor.filter(|(cursor, _)| cursor.0.destination == self.destination).map_or(0, |(cursor, _)| cursor.0.block)
    }

    /// The number of files with blocks that wait.
    fn backlog(&self) -> usize {
        let cursor = self.cursor();
        self.archive.replica.segments().iter().filter(|segment| segment.summary.last > cursor).count()
    }

    /// Delivers the waiting blocks of one file. Returns whether there were any.
    async fn step(&self) -> Result<bool, String> {
        let Archive { replica, unobtainable, .. } = self.archive;
        let Some(head) = self.archive.peek_head() else { return Ok(false) };
        replica.open().await.map_err(|error| error.to_string())?;
        let due = head.retained().without(&unobtainable.lock());
        let Some(first) = due.first_from(self.cursor().saturating_add(1)) else { return Ok(false) };
        let segment = replica.segments().into_iter().find(|it| (it.first..=it.summary.last).contains(&first));
        // A missing block is being fetched, and its arrival wakes this task.
        let Some(segment) = segment else { return Ok(false) };
        let mut blocks = segment::parse(&replica.read(&segment).await.map_err(|error| error.to_string())?).blocks;
        blocks.retain(|block| block.header.number() >= first && due.contains(block.header.number()));
        let consecutive = blocks.iter().zip(first..).take_while(|(block, number)| block.header.number() == *number);
        let count = consecutive.count();
        let Some(last) = blocks[..count].last().map(|block| block.header.number()) else {
            return Err(format!("block {} in {} is damaged", label(first), segment_name(segment.file)));
        };
        let delivered = self.archive.world().timeout(DELIVERY_WAIT_MAX, Box::pin(self.deliver(&blocks[..count]))).await;
        delivered.map_err(|error| error.to_string())??;
        self.advance(last).await?;
        Ok(true)
    }

    async fn deliver(&self, blocks: &[Block]) -> Result<(), String> {
        let context = &self.archive.context;
        match self.sink {
            Sink::S3 => {
                let lines: String = objects(blocks).map(|object| crate::json::line(&object) + "\n").collect();
                let bucket = context.buckets.open(&self.destination)?;
                let put = bucket.put(&object_name(blocks).into(), lines.into()).await;
                put.map(drop).map_err(|error| error.to_string())
            }
            Sink::Syslog => {
                let receiver = Syslog::parse(&self.destination).ok_or("it is not a valid syslog address")?;
                let messages: Vec<String> = objects(blocks).map(|it| syslog::message(&context.own.cell, it)).collect();
                syslog::send(self.archive.world(), &receiver, &messages).await.map_err(|error| error.to_string())
            }
        }
    }

    async fn advance(&self, block: u64) -> Result<(), DecideError> {
        let (view, destination) = (&self.archive.context.view, self.destination.clone());
        let cursor = Cursor(ExportCursor { sink: self.sink.name().to_owned(), destination, block });
        let decided = view.decide(|reader, txn| {
            reader.skip_unreadable();
            txn.upsert(cursor.key(), reader.revision_of(&cursor.key()), cursor.encode());
            Ok::<(), DecideError>(())
        });
        if let Some(revision) = decided.await?.revision {
            view.reach(revision).await?;
        }
        Ok(())
    }
}

/// `DATE/GENERATION-FIRST-LAST.jsonl`. Objects with the same name have the same content, so a repeated upload is harmless.
fn object_name(blocks: &[Block]) -> String {
    let (Some(first), Some(last)) = (blocks.first(), blocks.last()) else { return String::new() };
    let time = crate::json::timestamp(first.header.fields.chained_us);
    let date = time.split('T').next().unwrap_or_default();
    let ((generation, first), (_, last)) =
        (block_set::split(first.header.number()), block_set::split(last.header.number()));
    format!("{date}/{generation:04}-{first:012}-{last:012}.jsonl")
}

/// The entries of `blocks`, each with its block's hash, which anchors the chain outside the cell.
fn objects(blocks: &[Block]) -> impl Iterator<Item = Value> + '_ {
    blocks.iter().flat_map(|block| {
        let (number, hash) = (label(block.header.number()), hex::encode(block.header.hash()));
        block.records().map(move |record| {
            let entry = record.value.strip_prefix(&[ENTRY_VERSION]).and_then(|message| Entry::decode(message).ok());
            let mut object = match entry {
                Some(entry) => crate::json::object(record.sequence, &entry),
                None => json!({ "sequence": record.sequence, "unreadable": hex::encode(record.value) }),
            };
            object["block"] = number.clone().into();
            object["block_hash"] = hash.clone().into();
            object
        })
    })
}
