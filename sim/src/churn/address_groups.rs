//! A client that creates, changes and deletes address groups, and the rules of the tenant's default group that name them.
//!
//! The invariants judge the members that nodes have.

use std::net::Ipv4Addr;
use std::sync::Arc;

use networks::address_group::{self, NewAddressGroup};
use networks::group::{self, NewRule};
use networks::{AddressGroup, NetError, Networks, Plan, Remote, Requester, RuleDirection, SecurityGroup};

use super::{Storm, rng_for};
use crate::cell::{Answer, PROJECT};
use crate::invariants::balancing::stored;

/// One in this many storms has such a client.
const STORMS: u64 = 3;
/// The range of the pause between two requests, in microseconds.
const PAUSE_US: (u64, u64) = (1_000, 900_000);
/// The most address groups that it creates at a time.
const GROUPS_MAX: usize = 2;

/// Sends requests until the storm is over.
pub(super) async fn run(storm: Arc<Storm>) {
    let cell = &storm.cell;
    if !cell.exec.seed().is_multiple_of(STORMS) {
        return;
    }
    let mut rng = rng_for(cell, "address groups");
    let requester = Requester { project: PROJECT.parse().expect("a plain word is an id"), admin: false };
    loop {
        cell.exec.sleep(cell.outside_process, rng.span_nanos(PAUSE_US.0, PAUSE_US.1) * storm.stretch).await;
        if storm.is_over() {
            return;
        }
        let is_default = |group: &SecurityGroup| group.is_default && group.standard.project == requester.project;
        let Some(default) = stored::<SecurityGroup>(cell).into_iter().find(is_default) else { continue };
        let known = stored::<AddressGroup>(cell);
        let is_new = known.is_empty() || (known.len() < GROUPS_MAX && rng.chance(1, 5));
        let chosen = (!is_new).then(|| rng.pick(&known).clone());
        let (address, removes) = (Ipv4Addr::new(192, 0, 2, *rng.pick(&[1, 2, 3, 4])), rng.chance(1, 4));
        let requester = requester.clone();
        let answer = cell.ask(move |control| {
            Box::pin(async move {
                let networks = Networks::new(control.ring.world(), Arc::clone(control.servers.view()));
                networks.decide(&requester, |plan| change(plan, &default, chosen.as_ref(), address, removes)).await
            })
        });
        let outcome = match answer.await {
            Answer::Received(Ok(())) => "accepted".to_owned(),
            Answer::Received(Err(error)) => error.to_string(),
            Answer::Down | Answer::Broken => "no answer".to_owned(),
        };
        cell.exec.note("client", "address group", &outcome);
    }
}

/// Creates an address group, or takes `chosen` one step further: a rule, then changes of `address`. With `removes` it goes
/// one step back.
fn change(
    plan: &mut Plan<'_>,
    default: &SecurityGroup,
    chosen: Option<&AddressGroup>,
    address: Ipv4Addr,
    removes: bool,
) -> Result<(), NetError> {
    let range = std::net::IpAddr::V4(address).into();
    let Some(chosen) = chosen else {
        return address_group::create(plan, NewAddressGroup { addresses: vec![range], ..<_>::default() }).map(drop);
    };
    let remote = Remote::AddressGroup(chosen.id);
    match (default.rules.iter().find(|rule| rule.remote == remote), removes) {
        (None, true) => address_group::delete(plan, chosen.id),
        (None, false) => {
            let new = NewRule {
                group: default.id,
                direction: RuleDirection::Ingress,
                ipv6: false,
                protocol: None,
                port_min: None,
                port_max: None,
                remote,
                description: String::new(),
            };
            group::add_rules(plan, &[new]).map(drop)
        }
        (Some(rule), true) => group::delete_rule(plan, rule.id, None),
        (Some(_), false) if chosen.addresses.contains(&range) => {
            address_group::remove_addresses(plan, chosen.id, &[range]).map(drop)
        }
        (Some(_), false) => address_group::add_addresses(plan, chosen.id, &[range]).map(drop),
    }
}
