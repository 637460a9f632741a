//! The step that sends a load balancer to its node, and records the node's confirmation.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use balancers::tls_file::TlsFile;
use balancers::{Balancer, BalancerId};
use coordinator::{Advance, Effect, Step, StepCx, StepError};
use dispatch::{Command, CommandOutcome};
use networks::NetError;
use networks::node::Describer;
use node_spec::balancer::{self as node, TlsFileId};
use node_spec::balancer_instance::{BalancerInstance, BalancerPlacement};
use node_spec::{Documents, Failure, Nic};
use nodes::description;
use proto::agent::v1 as wire;
use proto::agent::v1::perform_request::Action;
use proto::balancer::state::v1::BalancerOperationState as State;
use secrets::Vault;
use store::{Reader, Record, Txn};

use super::ports::{self, Ports};
use crate::choice::Context;
use crate::operation;
use crate::stale::bytes;

/// How long a node may take to confirm a change, including a restart of its agent. After that, another node is chosen.
const TIMEOUT: Duration = Duration::from_secs(45);
/// The pause before a command without a response is resent.
const RESEND_PAUSE: Duration = Duration::from_millis(200);
/// The position of the step that chooses the node.
const CHOOSE_NODE: usize = 0;

pub(super) struct Apply(pub(super) Context);

impl Apply {
    /// Resends the command until the node responds. Returns its reason if it refuses.
    async fn send(&self, cx: &StepCx, id: BalancerId, state: &State) -> Result<Option<Failure>, StepError> {
        loop {
            let command = cx.view.read(|reader| command(reader, &self.0.vault, id, state)).await??;
            match command.send(&self.0.sessions, cx, &state.node, &|_, _| Ok(Vec::new())).await {
                Ok(CommandOutcome::Done(_)) => return Ok(None),
                Ok(CommandOutcome::Refused(reason)) => return Ok(Some(reason)),
                Ok(CommandOutcome::Unreachable(_)) | Err(_) => cx.cx.world().sleep(RESEND_PAUSE).await,
            }
        }
    }
}

/// The command with the newest generation. A node answers a resent command with the outcome of the first, so only the
/// generation in `state` counts as confirmed.
fn command(reader: &Reader<'_>, vault: &Vault, id: BalancerId, state: &State) -> Result<Command, StepError> {
    let tree = ports::live_tree(reader, id)?;
    let ports = Ports::of(reader, &tree)?;
    let is_bound = |port: &networks::Port| port.node() == Some(state.node.as_str());
    if ports.next_missing(state).is_some() || !ports.needed.iter().all(|(port, _)| is_bound(port)) {
        return Err(StepError::refused("superseded by a change that needs a further port"));
    }
    let bound: Vec<_> = ports.needed.into_iter().chain(ports.unused).map(|(port, _)| port).filter(is_bound).collect();
    let (nics, described) = describe(reader, &state.node, &bound).map_err(StepError::refused)?;
    let instance = BalancerInstance {
        spec: Arc::new(tree.spec().map_err(|error| StepError::refused(error.to_string()))?),
        placement: BalancerPlacement { epoch: tree.balancer.epoch, revision: reader.revision().as_u64() },
        generation: tree.balancer.generation,
        nics,
    };
    let files = instance.spec.list_tls_files().into_iter().map(|file| read_tls_file(reader, vault, file));
    let files = files.collect::<Result<_, _>>()?;
    Ok(Command::new(id, Action::ApplyBalancer((&instance).into())).with_networks(described).with_tls_files(files))
}

fn read_tls_file(reader: &Reader<'_>, vault: &Vault, id: TlsFileId) -> Result<node::TlsFile, StepError> {
    let missing = || StepError::refused("the copy of a certificate is missing: set its reference again");
    let file = reader.get::<TlsFile>(&id)?.ok_or_else(missing)?.0;
    // The secrets key may still reach this host. An earlier attempt may have sent the command.
    file.decrypt(vault).map_err(|error| StepError::Retry { reason: error.to_string().into(), unknown: true })
}

/// The interfaces for `ports`, and the descriptions of those and of their networks.
fn describe(reader: &Reader<'_>, node: &str, ports: &[networks::Port]) -> Result<(Vec<Nic>, wire::Build), NetError> {
    let (mut describer, mut nics, mut described) = (Describer::new(reader), Vec::new(), wire::Build::default());
    for network in ports.iter().map(|port| port.network).collect::<BTreeSet<_>>() {
        described.networks.extend(description::network(reader, &mut describer, node, network)?);
    }
    for port in ports {
        let (mtu, _) = describer.mtu_and_subnets(port.network)?;
        nics.push(Nic { port: port.id, network: port.network, mac: port.mac.to_string(), mtu });
        described.ports.extend(description::port(reader, &mut describer, port, Documents::default())?);
    }
    Ok((nics, described))
}

#[async_trait]
impl Step<State> for Apply {
    const NAME: &'static str = "apply on node";
    const EFFECT: Effect = Effect::Call;

    async fn run(&self, cx: &StepCx, state: &mut State) -> Result<Advance, StepError> {
        let id = operation::subject(cx)?;
        let Ok(refusal) = cx.cx.world().timeout(TIMEOUT, Box::pin(self.send(cx, id, state))).await else {
            let reason = format!("the node {} did not respond within {} s", state.node, TIMEOUT.as_secs()).into();
            return Err(StepError::Failed { reason, clean: true, resume: Some(CHOOSE_NODE) });
        };
        let refusal = refusal?;
        let found = cx.view.read(|reader| reader.get::<Balancer>(&id)).await??;
        let (mut balancer, revision) = found.ok_or_else(|| StepError::refused("the load balancer was deleted"))?;
        if let Some(reason) = refusal {
            // A node that serves an earlier generation continues to do so.
            let is_new = state.unconfirmed_ports.contains(&bytes(balancer.vip_port.as_uuid()));
            let reason = reason.reworded(format!("the node {} refused it: {reason}", state.node));
            return Err(StepError::Failed { reason, clean: true, resume: is_new.then_some(CHOOSE_NODE) });
        }
        state.unconfirmed_ports.clear();
        balancer.applied_generation = balancer.applied_generation.max(state.generation);
        if balancer.generation == state.generation {
            balancer.failure = (!state.port_error.is_empty()).then(|| operation::shortened(&state.port_error));
        }
        let mut txn = Txn::new();
        txn.replace(balancer.key(), revision, balancer.encode());
        Ok(Advance::Done(txn))
    }
}
