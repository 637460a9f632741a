//! Cases in which a load balancer changes, or its node fails, drains or returns.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use balancer_workflows::StaleInstance;
use balancers::tls_file::TlsFile;
use balancers::{Balancer, Health, PoolMembers, ProvisioningStatus, Request};
use driver_fake::{DriverCall, Fault, Latency};
use networks::Port;

use super::{cx, outcome_of};
use crate::cell::{Cell, Daemon};
use crate::churn::balancing::{creation, deletion, member_change, replace_certificates, send};
use crate::invariants::balancing::stored;
use crate::sweep::trial;

/// Less than the time after which a node without an agent loses its load balancers, and more.
const SHORT: Duration = Duration::from_secs(20);
const LONG: Duration = Duration::from_secs(60);

/// A case with a load balancer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum BalancerCase {
    /// It is created with members on two subnets.
    Create,
    /// It gets a member on a further subnet. Then its members change three times without a pause.
    Update,
    /// It gets more certificates than fit into a commit, and replaces them with one. Then it fails over.
    Certificates,
    /// It is deleted.
    Delete,
    /// It is changed and deleted while it is being created.
    DeleteDuringCreate,
    /// An administrator fails it over.
    Failover,
    /// Its node is drained.
    Drain,
    /// Its host is off for long, and it is deleted meanwhile.
    DeleteAfterHostLoss,
    /// Its host is partitioned for a short time.
    Partition,
    /// Its agent is down for a short time.
    AgentRestart,
    /// Its host is off and fenced.
    Fence,
    /// It is created while all nodes are drained.
    NoNode,
    /// The first node refuses it.
    Refusal,
    /// The first node hangs.
    Hang,
    /// A member fails its health checks.
    MemberFailure,
}

impl BalancerCase {
    pub(super) const ALL: [BalancerCase; 9] = [
        BalancerCase::Certificates,
        BalancerCase::Create,
        BalancerCase::Update,
        BalancerCase::Delete,
        BalancerCase::DeleteDuringCreate,
        BalancerCase::Failover,
        BalancerCase::Drain,
        BalancerCase::DeleteAfterHostLoss,
        BalancerCase::NoNode,
    ];

    /// The cases that are a fault themselves, and run only without further ones.
    pub const FAULTS: [BalancerCase; 6] = [
        BalancerCase::Partition,
        BalancerCase::AgentRestart,
        BalancerCase::Fence,
        BalancerCase::Refusal,
        BalancerCase::Hang,
        BalancerCase::MemberFailure,
    ];

    pub(super) const fn name(self) -> &'static str {
        match self {
            BalancerCase::Create => "balancer-create",
            BalancerCase::Update => "balancer-update",
            BalancerCase::Certificates => "balancer-certificates",
            BalancerCase::Delete => "balancer-delete",
            BalancerCase::DeleteDuringCreate => "balancer-delete-during-create",
            BalancerCase::Failover => "balancer-failover",
            BalancerCase::Drain => "balancer-drain",
            BalancerCase::DeleteAfterHostLoss => "balancer-delete-after-host-loss",
            BalancerCase::Partition => "balancer-partition",
            BalancerCase::AgentRestart => "balancer-agent-restart",
            BalancerCase::Fence => "balancer-fence",
            BalancerCase::NoNode => "balancer-no-node",
            BalancerCase::Refusal => "balancer-refusal",
            BalancerCase::Hang => "balancer-hang",
            BalancerCase::MemberFailure => "balancer-member-failure",
        }
    }

    pub(super) async fn prepare(self, cell: &Cell) {
        use BalancerCase::{Create, DeleteDuringCreate, Hang, NoNode, Refusal, Update};
        if self == NoNode {
            for node in cell.nodes() {
                drain(cell, node).await;
            }
        } else if !matches!(self, Create | DeleteDuringCreate | Refusal | Hang) {
            send(cell, creation(cell, self != Update)).await;
        }
    }

    pub(super) async fn execute(self, cell: &Arc<Cell>) {
        let existing = stored::<Balancer>(cell).pop();
        let node = existing.as_ref().and_then(|balancer| balancer.node.clone()).unwrap_or_default();
        let host = (0..cell.size.agents).find(|host| cell.nodes_of(Daemon::Agent(*host)).contains(&node)).unwrap_or(0);
        let id = existing.map(|balancer| balancer.id);
        match self {
            BalancerCase::Create => send(cell, creation(cell, true)).await,
            BalancerCase::Update => {
                change_members(cell, true).await;
                let _checked_at_the_end = trial::wait_idle(cell).await;
                for is_dual in [false, true, false] {
                    change_members(cell, is_dual).await;
                }
            }
            BalancerCase::Certificates => {
                change_certificates(cell, 1..76).await;
                change_certificates(cell, 0..1).await;
                send(cell, id.map(Request::Failover)).await;
            }
            BalancerCase::Delete => send(cell, id.map(deletion)).await,
            BalancerCase::DeleteDuringCreate => {
                send(cell, creation(cell, true)).await;
                change_members(cell, false).await;
                send(cell, stored::<Balancer>(cell).pop().map(|balancer| deletion(balancer.id))).await;
            }
            BalancerCase::Failover => send(cell, id.map(Request::Failover)).await,
            BalancerCase::Drain => drain(cell, node).await,
            BalancerCase::DeleteAfterHostLoss => {
                cell.switch_off(host);
                cell.outside.sleep(LONG).await;
                send(cell, id.map(deletion)).await;
                cell.outside.sleep(SHORT).await;
                assert_eq!(ports(cell), 2, "the addresses stay claimed while a node may use them");
                cell.switch_on(host);
            }
            BalancerCase::Partition => {
                let span = u64::try_from(SHORT.as_nanos()).unwrap_or(u64::MAX);
                for other in cell.names().iter().filter(|other| **other != node) {
                    cell.net.cut(&node, other, span);
                    cell.net.cut(other, &node, span);
                }
                cell.outside.sleep(LONG).await;
            }
            BalancerCase::AgentRestart => {
                cell.kill(Daemon::Agent(host));
                cell.outside.sleep(SHORT).await;
                cell.start(Daemon::Agent(host));
            }
            BalancerCase::Fence => {
                cell.switch_off(host);
                let fence = cell.ask(|control| {
                    Box::pin(async move {
                        control
                            .migrations
                            .fence(&cx(&control, "req-fence"), &node, Some("an operator"), (false, 2))
                            .await
                    })
                });
                cell.exec.note("operator", "fence", &format!("{:?}", outcome_of(&fence.await)));
                cell.outside.sleep(SHORT).await;
                assert_eq!(stored::<StaleInstance>(cell), Vec::new(), "a fenced node need not confirm the removal");
                cell.switch_on(host);
            }
            BalancerCase::NoNode => {
                send(cell, creation(cell, true)).await;
                let _checked_at_the_end = trial::wait_idle(cell).await;
                let node = cell.nodes().swap_remove(0);
                let undrain = cell.ask(|control| {
                    Box::pin(async move { control.migrations.undrain(&cx(&control, "req-undrain"), &node, None).await })
                });
                cell.exec.note("operator", "undrain", &format!("{:?}", outcome_of(&undrain.await)));
            }
            BalancerCase::Refusal => {
                let refusal = Fault::Refused("the engine is missing".into());
                cell.machine.faults(|faults| faults.fail(DriverCall::Balancer, refusal, 1));
                send(cell, creation(cell, true)).await;
            }
            BalancerCase::Hang => {
                let set = |min| {
                    let latency = Latency { min, spread: Duration::ZERO };
                    cell.machine.faults(|faults| faults.latency.extend([(DriverCall::Balancer, latency)]));
                };
                set(LONG);
                send(cell, creation(cell, true)).await;
                cell.outside.sleep(SHORT).await;
                set(Duration::ZERO);
            }
            BalancerCase::MemberFailure => fail_member(cell).await,
        }
    }

    pub(super) fn missed(self, cell: &Cell) -> Option<String> {
        let files = stored::<TlsFile>(cell).len();
        if files != usize::from(self == BalancerCase::Certificates) {
            return Some(format!("{files} TLS files are stored"));
        }
        // The placement epoch of the active load balancer, and the number of ports.
        let expected = match self {
            BalancerCase::Delete | BalancerCase::DeleteDuringCreate | BalancerCase::DeleteAfterHostLoss => (None, 0),
            BalancerCase::Update => (Some(1), 1),
            BalancerCase::Create | BalancerCase::AgentRestart | BalancerCase::NoNode | BalancerCase::MemberFailure => {
                (Some(1), 2)
            }
            BalancerCase::Failover
            | BalancerCase::Certificates
            | BalancerCase::Drain
            | BalancerCase::Partition
            | BalancerCase::Fence
            | BalancerCase::Refusal
            | BalancerCase::Hang => (Some(2), 2),
        };
        let balancer = stored::<Balancer>(cell).pop();
        let is_active = balancer.as_ref().is_none_or(|it| it.provisioning_status() == ProvisioningStatus::Active);
        let actual = (balancer.as_ref().map(|balancer| balancer.epoch), ports(cell));
        (!is_active || actual != expected)
            .then(|| format!("the epoch and the ports are {actual:?} instead of {expected:?}: {balancer:?}"))
    }
}

fn ports(cell: &Cell) -> usize {
    stored::<Port>(cell).iter().filter(|port| port.balancer().is_some()).count()
}

async fn change_members(cell: &Cell, is_dual: bool) {
    send(cell, stored::<Balancer>(cell).pop().and_then(|balancer| member_change(cell, &balancer, is_dual))).await;
}

async fn change_certificates(cell: &Arc<Cell>, numbers: Range<u64>) {
    send(cell, stored::<Balancer>(cell).pop().map(|balancer| replace_certificates(&balancer, numbers))).await;
    let _checked_at_the_end = trial::wait_idle(cell).await;
}

async fn drain(cell: &Cell, node: String) {
    let drain = cell
        .ask(|control| Box::pin(async move { control.migrations.drain(&cx(&control, "req-drain"), &node, 2).await }));
    cell.exec.note("operator", "drain", &format!("{:?}", outcome_of(&drain.await)));
}

/// A failure and a recovery cost one commit each.
async fn fail_member(cell: &Cell) {
    let member = stored::<PoolMembers>(cell).swap_remove(0).members.swap_remove(0).id;
    for (is_healthy, expected) in [(false, vec![member]), (true, Vec::new())] {
        let before = cell.store.revision().as_u64();
        cell.machine.set_member_health(member, is_healthy);
        cell.outside.sleep(SHORT).await;
        let failed: Vec<_> = stored::<Health>(cell).into_iter().flat_map(|health| health.failed_members).collect();
        assert_eq!((failed, cell.store.revision().as_u64() - before), (expected, 1));
    }
}
