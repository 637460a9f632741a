//! Two projects that race: one shares and unshares its objects, while the other starts and stops using them.

use std::sync::Arc;

use futures_util::future::join;
use networks::network::{self, NewNetwork};
use networks::policy::{self, NewPolicy, Object, Target};
use networks::pool::{self, NewPool};
use networks::router::{self, GatewayRequest, NewRouter};
use networks::{AddressScope, NetError, Network, Networks, Plan, QosPolicy, Requester, Router, SubnetPool, qos, scope};

use super::{Storm, rng_for};
use crate::cell::{Answer, Cell};
use crate::invariants::sharing::{TARGET_PROJECT, find_policy, list_owned, list_violations};

/// One in this many storms has these clients.
const STORMS: u64 = 3;
/// The range of the pause between two rounds, in microseconds.
const PAUSE_US: (u64, u64) = (1_000, 300_000);
const OWNER_PROJECT: &str = "rbac-owner";

/// Plans a request about the object with this number.
type Request = fn(&mut Plan<'_>, usize) -> Result<(), NetError>;

/// Sends requests until the storm is over.
pub(super) async fn run(storm: Arc<Storm>) {
    let cell = &storm.cell;
    // The other storms have the clients for trunks and QoS, which choose among the networks of all projects.
    if cell.exec.seed() % STORMS != STORMS - 1 {
        return;
    }
    let mut rng = rng_for(cell, "sharing");
    loop {
        cell.exec.sleep(cell.outside_process, rng.span_nanos(PAUSE_US.0, PAUSE_US.1) * storm.stretch).await;
        if storm.is_over() {
            return;
        }
        let number = rng.index(3);
        let owner = send(cell, OWNER_PROJECT, toggle_policy, number);
        let target = send(cell, TARGET_PROJECT, toggle_use, number);
        // The request that starts first usually wins.
        if rng.chance(1, 2) {
            join(owner, target).await
        } else {
            join(target, owner).await
        };
    }
}

async fn send(cell: &Cell, project: &'static str, request: Request, number: usize) {
    // Only administrators create QoS policies.
    let requester =
        Requester { project: project.parse().expect("a plain word is an id"), admin: project == OWNER_PROJECT };
    let answer = cell.ask(move |control| {
        Box::pin(async move {
            let networks = Networks::new(control.ring.world(), Arc::clone(control.servers.view()));
            // A violation must last until the invariants are checked.
            networks
                .decide(&requester, |plan| {
                    if list_violations(plan.reader()).is_empty() { request(plan, number) } else { Ok(()) }
                })
                .await
        })
    });
    let outcome = match answer.await {
        Answer::Received(Ok(())) => "accepted".to_owned(),
        Answer::Received(Err(error)) => error.to_string(),
        Answer::Down | Answer::Broken => "no answer".to_owned(),
    };
    cell.exec.note("client", "sharing", &format!("{project}, object {number}: {outcome}"));
}

fn find_object(plan: &Plan<'_>, number: usize) -> Option<Object> {
    let reader = plan.reader();
    Some(match number {
        0 => Object::ExternalNetwork(list_owned::<Network>(reader, OWNER_PROJECT).first()?.id),
        1 => Object::QosPolicy(list_owned::<QosPolicy>(reader, OWNER_PROJECT).first()?.id),
        _ => Object::AddressScope(list_owned::<AddressScope>(reader, OWNER_PROJECT).first()?.id),
    })
}

fn toggle_policy(plan: &mut Plan<'_>, number: usize) -> Result<(), NetError> {
    let Some(object) = find_object(plan, number) else {
        network::create(plan, NewNetwork::default())?;
        qos::create(plan, None, qos::Change::default())?;
        return scope::create(plan, scope::NewScope::default()).map(drop);
    };
    if let Some(existing) = find_policy(plan.reader(), object) {
        return policy::delete(plan, existing.id);
    }
    let target = Target::Project(TARGET_PROJECT.parse().expect("a plain word is an id"));
    policy::create(plan, NewPolicy { project: None, object, target }).map(drop)
}

fn toggle_use(plan: &mut Plan<'_>, number: usize) -> Result<(), NetError> {
    let reader = plan.reader();
    match find_object(plan, number) {
        Some(Object::ExternalNetwork(id)) => match list_owned::<Router>(reader, TARGET_PROJECT).first() {
            Some(existing) => router::delete(plan, existing.id),
            None => {
                router::create(plan, NewRouter { gateway: Some(GatewayRequest::on(id)), ..<_>::default() }).map(drop)
            }
        },
        Some(Object::QosPolicy(id)) => match list_owned::<Network>(reader, TARGET_PROJECT).first() {
            Some(existing) => network::delete(plan, existing.id),
            None => network::create(plan, NewNetwork { qos_policy: Some(id), ..<_>::default() }).map(drop),
        },
        Some(Object::AddressScope(id)) => match list_owned::<SubnetPool>(reader, TARGET_PROJECT).first() {
            Some(existing) => pool::delete(plan, existing.id),
            None => {
                let prefixes = vec!["10.0.0.0/8".parse().expect("it is a CIDR")];
                pool::create(plan, NewPool { prefixes, scope: Some(id), ..<_>::default() }).map(drop)
            }
        },
        Some(_) | None => Ok(()),
    }
}
