//! Converts log entries between the domain types and `mainstay.agent.state.v1`.

mod first;

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use driver::{NetworkId, PortId, Run, VolumeId, VolumeLocation};
use node_spec::DecodeError;
use prost::Message;
use proto::agent::state::v1 as stored;
use world::ids::uuid::Uuid;

use crate::command::{Action, Epoch, Generation, GuestStatus, ImageId, Outcome, PowerState, Step};
use crate::entry::{ActionBegun, Entry};

/// A log record cannot be decoded: it is damaged, or was written by an unknown release.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the node's log has a record that this release cannot read: {0}")]
pub struct CodecError(pub(crate) Cow<'static, str>);

impl From<DecodeError> for CodecError {
    fn from(error: DecodeError) -> CodecError {
        CodecError(error.to_string().into())
    }
}

type Result<T> = std::result::Result<T, CodecError>;

/// Encodes `entry` of the node `node`.
pub fn encode(node: &str, entry: &Entry) -> Bytes {
    stored::Record { node: node.to_owned(), entry: Some(put_entry(entry)) }.encode_to_vec().into()
}

/// Decodes a record into its node and entry.
///
/// # Errors
/// If this release cannot decode the bytes.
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
            To::Undoing(stored::UndoBegun { guest: put_id(guest.as_uuid()), reason: reason.clone() })
        }
        Entry::Ended { operation, step, guest, outcome, networks_gone } => To::Ended(stored::ActionEnded {
            operation: put_id(operation.as_uuid()),
            step: step.0,
            guest: put_id(guest.as_uuid()),
            outcome: Some(put_outcome(outcome)),
            networks_gone: put_networks(networks_gone),
        }),
        Entry::Seen { operation, epoch, created, floor } => {
            let operation = put_id(operation.as_uuid());
            To::Seen(stored::EpochSeen { operation, epoch: epoch.0, created: *created, floor: *floor })
        }
        Entry::RunRaised { guest, run } => {
            To::RunRaised(stored::RunRaised { guest: put_id(guest.as_uuid()), run: run.0 })
        }
        Entry::RunEnded { guest, run, cause } => {
            To::RunEnded(stored::RunEnded { guest: put_id(guest.as_uuid()), run: run.0, cause: cause.clone() })
        }
        Entry::Reported { guest, run } => {
            To::Reported(stored::RunEndReported { guest: put_id(guest.as_uuid()), run: run.0 })
        }
        Entry::Guest { spec, run, power_state, unreported_end: news } => To::Guest(stored::Guest {
            guest_spec: Some((&**spec).into()),
            run: run.0,
            power_state: put_power_state(*power_state).into(),
            unreported_end: news.as_ref().map(|(run, cause)| stored::RunEnded {
                guest: put_id(spec.id.as_uuid()),
                run: run.0,
                cause: cause.clone(),
            }),
            spec: None,
        }),
        Entry::Operation { operation, created, epoch, step, ended } => To::Operation(stored::Operation {
            operation: put_id(operation.as_uuid()),
            created: *created,
            epoch: epoch.0,
            step: step.0,
            ended: ended.iter().map(put_ended_step).collect(),
        }),
    }
}

fn put_ended_step((step, outcome): &(Step, Outcome)) -> stored::ActionEnded {
    stored::ActionEnded { step: step.0, outcome: Some(put_outcome(outcome)), ..stored::ActionEnded::default() }
}

fn take_entry(entry: stored::record::Entry) -> Result<Entry> {
    use stored::record::Entry as From;
    Ok(match entry {
        From::Boot(boot) => Entry::Boot(boot.boot_id),
        From::Format(number) => Entry::Format(proto::release::Format::new(number)),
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
            operation: crate::OperationId::from_uuid(take_id(&ended.operation)?),
            step: Step(ended.step),
            guest: driver::GuestId::from_uuid(take_id(&ended.guest)?),
            outcome: take_outcome(ended.outcome)?,
            networks_gone: take_networks(&ended.networks_gone)?,
        },
        From::Seen(seen) => Entry::Seen {
            operation: crate::OperationId::from_uuid(take_id(&seen.operation)?),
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
        From::Reported(reported) => {
            Entry::Reported { guest: driver::GuestId::from_uuid(take_id(&reported.guest)?), run: Run(reported.run) }
        }
        From::Guest(known) => Entry::Guest {
            power_state: take_power_state(known.power_state)?,
            spec: {
                let spec = known.guest_spec.or_else(|| known.spec.map(first::guest));
                Arc::new(spec.ok_or_else(|| CodecError("a guest without a description".into()))?.try_into()?)
            },
            run: Run(known.run),
            unreported_end: known.unreported_end.map(|news| (Run(news.run), news.cause)),
        },
        From::Operation(operation) => Entry::Operation {
            operation: crate::OperationId::from_uuid(take_id(&operation.operation)?),
            created: operation.created,
            epoch: Epoch(operation.epoch),
            step: Step(operation.step),
            ended: operation.ended.into_iter().map(take_ended_step).collect::<Result<_>>()?,
        },
    })
}

fn take_ended_step(ended: stored::ActionEnded) -> Result<(Step, Outcome)> {
    Ok((Step(ended.step), take_outcome(ended.outcome)?))
}

fn put_begun(begun: &ActionBegun) -> stored::ActionBegun {
    use stored::action_begun::Action as To;
    let millis = |span: &Duration| u64::try_from(span.as_millis()).unwrap_or(u64::MAX);
    let (mut erased, mut pool) = (&[][..], None);
    let action = match &begun.action {
        Action::Build(spec) => To::BuildGuest((&**spec).into()),
        Action::Destroy { networks, volumes } => {
            erased = volumes;
            To::Destroy(stored::NetworkIds { ids: put_networks(networks) })
        }
        Action::Start => To::Start(stored::Unit {}),
        Action::Stop(grace) => To::StopGraceMs(grace.as_ref().map_or(0, millis)),
        Action::Reboot(None) => To::RebootHard(stored::Unit {}),
        Action::Reboot(Some(grace)) => To::RebootGraceMs(millis(grace)),
        Action::Pause => To::Pause(stored::Unit {}),
        Action::Unpause => To::Unpause(stored::Unit {}),
        Action::Snapshot(image) => To::Snapshot(put_id(image.as_uuid())),
        Action::Attach(volume) => To::Attach((&**volume).into()),
        Action::Detach { volume, grace, erase, attachment_epoch } => To::Detach(stored::Detach {
            volume: put_id(volume.as_uuid()),
            grace_ms: grace.as_ref().map_or(0, millis),
            erase: *erase,
            attachment_epoch: *attachment_epoch,
        }),
        Action::Grow { volume: VolumeLocation { volume, pool: volume_pool }, gib } => {
            pool = volume_pool.as_ref();
            To::Grow(stored::Grow { volume: put_id(volume.as_uuid()), gib: *gib })
        }
        Action::Erase { pool: volume_pool } => {
            pool = volume_pool.as_ref();
            To::Erase(stored::Unit {})
        }
        Action::Copy { from, to } => To::Copy(stored::Copy {
            from: put_id(from.volume.as_uuid()),
            volume: Some((&**to).into()),
            from_pool: from.source_pool_for(to),
        }),
        Action::Upload { volume: VolumeLocation { volume, pool: volume_pool }, image, format, unallocated } => {
            pool = volume_pool.as_ref();
            To::Upload(stored::Upload {
                volume: put_id(volume.as_uuid()),
                image: put_id(image.as_uuid()),
                format: proto::agent::v1::ImageFormat::from(*format).into(),
                unallocated: unallocated.as_deref().map(Into::into),
            })
        }
        Action::Export(export) => To::Export(export.into()),
        Action::Reconfigure(reconfigure) => To::Reconfigure((&**reconfigure).into()),
        Action::Suspend => To::Suspend(stored::Unit {}),
        Action::Migrate(step) => To::Migration(step.into()),
        Action::Plug(nic) => To::Plug((&**nic).into()),
        Action::Unplug { port, network, grace } => To::Unplug(stored::Unplug {
            port: put_id(port.as_uuid()),
            network: put_id(network.as_uuid()),
            grace_ms: grace.as_ref().map_or(0, millis),
        }),
    };
    stored::ActionBegun {
        operation: put_id(begun.operation.as_uuid()),
        epoch: begun.epoch.0,
        step: begun.step.0,
        created: begun.created,
        floor: begun.floor,
        guest: put_id(begun.guest.as_uuid()),
        run: begun.run.0,
        action: Some(action),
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

/// 0 means none.
fn take_grace(millis: u64) -> Option<Duration> {
    (millis > 0).then(|| Duration::from_millis(millis))
}

fn take_begun(begun: stored::ActionBegun) -> Result<ActionBegun> {
    use stored::action_begun::Action as From;
    let pool = node_spec::volume::pool(begun.pool);
    let action = match begun.action.ok_or_else(|| CodecError("an action of a newer release".into()))? {
        From::BuildGuest(spec) => Action::Build(Arc::new(spec.try_into()?)),
        From::Build(spec) => Action::Build(Arc::new(first::guest(spec).try_into()?)),
        From::Destroy(networks) => {
            let volumes = begun.volumes.iter().map(take_volume).collect::<Result<_>>()?;
            Action::Destroy { networks: take_networks(&networks.ids)?, volumes }
        }
        From::Start(stored::Unit {}) => Action::Start,
        From::StopGraceMs(grace) => Action::Stop(take_grace(grace)),
        From::RebootHard(stored::Unit {}) => Action::Reboot(None),
        From::RebootGraceMs(grace) => Action::Reboot(Some(Duration::from_millis(grace))),
        From::Pause(stored::Unit {}) => Action::Pause,
        From::Unpause(stored::Unit {}) => Action::Unpause,
        From::Snapshot(image) => Action::Snapshot(ImageId::from_uuid(take_id(&image)?)),
        From::Attach(volume) => Action::Attach(Arc::new(volume.try_into()?)),
        From::Detach(detach) => Action::Detach {
            volume: take_volume(&detach.volume)?,
            grace: take_grace(detach.grace_ms),
            erase: detach.erase,
            attachment_epoch: detach.attachment_epoch,
        },
        From::Grow(grow) => {
            Action::Grow { volume: VolumeLocation { volume: take_volume(&grow.volume)?, pool }, gib: grow.gib }
        }
        From::Erase(stored::Unit {}) => Action::Erase { pool },
        From::Copy(copy) => {
            let to = copy.volume.ok_or_else(|| CodecError("a copy without a description".into()))?;
            let to = Arc::new(node_spec::Volume::try_from(to)?);
            Action::Copy { from: to.copied_from(take_volume(&copy.from)?, copy.from_pool), to }
        }
        From::Upload(upload) => Action::Upload {
            format: upload.format().try_into()?,
            volume: VolumeLocation { volume: take_volume(&upload.volume)?, pool },
            image: ImageId::from_uuid(take_id(&upload.image)?),
            unallocated: upload.unallocated.map(TryInto::try_into).transpose()?.map(Arc::new),
        },
        From::Export(export) => Action::Export(export.into()),
        From::Reconfigure(reconfigure) => Action::Reconfigure(Arc::new(reconfigure.try_into()?)),
        From::Suspend(stored::Unit {}) => Action::Suspend,
        From::Migration(step) => Action::Migrate(step.try_into()?),
        From::Plug(nic) => Action::Plug(Arc::new(nic.try_into()?)),
        From::Unplug(unplug) => Action::Unplug {
            port: PortId::from_uuid(take_id(&unplug.port)?),
            network: NetworkId::from_uuid(take_id(&unplug.network)?),
            grace: take_grace(unplug.grace_ms),
        },
    };
    let networks = begun.networks.into_iter().map(first::network).chain(begun.network_states);
    let ports =
        begun.ports.into_iter().map(first::port).collect::<Result<Vec<_>>>()?.into_iter().chain(begun.port_states);
    Ok(ActionBegun {
        operation: crate::OperationId::from_uuid(take_id(&begun.operation)?),
        epoch: Epoch(begun.epoch),
        step: Step(begun.step),
        created: begun.created,
        floor: begun.floor,
        guest: driver::GuestId::from_uuid(take_id(&begun.guest)?),
        action,
        run: Run(begun.run),
        networks: networks.map(TryInto::try_into).collect::<std::result::Result<_, _>>()?,
        ports: ports.map(TryInto::try_into).collect::<std::result::Result<_, _>>()?,
    })
}

fn put_outcome(outcome: &Outcome) -> stored::Outcome {
    let empty = stored::Outcome::default();
    match outcome {
        Outcome::Done(GuestStatus { power_state, run }) => {
            stored::Outcome { power_state: put_power_state(*power_state).into(), run: run.0, ..empty }
        }
        Outcome::Refused { reason, left } => {
            stored::Outcome { power_state: put_power_state(*left).into(), refused: non_empty(reason), ..empty }
        }
        Outcome::Abandoned { reason } => stored::Outcome { abandoned: non_empty(reason), ..empty },
    }
}

/// Ensures a non-empty reason, because an empty one means that there is none.
fn non_empty(reason: &str) -> String {
    if reason.is_empty() { "no reason was given".to_owned() } else { reason.to_owned() }
}

fn take_outcome(outcome: Option<stored::Outcome>) -> Result<Outcome> {
    let outcome = outcome.ok_or_else(|| CodecError("an end without an outcome".into()))?;
    if !outcome.abandoned.is_empty() {
        return Ok(Outcome::Abandoned { reason: outcome.abandoned });
    }
    let power_state = take_power_state(outcome.power_state)?;
    Ok(if outcome.refused.is_empty() {
        Outcome::Done(GuestStatus { power_state, run: Run(outcome.run) })
    } else {
        Outcome::Refused { reason: outcome.refused, left: power_state }
    })
}

fn put_power_state(power_state: PowerState) -> stored::PowerState {
    match power_state {
        PowerState::Absent => stored::PowerState::Absent,
        PowerState::Stopped => stored::PowerState::Stopped,
        PowerState::Running => stored::PowerState::Running,
        PowerState::Paused => stored::PowerState::Paused,
    }
}

fn take_power_state(power_state: i32) -> Result<PowerState> {
    match stored::PowerState::try_from(power_state) {
        Ok(stored::PowerState::Absent) => Ok(PowerState::Absent),
        Ok(stored::PowerState::Stopped) => Ok(PowerState::Stopped),
        Ok(stored::PowerState::Running) => Ok(PowerState::Running),
        Ok(stored::PowerState::Paused) => Ok(PowerState::Paused),
        Ok(stored::PowerState::Unspecified) | Err(_) => Err(CodecError("a state of a guest of a newer release".into())),
    }
}

pub(crate) fn put_id(id: &Uuid) -> Bytes {
    Bytes::copy_from_slice(id.as_bytes())
}

pub(crate) fn take_id(bytes: &Bytes) -> Result<Uuid> {
    Uuid::from_slice(bytes).map_err(|_| CodecError("an id that is not 16 bytes long".into()))
}
