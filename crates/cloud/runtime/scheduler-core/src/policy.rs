//! The criteria for choosing a host, and their weights. They are data, and may change between decisions.
//!
//! Some criteria always apply: the host has capacity, is enabled, has a live agent, and meets the request's explicit
//! constraints (a named host, `same_host`, `different_host`, an address range). A policy adds filters, which reject
//! hosts, and weighers, which rank the rest. The claim checks group policies and traits again, so omitting a filter
//! costs retries but causes no wrong placement.

use std::fmt;

/// A filter that rejects hosts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Filter {
    /// Rejects hosts whose aggregates lack the metadata that the flavor requires.
    Aggregates,
    /// Rejects hosts that the server group forbids.
    Groups,
    /// Rejects hosts reserved for other projects.
    Tenants,
    /// Rejects hosts that lack a required trait or have a forbidden one.
    Traits,
    /// Rejects hosts outside the requested availability zone.
    Zones,
}

impl Filter {
    /// Every filter, by name.
    pub const ALL: [Filter; 5] = [Filter::Aggregates, Filter::Groups, Filter::Tenants, Filter::Traits, Filter::Zones];

    /// Its name.
    pub const fn name(self) -> &'static str {
        match self {
            Filter::Aggregates => "aggregates",
            Filter::Groups => "groups",
            Filter::Tenants => "tenants",
            Filter::Traits => "traits",
            Filter::Zones => "zones",
        }
    }

    /// The filter of this name.
    pub fn named(name: &str) -> Option<Filter> {
        Filter::ALL.into_iter().find(|filter| filter.name() == name)
    }
}

/// Ranks hosts. Each scores a host from 0 to 1, except `groups`, which counts members.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Weigher {
    /// Prefers hosts with a similar share of each resource free, so that nothing is left over that cannot be used.
    Balance,
    /// Prefers hosts with members of a soft-affinity group, and hosts without members of a soft-anti-affinity group.
    Groups,
    /// Avoids fragmenting capacity that a larger server needs: a gap for eight servers of this size is split last.
    Holes,
    /// Prefers hosts that already have the image.
    Images,
    /// Prefers nearly full hosts.
    Pack,
    /// Prefers hosts with the largest share free.
    Spread,
    /// Prefers hosts that only the same project uses.
    Tenants,
    /// Prefers hosts with few traits, saving special hosts for servers that need them.
    Traits,
    /// Prefers hosts in zones with the largest share free.
    Zones,
}

impl Weigher {
    /// How many there are.
    pub const COUNT: usize = 9;
    /// Every weigher, by name.
    pub const ALL: [Weigher; Weigher::COUNT] = [
        Weigher::Balance,
        Weigher::Groups,
        Weigher::Holes,
        Weigher::Images,
        Weigher::Pack,
        Weigher::Spread,
        Weigher::Tenants,
        Weigher::Traits,
        Weigher::Zones,
    ];

    /// Its name.
    pub const fn name(self) -> &'static str {
        match self {
            Weigher::Balance => "balance",
            Weigher::Groups => "groups",
            Weigher::Holes => "holes",
            Weigher::Images => "images",
            Weigher::Pack => "pack",
            Weigher::Spread => "spread",
            Weigher::Tenants => "tenants",
            Weigher::Traits => "traits",
            Weigher::Zones => "zones",
        }
    }

    /// The weigher of this name.
    pub fn named(name: &str) -> Option<Weigher> {
        Weigher::ALL.into_iter().find(|weigher| weigher.name() == name)
    }
}

/// The criteria, and their weights.
#[derive(Clone, Debug, PartialEq)]
pub struct Policy {
    /// Filters, in addition to the criteria that always apply.
    pub filters: Vec<Filter>,
    /// Weighers that rank the hosts, each with its weight, which is above 0.
    pub weighers: Vec<(Weigher, f64)>,
    /// The maximum number of eligible hosts to weigh.
    pub sample: usize,
}

impl Policy {
    /// Every filter, and these weighers.
    pub fn weighing(weighers: &[(Weigher, f64)]) -> Policy {
        Policy { weighers: weighers.to_vec(), ..Policy::default() }
    }

    /// Whether `filter` is enabled.
    pub fn has_filter(&self, filter: Filter) -> bool {
        self.filters.contains(&filter)
    }

    /// The weight of `weigher`.
    pub fn weight(&self, weigher: Weigher) -> f64 {
        self.weighers.iter().find(|(one, _)| *one == weigher).map_or(0.0, |(_, weight)| *weight)
    }
}

impl Default for Policy {
    /// Every filter; spreads servers, and gives groups more weight than spreading.
    fn default() -> Policy {
        let weighers = vec![(Weigher::Groups, 2.0), (Weigher::Spread, 1.0)];
        Policy { filters: Filter::ALL.to_vec(), weighers, sample: 64 }
    }
}

impl fmt::Display for Policy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let weighers = self.weighers.iter().map(|(weigher, weight)| format!("{}={weight}", weigher.name()));
        let weighers = weighers.collect::<Vec<_>>().join(", ");
        write!(f, "{} of {} hosts", if weighers.is_empty() { "any" } else { &weighers }, self.sample)?;
        let disabled = Filter::ALL.into_iter().filter(|filter| !self.has_filter(*filter)).map(Filter::name);
        let disabled = disabled.collect::<Vec<_>>().join(", ");
        if disabled.is_empty() { Ok(()) } else { write!(f, ", ignoring {disabled}") }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_in_order_and_are_found_again() {
        assert!(Filter::ALL.is_sorted() && Weigher::ALL.is_sorted());
        assert!(Filter::ALL.into_iter().all(|filter| Filter::named(filter.name()) == Some(filter)));
        assert!(Weigher::ALL.into_iter().all(|weigher| Weigher::named(weigher.name()) == Some(weigher)));
        assert!(Weigher::ALL.is_sorted_by_key(|weigher| weigher.name()));
        assert_eq!(Policy::default().to_string(), "groups=2, spread=1 of 64 hosts");
    }
}
