//! Allocation candidates, as OpenStack's Placement calls them: the providers that can serve a request, alone or together.
//!
//! A provider without a parent is the root of a tree, and each candidate is anchored at one tree: it uses that tree's
//! providers and those that share with it through an aggregate. All trees are in memory, fed by the process's view
//! ([`Forest`]), each with a row in a columnar table that summarizes its resources. So a [`CandidateRequest`] skips
//! trees that cannot match ([`plan`]), examines few trees in detail ([`search`]), and stops when it has enough
//! ([`executor`]).
//!
//! A request can have exponentially many candidates, or need as many attempts to find its only one. It must not slow
//! down others: it runs on a snapshot, in slices, and is rejected after [`STEPS_MAX`] steps.
//!
//! Lists of providers use the same columns ([`listing`]).
//!
//! Deliberately absent: claims. Another request may consume a candidate's capacity; the claim decides.

mod answer;
mod executor;
mod facts;
mod forest;
mod listing;
mod names;
mod plan;
mod request;
mod search;
mod sharing;
#[cfg(test)]
mod tests;
mod tree;
mod tree_table;

use store::{Index, Reader};

pub use answer::{Candidate, CandidateSet, ProviderSummary};
pub use executor::{CANDIDATES_MAX, CandidateSearch, Progress, STEPS_MAX};
pub use facts::Traits;
pub use forest::Forest;
pub use request::{CandidateRequest, Group};

const FOREST: &str = "forest of providers";

/// The indexes that a view needs for this crate.
pub fn indexes() -> Vec<Index> {
    vec![Index::derived(FOREST, "p/", || Box::new(Forest::default()))]
}

/// The forest at the revision of `reader`. Keep reads short, as always under the view's lock.
pub fn forest<'a>(reader: &'a Reader<'_>) -> &'a Forest {
    reader.derived(FOREST)
}
