//! The versions of QEMU, etcd and Ceph that can lose data or crash a guest, and how the cell responds to each.
//!
//! Look up the version of the running process: a package upgrade changes only the installed file.

use std::fmt;
use std::ops::Range;

/// The version of an outside program: major, minor, patch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Version(pub u64, pub u64, pub u64);

impl Version {
    /// The first version in a text, such as the output of `--version`.
    pub fn find_in(text: &str) -> Option<Version> {
        text.split(|character: char| !character.is_ascii_digit() && character != '.').find_map(|word| {
            let mut numbers = word.split('.').map(|number| number.parse().ok());
            Some(Version(numbers.next()??, numbers.next()??, numbers.next().flatten().unwrap_or(0)))
        })
    }
}

impl fmt::Display for Version {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}.{}.{}", self.0, self.1, self.2)
    }
}

/// A bug of an outside program.
#[derive(Debug, PartialEq, Eq)]
pub struct KnownBug {
    /// The program's name.
    pub program: &'static str,
    /// The affected versions. Each range ends with the version that has the fix.
    versions: &'static [Range<Version>],
    effect: &'static str,
    response: &'static str,
    /// Whether the cell avoids the bug without an effect on tenants.
    pub is_harmless: bool,
}

/// A mirror does not track writes while it searches the disk for allocated data.
pub const MIRROR_MISSES_WRITES: KnownBug = KnownBug {
    program: "QEMU",
    versions: &[
        Version(8, 0, 0)..Version(10, 0, 9),
        Version(10, 1, 0)..Version(10, 1, 5),
        Version(10, 2, 0)..Version(10, 2, 2),
    ],
    effect: "misses writes while the live copy of a disk starts",
    response: "the guest is paused meanwhile",
    is_harmless: false,
};

/// The cleanup of a cancelled multifd migration races with the setup of its channels. In 10.0 and 10.1, it ends their
/// TLS sessions while other threads still write to them.
pub const MULTIFD_CRASHES: KnownBug = KnownBug {
    program: "QEMU",
    versions: &[Version(0, 0, 0)..Version(9, 0, 0), Version(10, 0, 0)..Version(10, 2, 0)],
    effect: "can crash when a multifd migration is aborted",
    response: "live migrations use one connection",
    is_harmless: true,
};

/// Under TCG, the tracking of dirty pages is incomplete.
pub const TCG_MISSES_PAGES: KnownBug = KnownBug {
    program: "QEMU",
    versions: &[Version(0, 0, 0)..Version(9, 0, 0)],
    effect: "misses memory writes of a guest that migrates without KVM",
    response: "such a guest is paused while its memory is sent",
    is_harmless: true,
};

/// The consistent index is not saved atomically with the transaction.
pub const ETCD_LOSES_COMMITS: KnownBug = KnownBug {
    program: "etcd",
    versions: &[Version(3, 5, 0)..Version(3, 5, 3)],
    effect: "can lose a committed transaction when it is killed",
    response: "a cell is not copied or restored to it",
    is_harmless: false,
};

/// `BlueFS` numbers its log wrongly when it extends it.
pub const BLUESTORE_DAMAGES_LOG: KnownBug = KnownBug {
    program: "Ceph",
    versions: &[Version(17, 2, 8)..Version(17, 2, 9), Version(18, 2, 5)..Version(18, 2, 7)],
    effect: "can damage the BlueStore log of an OSD",
    response: "volumes are not retyped into its pools",
    is_harmless: false,
};

/// All known bugs.
pub const ALL: [&KnownBug; 5] =
    [&MIRROR_MISSES_WRITES, &MULTIFD_CRASHES, &TCG_MISSES_PAGES, &ETCD_LOSES_COMMITS, &BLUESTORE_DAMAGES_LOG];

/// The bugs of one version of a program.
pub fn of(program: &str, version: Version) -> impl Iterator<Item = &'static KnownBug> {
    ALL.into_iter().filter(move |bug| bug.program == program && bug.affects(version))
}

impl KnownBug {
    /// Whether this version has the bug.
    pub fn affects(&self, version: Version) -> bool {
        self.versions.iter().any(|range| range.contains(&version))
    }

    /// The bug, the cell's response and the fix; `None` if this version is not affected.
    pub fn describe(&self, version: Version) -> Option<String> {
        let fixed = self.versions.iter().find(|range| range.contains(&version))?.end;
        let text = format!("{} {version} {}, so {}; {fixed} has the fix", self.program, self.effect, self.response);
        // Without these, an operator could upgrade past the fix to another affected version.
        let later = self.versions.iter().filter(|range| range.start > fixed);
        let later: Vec<String> = later.map(|range| format!("from {} before {}", range.start, range.end)).collect();
        Some(if later.is_empty() { text } else { format!("{text} (also affected: {})", later.join(", ")) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn version_is_found_in_each_programs_output() {
        for (text, version) in [
            ("QEMU emulator version 10.0.2 (Debian 1:10.0.2+ds-2+deb13u1~bpo12+1)", Version(10, 0, 2)),
            ("etcd Version: 3.5.1\nGit SHA: e8732fb5f", Version(3, 5, 1)),
            ("ceph version 18.2.6-12-g3f (ff498e17) reef (stable)", Version(18, 2, 6)),
            ("qemu-system-x86_64 v9.1", Version(9, 1, 0)),
        ] {
            assert_eq!(Version::find_in(text), Some(version));
        }
        assert_eq!(Version::find_in("ceph version Development (no_version)"), None);
    }

    #[test]
    fn each_stable_branch_has_its_own_fix() {
        let versions = [Version(7, 2, 22), Version(10, 0, 2), Version(10, 0, 13), Version(10, 1, 0), Version(11, 0, 0)];
        assert_eq!(versions.map(|version| MIRROR_MISSES_WRITES.affects(version)), [false, true, false, true, false]);
        assert!(MIRROR_MISSES_WRITES.describe(Version(10, 1, 0)).unwrap().contains("10.1.5 has the fix"));
    }

    #[test]
    fn description_names_later_affected_versions() {
        let describe = |version| MULTIFD_CRASHES.describe(version).unwrap();
        assert!(describe(Version(7, 2, 22)).ends_with("9.0.0 has the fix (also affected: from 10.0.0 before 10.2.0)"));
        assert!(describe(Version(10, 0, 13)).ends_with("10.2.0 has the fix"));
    }

    #[test]
    fn multifd_crashes_in_two_ranges_of_versions() {
        let versions = [Version(7, 2, 22), Version(9, 2, 4), Version(10, 0, 13), Version(10, 1, 5), Version(10, 2, 0)];
        assert_eq!(versions.map(|version| MULTIFD_CRASHES.affects(version)), [true, false, true, true, false]);
    }

    #[test]
    fn manual_lists_every_bug() {
        let manual =
            std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../../../docs/operator/nodes.md")).unwrap();
        for bug in ALL {
            let fixes: Vec<String> = bug.versions.iter().map(|range| range.end.to_string()).collect();
            let row = format!("| {} | {} | {} |", fixes.join(", "), bug.effect, bug.response);
            assert!(manual.contains(&row), "docs/operator/nodes.md lacks {row}");
        }
    }
}
