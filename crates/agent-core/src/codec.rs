//! Entries as the log stores them. The domain's types on one side, `mainstay.agent.state.v1` on the other.

mod first;

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use driver::{Data, NetworkId, PortId, Run, VolumeId};
use ids::uuid::Uuid;
use node_spec::Unreadable;
use prost::Message;
use proto::agent::state::v1 as stored;

use crate::entry::{Begun, Entry};
use crate::order::{Act, Epoch, Generation, ImageId, Life, Outcome, Reached, Step};

/// A record of the log cannot be understood: it was damaged, or written by a release that this one does not know.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the node's log has a record that this release cannot read: {0}")]
pub struct CodecError(pub(crate) Cow<'static, str>);

impl From<Unreadable> for CodecError {
    fn from(error: Unreadable) -> CodecError {
        CodecError(error.to_string().into())
    }
}

type Result<T> = std::result::Result<T, CodecError>;

/// The bytes of `entry` of the node `node`.
pub fn encode(node: &str, entry: &Entry) -> Bytes {
    stored::Record { node: node.to_owned(), entry: Some(put_entry(entry)) }.encode_to_vec().into()
}

/// The node and the entry that `bytes` are.
///
/// # Errors
/// If they are none that this release knows.
pub fn decode(bytes: Bytes) -> Result<(String, Entry)> {
    let record = stored::Record::decode(bytes).map_err(|_| CodecError("not a protobuf message of a record".into()))?;
    let entry = take_entry(record.entry.ok_or_else(|| CodecError("a kind of record of a newer release".into()))?)?;
    Ok((record.node, entry))
}

fn put_entry(entry: &Entry) -> stored::record::Entry {
    use stored::record::Entry as To;
    match entry {
        Entry::Boot(boot) => To::Boot(stored::Boot { boot_id: boot.clone() }),
        Entry::Format(format) => To::Format(format.number()),
        Entry::Counters { floor, run, generation } => {
            To::Counters(stored::Counters { floor: *floor, run: run.0, generation: generation.0 })
        }
        Entry::Network(network) => To::NetworkState(network.into()),
        Entry::Port(port) => To::PortState(port.into()),
        Entry::Group(group) => To::GroupState(group.into()),
        Entry::Router(router) => To::RouterState(router.into()),
        Entry::GroupGone(group) => To::GroupGone(put_id(group.as_uuid())),
        Entry::Begun(begun) => To::Begun(put_begun(begun)),
        Entry::Undoing { guest, reason } => {
            To::Undoing(stored::Undoing { guest: put_id(guest.as_uuid()), reason: reason.clone() })
        }
        Entry::Ended { work, step, guest, outcome, networks_gone } => To::Ended(stored::Ended {
            work: put_id(work.as_uuid()),
            step: step.0,
            guest: put_id(guest.as_uuid()),
            outcome: Some(put_outcome(outcome)),
            networks_gone: put_networks(networks_gone),
        }),
        Entry::Seen { work, epoch, created, floor } => {
            let work = put_id(work.as_uuid());
            To::Seen(stored::Seen { work, epoch: epoch.0, created: *created, floor: *floor })
        }
        Entry::RunRaised { guest, run } => {
            To::RunRaised(stored::RunRaised { guest: put_id(guest.as_uuid()), run: run.0 })
        }
        Entry::RunEnded { guest, run, cause } => {
            To::RunEnded(stored::RunEnded { guest: put_id(guest.as_uuid()), run: run.0, cause: cause.clone() })
        }
        Entry::Reported { guest, run } => To::Reported(stored::Reported { guest: put_id(guest.as_uuid()), run: run.0 }),
        Entry::Guest { spec, run, life, news } => To::Guest(stored::Guest {
            guest_spec: Some((&**spec).into()),
            run: run.0,
            life: put_life(*life).into(),
            news: news.as_ref().map(|(run, cause)| stored::RunEnded {
                guest: put_id(spec.id.as_uuid()),
                run: run.0,
                cause: cause.clone(),
            }),
            spec: None,
        }),
        Entry::Work { work, created, epoch, step, ended } => To::Work(stored::Work {
            work: put_id(work.as_uuid()),
            created: *created,
            epoch: epoch.0,
            step: step.0,
            ended: ended.iter().map(put_ended_step).collect(),
        }),
    }
}

fn put_ended_step((step, outcome): &(Step, Outcome)) -> stored::Ended {
    stored::Ended { step: step.0, outcome: Some(put_outcome(outcome)), ..stored::Ended::default() }
}

fn take_entry(entry: stored::record::Entry) -> Result<Entry> {
    use stored::record::Entry as From;
    Ok(match entry {
        From::Boot(boot) => Entry::Boot(boot.boot_id),
        From::Format(number) => Entry::Format(release::Format::new(number)),
        From::Counters(counters) => Entry::Counters {
            floor: counters.floor,
            run: Run(counters.run),
            generation: Generation(counters.generation),
        },
        From::NetworkState(network) => Entry::Network(network.try_into()?),
        From::PortState(port) => Entry::Port(port.try_into()?),
        From::GroupState(group) => Entry::Group(group.try_into()?),
        From::RouterState(router) => Entry::Router(router.try_into()?),
        From::Network(network) => Entry::Network(first::network(network).try_into()?),
        From::Port(port) => Entry::Port(first::port(port)?.try_into()?),
        From::Group(group) => Entry::Group(first::group(group).try_into()?),
        From::GroupGone(group) => Entry::GroupGone(driver::GroupId::from_uuid(take_id(&group)?)),
        From::Begun(begun) => Entry::Begun(take_begun(begun)?),
        From::Undoing(undoing) => {
            Entry::Undoing { guest: driver::GuestId::from_uuid(take_id(&undoing.guest)?), reason: undoing.reason }
        }
        From::Ended(ended) => Entry::Ended {
            work: crate::WorkId::from_uuid(take_id(&ended.work)?),
            step: Step(ended.step),
            guest: driver::GuestId::from_uuid(take_id(&ended.guest)?),
            outcome: take_outcome(ended.outcome)?,
            networks_gone: take_networks(&ended.networks_gone)?,
        },
        From::Seen(seen) => Entry::Seen {
            work: crate::WorkId::from_uuid(take_id(&seen.work)?),
            epoch: Epoch(seen.epoch),
            created: seen.created,
            floor: seen.floor,
        },
        From::RunRaised(raised) => {
            Entry::RunRaised { guest: driver::GuestId::from_uuid(take_id(&raised.guest)?), run: Run(raised.run) }
        }
        From::RunEnded(ended) => Entry::RunEnded {
            guest: driver::GuestId::from_uuid(take_id(&ended.guest)?),
            run: Run(ended.run),
            cause: ended.cause,
        },
        From::Reported(told) => {
            Entry::Reported { guest: driver::GuestId::from_uuid(take_id(&told.guest)?), run: Run(told.run) }
        }
        From::Guest(known) => Entry::Guest {
            life: take_life(known.life)?,
            spec: {
                let spec = known.guest_spec.or_else(|| known.spec.map(first::guest));
                Arc::new(spec.ok_or_else(|| CodecError("a guest without a description".into()))?.try_into()?)
            },
            run: Run(known.run),
            news: known.news.map(|news| (Run(news.run), news.cause)),
        },
        From::Work(work) => Entry::Work {
            work: crate::WorkId::from_uuid(take_id(&work.work)?),
            created: work.created,
            epoch: Epoch(work.epoch),
            step: Step(work.step),
            ended: work.ended.into_iter().map(take_ended_step).collect::<Result<_>>()?,
        },
    })
}

fn take_ended_step(ended: stored::Ended) -> Result<(Step, Outcome)> {
    Ok((Step(ended.step), take_outcome(ended.outcome)?))
}

fn put_begun(begun: &Begun) -> stored::Begun {
    use stored::begun::Act as To;
    let millis = |span: &Duration| u64::try_from(span.as_millis()).unwrap_or(u64::MAX);
    let (mut erased, mut pool) = (&[][..], None);
    let act = match &begun.act {
        Act::Build(spec) => To::BuildGuest((&**spec).into()),
        Act::Destroy { networks, volumes } => {
            erased = volumes;
            To::Destroy(stored::NetworkIds { ids: put_networks(networks) })
        }
        Act::Start => To::Start(stored::Unit {}),
        Act::Stop(grace) => To::StopGraceMs(grace.as_ref().map_or(0, millis)),
        Act::Reboot(None) => To::RebootHard(stored::Unit {}),
        Act::Reboot(Some(grace)) => To::RebootGraceMs(millis(grace)),
        Act::Pause => To::Pause(stored::Unit {}),
        Act::Unpause => To::Unpause(stored::Unit {}),
        Act::Snapshot(image) => To::Snapshot(put_id(image.as_uuid())),
        Act::Attach(volume) => To::Attach((&**volume).into()),
        Act::Detach { volume, grace, erase, turn } => To::Detach(stored::Detach {
            volume: put_id(volume.as_uuid()),
            grace_ms: grace.as_ref().map_or(0, millis),
            erase: *erase,
            turn: *turn,
        }),
        Act::Grow { volume: Data { volume, pool: of_it }, gib } => {
            pool = of_it.as_ref();
            To::Grow(stored::Grow { volume: put_id(volume.as_uuid()), gib: *gib })
        }
        Act::Erase { pool: of_it } => {
            pool = of_it.as_ref();
            To::Erase(stored::Unit {})
        }
        Act::Copy { from, to } => To::Copy(stored::Copy {
            from: put_id(from.volume.as_uuid()),
            volume: Some((&**to).into()),
            from_pool: from.beside(to),
        }),
        Act::Upload { volume: Data { volume, pool: of_it }, image, format, unmade } => {
            pool = of_it.as_ref();
            To::Upload(stored::Upload {
                volume: put_id(volume.as_uuid()),
                image: put_id(image.as_uuid()),
                format: proto::agent::v1::ImageFormat::from(*format).into(),
                unmade: unmade.as_deref().map(Into::into),
            })
        }
        Act::Lend(loan) => To::Lend(loan.into()),
        Act::Refit(refit) => To::Refit((&**refit).into()),
        Act::Suspend => To::Suspend(stored::Unit {}),
        Act::Move(step) => To::Move(step.into()),
        Act::Plug(nic) => To::Plug((&**nic).into()),
        Act::Unplug { port, network, grace } => To::Unplug(stored::Unplug {
            port: put_id(port.as_uuid()),
            network: put_id(network.as_uuid()),
            grace_ms: grace.as_ref().map_or(0, millis),
        }),
    };
    stored::Begun {
        work: put_id(begun.work.as_uuid()),
        epoch: begun.epoch.0,
        step: begun.step.0,
        created: begun.created,
        floor: begun.floor,
        guest: put_id(begun.guest.as_uuid()),
        run: begun.run.0,
        act: Some(act),
        network_states: begun.networks.iter().map(Into::into).collect(),
        port_states: begun.ports.iter().map(Into::into).collect(),
        volumes: erased.iter().map(|volume| put_id(volume.as_uuid())).collect(),
        pool: pool.cloned().unwrap_or_default(),
        networks: Vec::new(),
        ports: Vec::new(),
    }
}

fn put_networks(networks: &[NetworkId]) -> Vec<Bytes> {
    networks.iter().map(|network| put_id(network.as_uuid())).collect()
}

fn take_networks(networks: &[Bytes]) -> Result<Vec<NetworkId>> {
    networks.iter().map(|id| Ok(NetworkId::from_uuid(take_id(id)?))).collect()
}

fn take_volume(id: &Bytes) -> Result<VolumeId> {
    Ok(VolumeId::from_uuid(take_id(id)?))
}

/// 0: none is given.
fn take_grace(millis: u64) -> Option<Duration> {
    (millis > 0).then(|| Duration::from_millis(millis))
}

fn take_begun(begun: stored::Begun) -> Result<Begun> {
    use stored::begun::Act as From;
    let pool = node_spec::volume::pool(begun.pool);
    let act = match begun.act.ok_or_else(|| CodecError("an act of a newer release".into()))? {
        From::BuildGuest(spec) => Act::Build(Arc::new(spec.try_into()?)),
        From::Build(spec) => Act::Build(Arc::new(first::guest(spec).try_into()?)),
        From::Destroy(networks) => {
            let volumes = begun.volumes.iter().map(take_volume).collect::<Result<_>>()?;
            Act::Destroy { networks: take_networks(&networks.ids)?, volumes }
        }
        From::Start(stored::Unit {}) => Act::Start,
        From::StopGraceMs(grace) => Act::Stop(take_grace(grace)),
        From::RebootHard(stored::Unit {}) => Act::Reboot(None),
        From::RebootGraceMs(grace) => Act::Reboot(Some(Duration::from_millis(grace))),
        From::Pause(stored::Unit {}) => Act::Pause,
        From::Unpause(stored::Unit {}) => Act::Unpause,
        From::Snapshot(image) => Act::Snapshot(ImageId::from_uuid(take_id(&image)?)),
        From::Attach(volume) => Act::Attach(Arc::new(volume.try_into()?)),
        From::Detach(detach) => Act::Detach {
            volume: take_volume(&detach.volume)?,
            grace: take_grace(detach.grace_ms),
            erase: detach.erase,
            turn: detach.turn,
        },
        From::Grow(grow) => Act::Grow { volume: Data { volume: take_volume(&grow.volume)?, pool }, gib: grow.gib },
        From::Erase(stored::Unit {}) => Act::Erase { pool },
        From::Copy(copy) => {
            let to = copy.volume.ok_or_else(|| CodecError("a copy without a description".into()))?;
            let to = Arc::new(node_spec::Volume::try_from(to)?);
            Act::Copy { from: to.copied_from(take_volume(&copy.from)?, copy.from_pool), to }
        }
        From::Upload(upload) => Act::Upload {
            format: upload.format().try_into()?,
            volume: Data { volume: take_volume(&upload.volume)?, pool },
            image: ImageId::from_uuid(take_id(&upload.image)?),
            unmade: upload.unmade.map(TryInto::try_into).transpose()?.map(Arc::new),
        },
        From::Lend(loan) => Act::Lend(loan.into()),
        From::Refit(refit) => Act::Refit(Arc::new(refit.try_into()?)),
        From::Suspend(stored::Unit {}) => Act::Suspend,
        From::Move(step) => Act::Move(step.try_into()?),
        From::Plug(nic) => Act::Plug(Arc::new(nic.try_into()?)),
        From::Unplug(unplug) => Act::Unplug {
            port: PortId::from_uuid(take_id(&unplug.port)?),
            network: NetworkId::from_uuid(take_id(&unplug.network)?),
            grace: take_grace(unplug.grace_ms),
        },
    };
    let networks = begun.networks.into_iter().map(first::network).chain(begun.network_states);
    let ports =
        begun.ports.into_iter().map(first::port).collect::<Result<Vec<_>>>()?.into_iter().chain(begun.port_states);
    Ok(Begun {
        work: crate::WorkId::from_uuid(take_id(&begun.work)?),
        epoch: Epoch(begun.epoch),
        step: Step(begun.step),
        created: begun.created,
        floor: begun.floor,
        guest: driver::GuestId::from_uuid(take_id(&begun.guest)?),
        act,
        run: Run(begun.run),
        networks: networks.map(TryInto::try_into).collect::<std::result::Result<_, _>>()?,
        ports: ports.map(TryInto::try_into).collect::<std::result::Result<_, _>>()?,
    })
}

fn put_outcome(outcome: &Outcome) -> stored::Outcome {
    let empty = stored::Outcome::default();
    match outcome {
        Outcome::Done(Reached { life, run }) => stored::Outcome { life: put_life(*life).into(), run: run.0, ..empty },
        Outcome::Refused { reason, left } => {
            stored::Outcome { life: put_life(*left).into(), refused: told(reason), ..empty }
        }
        Outcome::Abandoned { reason } => stored::Outcome { abandoned: told(reason), ..empty },
    }
}

/// A reason that is never empty: emptiness says that there is none.
fn told(reason: &str) -> String {
    if reason.is_empty() { "no reason was given".to_owned() } else { reason.to_owned() }
}

fn take_outcome(outcome: Option<stored::Outcome>) -> Result<Outcome> {
    let outcome = outcome.ok_or_else(|| CodecError("an end without an outcome".into()))?;
    if !outcome.abandoned.is_empty() {
        return Ok(Outcome::Abandoned { reason: outcome.abandoned });
    }
    let life = take_life(outcome.life)?;
    Ok(if outcome.refused.is_empty() {
        Outcome::Done(Reached { life, run: Run(outcome.run) })
    } else {
        Outcome::Refused { reason: outcome.refused, left: life }
    })
}

fn put_life(life: Life) -> stored::Life {
    match life {
        Life::Absent => stored::Life::Absent,
        Life::Stopped => stored::Life::Stopped,
        Life::Running => stored::Life::Running,
        Life::Paused => stored::Life::Paused,
    }
}

fn take_life(life: i32) -> Result<Life> {
    match stored::Life::try_from(life) {
        Ok(stored::Life::Absent) => Ok(Life::Absent),
        Ok(stored::Life::Stopped) => Ok(Life::Stopped),
        Ok(stored::Life::Running) => Ok(Life::Running),
        Ok(stored::Life::Paused) => Ok(Life::Paused),
        Ok(stored::Life::Unspecified) | Err(_) => Err(CodecError("a state of a guest of a newer release".into())),
    }
}

pub(crate) fn put_id(id: &Uuid) -> Bytes {
    Bytes::copy_from_slice(id.as_bytes())
}

pub(crate) fn take_id(bytes: &Bytes) -> Result<Uuid> {
    Uuid::from_slice(bytes).map_err(|_| CodecError("an id that is not 16 bytes long".into()))
}
