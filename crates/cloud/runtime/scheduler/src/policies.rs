//! The configured policies.

use std::collections::BTreeMap;
use std::sync::Arc;

use config::key::FromValue;
use config::{ConfigLocation, Scope, Settings, Weights, keys};
use pki::Role;
use scheduler_core::{Filter, Policy, Weigher};

/// A policy with its description.
#[derive(Debug)]
pub(crate) struct DescribedPolicy {
    pub(crate) policy: Policy,
    pub(crate) text: Arc<str>,
}

impl DescribedPolicy {
    pub(crate) fn new(policy: Policy) -> Arc<DescribedPolicy> {
        let text = policy.to_string().into();
        Arc::new(DescribedPolicy { policy, text })
    }
}

/// The cell's policy, and the overrides for zones.
#[derive(Clone)]
pub(crate) struct Policies {
    cell: Arc<DescribedPolicy>,
    zones: BTreeMap<String, Arc<DescribedPolicy>>,
}

impl Policies {
    /// Reads the policies from `settings`.
    pub(crate) fn of(settings: &Settings) -> Policies {
        let document = settings.document();
        let own = [keys::FILTERS_OF_HOSTS.spec(), keys::WEIGHERS_OF_HOSTS.spec(), keys::HOSTS_WEIGHED.spec()];
        let set = document.values.keys().filter(|slot| own.iter().any(|spec| spec.name == slot.key));
        let zones = set.filter_map(|slot| match &slot.scope {
            Scope::Zone(zone) => Some((zone.clone(), DescribedPolicy::new(policy(settings, Some(zone))))),
            Scope::Cell | Scope::Role(_) | Scope::Node(_) | Scope::Other(_) => None,
        });
        Policies { cell: DescribedPolicy::new(policy(settings, None)), zones: zones.collect() }
    }

    /// The policy for requests in `zone`.
    pub(crate) fn get(&self, zone: Option<&str>) -> &Arc<DescribedPolicy> {
        zone.and_then(|zone| self.zones.get(zone)).unwrap_or(&self.cell)
    }

    /// The zone overrides.
    pub(crate) fn zones(&self) -> impl Iterator<Item = (&String, &Arc<DescribedPolicy>)> {
        self.zones.iter()
    }
}

fn policy(settings: &Settings, zone: Option<&String>) -> Policy {
    let location = ConfigLocation { zone: zone.cloned(), roles: [Role::Scheduler].into(), node: None };
    let filters = settings.get_at(&keys::FILTERS_OF_HOSTS, &location);
    let sample = settings.get_at(&keys::HOSTS_WEIGHED, &location);
    Policy {
        filters: filters.0.iter().filter_map(|name| Filter::named(name)).collect(),
        weighers: weighers(&settings.get_at(&keys::WEIGHERS_OF_HOSTS, &location)),
        sample: usize::try_from(sample).unwrap_or(usize::MAX),
    }
}

/// Parses weighers in the configuration syntax into a policy.
///
/// # Errors
/// A description of the allowed values, to complete a sentence that begins with "it takes".
pub fn policy_of(text: &str) -> Result<Policy, String> {
    let kind = &keys::WEIGHERS_OF_HOSTS.spec().kind;
    let weights = kind.parse(text).and_then(|value| Weights::from_value(&value));
    weights.map(|weights| Policy::weighing(&weighers(&weights))).ok_or_else(|| kind.allowed())
}

/// The weighers with a positive weight.
pub(crate) fn weighers(weights: &Weights) -> Vec<(Weigher, f64)> {
    let known = weights.0.iter().filter_map(|(name, weight)| Some((Weigher::named(name)?, weight.as_milli())));
    known.filter(|(_, milli)| *milli > 0).map(|(weigher, milli)| (weigher, milli as f64 / 1000.0)).collect()
}

#[cfg(test)]
mod tests {
    use config::{Document, Slot, StoredValue};

    use super::*;

    #[test]
    fn configured_policy_applies_with_zone_overrides() {
        let policies = Policies::of(&Settings::defaults());
        assert_eq!(policies.get(None).policy, Policy::default());
        let (filters, weighers) = (&keys::FILTERS_OF_HOSTS.spec().kind, &keys::WEIGHERS_OF_HOSTS.spec().kind);
        assert!(matches!(filters, config::ValueKind::Words { of } if **of == Filter::ALL.map(Filter::name)));
        assert!(matches!(weighers, config::ValueKind::Weights { of } if **of == Weigher::ALL.map(Weigher::name)));

        let set = |key: &str, scope, text: &str| {
            (Slot { key: key.into(), scope }, StoredValue { schema: 1, text: text.into() })
        };
        let zone = || Scope::Zone("z".into());
        let values = [
            set("scheduler.weighers", Scope::Cell, "pack=1"),
            set("scheduler.weighers", zone(), "spread=1, holes=0.25, pack=0"),
            set("scheduler.filters", zone(), "zones, groups"),
        ];
        let settings = Settings::defaults();
        settings.take(Document { revision: 1, values: values.into(), ..Document::default() });
        let policies = Policies::of(&settings);
        assert_eq!(&*policies.get(None).text, "pack=1 of 64 hosts");
        assert_eq!(&*policies.get(Some("y")).text, "pack=1 of 64 hosts");
        let own = "spread=1, holes=0.25 of 64 hosts, ignoring aggregates, tenants, traits";
        assert_eq!(&*policies.get(Some("z")).text, own);
    }
}
