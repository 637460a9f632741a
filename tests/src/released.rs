//! Homes of cells that released binaries have written: what a release stores, every later one opens.
//!
//! `tests/released/RELEASE/` holds such a home, packed, and beside it what its API answered then. [`write()`] makes both with
//! the binary of a release; [`Released`] unpacks the home for today's binary and knows what was answered.
//!
//! The home is that of a cell whose processes were killed with operations under way. What ends by itself after some time
//! (join tokens, reservations, revoked tokens) is in it as well, and in no answer: the test is to hold in many years, too.

mod answers;
mod guest;
mod script;
mod under_way;
mod written;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;

use crate::{Cell, Client};

pub use guest::{boot_from, has_started};
pub use written::write;

/// Every release whose homes are in `tests/released`.
pub const ALL: &[&str] = &["2d1394b", "c1c52ec"];

/// The newest versions of the APIs in the first release that had each: later releases answer the same in them.
const VERSIONS: &[(&str, &str)] = &[("openstack-api-version", "compute 2.96, placement 1.39, volume 3.60")];
/// How many nodes the cell has.
const NODES: usize = 2;
const HOME: &str = "home.tar.gz";
const ANSWERS: &str = "answers.json";
/// Says which boot of the machine it is: guests run on for as long as that is the same.
const BOOT: &str = "boot-id";

/// A home that a released binary has written, and what was known of it then.
pub struct Released {
    dir: PathBuf,
    known: Value,
}

impl Released {
    /// The one in `tests/released/RELEASE`.
    pub fn find(release: &str) -> Released {
        let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("released").join(release);
        let text = std::fs::read_to_string(dir.join(ANSWERS)).expect("what a released cell answered");
        Released { dir, known: serde_json::from_str(&text).expect("it is JSON") }
    }

    /// A cell with a copy of the home. It does not run yet.
    pub fn unpack(&self) -> Cell {
        let mut cell = Cell::of_fakes(NODES);
        unpack(&self.dir.join(HOME), &cell);
        keep_boot(&mut cell);
        cell
    }

    /// What is on file at a place, as a JSON pointer.
    ///
    /// # Panics
    /// If nothing is.
    #[track_caller]
    pub fn known(&self, place: &str) -> &Value {
        self.known.pointer(place).unwrap_or_else(|| panic!("nothing is on file at {place}"))
    }

    /// The id of a resource by its name in `everything.txt`, or `None` if this release did not create it.
    pub fn id(&self, name: &str) -> Option<String> {
        self.known["made"].get(name).map(script::id_of)
    }

    /// How what the API and the operator's commands answer now differs from what it answered then, in words.
    pub fn differences(&self, cell: &Cell, client: &Client) -> Vec<String> {
        let kept = self.known("/answers").as_object().expect("answers by path");
        let mut found = Vec::new();
        for (path, kept) in kept {
            match answers::ask(cell, client, path) {
                (200, now) => found.extend(answers::differences(path, kept, &now)),
                (status, now) => found.push(format!("{path}: {status} {now}")),
            }
        }
        for asked in self.known("/operators").as_array().expect("what operators asked") {
            let words: Vec<&str> = asked["words"].as_array().into_iter().flatten().filter_map(Value::as_str).collect();
            found.extend(answers::differences(&words.join(" "), &asked["said"], &cell.operator(&words)));
        }
        found
    }
}

fn unpack(home: &Path, cell: &Cell) {
    let done = Command::new("tar").arg("-xzf").arg(home).arg("-C").arg(cell.dir()).status();
    assert!(done.expect("`tar` is installed").success(), "the home cannot be unpacked");
}

fn pack(dir: &Path, to: &Path) {
    let mut tar = Command::new("tar");
    // What is in `run` is made again by every start.
    tar.args(["--sort=name", "--owner=0", "--group=0", "--numeric-owner", "--exclude=home/run/*", "-czf"]).arg(to);
    let done = tar.arg("-C").arg(dir).args([BOOT, "home"]).status();
    assert!(done.expect("`tar` is installed").success(), "the home cannot be packed");
}

/// Notes a boot of the machine that a home is written in.
fn new_boot(cell: &Cell) {
    std::fs::write(cell.dir().join(BOOT), "00000000-0000-4000-8000-000000000001\n").expect("the directory is ours");
}

/// Lets the cell believe that the machine was not booted since its home was written.
fn keep_boot(cell: &mut Cell) {
    let file = cell.dir().join(BOOT).display().to_string();
    cell.set_options(&["--boot-id-file", &file]);
}

/// As many as there are under each word before a slash, so that one sees what is in a store.
fn tables<'a>(keys: impl Iterator<Item = &'a String>) -> BTreeMap<String, usize> {
    let mut found = BTreeMap::new();
    for key in keys {
        let mut parts = key.split('/');
        let first = parts.next().unwrap_or_default();
        // Some areas have a letter or a word before their tables.
        let table = match parts.next() {
            Some(second) if ["p", "w", "srv", "once", "config", "quota"].contains(&first) => {
                format!("{first}/{second}/")
            }
            Some(_) | None => format!("{first}/"),
        };
        *found.entry(table).or_default() += 1;
    }
    found
}
