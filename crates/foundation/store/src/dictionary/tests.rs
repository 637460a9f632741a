//! A dictionary against a sorted map, and the reads that cause a sort.

use std::collections::{BTreeMap, BTreeSet};

use super::*;

/// Keys with long shared prefixes, with NUL bytes, and keys that are prefixes of others.
fn key(number: u64) -> String {
    let table = ["", "a/", "addr/0123456789abcdef/", "addr/0123456780/", "b\0"][(number % 5) as usize];
    format!("{table}{}", format!("{:o}", number / 5 % 1500).replace('7', "\0"))
}

/// Fills and empties a dictionary twice, and reads it in order after every `interval` changes.
fn compare_with_a_sorted_map<K: Text + From<String>>(interval: u64) {
    let (mut dictionary, mut model) = (Dictionary::<K, u64>::default(), BTreeMap::new());
    let mut seed = 1_u64;
    let mut random = move || {
        seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        seed >> 33
    };
    for step in 0..80_000 {
        let (name, fills) = (key(random()), step / 20_000 % 2 == 0);
        assert_eq!(dictionary.get(name.as_bytes()), model.get(&name));
        match dictionary.find(name.as_bytes()) {
            None if fills || step % 50 == 0 => {
                dictionary.insert(name.clone().into(), step);
                model.insert(name, step);
            }
            Some(id) if !fills || step % 50 == 0 => assert_eq!(dictionary.remove(id), model.remove(&name)),
            Some(_) | None => {}
        }
        if step % interval != 0 {
            continue;
        }
        let (from, to) = (key(random()), key(random()));
        let range = || dictionary.range(from.as_bytes(), Some(to.as_bytes())).map(|id| dictionary.item(id).1);
        let expected = || model.iter().filter(|(name, _)| (&from..&to).contains(name)).map(|(_, value)| value);
        assert!(range().rev().eq(expected().rev()) && range().eq(expected()), "{from:?} to {to:?}");
        assert!(dictionary.items().map(|(_, value)| value).eq(model.values()));
        for ids in dictionary.groups.values() {
            let (order, passed) = (ids.order(&dictionary), (random() % 800) as usize);
            assert_eq!(order.skipping(0).count(), ids.len());
            assert!(order.skipping(passed).eq(order.skipping(0).skip(passed)));
        }
        let copies = dictionary.copy_by_group(|key, _| key.text().to_vec()).into_iter().flat_map(|mut group| {
            group.sort();
            group
        });
        assert!(copies.eq(model.keys().map(|name| name.as_bytes().to_vec())));
    }
}

#[test]
fn dictionary_agrees_with_a_sorted_map() {
    for interval in [700, 7_001] {
        compare_with_a_sorted_map::<Key>(interval);
        compare_with_a_sorted_map::<Box<str>>(interval);
    }
}

#[test]
fn only_tables_that_are_read_stay_sorted() {
    fn fill(dictionary: &mut Dictionary<Key, ()>, numbers: std::ops::Range<u32>) {
        for number in numbers {
            dictionary.insert(format!("action/{number}").into(), ());
            dictionary.insert(format!("server/{number}").into(), ());
        }
    }
    let is_sorted = |dictionary: &Dictionary<Key, ()>| Vec::from_iter(dictionary.groups.values().map(IdSet::is_sorted));
    let mut dictionary = Dictionary::default();
    fill(&mut dictionary, 0..2000);
    assert_eq!(is_sorted(&dictionary), [false, false]);
    assert_eq!(dictionary.range(b"server/", Some(b"server0")).count(), 2000);
    fill(&mut dictionary, 2000..4000);
    assert_eq!(is_sorted(&dictionary), [false, true], "a sort is repeated only after the table has doubled");
    fill(&mut dictionary, 4000..5000);
    assert_eq!(is_sorted(&dictionary), [false, false]);
}

#[test]
fn id_set_agrees_with_a_sorted_set_in_all_short_histories() {
    const STEPS: u32 = 5;
    // An insertion or a removal of one of three ids, or a read.
    const ACTIONS: u32 = 7;
    let mut texts = Dictionary::<Key, ()>::default();
    let ids = ["b", "c", "a"].map(|text| texts.insert(text.into(), ()));
    for history in 0..ACTIONS.pow(STEPS) {
        let mut set = IdSet::default();
        let mut model = BTreeSet::new();
        let actions = (0..STEPS).map(|step| history / ACTIONS.pow(step) % ACTIONS);
        for action in actions.chain([ACTIONS - 1]) {
            let id = ids[action as usize % ids.len()];
            match action {
                0..3 => {
                    set.insert(id, &texts);
                    model.insert(texts.text(id));
                }
                3..6 => {
                    set.remove(id, &texts);
                    model.remove(texts.text(id));
                }
                _ => {
                    let found = set.order(&texts).skipping(0).map(|id| texts.text(id));
                    assert!(found.eq(model.iter().copied()), "history {history}");
                }
            }
            assert_eq!(set.len(), model.len(), "history {history}");
        }
    }
}
