//! Sending a step's command to a node.

use std::time::Duration;

use bytes::Bytes;
use coordinator::{StepCx, StepError};
use node_spec::balancer::TlsFile;
use node_spec::{BalancerId, Failure, FailureCode, GuestId, VolumeId, failure};
use nodes::{NodeSessions, RESTART_GRACE};
use placement::Node;
use proto::agent::v1 as wire;
use proto::agent::v1::agent_service_client::AgentServiceClient;
use proto::agent::v1::perform_request::Action;
use rpc::Verdict;
use signing::command::{Basis, SignedCommand};
use store::Reader;

/// How long a command waits for a node to connect before the node counts as unreachable.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// The method that carries commands.
const PERFORM: &str = "/mainstay.agent.v1.AgentService/Perform";

/// How long to wait for the response to a command before resending it.
pub const COMMAND_TIMEOUT: Duration = Duration::from_secs(60);

/// The resource that a command acts on. A node executes the commands of one subject in sequence.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Subject {
    /// A guest, with its attached volumes and NICs.
    Guest(GuestId),
    /// A volume, snapshot or backup, independently of any guest.
    Volume(VolumeId),
    /// A load balancer, with its ports.
    Balancer(BalancerId),
}

impl From<BalancerId> for Subject {
    fn from(id: BalancerId) -> Subject {
        Subject::Balancer(id)
    }
}

impl From<GuestId> for Subject {
    fn from(id: GuestId) -> Subject {
        Subject::Guest(id)
    }
}

impl From<VolumeId> for Subject {
    fn from(id: VolumeId) -> Subject {
        Subject::Volume(id)
    }
}

/// Returns the keys of a guest's encrypted volumes.
pub type KeyLookup<'a> = dyn Fn(&Reader<'_>, GuestId) -> Result<Vec<wire::VolumeKey>, StepError> + Sync + 'a;

/// A command to a node.
pub struct Command {
    subject: Subject,
    /// Boxed, because the future of every step would contain it several times.
    request: Box<wire::PerformRequest>,
}

impl Command {
    /// The command to perform `action` on `subject`.
    pub fn new(subject: impl Into<Subject>, action: Action) -> Command {
        let subject = subject.into();
        let id = match &subject {
            Subject::Guest(id) => id.as_uuid(),
            Subject::Volume(id) => id.as_uuid(),
            Subject::Balancer(id) => id.as_uuid(),
        };
        // For compatibility, the field `guest` carries the id of any subject.
        let guest = Bytes::copy_from_slice(id.as_bytes());
        let request = wire::PerformRequest { guest, action: Some(action), ..<_>::default() };
        Command { subject, request: Box::new(request) }
    }

    /// Adds the networks and ports of a guest's description.
    #[must_use]
    pub fn with_networks(mut self, described: wire::Build) -> Command {
        (self.request.networks, self.request.ports) = (described.networks, described.ports);
        self
    }

    /// Adds the files that a load balancer's spec names.
    #[must_use]
    pub fn with_tls_files(mut self, files: Vec<TlsFile>) -> Command {
        self.request.tls_files = files.iter().map(Into::into).collect();
        self
    }

    /// Sends it to `node` on behalf of the step, and waits for the outcome. `keys` is called once the node is connected,
    /// and only for an action that opens a guest's volumes.
    pub async fn send(
        self,
        sessions: &NodeSessions,
        cx: &StepCx,
        node: &str,
        keys: &KeyLookup<'_>,
    ) -> Result<CommandOutcome, StepError> {
        let Command { subject, mut request } = self;
        let _slot = cx.command_slot(node).await;
        let Some(target) = agent(sessions, cx, node).await else {
            return Ok(CommandOutcome::Unreachable(failure!(HostUnreachable, "the node {node} is unreachable")));
        };
        if let (true, Subject::Guest(guest)) = (request.action.as_ref().is_some_and(opens_volumes), subject) {
            request.keys = cx.view.read(|reader| keys(reader, guest)).await??;
        }
        let ended = cx.ended_operations();
        request.operation = Some(wire::OperationRef {
            operation: Bytes::copy_from_slice(cx.operation.as_uuid().as_bytes()),
            epoch: cx.epoch.as_u64(),
            step: cx.command_number,
            floor: ended.floor,
            ended: ended.gaps.iter().map(|gap| wire::RevisionRange { start: gap.start, end: gap.end }).collect(),
            created: cx.created.as_u64(),
        });
        let signature = sessions.sign_batched(node, &*request, Basis::of_operation(cx.signature.as_deref())).await;
        // The command gets a fresh deadline: the step may have waited for long.
        let call = cx.cx.with_timeout(COMMAND_TIMEOUT);
        let channel = || cx.peers.channel(&target, &call);
        let perform = |mut signed: Box<wire::PerformRequest>| {
            signed.signature = signature;
            Box::pin(async move { Ok(AgentServiceClient::new(channel()).perform(*signed).await?.into_inner()) })
        };
        match recording::call(&target, PERFORM, request, perform).await.map_err(rpc::Error::from) {
            Ok(response) => Ok(CommandOutcome::Done(response)),
            Err(error) => match error.verdict {
                // Steps store the reason, and an empty one would read as success.
                Verdict::No if error.reason.is_empty() => Ok(CommandOutcome::Refused("the node gave no reason".into())),
                Verdict::No => Ok(CommandOutcome::Refused(Failure::from_details(error.reason, &error.details))),
                Verdict::NotNow | Verdict::Unknown => Err(error.into()),
            },
        }
    }
}

/// Whether the node may open volumes of the guest for `action`.
fn opens_volumes(action: &Action) -> bool {
    if let Action::Build(build) = action {
        return build.spec.as_ref().is_some_and(|spec| !spec.volumes.is_empty());
    }
    matches!(action, Action::Start(_) | Action::Reboot(_) | Action::Attach(_) | Action::Reconfigure(_))
}

/// The signature for a request that the step sends to `node`.
pub fn sign(sessions: &NodeSessions, cx: &StepCx, node: &str, request: &impl prost::Name) -> Option<SignedCommand> {
    sessions.sign(node, request, Basis::of_operation(cx.signature.as_deref()))
}

/// Sends `node` an action that needs no volume keys, and waits for the outcome.
pub async fn send(
    sessions: &NodeSessions,
    cx: &StepCx,
    node: &str,
    subject: impl Into<Subject>,
    action: Action,
) -> Result<CommandOutcome, StepError> {
    Command::new(subject, action).send(sessions, cx, node, &|_, _| Ok(Vec::new())).await
}

/// The outcome of a command to a node.
pub enum CommandOutcome {
    /// The node has executed the command.
    Done(wire::PerformResponse),
    /// The node rejected the command, which left no effect there.
    Refused(Failure),
    /// Nothing was sent: the node is not connected.
    Unreachable(Failure),
}

impl CommandOutcome {
    /// The node's response to a command that may fail; a failure leaves no effect.
    pub fn done_or_fail(self, cx: &StepCx) -> Result<wire::PerformResponse, StepError> {
        match self {
            CommandOutcome::Done(response) => Ok(response),
            CommandOutcome::Unreachable(reason) if cx.maybe_sent => Err(StepError::Retry { reason, unknown: true }),
            CommandOutcome::Unreachable(reason) => Err(retry_during_restart(cx, StepError::refused(reason))),
            CommandOutcome::Refused(reason) => Err(StepError::refused(reason)),
        }
    }

    /// The node's response or its rejection; the command is resent until the node answers.
    pub fn answered(self) -> Result<Result<wire::PerformResponse, Failure>, StepError> {
        match self {
            CommandOutcome::Done(response) => Ok(Ok(response)),
            CommandOutcome::Refused(reason) => Ok(Err(reason)),
            CommandOutcome::Unreachable(reason) => Err(StepError::Retry { reason, unknown: true }),
        }
    }

    /// The response to a command that is resent until it succeeds.
    pub fn done_or_retry(self) -> Result<wire::PerformResponse, StepError> {
        match self {
            CommandOutcome::Done(response) => Ok(response),
            CommandOutcome::Refused(reason) | CommandOutcome::Unreachable(reason) => {
                Err(StepError::Retry { reason, unknown: true })
            }
        }
    }
}

/// The address of the agent of `node`; `None` if it is unreachable. Ends the operation's turn, since the step then waits
/// for the node.
pub async fn agent(sessions: &NodeSessions, cx: &StepCx, node: &str) -> Option<rpc::Target> {
    cx.end_turn();
    if let Some(target) = sessions.target(node) {
        return Some(target);
    }
    // After an agent or a coordinator restarts, they need a moment to reconnect.
    Box::pin(cx.cx.world().timeout(CONNECT_TIMEOUT, sessions.arrival(node))).await.ok()
}

/// Replaces `error` with a retry if its cause is an unreachable host whose agent may still be restarting.
pub fn retry_during_restart(cx: &StepCx, error: StepError) -> StepError {
    let reason = error.failure();
    let may_return = reason.code() == FailureCode::HostUnreachable && cx.time_unreachable() < RESTART_GRACE;
    if may_return { StepError::Retry { reason, unknown: cx.maybe_sent } } else { error }
}

/// Whether `node` names a node that belongs to the cell.
pub async fn is_member(cx: &StepCx, node: &str) -> Result<bool, StepError> {
    let found = cx.view.read(|reader| reader.get::<Node>(node)).await??;
    Ok(found.is_some_and(|(node, _)| !node.is_retired()))
}

/// The host of an agent without a network address: all agents then run in one process.
const LOCALHOST: &str = "127.0.0.1";

/// The host of a node whose agent listens on `endpoint`.
pub fn host_of(endpoint: &str) -> &str {
    endpoint.rsplit_once(':').map_or(LOCALHOST, |(host, _)| host.trim_matches(['[', ']']))
}
