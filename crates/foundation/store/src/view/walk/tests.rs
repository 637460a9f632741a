//! Lists read their sources from any marker and in both directions, and the indexes that they need.

use std::cell::Cell;

use bytes::Bytes;

use super::Source;
use crate::port::{Batch, Entry, Event, Key, Revision, Value};
use crate::table::Record;
use crate::view::{Index, IndexJoin, State};
use crate::{About, WrittenBy};

thread_local! {
    /// Pets that this test has read.
    static DECODED: Cell<usize> = const { Cell::new(0) };
}

/// A pet: its name, followed by descriptive words.
struct Pet(String);

crate::tables! {
    /// The table of pets.
    _TABLES: Pet
}

impl Record for Pet {
    const TABLE: &'static str = "pet/";
    const ABOUT: About<Pet> = About::new("pet", WrittenBy::Both, crate::RecordLimit::Operators);
    type Stored = String;
    type Id = str;

    fn id(&self) -> String {
        self.0.split(' ').next().unwrap().to_owned()
    }

    fn to_stored(&self) -> String {
        self.0.clone()
    }

    fn from_stored(stored: String) -> Result<Pet, String> {
        DECODED.set(DECODED.get() + 1);
        Ok(Pet(stored))
    }
}

fn words(pet: &Bytes) -> Vec<String> {
    Pet::decode(pet).unwrap().0.split(' ').skip(1).map(str::to_owned).collect()
}

fn set(state: &mut State, key: Key, value: Option<Bytes>) {
    let revision = Revision::ZERO;
    let entry = value.map(|value| Entry { value: Value::Record(value), created: revision, modified: revision });
    state.apply(&Batch { revision, events: vec![Event { key, entry }] });
}

fn keys<'k>(keys: impl Iterator<Item = &'k Key>) -> Vec<String> {
    keys.map(|key| key.to_text().into_owned()).collect()
}

#[test]
fn sources_are_merged_in_both_directions() {
    let mut state = State::new(vec![Index::new("word", Pet::TABLE, |_, pet| words(pet))]);
    for pet in ["a red", "b", "c red big", "d big", "e red big"] {
        let pet = Pet(pet.to_owned());
        set(&mut state, pet.key(), Some(pet.encode()));
    }
    set(&mut state, Key::from("pets/z"), Some(Bytes::new()));
    let term = |word: &str| Source::Term("word", word.to_owned());
    let one = |id: &str| Source::One(Some(id.to_owned()));
    for (sources, from, there, back) in [
        (vec![Source::All], None, "abcde", "edcba"),
        (vec![Source::All], Some("c"), "de", "ba"),
        (vec![term("red")], Some("c"), "e", "a"),
        (vec![term("red"), term("big"), term("no")], None, "acde", "edca"),
        // A marker's record may be deleted, and need not be in any source.
        (vec![term("red"), term("big")], Some("b"), "cde", "a"),
        (vec![term("red"), one("b"), one("a"), one("x"), Source::One(None)], None, "abce", "ecba"),
        (vec![one("b")], Some("b"), "", ""),
        (vec![one("b")], Some("bb"), "", "b"),
        (vec![Source::All, term("big")], Some("x"), "", "edcba"),
        (Vec::new(), None, "", ""),
    ] {
        for (back, expected) in [(false, there), (true, back)] {
            let found: String = state
                .read(|reader| reader.walk::<Pet>(sources.clone(), from, back).map(|pet| pet.unwrap().id()).collect());
            assert_eq!(found, expected, "{sources:?} from {from:?}, back: {back}");
        }
    }
}

#[test]
fn records_are_decoded_lazily() {
    let mut state = State::new(vec![Index::new("word", Pet::TABLE, |_, pet| words(pet))]);
    for number in 0..1000 {
        let pet = Pet(format!("{number:04} {}", ["red", "big"][number % 2]));
        set(&mut state, pet.key(), Some(pet.encode()));
    }
    let terms = ["red", "big"].map(|word| Source::Term("word", word.to_owned()));
    for (sources, back) in [(vec![Source::All], false), (vec![Source::All], true), (terms.into(), false)] {
        DECODED.set(0);
        let found = state.read(|reader| reader.walk::<Pet>(sources.clone(), Some("0500"), back).take(20).count());
        assert_eq!((found, DECODED.get()), (20, 20), "{sources:?}, back: {back}");
    }
}

#[test]
fn joined_terms_follow_both_records() {
    let house = |pet: &Bytes| Some(Key::from(format!("house/{}", words(pet)[0])));
    let terms = |_: &Bytes, house: Option<&Bytes>| {
        house.map(|house| String::from_utf8_lossy(house).into_owned()).into_iter().collect()
    };
    let index = Index::joined("colour", Pet::TABLE, IndexJoin { table: "house/", key: house, terms });
    let mut state = State::new(vec![index]);
    let mut check = |key: &str, value: Option<&str>, red: &[&str], of_first: &[&str]| {
        let value = value.map(|text| match key.strip_prefix(Pet::TABLE) {
            Some(_) => Pet(text.to_owned()).encode(),
            None => Bytes::copy_from_slice(text.as_bytes()),
        });
        set(&mut state, Key::from(key), value);
        let found = state.read(|reader| ["red", "house/1"].map(|term| keys(reader.keys_by("colour", term))));
        assert_eq!(found, [red, of_first], "after {key}");
    };
    check("pet/a", Some("a 1"), &[], &["pet/a"]);
    check("house/1", Some("red"), &["pet/a"], &["pet/a"]);
    check("pet/b", Some("b 1"), &["pet/a", "pet/b"], &["pet/a", "pet/b"]);
    check("house/2", Some("blue"), &["pet/a", "pet/b"], &["pet/a", "pet/b"]);
    check("pet/a", Some("a 2"), &["pet/b"], &["pet/b"]);
    check("house/2", Some("red"), &["pet/a", "pet/b"], &["pet/b"]);
    check("house/1", None, &["pet/a"], &["pet/b"]);
    check("pet/a", None, &[], &["pet/b"]);
}

#[test]
fn index_is_read_from_any_offset() {
    let index = Index::new("word", Pet::TABLE, |_, pet| words(pet));
    let mut state = State::new(vec![index]);
    let key = |number: usize| Pet::key_of(&format!("{number:04}"));
    // Every number once, shuffled.
    for number in (0..2000).map(|step| step * 7 % 2000) {
        let words = if number % 2 == 0 { "p all" } else { "p all odd" };
        set(&mut state, key(number), Some(Pet(words.to_owned()).encode()));
    }
    for number in 500..1500 {
        set(&mut state, key(number), None);
    }
    let left: Vec<Key> = (0..500).chain(1500..2000).map(key).collect();
    let odd: Vec<Key> = left.iter().skip(1).step_by(2).cloned().collect();
    for (term, all) in [("all", left), ("odd", odd), ("al", Vec::new())] {
        for passed in [0, 1, 249, 250, 499, 500, 777, 1000, 9999] {
            let found = state.read(|reader| keys(reader.keys_from("word", term, passed)));
            assert_eq!(found, keys(all.iter().skip(passed)), "{term} from {passed}");
        }
    }
}

#[test]
fn typed_indexes_and_shared_reads_decode_once() {
    let by_word = Index::of::<Pet>("word", |pet, terms| terms.extend(pet.0.split(' ').skip(1)));
    let by_length = Index::of::<Pet>("length", |pet, terms| terms.set_filter(1 << pet.0.len()));
    let mut state = State::new(vec![by_word, by_length]);
    DECODED.set(0);
    for pet in ["a red red", "b red", "c big"].map(|pet| Pet(pet.to_owned())) {
        set(&mut state, pet.key(), Some(pet.encode()));
    }
    assert_eq!(DECODED.get(), 3);
    let shared = |state: &State| state.read(|reader| reader.shared::<Pet>("a").unwrap().unwrap().0.0.clone());
    assert_eq!([shared(&state), shared(&state)], ["a red red"; 2]);
    assert_eq!(DECODED.get(), 4);

    set(&mut state, Pet::key_of("a"), Some(Pet("a big".to_owned()).encode()));
    set(&mut state, Pet::key_of("b"), None);
    assert_eq!(shared(&state), "a big");
    state.read(|reader| {
        assert_eq!(reader.shared_by::<Pet>("word", "red").count(), 0);
        assert_eq!(keys(reader.keys_by("word", "big")), ["pet/a", "pet/c"]);
        assert_eq!([5, 9].map(|length| reader.keys_with_bits("length", 1 << length).count()), [2, 0]);
    });
}
