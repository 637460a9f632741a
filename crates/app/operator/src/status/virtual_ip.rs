//! Checks that exactly one host holds the API's virtual IP. A host that cannot hold it reports that itself.

use std::net::IpAddr;

use names::Listing;
use pki::Role;
use telemetry::problems::{Problem, ProblemKind};

use super::processes::Process;

pub(super) fn find_problem(virtual_ip: Option<IpAddr>, processes: &[Process]) -> Option<Problem> {
    // The listing of a dead or hung process is stale. Agents are not trusted with the API's address.
    let current = processes.iter().filter(|process| process.report().is_some());
    let listings = current.map(|process| &*process.listing).filter(|listing| listing.identity.role != Role::Agent);
    assess(&virtual_ip?.to_string(), listings)
}

fn assess<'a>(address: &str, listings: impl Iterator<Item = &'a Listing>) -> Option<Problem> {
    let holders =
        listings.filter(|listing| listing.endpoints.get(Listing::VIRTUAL_IP).is_some_and(|held| held == address));
    let mut holders: Vec<String> = holders.map(|listing| listing.identity.to_string()).collect();
    holders.sort();
    match holders.as_slice() {
        [_] => None,
        [] => {
            let message = format!(
                "no responding control host holds the virtual IP {address}, so clients cannot reach the API there. Check \
                 `journalctl -u mainstay-virtual-ip` on the control hosts, or run `mainstay config unset api.virtual_ip`"
            );
            Some(Problem::new(ProblemKind::VirtualIpDown, "cell", message))
        }
        several => {
            let message = format!(
                "the virtual IP {address} is on several hosts ({}), so connections to it may break. Allow VRRP (IP protocol \
                 112, multicast) between them",
                several.join(", ")
            );
            Some(Problem::new(ProblemKind::VirtualIpDuplicated, "cell", message))
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    fn create_holder(identity: &str, address: &str) -> Process {
        let mut process = Process::example(identity, None);
        Arc::make_mut(&mut process.listing).endpoints.insert(Listing::VIRTUAL_IP.to_owned(), address.to_owned());
        process
    }

    #[test]
    fn address_needs_exactly_one_responding_holder() {
        let processes = [
            create_holder("control/c1", "10.0.0.8"),
            create_holder("control/c2", "10.0.0.9"),
            create_holder("control/c3", "10.0.0.9"),
        ];
        let assess_first =
            |count: usize| assess("10.0.0.9", processes[..count].iter().map(|process| &*process.listing));
        assert_eq!(assess_first(1).unwrap().kind, ProblemKind::VirtualIpDown);
        assert!(assess_first(2).is_none());
        assert!(assess_first(3).unwrap().message.contains("(control/c2, control/c3)"));
        let without_answers = find_problem("10.0.0.9".parse().ok(), &processes);
        assert_eq!(without_answers.unwrap().kind, ProblemKind::VirtualIpDown);
        assert!(find_problem(None, &processes).is_none());
    }
}
