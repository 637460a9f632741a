//! The state that the archive's tasks share, and the transfer of blocks into the local replica.

use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use audit_log::StoredEntry;
use blobstore::s3::Buckets;
use config::{Settings, keys};
use names::{Directory, Listing};
use parking_lot::Mutex;
use pki::Identity;
use signing::{Signer, Verifier};
use store::{CompleteView, Reader, Record, Revision};
use telemetry::Ring;
use tokio::sync::Notify;
use world::{DiskError, World};

use crate::block_set::{BlockSet, label};
use crate::chain::{DAY_US, Head, Snapshot};
use crate::peers::Peers;
use crate::problems::{Problems, Topic};
use crate::replica::Replica;
use crate::retention::Retention;
use crate::segment::{self, Block};

/// This many entries in the store are reported as a backlog: ten seconds at the highest rate.
const BACKLOG_ENTRIES: usize = 30_000;

/// The parts of its process that the archive uses.
pub struct Context {
    /// The identity of this process.
    pub own: Identity,
    /// The folder of the segment files.
    pub folder: PathBuf,
    /// The view of the store.
    pub view: CompleteView,
    /// The spans and the world of this process.
    pub ring: Arc<Ring>,
    /// Channels to other processes.
    pub peers: Arc<dyn rpc::Peers>,
    /// The cell's processes.
    pub directory: Arc<Directory>,
    /// The configuration.
    pub settings: Arc<Settings>,
    /// Signs blocks.
    pub signer: Arc<Signer>,
    /// Verifies blocks, also those that were signed under a retired CA.
    pub verifier: Arc<Verifier>,
    /// Opens the bucket of the export.
    pub buckets: Arc<dyn Buckets>,
    /// The ids of the projects with a name. An entry has only the id of a resource's project.
    pub project_ids: fn(&Reader<'_>, &str) -> Vec<String>,
}

/// The audit log in one process.
pub struct Archive {
    pub(crate) context: Context,
    pub(crate) replica: Replica,
    pub(crate) peers: Peers,
    pub(crate) problems: Problems,
    /// Missing blocks that no other replica has either.
    pub(crate) unobtainable: Mutex<BlockSet>,
    pub(crate) wake_maintenance: Notify,
    pub(crate) wake_s3: Notify,
    pub(crate) wake_syslog: Notify,
}

impl Archive {
    pub(crate) fn new(context: Context) -> Archive {
        let Context { own, folder, ring, peers, directory, .. } = &context;
        let peers = Peers {
            own: own.clone(),
            ring: Arc::clone(ring),
            channels: Arc::clone(peers),
            directory: Arc::clone(directory),
            view: context.view.clone(),
        };
        Archive {
            replica: Replica::new(ring.world(), folder.clone()),
            problems: Problems::new(ring.world()),
            peers,
            context,
            unobtainable: Mutex::default(),
            wake_maintenance: Notify::new(),
            wake_s3: Notify::new(),
            wake_syslog: Notify::new(),
        }
    }

    /// The conditions that need an operator, each with its fix.
    pub fn problems(&self) -> Vec<String> {
        let mut problems = self.problems.lasting();
        if self.context.view.peek(|reader| reader.range(StoredEntry::all()).nth(BACKLOG_ENTRIES).is_some()) {
            problems.push(format!(
                "more than {BACKLOG_ENTRIES} audit log entries wait in the store: check the load and the disks of the \
                 control hosts"
            ));
        }
        problems
    }

    pub(crate) fn world(&self) -> &World {
        self.context.ring.world()
    }

    pub(crate) fn retention(&self) -> Retention {
        let days = self.context.settings.get(&keys::AUDIT_RETENTION_DAYS);
        Retention { time: self.world().time(), span: Duration::from_micros(days * DAY_US) }
    }

    /// The head as the view has it, without a request to the store.
    pub(crate) fn peek_head(&self) -> Option<Head> {
        self.context.view.peek(|reader| reader.get::<Head>(Head::ID)).ok().flatten().map(|(head, _)| head)
    }

    /// The newest head, with its entries.
    pub(crate) async fn read_head(&self) -> Result<Snapshot, String> {
        let read = self.context.view.read_skipping_unreadable(|reader| Snapshot::read(reader, Revision::ZERO, 0));
        read.await.map_err(|error| error.to_string())?.map_err(|error| error.to_string())
    }

    pub(crate) fn wake_exports(&self) {
        self.wake_s3.notify_one();
        self.wake_syslog.notify_one();
    }

    /// Records the result of a disk access for the status.
    pub(crate) fn note_disk<T>(&self, result: Result<T, DiskError>) -> Result<T, String> {
        let problem = |error| format!("the audit log cannot be written ({error}): free space, or repair the disk");
        self.problems.set(Topic::Disk, result.as_ref().err().map(problem));
        result.map_err(|error| error.to_string())
    }

    /// Records the result of a replication for the status.
    pub(crate) fn note_replica(&self, replica: &Identity, result: &Result<(), String>) {
        let problem = |error| {
            format!("{replica} does not store the audit log ({error}), so new entries lack a replica: check its host")
        };
        self.problems.set(Topic::Replica(replica.to_string()), result.as_ref().err().map(problem));
    }

    async fn store(&self, blocks: &[Block]) -> Result<(), String> {
        let stored = self.note_disk(self.replica.store(blocks).await);
        self.wake_exports();
        stored
    }

    /// Makes the snapshot's head durable in the local replica: from the store if possible, or else from a peer.
    pub(crate) async fn store_head(&self, snapshot: &Snapshot) -> Result<(), String> {
        let Some(Head { header, .. }) = snapshot.head() else { return Ok(()) };
        self.replica.open().await.map_err(|error| error.to_string())?;
        if self.replica.contains(header) {
            return Ok(());
        }
        let stored = match snapshot.head_block() {
            Some(block) => self.store(&[block]).await,
            None => {
                self.fetch(&BlockSet::from(header.number()..=header.number())).await;
                Ok(())
            }
        };
        self.wake_maintenance.notify_one();
        stored?;
        match self.replica.contains(header) {
            true => Ok(()),
            false => {
                Err(format!("block {} is neither in the store nor in a reachable replica", label(header.number())))
            }
        }
    }

    /// Copies those of `wanted` that the replica lacks from its peers. Returns whether all of them answered.
    pub(crate) async fn fetch(&self, wanted: &BlockSet) -> bool {
        let mut all_answered = true;
        for peer in self.peers.all() {
            let missing: Vec<RangeInclusive<u64>> = wanted.without(&self.replica.blocks()).ranges().collect();
            if !peer.takes_calls() {
                all_answered = false;
                continue;
            }
            for range in missing {
                if let Err(error) = self.fetch_range(&peer, range).await {
                    tracing::debug!(peer = %peer.identity, error, "cannot fetch blocks of the audit log");
                    all_answered = false;
                    break;
                }
            }
        }
        all_answered
    }

    async fn fetch_range(&self, peer: &Listing, mut range: RangeInclusive<u64>) -> Result<(), String> {
        while !range.is_empty() {
            let blocks = segment::parse(&self.peers.fetch(peer, range.clone()).await?).blocks;
            let Some(last) = blocks.last().map(|block| block.header.number()) else { break };
            self.check_fetched(&blocks, &range)?;
            self.store(&blocks).await?;
            tracing::info!(peer = %peer.identity, through = label(last), "fetched missing blocks of the audit log");
            let Some(next) = last.checked_add(1) else { break };
            range = next..=*range.end();
        }
        Ok(())
    }

    /// Checks that each block was requested, and is signed or linked from its successor.
    fn check_fetched(&self, blocks: &[Block], requested: &RangeInclusive<u64>) -> Result<(), String> {
        for (position, Block { header, .. }) in blocks.iter().enumerate() {
            let next = blocks.get(position + 1).map(|block| &block.header);
            if !requested.contains(&header.number()) || next.is_some_and(|next| next.number() <= header.number()) {
                return Err(format!("block {} was not requested", label(header.number())));
            }
            if next.is_none_or(|next| next.fields.previous_hash != header.hash()[..]) {
                header.check_signature(&self.context.verifier)?;
            }
        }
        Ok(())
    }
}
