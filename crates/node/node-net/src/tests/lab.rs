//! Test-only helpers for a lab.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};
use std::time::Duration;

pub(super) use crate::lab::clients::{await_that, http};
pub(super) use crate::lab::guest::{connect, echoes};
pub(super) use crate::lab::{Guest, Lab, SILENCE, TIMEOUT, ip, resolvers};
use crate::{names, netns, programs, rtnetlink};

impl Lab {
    /// Ensures the network, and starts a guest at each of its first ports.
    pub(super) fn start<const N: usize>(&self, network: &driver::NetworkState) -> [Guest; N] {
        self.net.ensure(network).unwrap();
        std::array::from_fn(|port| self.guest(network, &network.ports[port]))
    }

    /// The names of this lab's namespaces and links that exist.
    pub(super) fn resources(&self) -> Vec<String> {
        let tag = names::Tag::parse(self.tag, self.node).unwrap();
        let mut names = netns::list().unwrap();
        names.retain(|name| tag.owns(name));
        names.extend(rtnetlink::links(None).unwrap().into_keys().filter(|name| tag.owns_link(name)));
        names
    }
}

/// The chains and sets of a namespace, without the order of their creation and the buckets of rate limits.
pub(super) fn list_rules(namespace: &str) -> Vec<String> {
    let listed = programs::run(Some(namespace), "nft", &["list", "ruleset"], "").unwrap();
    let mut objects = Vec::new();
    for (table, body) in listed.split("\n}\n").filter_map(|table| table.split_once('\n')) {
        for object in body.split("\n\t}").map(str::trim).filter(|object| !object.starts_with("set rate_")) {
            let (definition, elements) = object.split_once("elements = {").unwrap_or((object, ""));
            let mut elements: Vec<&str> = elements.split([',', '}']).map(str::trim).collect();
            elements.sort_unstable();
            objects.push(format!("{table} {definition} {}", elements.join(", ")));
        }
    }
    objects.sort_unstable();
    objects
}

/// The environment variable that makes a test act as the process to be killed.
pub(super) const VICTIM: &str = "NODE_NET_VICTIM";

/// Runs `test` again as the victim, and kills it `delay` milliseconds after it prints `step`.
#[expect(clippy::disallowed_methods, reason = "kills a process at real-time offsets")]
pub(super) fn kill_during(test: &str, step: &str, delay: u64) {
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.args(["--exact", "--nocapture", test]).env(VICTIM, "1").stdout(Stdio::piped());
    let mut victim = command.spawn().unwrap();
    let mut lines = BufReader::new(victim.stdout.take().unwrap()).lines().map(Result::unwrap);
    lines.find(|line| *line == format!("step {step}")).expect("the victim reaches the step");
    drop(lines);
    std::thread::sleep(Duration::from_millis(delay));
    victim.kill().unwrap();
    victim.wait().unwrap();
}
