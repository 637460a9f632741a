//! Requests to the OpenStack APIs: path, query, headers and body, through the real routers and handlers.
//!
//! An input is `METHOD PATH`, header lines, an empty line and the body. In it `@servers@` stands for the id of the
//! [`cloud`]'s server, and likewise for the other collections. It is sent as an administrator, with the newest microversions,
//! unless it has headers of its own for that.

mod cloud;
mod mutate;
mod seeds;

use std::sync::{LazyLock, Mutex, PoisonError};

use http::StatusCode;
use http::header::CONTENT_TYPE;

use self::cloud::{Cloud, Exchange};
use crate::{RUNTIME, Target};

pub(crate) const REQUEST: Target =
    Target { mutator: Some(mutate::mutate), ..Target::new("api-request", 16 << 10, seeds, request) };

/// One request at a time, so that a commit belongs to it.
static CLOUD: LazyLock<Mutex<Cloud>> = LazyLock::new(|| Mutex::new(RUNTIME.block_on(Box::pin(Cloud::new()))));

fn seeds() -> Vec<Vec<u8>> {
    let collections = CLOUD.lock().unwrap_or_else(PoisonError::into_inner).collections();
    crate::texts(seeds::all(&cloud::routes(), &collections))
}

fn send(input: &[u8]) -> Option<Exchange> {
    let cloud = CLOUD.lock().unwrap_or_else(PoisonError::into_inner);
    RUNTIME.block_on(cloud.send(input))
}

/// The head of an input, and its body.
fn split(input: &[u8]) -> (&[u8], &[u8]) {
    match input.windows(2).position(|pair| pair == b"\n\n") {
        Some(at) => (&input[..at], &input[at + 2..]),
        None => (input, &[]),
    }
}

fn request(input: &[u8]) -> bool {
    let Some(Exchange { response, has_committed }) = send(input) else { return false };
    let context = || format!("{}: {}", input.escape_ascii(), response.body().escape_ascii());
    // The store refuses every commit, which some handlers report as their own failure.
    assert!(response.status() != StatusCode::INTERNAL_SERVER_ERROR || has_committed, "{}", context());
    let is_json = response.headers().get(CONTENT_TYPE).is_some_and(|kind| kind == "application/json");
    if is_json && !response.body().is_empty() {
        assert!(serde_json::from_slice::<serde_json::Value>(response.body()).is_ok(), "{}", context());
    }
    response.headers().contains_key("x-openstack-request-id")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seeds_with_an_extreme_value_cause_no_failure() {
        let mut mutants = 0;
        for (number, seed) in (1_u32..).zip(seeds()) {
            // Fibonacci hashing spreads the numbers over all choices.
            let mutant = mutate::mutate(&seed, number.wrapping_mul(0x9e37_79b9), |text| [text, b"\0"].concat());
            mutants += usize::from(mutant.is_some_and(|mutant| request(&mutant)));
        }
        assert!(mutants > 1000, "{mutants}");
    }

    #[test]
    fn seeds_reach_a_commit_in_every_api() {
        let seeds = seeds();
        for api in ["identity", "compute", "image", "network", "load-balancer", "key-manager", "volume", "placement"] {
            let mut posts = seeds.iter().filter(|seed| seed.starts_with(format!("POST /{api}/").as_bytes()));
            assert!(posts.any(|seed| send(seed).unwrap().has_committed), "{api}");
        }
    }
}
