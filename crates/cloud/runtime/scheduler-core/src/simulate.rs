//! Simulates whether and where a number of identical servers would fit, allocating each before deciding the next.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::decide::decide;
use crate::explain::{Refusals, explain};
use crate::hosts::Hosts;
use crate::mix;
use crate::policy::Policy;
use crate::request::Request;

/// The result of a request that is made several times.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Fit {
    /// How many would be on each host.
    pub placed: BTreeMap<Arc<str>, u32>,
    /// Why the next server does not fit, if not all do.
    pub refusals: Option<Refusals>,
}

impl Fit {
    /// The number of servers placed.
    pub fn count(&self) -> u32 {
        self.placed.values().sum()
    }
}

/// Decides a request repeatedly on a private table, in batches, so that other tasks can run in between.
pub struct Simulation {
    hosts: Hosts,
    policy: Policy,
    request: Request,
    subject: u64,
    /// The number decided so far, and the total.
    decided: u32,
    count: u32,
    fit: Fit,
}

impl Simulation {
    /// `request`, `count` times. Nothing is decided yet.
    pub fn new(hosts: Hosts, policy: &Policy, request: &Request, count: u32) -> Simulation {
        let subject = request.subject;
        let request = Request { limit: 1, ..request.clone() };
        Simulation { hosts, policy: policy.clone(), request, subject, decided: 0, count, fit: Fit::default() }
    }

    /// Decides up to `batch` more. Returns the result once it is complete.
    pub fn resume(&mut self, batch: u32) -> Option<Fit> {
        let until = self.count.min(self.decided.saturating_add(batch));
        let fits = self.decide_until(until);
        if fits && self.decided < self.count {
            return None;
        }
        let mut fit = std::mem::take(&mut self.fit);
        fit.refusals = (!fits).then(|| explain(&self.hosts, &self.policy, &self.request));
        Some(fit)
    }

    /// Returns whether all of them fit.
    fn decide_until(&mut self, until: u32) -> bool {
        let Ok(amounts) = self.hosts.amounts(&self.request.resources) else { return self.count == 0 };
        self.hosts.add_shape(&amounts);
        while self.decided < until {
            self.request.subject = mix(self.subject ^ mix(u64::from(self.decided)));
            let Some(choice) = decide(&self.hosts, &self.policy, &self.request).choices.pop() else { return false };
            if self.hosts.allocate(choice.number, &amounts).is_none() {
                return false;
            }
            if !self.request.groups.is_empty()
                && self.hosts.allocate_groups(choice.number, &self.request.groups).is_none()
            {
                return false;
            }
            if let Some(group) = &mut self.request.group {
                group.hosts.push(choice.host.to_string());
            }
            *self.fit.placed.entry(choice.host).or_default() += 1;
            self.decided += 1;
        }
        true
    }
}
