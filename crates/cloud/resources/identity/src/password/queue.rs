//! A bounded queue that serves client addresses in turn, so that one client's backlog does not delay the others. Pure.

use std::collections::VecDeque;
use std::net::{IpAddr, Ipv6Addr};

/// The unit of fairness: an IPv4 address, or an IPv6 /64, since one host can use all of its addresses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Client(Option<IpAddr>);

impl Client {
    /// All work without an address counts as one client.
    pub(super) fn at(address: Option<IpAddr>) -> Client {
        Client(address.map(|address| match address.to_canonical() {
            IpAddr::V6(address) => IpAddr::V6(Ipv6Addr::from_bits(address.to_bits() & (u128::MAX << 64))),
            address @ IpAddr::V4(_) => address,
        }))
    }
}

pub(super) struct FairQueue<T> {
    /// The clients in the order of service. Each has at least one job.
    clients: VecDeque<(Client, VecDeque<T>)>,
    capacity: usize,
}

impl<T> FairQueue<T> {
    pub(super) fn new(capacity: usize) -> FairQueue<T> {
        FairQueue { clients: VecDeque::new(), capacity }
    }

    /// Adds a job. A full queue returns one: the newest job of the client that has the most.
    pub(super) fn push(&mut self, client: Client, job: T) -> Option<T> {
        match self.clients.iter_mut().find(|(waiting, _)| *waiting == client) {
            Some((_, jobs)) => jobs.push_back(job),
            None => self.clients.push_back((client, VecDeque::from([job]))),
        }
        if self.clients.iter().map(|(_, jobs)| jobs.len()).sum::<usize>() <= self.capacity {
            return None;
        }
        let (_, longest) = self.clients.iter_mut().max_by_key(|(waiting, jobs)| (jobs.len(), *waiting == client))?;
        let rejected = longest.pop_back();
        self.clients.retain(|(_, jobs)| !jobs.is_empty());
        rejected
    }

    /// The oldest job of the next client.
    pub(super) fn pop(&mut self) -> Option<T> {
        let (client, mut jobs) = self.clients.pop_front()?;
        let job = jobs.pop_front();
        if !jobs.is_empty() {
            self.clients.push_back((client, jobs));
        }
        job
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn client(address: &str) -> Client {
        Client::at(Some(address.parse().unwrap()))
    }

    #[test]
    fn full_queue_rejects_the_busiest_client() {
        let mut queue = FairQueue::new(3);
        let rejected = ["a1", "a2", "a3", "a4"].map(|job| queue.push(client("192.0.2.1"), job));
        assert_eq!(rejected, [None, None, None, Some("a4")]);
        assert_eq!(queue.push(client("192.0.2.2"), "b1"), Some("a3"));
        assert_eq!(queue.push(client("192.0.2.2"), "b2"), Some("b2"), "at equal shares the earlier job stays");
        assert_eq!(std::iter::from_fn(|| queue.pop()).collect::<Vec<_>>(), ["a1", "b1", "a2"]);
    }

    #[test]
    fn addresses_of_one_host_are_one_client() {
        assert_eq!(client("2001:db8::1"), client("2001:db8::ffff:2"));
        assert_ne!(client("2001:db8::1"), client("2001:db8:0:1::1"));
        assert_eq!(client("::ffff:192.0.2.1"), client("192.0.2.1"));
        assert_ne!(client("::ffff:192.0.2.1"), client("::ffff:192.0.2.2"));
    }
}
