//! Cell homes written by released binaries: every later release must open them.
//!
//! `tests/released/RELEASE/` contains such a home, packed, and the API responses recorded at that time. [`write()`]
//! creates both with a released binary; [`ReleasedHome`] unpacks it for the current binary and provides the recorded
//! responses.
//!
//! The home is from a cell that was killed with operations in flight. It also contains expiring records (join tokens,
//! reservations, revoked tokens), but no recorded response depends on them, so the test stays valid for years.

mod answers;
mod guest;
mod in_flight;
mod script;
mod written;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::{Value, json};

use crate::{Cell, Client};

pub use guest::{boot_from, has_started};
pub use written::write;

/// Every release whose homes are in `tests/released`.
pub const ALL: &[&str] = &["2d1394b", "c1c52ec", "7a24ff1", "8d38a6ba"];

/// The highest microversions in the first release that had each API. Later releases must respond identically at these
/// versions.
const VERSIONS: &[(&str, &str)] = &[("openstack-api-version", "compute 2.96, placement 1.39, volume 3.60")];
/// How many nodes the cell has.
const NODES: usize = 2;
const HOME: &str = "home.tar.gz";
const ANSWERS: &str = "answers.json";
/// The machine's boot id: guests keep running as long as it is unchanged.
const BOOT: &str = "boot-id";

/// A home written by a released binary, and the responses recorded with it.
pub struct ReleasedHome {
    dir: PathBuf,
    recorded: Value,
}

impl ReleasedHome {
    /// The one in `tests/released/RELEASE`.
    pub fn find(release: &str) -> ReleasedHome {
        let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("released").join(release);
        let text = std::fs::read_to_string(dir.join(ANSWERS)).expect("the recorded responses of a released cell");
        ReleasedHome { dir, recorded: serde_json::from_str(&text).expect("it is JSON") }
    }

    /// A cell with a copy of the home. It does not run yet.
    pub fn unpack(&self) -> Cell {
        let mut cell = Cell::of_fakes(NODES);
        unpack(&self.dir.join(HOME), &cell);
        keep_boot(&mut cell);
        cell
    }

    /// The recorded value at a JSON pointer.
    ///
    /// # Panics
    /// If there is none.
    #[track_caller]
    pub fn recorded(&self, pointer: &str) -> &Value {
        self.recorded.pointer(pointer).unwrap_or_else(|| panic!("nothing is recorded at {pointer}"))
    }

    /// The id of a resource by its name in `everything.txt`, or `None` if this release did not create it.
    pub fn id(&self, name: &str) -> Option<String> {
        self.recorded["made"].get(name).map(script::id_of)
    }

    /// Describes how the current API responses and operator command output differ from the recorded ones.
    pub fn differences(&self, cell: &Cell, client: &Client) -> Vec<String> {
        let expected = self.recorded("/answers").as_object().expect("answers by path");
        let mut found = Vec::new();
        for (path, expected) in expected {
            match answers::ask(cell, client, path) {
                (200, now) => found.extend(answers::differences(path, expected, &now)),
                (status, now) => found.push(format!("{path}: {status} {now}")),
            }
        }
        for command in self.recorded("/operators").as_array().expect("the recorded operator commands") {
            let args: Vec<&str> = command["words"].as_array().into_iter().flatten().filter_map(Value::as_str).collect();
            let mut expected = command["said"].clone();
            if args == ["config", "get"] && self.is_converted() {
                expect_conversion(&mut expected);
            }
            found.extend(answers::differences(&args.join(" "), &expected, &cell.operator(&args)));
        }
        found
    }

    /// Whether it is older than the previous release, so that its first start converts it.
    fn is_converted(&self) -> bool {
        ALL.last().is_some_and(|previous| !self.dir.ends_with(previous))
    }
}

/// Adds the values that a conversion sets to the recorded output of `config get`. They have a new revision.
fn expect_conversion(configuration: &mut Value) {
    configuration.as_object_mut().expect("an object").remove("revision");
    let values = configuration["values"].as_array_mut().expect("the configured values");
    values.push(json!({ "key": "bin.retention_seconds", "scope": "cell", "value": "0" }));
    values.push(json!({ "key": "server.auto_restart", "scope": "cell", "value": "false" }));
}

fn unpack(home: &Path, cell: &Cell) {
    let done = Command::new("tar").arg("-xzf").arg(home).arg("-C").arg(cell.dir()).status();
    assert!(done.expect("`tar` is installed").success(), "the home cannot be unpacked");
}

fn pack(dir: &Path, to: &Path) {
    let mut tar = Command::new("tar");
    // Every start recreates the contents of `run`.
    tar.args(["--sort=name", "--owner=0", "--group=0", "--numeric-owner", "--exclude=home/run/*", "-czf"]).arg(to);
    let done = tar.arg("-C").arg(dir).args([BOOT, "home"]).status();
    assert!(done.expect("`tar` is installed").success(), "the home cannot be packed");
}

/// Writes a boot id for the machine on which a home is written.
fn new_boot(cell: &Cell) {
    std::fs::write(cell.dir().join(BOOT), "00000000-0000-4000-8000-000000000001\n").expect("the directory is ours");
}

/// Makes the cell believe that the machine has not rebooted since its home was written.
fn keep_boot(cell: &mut Cell) {
    let file = cell.dir().join(BOOT).display().to_string();
    cell.set_options(&["--boot-id-file", &file]);
}

/// Counts keys by table prefix, as an overview of a store.
fn tables<'a>(keys: impl Iterator<Item = &'a String>) -> BTreeMap<String, usize> {
    let mut found = BTreeMap::new();
    for key in keys {
        let mut parts = key.split('/');
        let first = parts.next().unwrap_or_default();
        // Some subsystems prefix their tables with a letter or a word.
        let table = match parts.next() {
            Some(second) if ["p", "w", "srv", "once", "config", "quota", "lb", "vol", "bin", "km"].contains(&first) => {
                format!("{first}/{second}/")
            }
            Some(_) | None => format!("{first}/"),
        };
        *found.entry(table).or_default() += 1;
    }
    found
}
