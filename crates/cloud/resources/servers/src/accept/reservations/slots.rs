//! Chooses the hosts of a reservation's slots: a pure function of the records and the proposed hosts.

use placement::{ConsumerId, Node, ProviderId};
use store::{DecodeError, Reader};

use crate::location::GroupPlacement;
use crate::needs::Needs;

/// Candidate hosts per scheduler call.
pub(super) const CANDIDATES: u32 = 16;
/// How many more hosts than slots are considered: a proposed host may be full by now, or too small for an affinity group.
const SPARE_HOSTS_MAX: usize = 128;
/// The reason reported if no host gives a more specific one.
const TOO_FEW: &str = "there are too few hosts";

/// A slot with its host.
#[derive(Clone, Copy, Debug)]
pub(super) struct Slot {
    pub(super) id: ConsumerId,
    /// The host's position among the candidates.
    pub(super) host: usize,
    /// The host's provider.
    pub(super) provider: ProviderId,
}

/// A proposed host.
pub(super) struct Host {
    provider: ProviderId,
    /// The number of further slots that its capacity and the server group allow.
    free: u32,
    /// The number of slots that are claimed on it.
    claimed: u32,
    /// The resource that it runs out of.
    shortage: Option<String>,
}

/// The hosts that the scheduler has proposed for one reservation, best first.
pub(super) struct Candidates<'a> {
    group: &'a GroupPlacement,
    needs: &'a Needs,
    /// The number of slots of the complete reservation.
    count: u32,
    hosts: Vec<Host>,
    /// All proposals, including hosts that no longer exist.
    proposed: Vec<String>,
    /// Whether the scheduler had fewer hosts than it was last asked for.
    is_last_page: bool,
}

impl<'a> Candidates<'a> {
    /// No hosts yet, for `count` slots with these `needs`.
    pub(super) fn new(group: &'a GroupPlacement, needs: &'a Needs, count: u32) -> Candidates<'a> {
        Candidates { group, needs, count, hosts: Vec::new(), proposed: Vec::new(), is_last_page: false }
    }

    /// The requirements of one slot.
    pub(super) fn needs(&self) -> &'a Needs {
        self.needs
    }

    /// The names of all hosts that were proposed.
    pub(super) fn proposed(&self) -> &[String] {
        &self.proposed
    }

    /// Reads the free capacity of the hosts with these names, for [`Candidates::add`].
    pub(super) fn measure(&self, reader: &Reader<'_>, names: &[String]) -> Result<Vec<Host>, DecodeError> {
        let mut hosts = Vec::new();
        for name in names {
            let Some((node, _)) = reader.get::<Node>(name)? else { continue };
            let most = self.group.free_slots(name).min(self.count);
            let fit = placement::fit::count(reader, node.provider, &self.needs.resources, most)?;
            let (free, shortage) = placement::groups::count(reader, node.provider, &self.needs.groups, fit.count)?;
            let shortage = shortage.or(fit.shortage).map(|error| error.to_string());
            hosts.push(Host { provider: node.provider, free, claimed: 0, shortage });
        }
        Ok(hosts)
    }

    /// Adds one response of the scheduler.
    pub(super) fn add(&mut self, names: Vec<String>, hosts: Vec<Host>) {
        self.is_last_page = names.len() < CANDIDATES as usize;
        self.proposed.extend(names);
        self.hosts.extend(hosts);
    }

    /// Whether to ask the scheduler for more hosts: to fit `wanted` more slots, or to spread them further.
    pub(super) fn needs_hosts(&self, wanted: usize) -> bool {
        let usable = self.hosts.iter().filter(|host| host.free + host.claimed > 0).count();
        let can_spread = !self.is_affine() && !self.is_last_page && usable < self.count as usize;
        self.proposed.len() < self.count as usize + SPARE_HOSTS_MAX && (can_spread || self.eligible(wanted).is_empty())
    }

    fn is_affine(&self) -> bool {
        matches!(self.group.policy.as_str(), "affinity" | "soft-affinity")
    }

    /// The hosts that `wanted` more slots are divided among, with their positions. Empty if the slots do not fit.
    fn eligible(&self, wanted: usize) -> Vec<(usize, &Host)> {
        let mut hosts = self.hosts.iter().enumerate().filter(|(_, host)| host.free > 0);
        if self.group.policy == "affinity" {
            // All on the first host that has capacity for all.
            let has_begun = wanted < self.count as usize;
            let first = hosts.find(|(_, host)| host.free as usize >= wanted && (host.claimed > 0) == has_begun);
            return first.into_iter().collect();
        }
        let hosts: Vec<_> = hosts.collect();
        let free: usize = hosts.iter().map(|(_, host)| host.free as usize).sum();
        if free < wanted { Vec::new() } else { hosts }
    }

    /// Assigns a host to each of `ids`; `None` if they do not fit. The result is sorted by host, because slots on one host
    /// share most operations of a transaction.
    pub(super) fn assign(&self, ids: &[ConsumerId]) -> Option<Vec<Slot>> {
        let hosts = self.eligible(ids.len());
        let chosen: Vec<(usize, &Host)> = if self.is_affine() {
            let each = hosts.iter().flat_map(|found| std::iter::repeat_n(*found, found.1.free as usize));
            each.take(ids.len()).collect()
        } else {
            // Round N gives a slot to each host that has N so far.
            let rounds = hosts.iter().map(|(_, host)| host.claimed + host.free).max().unwrap_or(0);
            let each = (0..rounds).flat_map(|round| {
                hosts.iter().filter(move |(_, host)| (host.claimed..host.claimed + host.free).contains(&round))
            });
            each.take(ids.len()).copied().collect()
        };
        let slots = ids.iter().zip(chosen).map(|(id, (at, host))| Slot { id: *id, host: at, provider: host.provider });
        let mut slots: Vec<Slot> = slots.collect();
        slots.sort_by_key(|slot| slot.host);
        (slots.len() == ids.len()).then_some(slots)
    }

    /// Records that `slots` are claimed.
    pub(super) fn note_claimed(&mut self, slots: &[Slot]) {
        for slot in slots {
            let host = &mut self.hosts[slot.host];
            (host.free, host.claimed) = (host.free - 1, host.claimed + 1);
        }
    }

    /// Records that others have claimed capacity on a host, which now fits `free` more slots. Its share always shrinks, so
    /// a reservation cannot be planned again forever.
    pub(super) fn note_shortage(&mut self, host: usize, free: u32, reason: String) {
        let host = &mut self.hosts[host];
        (host.free, host.shortage) = (free.min(host.free.saturating_sub(1)), Some(reason));
    }

    /// Why the slots do not fit on the proposed hosts, if there are any.
    pub(super) fn shortage(&self) -> Option<String> {
        let last = self.hosts.iter().rev().find_map(|host| host.shortage.clone());
        (!self.proposed.is_empty()).then(|| last.unwrap_or_else(|| TOO_FEW.to_owned()))
    }
}
