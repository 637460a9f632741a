//! Compares the forest with a brute-force search, and tests requests with exponential search spaces.

mod naive;

use std::collections::{BTreeMap, BTreeSet};

use placement::find::Filter;
use placement::provider::used_key;
use placement::{Inventory, Provider, ProviderId, Ratio};
use proptest::prelude::*;
use store::{Derived, Entry, Record, Revision, Value};
use world::ids::uuid::Uuid;

use crate::{CandidateRequest, CandidateSet, Forest, Group, Progress, STEPS_MAX};
use naive::BruteForce;

const CLASSES: [&str; 3] = ["VCPU", "MEMORY_MB", "CUSTOM_VF"];
const TRAITS: [&str; 4] = ["MISC_SHARES_VIA_AGGREGATE", "HW_NUMA_ROOT", "CUSTOM_FAST", "CUSTOM_NEAR"];

fn provider_id(number: usize) -> ProviderId {
    ProviderId::from_uuid(Uuid::from_u128(number as u128 + 1))
}

fn aggregate(number: usize) -> Uuid {
    Uuid::from_u128(number as u128 + 1000)
}

fn entry(value: Value) -> Entry {
    Entry { value, created: Revision::ZERO, modified: Revision::ZERO }
}

/// The forest, and a reference model with the same data.
#[derive(Default)]
struct Fixture {
    forest: Forest,
    plain: BruteForce,
}

impl Fixture {
    fn provider(&mut self, provider: Provider) {
        self.forest.set_entry(&provider.key(), Some(&entry(Value::Record(provider.encode()))));
        self.plain.providers.insert(provider.id, provider);
    }

    fn removed(&mut self, id: ProviderId) {
        self.forest.set_entry(&Provider::key_of(&id), None);
        self.plain.providers.remove(&id);
    }

    fn used(&mut self, id: ProviderId, class: &str, used: u64) {
        self.forest.set_entry(&used_key(id, class), Some(&entry(Value::Counter(used))));
        self.plain.used.insert((id, class.to_owned()), used);
    }
}

/// The result, unless the request was rejected, and the number of slices used.
fn sliced(forest: &Forest, request: &CandidateRequest, from: u64, steps: u64) -> (Option<CandidateSet>, u64) {
    let mut progress = forest.start_search(request, from);
    for slice in 0.. {
        progress = match progress {
            Progress::More(search) => search.resume(steps),
            Progress::Done(answer) => return (Some(answer), slice),
            Progress::TooExpensive => return (None, slice),
        };
    }
    unreachable!("the step budget is finite")
}

fn answer(forest: &Forest, request: &CandidateRequest, from: u64) -> Option<CandidateSet> {
    sliced(forest, request, from, 100).0
}

/// A candidate's allocations, and the providers of each group.
type CandidateSummary = (BTreeMap<(ProviderId, String), u64>, Vec<BTreeSet<ProviderId>>);

fn summarize(answer: &CandidateSet, groups: usize) -> Vec<CandidateSummary> {
    let one = |candidate: crate::Candidate<'_>| {
        let takes = candidate.allocations().into_iter().flat_map(|(shown, resources)| {
            resources.into_iter().map(move |(class, amount)| ((shown.id(), class.to_owned()), amount))
        });
        let served = (0..groups).map(|group| candidate.providers_of(group).map(|shown| shown.id()).collect());
        (takes.collect(), served.collect())
    };
    answer.candidates().map(one).collect()
}

#[derive(Clone, Debug)]
enum Change {
    /// Sets a provider: its number, its parent's number (if lower), inventories, traits and aggregates.
    Provider(usize, usize, Vec<(usize, Inventory)>, BTreeSet<usize>, BTreeSet<usize>),
    Removed(usize),
    Used(usize, usize, u64),
    Settled,
}

/// Usually `usual`, sometimes a value from `other`.
fn mostly(usual: u64, other: std::ops::Range<u64>) -> impl Strategy<Value = u64> {
    prop_oneof![4 => Just(usual), 1 => other]
}

fn inventory() -> impl Strategy<Value = Inventory> {
    (1..9_u64, mostly(0, 0..3), mostly(1, 1..3), mostly(9, 1..9), mostly(1, 1..3), prop_oneof![Just(1.0), Just(1.5)])
        .prop_map(|(total, reserved, min_unit, max_unit, step_size, ratio)| Inventory {
            reserved,
            min_unit,
            max_unit,
            step_size,
            ratio: Ratio::new(ratio).unwrap(),
            ..Inventory::plain(total, 1000)
        })
}

const PROVIDERS: usize = 8;

fn change() -> impl Strategy<Value = Change> {
    let marks = |count: usize| prop::collection::btree_set(0..count, 0..3);
    let inventories = prop::collection::vec((0..CLASSES.len(), inventory()), 0..6);
    prop_oneof![
        12 => (0..PROVIDERS, 0..PROVIDERS, inventories, marks(TRAITS.len()), marks(3)).prop_map(
            |(number, parent, inventories, traits, aggregates)| Change::Provider(number, parent, inventories, traits, aggregates)
        ),
        1 => (0..PROVIDERS).prop_map(Change::Removed),
        4 => (0..PROVIDERS, 0..CLASSES.len(), 0..4_u64).prop_map(|(number, class, used)| Change::Used(number, class, used)),
        4 => Just(Change::Settled),
    ]
}

impl Fixture {
    fn apply(&mut self, change: Change) {
        match change {
            Change::Provider(number, parent, inventories, traits, aggregates) => {
                // A parent exists before its children.
                let parent =
                    Some(provider_id(parent)).filter(|id| parent < number && self.plain.providers.contains_key(id));
                let provider = Provider {
                    parent,
                    inventories: inventories
                        .into_iter()
                        .map(|(class, inventory)| (CLASSES[class].into(), inventory))
                        .collect(),
                    traits: traits
                        .into_iter()
                        .map(|name| TRAITS[name].to_owned())
                        .collect::<BTreeSet<_>>()
                        .into_iter()
                        .collect(),
                    aggregates: aggregates.into_iter().map(aggregate).collect(),
                    ..Provider::new(provider_id(number), number.to_string())
                };
                self.provider(provider);
            }
            Change::Removed(number) => {
                let id = provider_id(number);
                if !self.plain.providers.values().any(|provider| provider.parent == Some(id)) {
                    self.removed(id);
                }
            }
            Change::Used(number, class, used) => self.used(provider_id(number), CLASSES[class], used),
            Change::Settled => self.forest.settle(),
        }
    }
}

fn names(count: usize) -> impl Strategy<Value = BTreeSet<String>> {
    prop::collection::btree_set(0..TRAITS.len(), count..3)
        .prop_map(|traits| traits.into_iter().map(|name| TRAITS[name].to_owned()).collect())
}

fn aggregates(count: usize) -> impl Strategy<Value = BTreeSet<Uuid>> {
    prop::collection::btree_set((0..3_usize).prop_map(aggregate), count..3)
}

/// Usually the default value.
fn seldom<T: Default + Clone + std::fmt::Debug + 'static>(
    strategy: impl Strategy<Value = T> + 'static,
) -> impl Strategy<Value = T> {
    prop_oneof![7 => Just(T::default()), 1 => strategy]
}

fn group(spread: bool) -> impl Strategy<Value = Group> {
    let resources =
        prop::collection::btree_map((0..CLASSES.len()).prop_map(|class| CLASSES[class].to_owned()), 1..4_u64, 1..3);
    let traits = (seldom(prop::collection::vec(names(1), 1..3)), seldom(names(0)));
    let members = (seldom(prop::collection::vec(aggregates(1), 1..3)), seldom(aggregates(0)));
    (resources, traits, members, seldom((0..PROVIDERS).prop_map(|number| Some(provider_id(number))))).prop_map(
        move |(resources, (required, forbidden), (member_of, not_member_of), in_tree)| Group {
            spread,
            resources,
            required,
            forbidden,
            member_of,
            not_member_of,
            in_tree,
        },
    )
}

fn request() -> impl Strategy<Value = CandidateRequest> {
    let groups = (any::<bool>(), prop::collection::vec((group(false), 0..4), 0..4)).prop_flat_map(|(spread, alone)| {
        (group(true), Just(spread || alone.is_empty()), Just(alone)).prop_map(|(first, spread, alone)| {
            let alone = alone.into_iter().map(|(group, odds)| match odds {
                // A resourceless group.
                0 if !group.required.is_empty() || !group.member_of.is_empty() => {
                    Group { resources: BTreeMap::new(), ..group }
                }
                _ => group,
            });
            spread.then_some(first).into_iter().chain(alone).collect::<Vec<_>>()
        })
    });
    let subtrees = seldom(prop::collection::vec(prop::collection::btree_set(0..4_usize, 2..4), 1..3));
    (groups, any::<bool>(), (seldom(names(1)), seldom(names(1))), subtrees, prop::bool::weighted(0.8)).prop_map(
        |(groups, isolate, (root_required, root_forbidden), subtrees, nested)| {
            let alone = |at: &usize| groups.get(*at).is_some_and(|group| !group.spread);
            let same_subtree = subtrees.into_iter().map(|set| set.into_iter().filter(alone).collect()).collect();
            CandidateRequest { groups, isolate, root_required, root_forbidden, same_subtree, nested, limit: None }
        },
    )
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 400, ..ProptestConfig::default() })]

    #[test]
    fn search_matches_brute_force(
        changes in prop::collection::vec(change(), 5..40),
        requests in prop::collection::vec((request(), 0..20_u64), 1..6),
        limit in 1..6_usize,
    ) {
        let mut fixture = Fixture::default();
        changes.into_iter().for_each(|change| fixture.apply(change));
        fixture.forest.settle();
        for (request, from) in requests {
            let expected = fixture.plain.answers(&request);
            let answer = answer(&fixture.forest, &request, from).unwrap();
            let found = summarize(&answer, request.groups.len());
            let distinct: BTreeSet<CandidateSummary> = found.iter().cloned().collect();
            prop_assert_eq!(distinct.len(), found.len(), "a candidate was found twice");
            prop_assert_eq!(&distinct, &expected);
            let few = super::tests::answer(&fixture.forest, &CandidateRequest { limit: Some(limit), ..request.clone() }, from).unwrap();
            let few = summarize(&few, request.groups.len());
            prop_assert_eq!(few.len(), limit.min(expected.len()));
            prop_assert!(few.iter().all(|one| expected.contains(one)));
        }
    }
}

proptest! {
    #[test]
    fn listed_providers_have_all_that_a_filter_names(
        changes in prop::collection::vec(change(), 5..40),
        groups in prop::collection::vec(group(false), 1..6),
    ) {
        let mut fixture = Fixture::default();
        changes.into_iter().for_each(|change| fixture.apply(change));
        fixture.forest.settle();
        for group in groups {
            let group = Group { in_tree: None, ..group };
            let expected = fixture.plain.able(&group);
            let Group { resources, required, forbidden, member_of, not_member_of, .. } = group;
            let filter = Filter { resources, required, forbidden, member_of, not_member_of, ..Filter::default() };
            let found = fixture.forest.at_most(PROVIDERS, &filter).unwrap();
            prop_assert_eq!(found.keys().copied().collect::<BTreeSet<_>>(), expected.clone());
            if let Some(fewer) = expected.len().checked_sub(1) {
                prop_assert!(fixture.forest.at_most(fewer, &filter).is_none());
            }
        }
        for name in TRAITS {
            prop_assert_eq!(fixture.forest.has_trait(name), fixture.plain.providers.values().any(|one| one.has(name)));
        }
    }
}

/// `count` trees, each a root with `cells` children that have `amount` of each class. All are in one aggregate, with
/// `sharing` sharing providers of `CUSTOM_VF`.
fn hosts(count: usize, cells: usize, amount: u64, sharing: usize) -> Fixture {
    let mut fixture = Fixture::default();
    let inventories_of = |classes: &[&str]| -> BTreeMap<String, Inventory> {
        classes.iter().map(|class| ((*class).to_owned(), Inventory::plain(amount, 1000))).collect()
    };
    for host in 0..count {
        let root = provider_id(host * (cells + 1));
        fixture.provider(Provider { aggregates: [aggregate(0)].into(), ..Provider::new(root, "host") });
        for cell in 1..=cells {
            let id = provider_id(host * (cells + 1) + cell);
            let inventories = inventories_of(&["VCPU", "MEMORY_MB"]);
            fixture.provider(Provider { parent: Some(root), inventories, ..Provider::new(id, "cell") });
        }
    }
    for number in 0..sharing {
        let id = provider_id(1_000_000 + number);
        let (traits, aggregates) = (vec![TRAITS[0].to_owned()], [aggregate(0)].into());
        fixture.provider(Provider {
            inventories: inventories_of(&["CUSTOM_VF"]),
            traits,
            aggregates,
            ..Provider::new(id, "shared")
        });
    }
    fixture.forest.settle();
    fixture
}

fn alone(class: &str, amounts: &[u64]) -> Vec<Group> {
    let group = |amount: &u64| Group { resources: [(class.to_owned(), *amount)].into(), ..Group::default() };
    amounts.iter().map(group).collect()
}

/// Asserts the number of candidates (`None`: rejected) and a bound on the steps.
fn assert_cost(fixture: &Fixture, request: &CandidateRequest, found: Option<usize>, steps_max: u64) {
    let (answer, slices) = sliced(&fixture.forest, request, 0, 1000);
    assert_eq!(answer.map(|answer| answer.candidates().len()), found);
    assert!(slices * 1000 <= steps_max, "it took {slices} thousand steps");
}

#[test]
fn exponential_requests_finish_within_bounds() {
    let ask = |groups: Vec<Group>, isolate, limit| CandidateRequest {
        groups,
        isolate,
        limit,
        nested: true,
        ..CandidateRequest::default()
    };
    // One device too few: far too many permutations to try.
    let devices = hosts(2, 63, 1, 0);
    for isolate in [false, true] {
        assert_cost(&devices, &ask(alone("VCPU", &[1; 64]), isolate, None), Some(0), 100_000);
        assert_cost(&devices, &ask(alone("VCPU", &[1; 63]), isolate, Some(10)), Some(10), 1_000_000);
        assert_cost(&devices, &ask(alone("VCPU", &[1; 63]), isolate, None), None, 2 * STEPS_MAX);
    }
    // Many groups over many sharing providers.
    let sharing = hosts(1000, 1, 100, 1000);
    assert_cost(&sharing, &ask(alone("CUSTOM_VF", &[1; 8]), true, Some(10)), Some(10), 1_000_000);
    assert_cost(&sharing, &ask(alone("CUSTOM_VF", &[1; 8]), true, None), None, 2 * STEPS_MAX);
    // An infeasible bin packing: eight cells of ten, requested in amounts that do not fit together.
    let cells = hosts(3, 8, 10, 0);
    assert_cost(
        &cells,
        &ask(alone("VCPU", &[7, 7, 7, 7, 7, 7, 7, 7, 4, 4, 4, 4, 4]), false, Some(1)),
        Some(0),
        2_000_000,
    );
    assert_cost(
        &cells,
        &ask(alone("VCPU", &[6, 6, 6, 5, 5, 5, 5, 5, 5, 5, 5, 4, 4, 4, 4, 6]), false, Some(1)),
        Some(1),
        2 * STEPS_MAX,
    );
}
