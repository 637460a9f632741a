//! Converts log entries between the domain types and `mainstay.agent.state.v1`.

use std::sync::Arc;

use bytes::Bytes;
use driver::{BalancerId, BalancerPlacement, Failure, GroupId, GuestId, NetworkId, Run};
use node_spec::DecodeError;
use node_spec::message::{Result, all, bytes, decode_error, id};
use prost::Message;
use proto::agent::state::v1 as stored;

use crate::action::Action;
use crate::entry::{ActionBegun, Entry};
use crate::ids::{Epoch, Generation, OperationId, Step, SubjectId};
use crate::legacy;
use crate::status::{GuestStatus, Outcome, PowerState};
use crate::watermarks::Watermarks;

/// A log record cannot be decoded: it is damaged, or was written by an unknown release.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the node's log has a record that this release cannot read: {0}")]
pub struct CodecError(DecodeError);

/// Encodes `entry` of the node `node`.
pub fn encode(node: &str, entry: &Entry) -> Bytes {
    stored::Record { node: node.to_owned(), entry: Some(encode_entry(entry)) }.encode_to_vec().into()
}

/// Decodes a record into its node and entry.
///
/// # Errors
/// If this release cannot decode the bytes.
pub fn decode(bytes: Bytes) -> Result<(String, Entry), CodecError> {
    let record =
        stored::Record::decode(bytes).map_err(|_| CodecError(decode_error("not a protobuf message of a record")))?;
    let entry = record.entry.ok_or_else(|| decode_error("a kind of record of a newer release"));
    Ok((record.node, entry.and_then(decode_entry).map_err(CodecError)?))
}

pub(crate) fn encode_entry(entry: &Entry) -> stored::record::Entry {
    use stored::record::Entry as To;
    match entry {
        Entry::Boot(boot) => To::Boot(stored::Boot { boot_id: boot.clone() }),
        Entry::Format(format) => To::Format(format.number()),
        Entry::SignedCommand(signed) => To::SignedCommand(signed.clone()),
        Entry::SigningKey(key) => To::SigningKey(key.clone()),
        Entry::Counters { floor, run, generation, watermarks } => To::Counters(stored::Counters {
            floor: *floor,
            run: run.0,
            generation: generation.0,
            ..watermarks.to_stored()
        }),
        Entry::Network(network) => To::NetworkState(network.into()),
        Entry::Port(port) => To::PortState(port.into()),
        Entry::Group(group) => To::GroupState(group.into()),
        Entry::GroupChange(change) => To::MemberUpdate(change.into()),
        Entry::Router(router) => To::RouterState(router.into()),
        Entry::GroupGone(group) => To::GroupGone(bytes(group.as_uuid())),
        Entry::Begun(begun) => To::Begun(encode_begun(begun)),
        Entry::Undoing { subject, reason } => To::Undoing(stored::UndoBegun {
            guest: bytes(subject.as_uuid()),
            reason: reason.to_string(),
            cause: reason.cause(),
        }),
        Entry::Ended { operation, step, subject, outcome, networks_gone } => To::Ended(stored::ActionEnded {
            operation: bytes(operation.as_uuid()),
            step: step.0,
            guest: bytes(subject.as_uuid()),
            outcome: Some(encode_outcome(outcome)),
            networks_gone: encode_networks(networks_gone),
        }),
        Entry::Seen { operation, epoch, created, floor } => {
            let operation = bytes(operation.as_uuid());
            To::Seen(stored::EpochSeen { operation, epoch: epoch.0, created: *created, floor: *floor })
        }
        Entry::RunRaised { guest, run } => {
            To::RunRaised(stored::RunRaised { guest: bytes(guest.as_uuid()), run: run.0 })
        }
        Entry::RunEnded { guest, run, cause } => To::RunEnded(stored::RunEnded {
            guest: bytes(guest.as_uuid()),
            run: run.0,
            cause: cause.to_string(),
            end_cause: cause.cause(),
        }),
        Entry::Reported { guest, run } => {
            To::Reported(stored::RunEndReported { guest: bytes(guest.as_uuid()), run: run.0 })
        }
        Entry::Guest { spec, run, power_state, unreported_end } => To::Guest(stored::Guest {
            guest_spec: Some((&**spec).into()),
            run: run.0,
            power_state: encode_power_state(*power_state).into(),
            unreported_end: unreported_end.as_ref().map(|(run, cause)| stored::RunEnded {
                guest: bytes(spec.id.as_uuid()),
                run: run.0,
                cause: cause.to_string(),
                end_cause: cause.cause(),
            }),
            spec: None,
        }),
        Entry::Balancer(balancer) => To::Balancer(balancer.into()),
        Entry::BalancerConfirmed { balancer, boot } => To::BalancerConfirmed(stored::BalancerConfirmed {
            balancer: bytes(balancer.as_uuid()),
            boot_id: boot.clone(),
        }),
        Entry::BalancerRemoved(balancer, ended) => To::BalancerRemoved(stored::BalancerRemoved {
            balancer: bytes(balancer.as_uuid()),
            epoch: ended.epoch,
            revision: ended.revision,
        }),
        Entry::Operation { operation, created, epoch, step, ended } => To::Operation(stored::Operation {
            operation: bytes(operation.as_uuid()),
            created: *created,
            epoch: epoch.0,
            step: step.0,
            ended: ended.iter().map(encode_ended_step).collect(),
        }),
    }
}

fn encode_ended_step((step, outcome): &(Step, Outcome)) -> stored::ActionEnded {
    stored::ActionEnded { step: step.0, outcome: Some(encode_outcome(outcome)), ..stored::ActionEnded::default() }
}

pub(crate) fn decode_entry(entry: stored::record::Entry) -> Result<Entry> {
    use stored::record::Entry as From;
    Ok(match entry {
        From::Boot(boot) => Entry::Boot(boot.boot_id),
        From::Format(number) => Entry::Format(proto::release::Format::new(number)),
        From::SignedCommand(signed) => Entry::SignedCommand(signed),
        From::SigningKey(key) => Entry::SigningKey(key),
        From::Counters(counters) => Entry::Counters {
            floor: counters.floor,
            run: Run(counters.run),
            generation: Generation(counters.generation),
            watermarks: Watermarks::from_stored(&counters),
        },
        From::NetworkState(network) => Entry::Network(network.try_into()?),
        From::PortState(port) => Entry::Port(port.try_into()?),
        From::GroupState(group) => Entry::Group(group.try_into()?),
        From::MemberUpdate(change) => Entry::GroupChange(change.try_into()?),
        From::RouterState(router) => Entry::Router(router.try_into()?),
        From::Network(network) => Entry::Network(legacy::network(network).try_into()?),
        From::Port(port) => Entry::Port(legacy::port(port)?.try_into()?),
        From::Group(group) => Entry::Group(legacy::group(group).try_into()?),
        From::GroupGone(group) => Entry::GroupGone(GroupId::from_uuid(id(&group)?)),
        From::Begun(begun) => Entry::Begun(decode_begun(begun)?),
        From::Undoing(undoing) => Entry::Undoing {
            subject: SubjectId::from_uuid(id(&undoing.guest)?),
            reason: Failure::from_fields(undoing.reason, undoing.cause),
        },
        From::Ended(ended) => Entry::Ended {
            operation: OperationId::from_uuid(id(&ended.operation)?),
            step: Step(ended.step),
            subject: SubjectId::from_uuid(id(&ended.guest)?),
            outcome: decode_outcome(ended.outcome)?,
            networks_gone: decode_networks(&ended.networks_gone)?,
        },
        From::Seen(seen) => Entry::Seen {
            operation: OperationId::from_uuid(id(&seen.operation)?),
            epoch: Epoch(seen.epoch),
            created: seen.created,
            floor: seen.floor,
        },
        From::RunRaised(raised) => {
            Entry::RunRaised { guest: GuestId::from_uuid(id(&raised.guest)?), run: Run(raised.run) }
        }
        From::RunEnded(ended) => Entry::RunEnded {
            guest: GuestId::from_uuid(id(&ended.guest)?),
            run: Run(ended.run),
            cause: Failure::from_fields(ended.cause, ended.end_cause),
        },
        From::Reported(reported) => {
            Entry::Reported { guest: GuestId::from_uuid(id(&reported.guest)?), run: Run(reported.run) }
        }
        From::Guest(known) => Entry::Guest {
            power_state: decode_power_state(known.power_state)?,
            spec: {
                let spec = known.guest_spec.or_else(|| known.spec.map(legacy::guest));
                Arc::new(spec.ok_or_else(|| decode_error("a guest without a description"))?.try_into()?)
            },
            run: Run(known.run),
            unreported_end: known
                .unreported_end
                .map(|end| (Run(end.run), Failure::from_fields(end.cause, end.end_cause))),
        },
        From::Balancer(balancer) => Entry::Balancer(balancer.try_into()?),
        From::BalancerConfirmed(confirmed) => Entry::BalancerConfirmed {
            balancer: BalancerId::from_uuid(id(&confirmed.balancer)?),
            boot: confirmed.boot_id,
        },
        From::BalancerRemoved(removed) => Entry::BalancerRemoved(
            BalancerId::from_uuid(id(&removed.balancer)?),
            BalancerPlacement { epoch: removed.epoch, revision: removed.revision },
        ),
        From::Operation(operation) => Entry::Operation {
            operation: OperationId::from_uuid(id(&operation.operation)?),
            created: operation.created,
            epoch: Epoch(operation.epoch),
            step: Step(operation.step),
            ended: operation.ended.into_iter().map(decode_ended_step).collect::<Result<_>>()?,
        },
    })
}

fn decode_ended_step(ended: stored::ActionEnded) -> Result<(Step, Outcome)> {
    Ok((Step(ended.step), decode_outcome(ended.outcome)?))
}

pub(crate) fn encode_begun(begun: &ActionBegun) -> stored::ActionBegun {
    let mut record = stored::ActionBegun {
        operation: bytes(begun.operation.as_uuid()),
        epoch: begun.epoch.0,
        step: begun.step.0,
        created: begun.created,
        floor: begun.floor,
        guest: bytes(begun.subject.id().as_uuid()),
        run: begun.run.0,
        network_states: begun.networks.iter().map(Into::into).collect(),
        port_states: begun.ports.iter().map(Into::into).collect(),
        ..stored::ActionBegun::default()
    };
    record.action = Some(begun.action.rules().to_log(&mut record));
    record
}

fn encode_networks(networks: &[NetworkId]) -> Vec<Bytes> {
    networks.iter().map(|network| bytes(network.as_uuid())).collect()
}

fn decode_networks(networks: &[Bytes]) -> Result<Vec<NetworkId>> {
    networks.iter().map(|network| id(network).map(NetworkId::from_uuid)).collect()
}

pub(crate) fn decode_begun(mut begun: stored::ActionBegun) -> Result<ActionBegun> {
    let action = Action::from_log(&mut begun)?.ok_or_else(|| decode_error("an action of a newer release"))?;
    let networks = begun.networks.into_iter().map(legacy::network).chain(begun.network_states);
    let ports =
        begun.ports.into_iter().map(legacy::port).collect::<Result<Vec<_>>>()?.into_iter().chain(begun.port_states);
    Ok(ActionBegun {
        operation: OperationId::from_uuid(id(&begun.operation)?),
        epoch: Epoch(begun.epoch),
        step: Step(begun.step),
        created: begun.created,
        floor: begun.floor,
        subject: action.subject(SubjectId::from_uuid(id(&begun.guest)?)),
        action,
        run: Run(begun.run),
        networks: all(networks.collect())?,
        ports: all(ports.collect())?,
    })
}

fn encode_outcome(outcome: &Outcome) -> stored::Outcome {
    let empty = stored::Outcome::default();
    match outcome {
        Outcome::Done(GuestStatus { power_state, run }) => {
            stored::Outcome { power_state: encode_power_state(*power_state).into(), run: run.0, ..empty }
        }
        Outcome::Refused { reason, left } => stored::Outcome {
            power_state: encode_power_state(*left).into(),
            refused: non_empty(reason),
            cause: reason.cause(),
            ..empty
        },
        Outcome::Abandoned { reason } => {
            stored::Outcome { abandoned: non_empty(reason), cause: reason.cause(), ..empty }
        }
    }
}

/// Ensures a non-empty reason, because an empty one means that there is none.
fn non_empty(reason: &str) -> String {
    if reason.is_empty() { "no reason was given".to_owned() } else { reason.to_owned() }
}

fn decode_outcome(outcome: Option<stored::Outcome>) -> Result<Outcome> {
    let outcome = outcome.ok_or_else(|| decode_error("an end without an outcome"))?;
    if !outcome.abandoned.is_empty() {
        return Ok(Outcome::Abandoned { reason: Failure::from_fields(outcome.abandoned, outcome.cause) });
    }
    let power_state = decode_power_state(outcome.power_state)?;
    Ok(if outcome.refused.is_empty() {
        Outcome::Done(GuestStatus { power_state, run: Run(outcome.run) })
    } else {
        Outcome::Refused { reason: Failure::from_fields(outcome.refused, outcome.cause), left: power_state }
    })
}

fn encode_power_state(power_state: PowerState) -> stored::PowerState {
    match power_state {
        PowerState::Absent => stored::PowerState::Absent,
        PowerState::Stopped => stored::PowerState::Stopped,
        PowerState::Running => stored::PowerState::Running,
        PowerState::Paused => stored::PowerState::Paused,
    }
}

fn decode_power_state(power_state: i32) -> Result<PowerState> {
    match stored::PowerState::try_from(power_state) {
        Ok(stored::PowerState::Absent) => Ok(PowerState::Absent),
        Ok(stored::PowerState::Stopped) => Ok(PowerState::Stopped),
        Ok(stored::PowerState::Running) => Ok(PowerState::Running),
        Ok(stored::PowerState::Paused) => Ok(PowerState::Paused),
        Ok(stored::PowerState::Unspecified) | Err(_) => Err(decode_error("a state of a guest of a newer release")),
    }
}
