//! Host selection as a pure function of a table of hosts, a policy and a request.
//!
//! Each host has a position on a hash ring, determined by its name alone. The subject of a request hashes to a point on
//! the ring; the next few eligible hosts from there are a *sample*, which the policy weighs and ranks. So requests that
//! several schedulers decide concurrently examine different hosts, and a decision costs only its sample, regardless of
//! the number of hosts.
//!
//! - [`input`]: facts about nodes, providers, aggregates and servers. [`hosts`]: the table built from them.
//! - [`request`]: the requirements. [`policy`]: which criteria count, and how much. Both are data.
//! - [`groups`]: requirements on single child providers.
//! - [`mod@decide`]: the decision. [`weigh`]: the scores of the weighers. [`search`]: how hosts that fit are found.
//! - [`mod@offer`]: the same hosts, for a policy program that chooses among them.
//! - [`mod@explain`]: why hosts are rejected. Runs when nothing fits, or on request.
//! - [`mod@simulate`]: the same request several times, on a copy.
//! - [`plan`]: destinations for many different servers together, for drains, evacuations and rebalancing.
//!
//! The same table, policy and request give the same result on every machine, regardless of the table's history:
//! positions follow from names, and scores are sums and quotients of IEEE numbers in a fixed order.
//!
//! Deliberately absent: the store, time, random numbers, messages; and claims, which check everything again.

pub mod columns;
pub mod decide;
pub mod explain;
pub mod groups;
pub mod hosts;
pub mod input;
pub mod offer;
pub mod plan;
pub mod policy;
pub mod replay;
pub mod request;
pub mod search;
pub mod simulate;
pub mod weigh;

#[cfg(test)]
mod tests;

pub use decide::{Choice, Decision, decide};
pub use explain::{Judgement, Reason, ReasonKind, Refusals, explain, judge, list_mismatches};
pub use groups::RequestGroup;
pub use hosts::{Amounts, HostAllocation, HostNo, Hosts};
pub use input::{Absence, Aggregate, ClassInventory, Id, Node, Provider, Server};
pub use offer::{Offer, OfferedHost, offer};
pub use policy::{Filter, Policy, Weigher};
pub use request::{Group, GroupPolicy, Request};
pub use simulate::{Fit, Simulation};
pub use weigh::Scores;

/// A bijective bit mixer: no two inputs have the same output.
pub(crate) fn mix(number: u64) -> u64 {
    // The finalizer of splitmix64.
    let number = (number ^ (number >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let number = (number ^ (number >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    number ^ (number >> 31)
}
