//! Pretended volumes: which have data on which node, and which guests have them.
//!
//! In a directory they have a file of their own. Each of its lines, `NODE VOLUME GIB GUEST…`, is all that the node has of the volume
//! from then on; without data that is nothing. A pool, which all nodes reach, has a name there as nodes have: `pool/NAME`. Behind the guest
//! that has a volume in it stands the number of its attachment, as `turn/NUMBER`. Behind a volume that its node lends to another stands the
//! key of the loan, as `key/KEY`. The version of its content is `content/NUMBER`.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::path::Path;

use driver::{Data, DriverError, GuestId, Loan, Observed, Volume, VolumeId};

use crate::file::{self, Book};
use crate::machine::{FakeMachine, run_of};

/// What a node has of a volume.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Kept {
    /// 0: there is no data.
    gib: u64,
    guests: BTreeSet<GuestId>,
    /// The number of the latest attachment, in a pool or by a loan.
    turn: u64,
    /// The key of the loan to another node; empty: it is not lent.
    key: String,
    /// The version of the data. 0: no guest has written to it.
    content: u64,
}

const POOL: &str = "pool/";
const TURN: &str = "turn/";
const KEY: &str = "key/";
const CONTENT: &str = "content/";

/// Where a volume is kept that a guest of `node` has.
fn place_of(node: &str, volume: &Volume) -> String {
    match &volume.lender {
        Some(lender) => lender.node.clone(),
        None => place(node, volume.pool.as_ref()),
    }
}

/// Where a volume is kept that `node` has to do with.
fn place(node: &str, pool: Option<&String>) -> String {
    pool.map_or_else(|| node.to_owned(), |pool| format!("{POOL}{pool}"))
}

#[derive(Default)]
pub(crate) struct Volumes {
    book: Option<Book>,
    kept: BTreeMap<VolumeId, BTreeMap<String, Kept>>,
    /// Keys that were told.
    keys: BTreeMap<VolumeId, String>,
    /// Volumes that two guests could write to at once, and which.
    two_writers: BTreeMap<VolumeId, BTreeSet<GuestId>>,
    /// The content that each volume must have: that of the last write, or of the volume that it was copied from.
    acknowledged: BTreeMap<VolumeId, u64>,
    /// The number of writes so far.
    writes: u64,
    /// Volumes that a guest used with other content than the acknowledged one.
    stale: BTreeSet<VolumeId>,
}

impl Volumes {
    /// Volumes that are kept in this file.
    pub(crate) fn open(path: &Path) -> std::io::Result<Volumes> {
        let mut volumes = Volumes::default();
        for (node, volume, kept) in file::whole_lines(path)?.lines().filter_map(parse) {
            volumes.put(&node, volume, kept);
        }
        let mut fresh = String::new();
        for (volume, nodes) in &volumes.kept {
            nodes.iter().for_each(|(node, kept)| line(&mut fresh, node, *volume, kept));
        }
        volumes.book = Some(Book::renew(path, &fresh)?);
        Ok(volumes)
    }

    fn get(&self, node: &str, volume: VolumeId) -> Kept {
        self.kept.get(&volume).and_then(|nodes| nodes.get(node)).cloned().unwrap_or_default()
    }

    fn set(&mut self, node: &str, volume: VolumeId, kept: Kept) -> Result<(), DriverError> {
        if self.get(node, volume) == kept {
            return Ok(());
        }
        if let Some(book) = &mut self.book {
            let mut text = String::new();
            line(&mut text, node, volume, &kept);
            book.add(&text).map_err(|error| {
                DriverError::Failed(format!("the fake driver cannot write its book of volumes: {error}"))
            })?;
        }
        self.put(node, volume, kept);
        Ok(())
    }

    fn put(&mut self, node: &str, volume: VolumeId, kept: Kept) {
        let nodes = self.kept.entry(volume).or_default();
        if kept == Kept::default() {
            nodes.remove(node);
        } else {
            nodes.insert(node.to_owned(), kept);
        }
    }

    fn on(&self, node: &str) -> impl Iterator<Item = (VolumeId, &Kept)> {
        self.kept.iter().filter_map(move |(volume, nodes)| Some((*volume, nodes.get(node)?)))
    }

    /// The volumes that a guest of `node` has, and where each is.
    fn of(&self, node: &str, guest: GuestId) -> Vec<(VolumeId, String)> {
        let places = self.kept.iter().flat_map(|(volume, places)| places.iter().map(move |it| (*volume, it)));
        let is_reached = |place: &String, kept: &Kept| place == node || place.starts_with(POOL) || !kept.key.is_empty();
        let had = places.filter(|(_, (place, kept))| is_reached(place, kept) && kept.guests.contains(&guest));
        had.map(|(volume, (place, _))| (volume, place.clone())).collect()
    }
}

fn line(to: &mut String, node: &str, volume: VolumeId, kept: &Kept) {
    let guests: String = kept.guests.iter().map(|guest| format!(" {guest}")).collect();
    let turn = if kept.turn > 0 { format!(" {TURN}{}", kept.turn) } else { String::new() };
    let key = if kept.key.is_empty() { String::new() } else { format!(" {KEY}{}", kept.key) };
    let content = if kept.content > 0 { format!(" {CONTENT}{}", kept.content) } else { String::new() };
    writeln!(to, "{node} {volume} {}{guests}{turn}{key}{content}", kept.gib)
        .expect("writing to a String does not fail");
}

fn parse(line: &str) -> Option<(String, VolumeId, Kept)> {
    let mut words = line.split(' ');
    let (node, volume, gib) = (words.next()?, words.next()?.parse().ok()?, words.next()?.parse().ok()?);
    let words: Vec<&str> = words.collect();
    let turn = words.iter().find_map(|word| word.strip_prefix(TURN)?.parse().ok()).unwrap_or(0);
    let key = words.iter().find_map(|word| word.strip_prefix(KEY)).unwrap_or_default().to_owned();
    let guests = words.iter().filter_map(|guest| guest.parse().ok()).collect();
    let content = words.iter().find_map(|word| word.strip_prefix(CONTENT)?.parse().ok()).unwrap_or(0);
    Some((node.to_owned(), volume, Kept { gib, guests, turn, key, content }))
}

impl FakeMachine {
    /// Volumes whose data is on `node`, with the guests that have them.
    pub fn volumes(&self, node: &str) -> BTreeMap<VolumeId, Vec<GuestId>> {
        let volumes = self.volumes.lock();
        let there = volumes.on(node).filter(|(_, kept)| kept.gib > 0);
        there.map(|(volume, kept)| (volume, kept.guests.iter().copied().collect())).collect()
    }

    /// Volumes whose data is in `pool`, with the guests that have them.
    pub fn pool(&self, pool: &str) -> BTreeMap<VolumeId, Vec<GuestId>> {
        self.volumes(&format!("{POOL}{pool}"))
    }

    /// Volumes that two guests ran with at once, and which guests: none, or something is wrong with the agent.
    pub fn two_writers(&self) -> Vec<(VolumeId, Vec<GuestId>)> {
        let volumes = self.volumes.lock();
        volumes.two_writers.iter().map(|(volume, guests)| (*volume, guests.iter().copied().collect())).collect()
    }

    /// A guest that is about to be started has exactly these.
    pub(crate) fn attach_all(&self, node: &str, guest: GuestId, all: &[Volume]) -> Result<(), DriverError> {
        let runs = self.seen(node, guest).and_then(run_of).is_some();
        let mut had = self.volumes.lock().of(node, guest);
        if self.nodes_of(guest).iter().any(|(other, _)| other != node) {
            // What is not on this node's own disk its other copy has too.
            had.retain(|(_, place)| place == node);
        }
        for (old, place) in had.into_iter().filter(|(old, _)| !runs && all.iter().all(|volume| volume.id != *old)) {
            self.let_go(&place, guest, old)?;
        }
        let all = all.iter().filter(|volume| volume.is_root || !self.is_taken(node, volume));
        all.into_iter().try_for_each(|volume| self.attach(node, guest, volume))
    }

    /// Whether another guest has got a volume meanwhile that is not on the guest's own node.
    fn is_taken(&self, node: &str, volume: &Volume) -> bool {
        let kept = self.volumes.lock().get(&place_of(node, volume), volume.id);
        kept.turn > volume.turn || volume.lender.as_ref().is_some_and(|lender| lender.key != kept.key)
    }

    pub(crate) fn learn_key(&self, volume: VolumeId, key: &str) {
        self.volumes.lock().keys.insert(volume, key.to_owned());
    }

    /// Lends a volume, or does so no more: whoever had it on another node writes nothing more.
    pub(crate) fn lend(&self, node: &str, volume: VolumeId, loan: &Loan) -> Result<(), DriverError> {
        let mut volumes = self.volumes.lock();
        let mut kept = volumes.get(node, volume);
        if loan.turn < kept.turn {
            let taken = || DriverError::Refused(format!("another guest has got the volume {volume} meanwhile"));
            return if loan.key.is_some() { Err(taken()) } else { Ok(()) };
        }
        let key = loan.key.clone().unwrap_or_default();
        if kept.gib == 0 && !key.is_empty() {
            return Err(DriverError::Refused(format!("the data of the volume {volume} is not on this node")));
        }
        if let Some(guest) = kept.guests.iter().find(|_| kept.key.is_empty() && !key.is_empty()) {
            return Err(DriverError::Refused(format!("the guest {guest} has the volume {volume}")));
        }
        if kept.key != key {
            (kept.key, kept.guests) = (key, BTreeSet::new());
        }
        kept.turn = loan.turn;
        volumes.set(node, volume, kept)
    }

    pub(crate) fn attach(&self, node: &str, guest: GuestId, volume: &Volume) -> Result<(), DriverError> {
        // Of nodes on other machines it knows nothing.
        if volume.lender.as_ref().is_some_and(|lender| !self.has_node(&lender.node)) {
            return Ok(());
        }
        if self.is_taken(node, volume) {
            return Err(DriverError::Refused(format!("another guest has got the volume {} meanwhile", volume.id)));
        }
        {
            let place = place_of(node, volume);
            let is_arriving =
                self.volumes.lock().kept.get(&volume.id).is_some_and(|all| all.values().any(|it| it.gib > 0));
            let mut volumes = self.volumes.lock();
            if volume.encryption.is_some() && !volumes.keys.contains_key(&volume.id) {
                return Err(DriverError::Refused(format!("the key of the volume {} was not told", volume.id)));
            }
            let mut kept = volumes.get(&place, volume.id);
            let was_lent = volume.is_here() && !kept.key.is_empty();
            if volume.turn > kept.turn || was_lent {
                // Who had it before writes nothing more.
                (kept.turn, kept.guests) = (volume.turn, BTreeSet::new());
            }
            if was_lent {
                kept.key = String::new();
            }
            if kept.gib == 0 {
                if !volume.fresh {
                    let reason = format!("the data of the volume {} is not on this node", volume.id);
                    return Err(DriverError::Refused(reason));
                }
                if let Some(source) = volume.copy_of.filter(|source| volumes.get(&place, *source).gib == 0) {
                    let reason = format!("the data of the volume {source}, from which it starts, is not on this node");
                    return Err(DriverError::Refused(reason));
                }
                kept.gib = volume.gib;
                kept.content = volume.copy_of.map_or(0, |source| volumes.get(&place, source).content);
                // Its owner has asked for this content. The empty disk of an arriving guest is filled later.
                if !is_arriving && (volume.image.is_some() || volume.copy_of.is_some()) {
                    volumes.acknowledged.insert(volume.id, kept.content);
                }
            }
            kept.guests.insert(guest);
            volumes.set(&place, volume.id, kept)?;
        }
        self.note_writers(node, guest);
        Ok(())
    }

    pub(crate) fn detach(&self, node: &str, guest: GuestId, volume: VolumeId) -> Result<(), DriverError> {
        let had = self.volumes.lock().of(node, guest);
        had.iter().filter(|(had, _)| *had == volume).try_for_each(|(_, place)| self.let_go(place, guest, volume))
    }

    fn let_go(&self, place: &str, guest: GuestId, volume: VolumeId) -> Result<(), DriverError> {
        let mut volumes = self.volumes.lock();
        let mut kept = volumes.get(place, volume);
        kept.guests.remove(&guest);
        volumes.set(place, volume, kept)
    }

    pub(crate) fn resize(
        &self,
        (node, guest): (&str, Option<GuestId>),
        Data { volume, pool }: &Data,
        gib: u64,
    ) -> Result<(), DriverError> {
        let place = place(node, pool.as_ref());
        let mut volumes = self.volumes.lock();
        let had = guest.map(|guest| volumes.of(node, guest)).unwrap_or_default();
        if had.iter().any(|(had, at)| had == volume && *at != place) {
            // The node that lends it has done it.
            return Ok(());
        }
        let kept = volumes.get(&place, *volume);
        if kept.gib == 0 || kept.gib > gib {
            return Err(DriverError::Refused(format!("the volume {volume} has {} GiB here, not {gib}", kept.gib)));
        }
        volumes.set(&place, *volume, Kept { gib, ..kept })
    }

    /// Whether the data of a volume is on `node`.
    pub(crate) fn has_data(&self, node: &str, Data { volume, pool }: &Data) -> Result<(), DriverError> {
        if self.volumes.lock().get(&place(node, pool.as_ref()), *volume).gib > 0 {
            return Ok(());
        }
        Err(DriverError::Refused(format!("the data of the volume {volume} is not on this node")))
    }

    pub(crate) fn copy(&self, node: &str, from: &Data, to: &Volume) -> Result<(), DriverError> {
        let source = to.lender.as_ref().map_or(node, |lender| &lender.node);
        // Of nodes on other machines it knows nothing.
        let is_known = self.has_node(source);
        if is_known {
            self.has_data(source, from)?;
        }
        let (there, here) = (place(source, from.pool.as_ref()), place(node, to.pool.as_ref()));
        let mut volumes = self.volumes.lock();
        let (original, kept) = (volumes.get(&there, from.volume), volumes.get(&here, to.id));
        if is_known && to.lender.as_ref().is_some_and(|lender| lender.key != original.key) {
            return Err(DriverError::Refused(format!("{source} does not export the volume {}", to.id)));
        }
        if from.volume != to.id {
            volumes.acknowledged.insert(to.id, original.content);
        }
        volumes.set(&here, to.id, Kept { gib: to.gib, content: original.content, ..kept })
    }

    /// The data of volumes that migrate with their guest reaches the node `to`.
    pub(crate) fn send_volumes(&self, (from, to): (&str, &str), carried: &[VolumeId]) -> Result<(), DriverError> {
        let mut volumes = self.volumes.lock();
        for volume in carried {
            let (Kept { gib, content, .. }, kept) = (volumes.get(from, *volume), volumes.get(to, *volume));
            if gib == 0 {
                return Err(DriverError::Refused(format!("the data of the volume {volume} is not on this node")));
            }
            if kept.gib > 0 {
                volumes.set(to, *volume, Kept { content, ..kept })?;
            }
        }
        Ok(())
    }

    /// `guest` writes to `volume`, if it runs and has it. The write is acknowledged.
    pub fn write_volume(&self, guest: GuestId, volume: VolumeId) {
        let nodes = self.nodes_of(guest).into_iter();
        let Some((node, _)) = nodes.into_iter().find(|(_, seen)| matches!(seen, Observed::Running(_))) else { return };
        let mut volumes = self.volumes.lock();
        let Some((_, place)) = volumes.of(&node, guest).into_iter().find(|(id, _)| *id == volume) else { return };
        let kept = volumes.get(&place, volume);
        if kept.content != volumes.acknowledged.get(&volume).copied().unwrap_or(0) {
            volumes.stale.insert(volume);
        }
        volumes.writes += 1;
        let content = volumes.writes;
        volumes.acknowledged.insert(volume, content);
        volumes.put(&place, volume, Kept { content, ..kept });
    }

    /// The content of a volume on a node or in a pool, if it has data there.
    pub fn content(&self, node: &str, Data { volume, pool }: &Data) -> Option<u64> {
        Some(self.volumes.lock().get(&place(node, pool.as_ref()), *volume)).filter(|it| it.gib > 0).map(|it| it.content)
    }

    /// The content that `volume` must have. 0: no write to it was acknowledged.
    pub fn acknowledged(&self, volume: VolumeId) -> u64 {
        self.volumes.lock().acknowledged.get(&volume).copied().unwrap_or(0)
    }

    /// The volumes that a guest has used without their acknowledged content.
    pub fn stale_volumes(&self) -> Vec<VolumeId> {
        self.volumes.lock().stale.iter().copied().collect()
    }

    /// The disk of `node` loses its volumes. Returns them.
    pub fn lose_volumes(&self, node: &str) -> Vec<VolumeId> {
        let lost: Vec<VolumeId> = self.volumes(node).into_keys().collect();
        let mut volumes = self.volumes.lock();
        lost.iter().for_each(|volume| volumes.put(node, *volume, Kept::default()));
        lost
    }

    pub(crate) fn erase(&self, node: &str, Data { volume, pool }: &Data) -> Result<(), DriverError> {
        let place = place(node, pool.as_ref());
        let mut volumes = self.volumes.lock();
        // In a pool, or on another node, it may be one that was not told yet that it has lost it.
        let kept = volumes.get(&place, *volume);
        if let Some(guest) = kept.guests.first().filter(|_| pool.is_none() && kept.key.is_empty()) {
            return Err(DriverError::Refused(format!("the guest {guest} has the volume {volume}")));
        }
        volumes.set(&place, *volume, Kept::default())
    }

    /// `guest` may have begun to write to its volumes.
    pub(crate) fn note_writers(&self, node: &str, guest: GuestId) {
        let mut volumes = self.volumes.lock();
        for (volume, _) in volumes.of(node, guest) {
            let having = volumes.kept.get(&volume).into_iter().flatten();
            let having = having.flat_map(|(place, kept)| kept.guests.iter().map(move |guest| (place, *guest)));
            let lent: BTreeSet<&String> = volumes
                .kept
                .get(&volume)
                .into_iter()
                .flatten()
                .filter(|(_, kept)| !kept.key.is_empty())
                .map(|(place, _)| place)
                .collect();
            let runs = |(place, guest): &(&String, GuestId)| match place.starts_with(POOL) || lent.contains(place) {
                true => self.runs(*guest),
                false => self.seen(place, *guest).and_then(run_of).is_some(),
            };
            let writers: BTreeSet<GuestId> = having.filter(runs).map(|(_, guest)| guest).collect();
            if writers.len() > 1 {
                volumes.two_writers.entry(volume).or_default().extend(writers);
            }
        }
    }
}
