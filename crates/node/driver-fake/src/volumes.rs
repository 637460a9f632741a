//! Simulated volumes: the nodes that store their data, and the guests they are attached to.
//!
//! A persistent machine stores them in a separate file. Each line, `NODE VOLUME GIB GUEST…`, replaces the node's state
//! of the volume; without data that state is empty. A pool, which all nodes can reach, appears as a node named
//! `pool/NAME`. The guest of a volume in a pool is followed by its attachment epoch, as [`EPOCH`] and a number. A
//! volume exported to another node is followed by the export key, as `key/KEY`. The content version is
//! `content/NUMBER`, and a capture is `capture/ID/NUMBER`.

mod adoption;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::path::Path;

use driver::pool::Fencing;
use driver::{CaptureId, DriverError, GuestId, ObservedState, Volume, VolumeExport, VolumeId, VolumeLocation, failure};

use crate::file::{self, StateFile};
use crate::machine::{FakeMachine, run_of};

/// A node's state of a volume.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct VolumeState {
    /// 0: there is no data.
    gib: u64,
    guests: BTreeSet<GuestId>,
    /// The latest attachment epoch, in a pool or of an export.
    attachment_epoch: u64,
    /// The key of the export to another node; empty: not exported.
    key: String,
    /// The version of the data. 0: no guest has written to it.
    content: u64,
    /// The content of each capture.
    captures: BTreeMap<CaptureId, u64>,
}

const POOL: &str = "pool/";
const EPOCH: &str = "turn/"; // The name in state files, for compatibility.
const KEY: &str = "key/";
const CONTENT: &str = "content/";
const CAPTURE: &str = "capture/";

/// The location of a volume attached to a guest on `node`.
fn location_of(node: &str, volume: &Volume) -> String {
    match &volume.exporter {
        Some(exporter) => exporter.node.clone(),
        None => location(node, volume.pool.as_ref()),
    }
}

/// The location of a volume as seen from `node`.
fn location(node: &str, pool: Option<&String>) -> String {
    pool.map_or_else(|| node.to_owned(), |pool| format!("{POOL}{pool}"))
}

#[derive(Default)]
pub(crate) struct Volumes {
    state_file: Option<StateFile>,
    states: BTreeMap<VolumeId, BTreeMap<String, VolumeState>>,
    /// The volumes that list each guest, with their locations.
    attached: BTreeMap<GuestId, BTreeSet<(VolumeId, String)>>,
    /// The encryption keys received.
    keys: BTreeMap<VolumeId, String>,
    /// Volumes that two guests could write to at once, with those guests.
    two_writers: BTreeMap<VolumeId, BTreeSet<GuestId>>,
    /// The content that each volume must have: that of the last write, or of the volume that it was copied from.
    acknowledged: BTreeMap<VolumeId, u64>,
    /// The number of writes so far.
    writes: u64,
    /// Volumes that a guest used with other content than the acknowledged one.
    stale: BTreeSet<VolumeId>,
    /// The content that each streamed backup has captured, by the hash of its manifest.
    pub(crate) backed_up: BTreeMap<String, u64>,
    /// The content that its latest restore has read.
    pub(crate) restored: BTreeMap<String, u64>,
    /// The adoptions that were handed back.
    returned: BTreeSet<driver::adoption::AdoptionId>,
}

impl Volumes {
    /// Opens the volumes stored in this file.
    pub(crate) fn open(path: &Path) -> std::io::Result<Volumes> {
        let mut volumes = Volumes::default();
        for (node, volume, state) in file::complete_lines(path)?.lines().filter_map(parse) {
            volumes.put(&node, volume, state);
        }
        let mut fresh = String::new();
        for (volume, nodes) in &volumes.states {
            nodes.iter().for_each(|(node, state)| line(&mut fresh, node, *volume, state));
        }
        volumes.state_file = Some(StateFile::replace(path, &fresh)?);
        Ok(volumes)
    }

    fn get(&self, node: &str, volume: VolumeId) -> VolumeState {
        self.states.get(&volume).and_then(|nodes| nodes.get(node)).cloned().unwrap_or_default()
    }

    fn set(&mut self, node: &str, volume: VolumeId, state: VolumeState) -> Result<(), DriverError> {
        if self.get(node, volume) == state {
            return Ok(());
        }
        if let Some(state_file) = &mut self.state_file {
            let mut text = String::new();
            line(&mut text, node, volume, &state);
            state_file.append(&text).map_err(|error| {
                DriverError::failed(format!("the fake driver cannot write its volume state file: {error}"))
            })?;
        }
        self.put(node, volume, state);
        Ok(())
    }

    fn put(&mut self, node: &str, volume: VolumeId, state: VolumeState) {
        let (nodes, key) = (self.states.entry(volume).or_default(), (volume, node.to_owned()));
        for guest in nodes.get(node).into_iter().flat_map(|before| &before.guests) {
            if self.attached.get_mut(guest).is_some_and(|volumes| volumes.remove(&key) && volumes.is_empty()) {
                self.attached.remove(guest);
            }
        }
        for guest in &state.guests {
            self.attached.entry(*guest).or_default().insert(key.clone());
        }
        if state == VolumeState::default() {
            nodes.remove(node);
        } else {
            nodes.insert(node.to_owned(), state);
        }
        if nodes.is_empty() {
            self.states.remove(&volume);
        }
    }

    fn on(&self, node: &str) -> impl Iterator<Item = (VolumeId, &VolumeState)> {
        self.states.iter().filter_map(move |(volume, nodes)| Some((*volume, nodes.get(node)?)))
    }

    /// The volumes attached to a guest on `node`, with their locations.
    fn of(&self, node: &str, guest: GuestId) -> Vec<(VolumeId, String)> {
        let is_reached = |(volume, location): &&(VolumeId, String)| {
            location == node || location.starts_with(POOL) || !self.get(location, *volume).key.is_empty()
        };
        self.attached.get(&guest).into_iter().flatten().filter(is_reached).cloned().collect()
    }
}

fn line(to: &mut String, node: &str, volume: VolumeId, state: &VolumeState) {
    let guests: String = state.guests.iter().map(|guest| format!(" {guest}")).collect();
    let attachment_epoch =
        if state.attachment_epoch > 0 { format!(" {EPOCH}{}", state.attachment_epoch) } else { String::new() };
    let key = if state.key.is_empty() { String::new() } else { format!(" {KEY}{}", state.key) };
    let content = if state.content > 0 { format!(" {CONTENT}{}", state.content) } else { String::new() };
    let captures: String = state.captures.iter().map(|(id, content)| format!(" {CAPTURE}{id}/{content}")).collect();
    writeln!(to, "{node} {volume} {}{guests}{attachment_epoch}{key}{content}{captures}", state.gib)
        .expect("writing to a String does not fail");
}

fn parse(line: &str) -> Option<(String, VolumeId, VolumeState)> {
    let mut words = line.split(' ');
    let (node, volume, gib) = (words.next()?, words.next()?.parse().ok()?, words.next()?.parse().ok()?);
    let words: Vec<&str> = words.collect();
    let attachment_epoch = words.iter().find_map(|word| word.strip_prefix(EPOCH)?.parse().ok()).unwrap_or(0);
    let key = words.iter().find_map(|word| word.strip_prefix(KEY)).unwrap_or_default().to_owned();
    let guests = words.iter().filter_map(|guest| guest.parse().ok()).collect();
    let content = words.iter().find_map(|word| word.strip_prefix(CONTENT)?.parse().ok()).unwrap_or(0);
    let captures = words.iter().filter_map(|word| word.strip_prefix(CAPTURE)?.split_once('/'));
    let captures = captures.filter_map(|(id, content)| Some((id.parse().ok()?, content.parse().ok()?))).collect();
    Some((node.to_owned(), volume, VolumeState { gib, guests, attachment_epoch, key, content, captures }))
}

impl FakeMachine {
    /// Volumes whose data is on `node`, with the guests they are attached to.
    pub fn volumes(&self, node: &str) -> BTreeMap<VolumeId, Vec<GuestId>> {
        let volumes = self.volumes.lock();
        let stored = volumes.on(node).filter(|(_, state)| state.gib > 0);
        stored.map(|(volume, state)| (volume, state.guests.iter().copied().collect())).collect()
    }

    /// Volumes whose data is in `pool`, with the guests they are attached to.
    pub fn pool(&self, pool: &str) -> BTreeMap<VolumeId, Vec<GuestId>> {
        self.volumes(&format!("{POOL}{pool}"))
    }

    /// Volumes that two running guests had attached at once, with those guests. Any entry indicates a bug in the agent.
    pub fn two_writers(&self) -> Vec<(VolumeId, Vec<GuestId>)> {
        let volumes = self.volumes.lock();
        volumes.two_writers.iter().map(|(volume, guests)| (*volume, guests.iter().copied().collect())).collect()
    }

    /// Sets the exact volumes of a guest that is about to start.
    pub(crate) fn attach_all(&self, node: &str, guest: GuestId, all: &[Volume]) -> Result<(), DriverError> {
        let runs = self.observed(node, guest).and_then(run_of).is_some();
        let mut attached = self.volumes.lock().of(node, guest);
        if self.nodes_of(guest).iter().any(|(other, _)| other != node) {
            // The guest's other copy also uses the volumes that are not on this node's local disk.
            attached.retain(|(_, location)| location == node);
        }
        for (old, location) in
            attached.into_iter().filter(|(old, _)| !runs && all.iter().all(|volume| volume.id != *old))
        {
            self.release(&location, guest, old)?;
        }
        let all = all.iter().filter(|volume| volume.is_root || !self.is_fenced(node, volume));
        all.into_iter().try_for_each(|volume| self.attach(node, guest, volume))
    }

    /// Whether a non-local volume has since been attached to another guest.
    fn is_fenced(&self, node: &str, volume: &Volume) -> bool {
        let state = self.volumes.lock().get(&location_of(node, volume), volume.id);
        state.attachment_epoch > volume.attachment_epoch
            || volume.exporter.as_ref().is_some_and(|exporter| exporter.key != state.key)
    }

    pub(crate) fn set_volume_key(&self, volume: VolumeId, key: &str) {
        self.volumes.lock().keys.insert(volume, key.to_owned());
    }

    /// Starts or ends the export of a volume, fencing any previous writer on another node.
    pub(crate) fn export_nbd(&self, node: &str, volume: VolumeId, export: &VolumeExport) -> Result<(), DriverError> {
        let mut volumes = self.volumes.lock();
        let mut state = volumes.get(node, volume);
        if export.attachment_epoch < state.attachment_epoch {
            let fenced = || {
                DriverError::Refused(failure!(
                    VolumeInUse,
                    "the volume {volume} has since been attached to another guest"
                ))
            };
            return if export.key.is_some() { Err(fenced()) } else { Ok(()) };
        }
        let key = export.key.clone().unwrap_or_default();
        if state.gib == 0 && !key.is_empty() {
            return Err(DriverError::Refused(failure!(
                DataMissing,
                "the data of the volume {volume} is not on this node"
            )));
        }
        if let Some(guest) = state.guests.iter().find(|_| state.key.is_empty() && !key.is_empty()) {
            return Err(DriverError::refused(format!("the volume {volume} is attached to the guest {guest}")));
        }
        if state.key != key {
            (state.key, state.guests) = (key, BTreeSet::new());
        }
        state.attachment_epoch = export.attachment_epoch;
        volumes.set(node, volume, state)
    }

    pub(crate) fn attach(&self, node: &str, guest: GuestId, volume: &Volume) -> Result<(), DriverError> {
        // Nodes on other machines are unknown here.
        if volume.exporter.as_ref().is_some_and(|exporter| !self.has_node(&exporter.node)) {
            return Ok(());
        }
        if self.is_fenced(node, volume) {
            return Err(DriverError::Refused(failure!(
                VolumeInUse,
                "the volume {} has since been attached to another guest",
                volume.id
            )));
        }
        {
            let location = location_of(node, volume);
            let is_incoming =
                self.volumes.lock().states.get(&volume.id).is_some_and(|all| all.values().any(|it| it.gib > 0));
            let mut volumes = self.volumes.lock();
            if volume.encryption.is_some() && !volumes.keys.contains_key(&volume.id) {
                return Err(DriverError::refused(format!("the key of the volume {} was not received", volume.id)));
            }
            let mut state = volumes.get(&location, volume.id);
            let was_exported = volume.is_local() && !state.key.is_empty();
            if volume.attachment_epoch > state.attachment_epoch || was_exported {
                // QEMU's file lock covers a fenced host that returns. Other hosts have none here, so that simulations
                // test the cell's own rule.
                let has_lock = |previous: &GuestId| *previous != guest && self.runs_after_reboot(*previous);
                let needs_host_fence = volume.pool_kind().is_some_and(|it| it.capabilities().fencing == Fencing::Host);
                if needs_host_fence && state.guests.iter().any(has_lock) {
                    return Err(DriverError::Refused(failure!(
                        StorageBackendFailed,
                        "the volume {} is locked in the pool",
                        volume.id
                    )));
                }
                // Fence the previous writer. NFS fences none that still runs.
                state.attachment_epoch = volume.attachment_epoch;
                state.guests.retain(|previous| needs_host_fence && self.runs(*previous));
            }
            if was_exported {
                state.key = String::new();
            }
            if state.gib == 0 {
                if !volume.fresh {
                    let reason = failure!(DataMissing, "the data of the volume {} is not on this node", volume.id);
                    return Err(DriverError::Refused(reason));
                }
                if let Some(source) = volume.copy_of.filter(|source| volumes.get(&location, *source).gib == 0) {
                    let reason = failure!(DataMissing, "the data of the source volume {source} is not on this node");
                    return Err(DriverError::Refused(reason));
                }
                state.gib = volume.gib;
                state.content = volume.copy_of.map_or(0, |source| volumes.get(&location, source).content);
                if let Some(backup) =
                    volume.image.as_ref().filter(|it| volume.copy_of.is_none() && it.is_streamed_backup())
                {
                    state.content = volumes.restored.get(&backup.sha256).copied().unwrap_or(u64::MAX);
                    if volumes.backed_up.get(&backup.sha256).is_some_and(|content| *content != state.content) {
                        volumes.stale.insert(volume.id);
                    }
                }
                // The owner requested this content. The empty disk of an incoming guest is filled later.
                if !is_incoming && (volume.image.is_some() || volume.copy_of.is_some()) {
                    volumes.acknowledged.insert(volume.id, state.content);
                }
            }
            state.guests.insert(guest);
            volumes.set(&location, volume.id, state)?;
        }
        self.check_single_writer(node, guest);
        Ok(())
    }

    pub(crate) fn detach(&self, node: &str, guest: GuestId, volume: VolumeId) -> Result<(), DriverError> {
        let attached = self.volumes.lock().of(node, guest);
        attached
            .iter()
            .filter(|(attached, _)| *attached == volume)
            .try_for_each(|(_, location)| self.release(location, guest, volume))
    }

    fn release(&self, location: &str, guest: GuestId, volume: VolumeId) -> Result<(), DriverError> {
        let mut volumes = self.volumes.lock();
        let mut state = volumes.get(location, volume);
        state.guests.remove(&guest);
        volumes.set(location, volume, state)
    }

    pub(crate) fn resize(
        &self,
        (node, guest): (&str, Option<GuestId>),
        VolumeLocation { volume, pool }: &VolumeLocation,
        gib: u64,
    ) -> Result<(), DriverError> {
        let location = location(node, pool.as_ref());
        let mut volumes = self.volumes.lock();
        let attached = guest.map(|guest| volumes.of(node, guest)).unwrap_or_default();
        if attached.iter().any(|(attached, at)| attached == volume && *at != location) {
            // The exporting node has already resized it.
            return Ok(());
        }
        let state = volumes.get(&location, *volume);
        if state.gib == 0 || state.gib > gib {
            return Err(DriverError::refused(format!("the volume {volume} has {} GiB here, not {gib}", state.gib)));
        }
        volumes.set(&location, *volume, VolumeState { gib, ..state })
    }

    /// Whether the data of a volume is on `node`.
    pub(crate) fn has_data(
        &self,
        node: &str,
        VolumeLocation { volume, pool }: &VolumeLocation,
    ) -> Result<(), DriverError> {
        if self.volumes.lock().get(&location(node, pool.as_ref()), *volume).gib > 0 {
            return Ok(());
        }
        Err(DriverError::Refused(failure!(DataMissing, "the data of the volume {volume} is not on this node")))
    }

    pub(crate) fn copy(&self, node: &str, from: &VolumeLocation, to: &Volume) -> Result<(), DriverError> {
        let source = to.exporter.as_ref().map_or(node, |exporter| &exporter.node);
        // Nodes on other machines are unknown here.
        let is_known = self.has_node(source);
        if is_known {
            self.has_data(source, from)?;
        }
        let (source_location, target_location) =
            (location(source, from.pool.as_ref()), location(node, to.pool.as_ref()));
        let mut volumes = self.volumes.lock();
        let (original, state) = (volumes.get(&source_location, from.volume), volumes.get(&target_location, to.id));
        if is_known && to.exporter.as_ref().is_some_and(|exporter| exporter.key != original.key) {
            return Err(DriverError::refused(format!("{source} does not export the volume {}", to.id)));
        }
        if from.volume != to.id {
            volumes.acknowledged.insert(to.id, original.content);
        }
        volumes.set(&target_location, to.id, VolumeState { gib: to.gib, content: original.content, ..state })
    }

    pub(crate) fn capture(&self, node: &str, volume: &VolumeLocation, id: CaptureId) -> Result<(), DriverError> {
        self.has_data(node, volume)?;
        let (location, mut volumes) = (location(node, volume.pool.as_ref()), self.volumes.lock());
        let mut state = volumes.get(&location, volume.volume);
        state.captures.entry(id).or_insert(state.content);
        volumes.set(&location, volume.volume, state)
    }

    /// The captures of a volume on a node or in a pool, each with its content.
    pub fn captures(&self, node: &str, volume: &VolumeLocation) -> BTreeMap<CaptureId, u64> {
        self.volumes.lock().get(&location(node, volume.pool.as_ref()), volume.volume).captures
    }

    pub(crate) fn retain_capture(
        &self,
        node: &str,
        volume: &VolumeLocation,
        retained: Option<CaptureId>,
    ) -> Result<(), DriverError> {
        let (location, mut volumes) = (location(node, volume.pool.as_ref()), self.volumes.lock());
        let mut state = volumes.get(&location, volume.volume);
        state.captures.retain(|id, _| Some(*id) == retained);
        volumes.set(&location, volume.volume, state)
    }

    /// Whether `guest` has switched from the location of `from` to that of `to`.
    pub(crate) fn has_relocated(&self, (node, guest): (&str, GuestId), from: &Volume, to: &Volume) -> bool {
        let volumes = self.volumes.lock();
        let is_used = |volume: &Volume| volumes.get(&location_of(node, volume), volume.id).guests.contains(&guest);
        is_used(to) && !is_used(from)
    }

    /// Copies an attached volume to the location of `to`, and switches `guest` to it.
    pub(crate) fn relocate(
        &self,
        (node, guest): (&str, GuestId),
        from: &Volume,
        to: &Volume,
    ) -> Result<(), DriverError> {
        // Nodes on other machines are unknown here.
        let is_known = from.exporter.as_ref().is_none_or(|exporter| self.has_node(&exporter.node));
        let (source, mut volumes) = (location_of(node, from), self.volumes.lock());
        let mut old = volumes.get(&source, from.id);
        if is_known && old.gib == 0 {
            return Err(DriverError::Refused(failure!(
                DataMissing,
                "the data of the volume {} is not on this node",
                from.id
            )));
        }
        let (gib, content, attachment_epoch) = (old.gib.max(from.gib), old.content, to.attachment_epoch);
        let new = VolumeState { gib, guests: [guest].into(), attachment_epoch, content, ..VolumeState::default() };
        volumes.set(&location_of(node, to), to.id, new)?;
        old.guests.remove(&guest);
        volumes.set(&source, from.id, old)
    }

    /// Deletes a copy of an attached volume that `guest` does not use.
    pub(crate) fn erase_copy(
        &self,
        (node, guest): (&str, GuestId),
        unused: &VolumeLocation,
    ) -> Result<(), DriverError> {
        let (location, mut volumes) = (location(node, unused.pool.as_ref()), self.volumes.lock());
        if volumes.get(&location, unused.volume).guests.contains(&guest) {
            return Err(DriverError::failed(format!("the guest uses this copy of the volume {}", unused.volume)));
        }
        volumes.set(&location, unused.volume, VolumeState::default())
    }

    /// Transfers the data of volumes that migrate with their guest to the node `to`.
    pub(crate) fn send_volumes(&self, (from, to): (&str, &str), transferred: &[VolumeId]) -> Result<(), DriverError> {
        let mut volumes = self.volumes.lock();
        for volume in transferred {
            let (VolumeState { gib, content, .. }, state) = (volumes.get(from, *volume), volumes.get(to, *volume));
            if gib == 0 {
                return Err(DriverError::Refused(failure!(
                    DataMissing,
                    "the data of the volume {volume} is not on this node"
                )));
            }
            if state.gib > 0 {
                volumes.set(to, *volume, VolumeState { content, ..state })?;
            }
        }
        Ok(())
    }

    /// Simulates an acknowledged write by `guest`, if it runs and has `volume` attached.
    pub fn write_volume(&self, guest: GuestId, volume: VolumeId) {
        if self.is_quiesced(guest) {
            return;
        }
        let nodes = self.nodes_of(guest).into_iter();
        let Some((node, _)) = nodes.into_iter().find(|(_, seen)| matches!(seen, ObservedState::Running(_))) else {
            return;
        };
        let mut volumes = self.volumes.lock();
        let Some((_, location)) = volumes.of(&node, guest).into_iter().find(|(id, _)| *id == volume) else { return };
        let state = volumes.get(&location, volume);
        if state.content != volumes.acknowledged.get(&volume).copied().unwrap_or(0) {
            volumes.stale.insert(volume);
        }
        volumes.writes += 1;
        let content = volumes.writes;
        volumes.acknowledged.insert(volume, content);
        volumes.put(&location, volume, VolumeState { content, ..state });
    }

    /// The content of a volume on a node or in a pool, if it has data there.
    pub fn content(&self, node: &str, VolumeLocation { volume, pool }: &VolumeLocation) -> Option<u64> {
        Some(self.volumes.lock().get(&location(node, pool.as_ref()), *volume))
            .filter(|it| it.gib > 0)
            .map(|it| it.content)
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
        lost.iter().for_each(|volume| volumes.put(node, *volume, VolumeState::default()));
        lost
    }

    pub(crate) fn erase(
        &self,
        node: &str,
        VolumeLocation { volume, pool }: &VolumeLocation,
    ) -> Result<(), DriverError> {
        let location = location(node, pool.as_ref());
        let mut volumes = self.volumes.lock();
        // In a pool or on another node, the listed guest may not have learned yet that it was fenced.
        let state = volumes.get(&location, *volume);
        if let Some(guest) = state.guests.first().filter(|_| pool.is_none() && state.key.is_empty()) {
            return Err(DriverError::refused(format!("the volume {volume} is attached to the guest {guest}")));
        }
        volumes.set(&location, *volume, VolumeState::default())
    }

    /// Called when `guest` may have started writing to its volumes.
    pub(crate) fn check_single_writer(&self, node: &str, guest: GuestId) {
        let mut volumes = self.volumes.lock();
        for (volume, _) in volumes.of(node, guest) {
            let attached = volumes.states.get(&volume).into_iter().flatten();
            let attached =
                attached.flat_map(|(location, state)| state.guests.iter().map(move |guest| (location, *guest)));
            let exported: BTreeSet<&String> = volumes
                .states
                .get(&volume)
                .into_iter()
                .flatten()
                .filter(|(_, state)| !state.key.is_empty())
                .map(|(location, _)| location)
                .collect();
            let runs = |(location, guest): &(&String, GuestId)| match location.starts_with(POOL)
                || exported.contains(location)
            {
                true => self.runs(*guest),
                false => self.observed(location, *guest).and_then(run_of).is_some(),
            };
            let writers: BTreeSet<GuestId> = attached.filter(runs).map(|(_, guest)| guest).collect();
            if writers.len() > 1 {
                volumes.two_writers.entry(volume).or_default().extend(writers);
            }
        }
    }
}
