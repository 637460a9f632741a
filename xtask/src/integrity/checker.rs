//! The checker of one guest: it makes the guest write continuously, and compares every read with the disk's model.
//!
//! One request is outstanding at a time, and is repeated over UDP until the guest replies. So the writes continue
//! through pauses, migrations and reboots, without a connection that could break.

use std::net::{Ipv4Addr, UdpSocket};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use harness::SeededRng;

use super::block;
use super::disk::Disk;

const RESEND_INTERVAL: Duration = Duration::from_millis(200);
/// Allows for the boot of an emulated host on a busy machine.
const REPLIES_WITHIN: Duration = Duration::from_secs(400);
/// The request and its reply each fit into one packet.
const COMMANDS_PER_REQUEST: usize = 16;
/// One in this many continuous requests is a discard.
const DISCARD_ODDS: usize = 6;

static NEXT_NUMBER: AtomicU64 = AtomicU64::new(block::CORRUPT + 1);
/// The fsyncs that all guests have reported.
pub(super) static FSYNCS: AtomicU64 = AtomicU64::new(0);

/// The write of a new block.
pub(super) struct BlockWrite {
    slot: usize,
    offset: u64,
    number: u64,
}

impl BlockWrite {
    fn new(disk: &Disk, slot: usize) -> BlockWrite {
        let number = NEXT_NUMBER.fetch_add(1, Ordering::Relaxed);
        disk.permit(slot, number);
        BlockWrite { slot, offset: disk.geometry.locate(slot), number }
    }

    /// A write to the last slot, which the continuous writes spare. Faults recognize a disk's files and objects by it.
    pub(super) fn marker(disk: &Disk) -> BlockWrite {
        BlockWrite::new(disk, disk.geometry.count_slots() - 1)
    }

    /// Writes to every `step`th slot.
    pub(super) fn spread(disk: &Disk, step: usize) -> Vec<BlockWrite> {
        (0..disk.geometry.count_slots()).step_by(step).map(|slot| BlockWrite::new(disk, slot)).collect()
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        block::encode(self.offset, self.number).to_vec()
    }

    /// The slot is read first, so that no write hides a loss.
    fn format(&self) -> String {
        format!("read:{0}:1 write:{0}:{1}", self.offset, self.number)
    }
}

/// The continuous writes end when it is dropped.
pub(super) struct Checker(Arc<Mutex<GuestSession>>);

impl Checker {
    /// Starts the thread that sends a write after each `interval`.
    pub(super) fn start(address: &str, seed: u64, interval: Duration) -> anyhow::Result<Checker> {
        let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))?;
        socket.set_read_timeout(Some(RESEND_INTERVAL))?;
        let session = Arc::new(Mutex::new(GuestSession {
            socket,
            address: address.parse()?,
            request_id: 0,
            boot_id: String::new(),
            has_restarted: false,
            disks: Vec::new(),
            first_hot_extent: 0,
            rng: SeededRng::new(seed),
            finding: None,
        }));
        let weak = Arc::downgrade(&session);
        std::thread::spawn(move || {
            while let Some(checker) = weak.upgrade().map(Checker) {
                harness::pause(interval);
                let mut session = checker.lock();
                if session.finding.is_none() {
                    session.finding = session.change_random_slot().err();
                }
            }
        });
        Ok(Checker(session))
    }

    /// Waits for the outstanding request, so the guest must be running. The continuous writes pause during the lock.
    pub(super) fn lock(&self) -> MutexGuard<'_, GuestSession> {
        self.0.lock().expect("no thread panics with the lock")
    }
}

/// Exclusive access to a guest.
pub(super) struct GuestSession {
    socket: UdpSocket,
    address: Ipv4Addr,
    request_id: u64,
    boot_id: String,
    has_restarted: bool,
    /// The disks that are written and verified.
    pub(super) disks: Vec<Arc<Disk>>,
    first_hot_extent: usize,
    rng: SeededRng,
    /// The first error of the continuous writes.
    finding: Option<anyhow::Error>,
}

impl GuestSession {
    fn request(&mut self, serial: &str, commands: &str) -> anyhow::Result<Vec<u64>> {
        if let Some(finding) = self.finding.take() {
            return Err(finding);
        }
        self.request_id += 1;
        let prefix = format!("{} ", self.request_id);
        let request = format!("{prefix}{serial} {commands}");
        let mut datagram = [0; 2048];
        let reply = harness::poll(&format!("the guest responds for its disk {serial}"), REPLIES_WITHIN, || {
            self.socket.send_to(request.as_bytes(), (self.address, block::PORT)).map_err(|error| error.to_string())?;
            loop {
                let length = self.socket.recv(&mut datagram).map_err(|_| "no reply")?;
                if let Some(reply) = String::from_utf8_lossy(&datagram[..length]).strip_prefix(&prefix) {
                    return Ok(reply.to_owned());
                }
            }
        })?;
        let (boot_id, result) = reply.split_once(' ').context("the guest's reply has no result")?;
        self.has_restarted |= self.boot_id != boot_id;
        self.boot_id = boot_id.to_owned();
        let Some(numbers) = result.strip_prefix("ok ") else {
            bail!("the guest reports for `{commands:.80}` on disk {serial}: {result}");
        };
        Ok(numbers.split_whitespace().map(str::parse).collect::<Result<_, _>>()?)
    }

    /// Sends any number of commands. The caller records their effects in the model.
    pub(super) fn send(&mut self, disk: &Disk, commands: &[String]) -> anyhow::Result<Vec<u64>> {
        let mut numbers = Vec::new();
        for batch in commands.chunks(COMMANDS_PER_REQUEST) {
            numbers.extend(self.request(disk.serial(), &batch.join(" "))?);
        }
        Ok(numbers)
    }

    /// Waits for a guest that was started or restarted on purpose.
    pub(super) fn await_boot(&mut self) -> anyhow::Result<()> {
        self.request(block::ROOT_DISK, "")?;
        self.has_restarted = false;
        Ok(())
    }

    /// Writes and syncs in one request, so that no reboot separates them.
    pub(super) fn write(&mut self, disk: &Disk, write: &BlockWrite) -> anyhow::Result<()> {
        disk.check(write.slot, &self.request(disk.serial(), &format!("{} fsync", write.format()))?)?;
        disk.acknowledge(write.slot, write.number);
        FSYNCS.fetch_add(1, Ordering::Relaxed);
        Ok(())
    }

    /// Writes a new [marker](BlockWrite::marker), and returns its content.
    pub(super) fn mark(&mut self, disk: &Disk) -> anyhow::Result<Vec<u8>> {
        let marker = BlockWrite::marker(disk);
        self.write(disk, &marker)?;
        Ok(marker.encode())
    }

    pub(super) fn write_unsynced(&mut self, disk: &Disk, writes: &[BlockWrite]) -> anyhow::Result<()> {
        let commands: Vec<String> = writes.iter().map(BlockWrite::format).collect();
        let previous = self.send(disk, &commands)?;
        writes.iter().zip(previous).try_for_each(|(write, number)| disk.check(write.slot, &[number]))
    }

    /// Completes [`Self::write_unsynced`].
    pub(super) fn sync(&mut self, disk: &Disk, writes: &[BlockWrite]) -> anyhow::Result<()> {
        self.request(disk.serial(), "fsync")?;
        writes.iter().for_each(|write| disk.acknowledge(write.slot, write.number));
        FSYNCS.fetch_add(1, Ordering::Relaxed);
        Ok(())
    }

    /// Writes every `step`th slot, and syncs.
    pub(super) fn fill(&mut self, disk: &Disk, step: usize) -> anyhow::Result<()> {
        let writes = BlockWrite::spread(disk, step);
        self.write_unsynced(disk, &writes)?;
        self.sync(disk, &writes)
    }

    fn change_random_slot(&mut self) -> anyhow::Result<()> {
        if self.disks.is_empty() {
            return Ok(());
        }
        let disk = Arc::clone(&self.disks[self.rng.below(self.disks.len())]);
        let geometry = disk.geometry;
        // The last extent has the marker.
        let extent = (self.first_hot_extent + self.rng.below(geometry.hot_extents)) % (geometry.extents - 1);
        let slot = extent * geometry.extent_slots + self.rng.below(geometry.extent_slots);
        if self.rng.below(DISCARD_ODDS) != 0 {
            return self.write(&disk, &BlockWrite::new(&disk, slot));
        }
        // A disk may ignore a discard, but must retain the adjacent blocks.
        disk.permit(slot, block::ZEROS);
        self.request(disk.serial(), &format!("discard:{}:1", geometry.locate(slot))).map(drop)
    }

    /// Reads all slots of a disk.
    pub(super) fn verify(&mut self, disk: &Disk) -> anyhow::Result<()> {
        let geometry = disk.geometry;
        let starts = (0..geometry.count_slots()).step_by(geometry.extent_slots);
        let reads: Vec<String> =
            starts.map(|slot| format!("read:{}:{}", geometry.locate(slot), geometry.extent_slots)).collect();
        let numbers = self.send(disk, &reads)?;
        ensure!(numbers.len() == geometry.count_slots(), "the guest has read only {} blocks", numbers.len());
        ensure!(!self.has_restarted, "the guest has restarted without a request");
        disk.check(0, &numbers)
    }

    /// Reads all disks, and directs the continuous writes to other extents.
    pub(super) fn verify_all(&mut self) -> anyhow::Result<()> {
        self.first_hot_extent += 1;
        self.disks.clone().iter().try_for_each(|disk| self.verify(disk))
    }
}
