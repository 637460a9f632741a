//! A command from a coordinator, and its decoding.

use driver::{NetworkSpec, PortState};
use node_spec::message::{all, decode_error, id};
use node_spec::{DecodeError, VersionedState};
use proto::agent::v1::PerformRequest;

use crate::action::Action;
use crate::ids::{Epoch, OperationId, Step, Subject, SubjectId};

/// One step of an operation, to be executed on this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Command {
    /// The operation.
    pub operation: OperationId,
    /// Its owner's epoch.
    pub epoch: Epoch,
    /// The command's number within the operation.
    pub step: Step,
    /// Low-water mark: operations created below this revision have ended.
    pub floor: u64,
    /// The creation revision of this operation.
    pub created: u64,
    /// The guest, volume or load balancer.
    pub subject: Subject,
    /// The action.
    pub action: Action,
    /// The desired state of the guest's networks.
    pub networks: Vec<VersionedState<NetworkSpec>>,
    /// The guest's ports. Those of other guests are unchanged.
    pub ports: Vec<VersionedState<PortState>>,
}

impl TryFrom<PerformRequest> for Command {
    type Error = DecodeError;
    fn try_from(mut request: PerformRequest) -> Result<Command, DecodeError> {
        let operation = request.operation.take().ok_or_else(|| decode_error("no operation is named"))?;
        let action =
            Action::from_wire(&mut request)?.ok_or_else(|| decode_error("an action unknown to this release"))?;
        let ports = request.ports.into_iter().map(|port| PortState::decode(port, action.builds()));
        let ports = ports.collect::<Result<_, _>>()?;
        Ok(Command {
            operation: OperationId::from_uuid(id(&operation.operation)?),
            epoch: Epoch(operation.epoch),
            step: Step(operation.step),
            floor: operation.floor,
            created: operation.created,
            subject: action.subject(SubjectId::from_uuid(id(&request.guest)?)),
            action,
            networks: all(request.networks)?,
            ports,
        })
    }
}
