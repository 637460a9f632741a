//! Cinder's scheduler hints: `same_host`, `different_host` and `local_to_instance`.
//!
//! A pool counts as one host. A volume on the hosts' disks gets its host with its first attachment, so its hints are stored,
//! and exclude hosts then. A volume that a hint names and that has no host yet gets the reverse hint. Hints do not restrict
//! later migrations.

use auth::Caller;
use node_spec::{Failure, GuestId, VolumeId, failure};
use store::{DecodeError, Reader, Record, Txn};

use crate::access::{permit, visible};
use crate::attachment::Attachment;
use crate::error::VolumeError;
use crate::resource::{Hints, Resource};
use crate::volume::VolumeRecord;

/// The most volumes that the hints of one volume can name. Each may be a precondition of its allocation.
const NAMED_MAX: usize = 16;

/// Where the data of a volume is, or will be.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Location {
    Pool(String),
    Host(String),
    /// On the disk of a host that is not chosen yet.
    Undecided,
}

impl Location {
    fn of(volume: &VolumeRecord) -> Location {
        match (&volume.pool, &volume.node) {
            (Some(pool), _) => Location::Pool(pool.clone()),
            (None, Some(host)) => Location::Host(host.clone()),
            (None, None) => Location::Undecided,
        }
    }

    /// Whether both are the same; `None` if that is not decided yet.
    fn is_same(&self, other: &Location) -> Option<bool> {
        match (self, other) {
            (Location::Pool(_), _) | (_, Location::Pool(_)) | (Location::Host(_), Location::Host(_)) => {
                Some(self == other)
            }
            (Location::Undecided, _) | (_, Location::Undecided) => None,
        }
    }
}

/// Applies `hints` to a new `volume`, and adds the reverse hints to `txn`. Rejects hints that are violated already.
pub(crate) fn apply(
    reader: &Reader<'_>,
    txn: &mut Txn,
    caller: &Caller,
    hints: &Hints,
    volume: &mut VolumeRecord,
) -> Result<(), VolumeError> {
    if *hints == Hints::default() {
        return Ok(());
    }
    let mut named: Vec<VolumeId> = hints.named().collect();
    named.sort_unstable();
    named.dedup();
    if named.len() > NAMED_MAX || hints.same_host.iter().any(|id| hints.different_host.contains(id)) {
        return Err(VolumeError::Invalid(format!(
            "The scheduler hints can name at most {NAMED_MAX} volumes, each in either same_host or different_host."
        )));
    }
    let location = Location::of(volume);
    for id in named {
        let missing = || VolumeError::Invalid(format!("Volume {id} of the scheduler hints could not be found."));
        let (mut other, revision) = visible(reader, caller, &id.to_string())?.ok_or_else(missing)?;
        permit(caller, &other.project)?;
        if location.is_same(&Location::of(&other)).is_none() && other.node.is_none() {
            add_reverse(reader, &mut other, volume.id, hints.same_host.contains(&id))?;
            txn.replace(other.key(), revision, other.encode());
        }
    }
    if let Some(hint) = violated(reader, hints, (&location, None), txn)? {
        let cause = match &location {
            Location::Pool(pool) => format!("its type stores it in the pool {pool}. Choose another type"),
            Location::Host(_) => "a copy is stored on the host of its source. Create it from a backup".to_owned(),
            Location::Undecided => {
                "its type stores it on a host's disk. Choose the type of the other volume".to_owned()
            }
        };
        return Err(VolumeError::Invalid(format!("The volume cannot satisfy the scheduler hint {hint}: {cause}.")));
    }
    if let (Location::Undecided, Resource::Volume(new)) = (location, &mut volume.resource) {
        new.hints = hints.clone();
    }
    Ok(())
}

fn add_reverse(reader: &Reader<'_>, other: &mut VolumeRecord, new: VolumeId, is_same: bool) -> Result<(), VolumeError> {
    let Resource::Volume(volume) = &mut other.resource else { return Ok(()) };
    let Hints { same_host, different_host, .. } = &mut volume.hints;
    for list in [&mut *same_host, &mut *different_host] {
        list.retain(|id| reader.entry_of::<VolumeRecord>(id).is_some());
    }
    if same_host.len() + different_host.len() >= NAMED_MAX {
        return Err(VolumeError::Invalid(format!(
            "Volume {} has no host yet, and the scheduler hints of {NAMED_MAX} volumes name it. Attach it first.",
            other.id
        )));
    }
    (if is_same { same_host } else { different_host }).push(new);
    Ok(())
}

/// The name of a hint that a volume at `location` would violate, if it is allocated there for `server`.
///
/// `txn` becomes conditional on the named volumes that have no host, so that two concurrent allocations conflict.
fn violated(
    reader: &Reader<'_>,
    hints: &Hints,
    (location, server): (&Location, Option<GuestId>),
    txn: &mut Txn,
) -> Result<Option<&'static str>, DecodeError> {
    let mut is_same = |id: &VolumeId| -> Result<Option<bool>, DecodeError> {
        let Some((other, revision)) = reader.get::<VolumeRecord>(id)? else { return Ok(None) };
        let answer = location.is_same(&Location::of(&other));
        if answer.is_some() || server.is_none() {
            return Ok(answer);
        }
        txn.unchanged(other.key(), revision);
        // The volumes of one server are allocated together.
        Ok(reader.get::<Attachment>(id)?.filter(|(it, _)| Some(it.server) == server).map(|_| true))
    };
    for id in &hints.different_host {
        if is_same(id)? == Some(true) {
            return Ok(Some("different_host"));
        }
    }
    // As in Cinder, one of several volumes is enough.
    let answers = hints.same_host.iter().map(is_same).collect::<Result<Vec<_>, _>>()?;
    if answers.contains(&Some(false)) && !answers.contains(&Some(true)) {
        return Ok(Some("same_host"));
    }
    let is_local = hints.local_to.as_ref().is_none_or(|(named, node)| {
        server == Some(*named) || location.is_same(&Location::Host(node.clone())) != Some(false)
    });
    Ok((!is_local).then_some("local_to_instance"))
}

/// Why the first server of `volume` cannot be `server` on `node`, if it cannot. `txn` allocates the volume.
pub fn obstacle(
    reader: &Reader<'_>,
    volume: &VolumeRecord,
    (server, node): (GuestId, &str),
    txn: &mut Txn,
) -> Result<Option<Failure>, DecodeError> {
    let Some(hints) = pending(volume) else { return Ok(None) };
    let hint = violated(reader, hints, (&Location::Host(node.to_owned()), Some(server)), txn)?;
    Ok(hint.map(|hint| {
        failure!(
            VolumeHintsExcludeHost(volume.id),
            "the scheduler hints of the volume {} exclude the server's host ({hint})",
            volume.id
        )
    }))
}

/// The host that the hints of a volume without one ask for.
pub fn required_host(reader: &Reader<'_>, volume: &VolumeRecord) -> Option<String> {
    let hints = pending(volume)?;
    let host_of = |id: &VolumeId| reader.get::<VolumeRecord>(id).ok()??.0.host().map(str::to_owned);
    hints.local_to.as_ref().map(|(_, node)| node.clone()).or_else(|| hints.same_host.iter().find_map(host_of))
}

/// The hints of a volume that has some, and no host yet.
fn pending(volume: &VolumeRecord) -> Option<&Hints> {
    let hints = &volume.as_volume()?.hints;
    (volume.node.is_none() && volume.pool.is_none() && *hints != Hints::default()).then_some(hints)
}
