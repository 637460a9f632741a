//! `cargo xtask test --changed`: the packages whose tests an edit can affect.
//!
//! A file that belongs to no package affects all of them, unless it is a document.

use std::collections::BTreeSet;
use std::path::Path;

use super::workspace::Package;
use crate::tidy::sources::Sources;
use crate::{paths, revision, run};

/// The packages to test after an edit.
pub(super) struct AffectedPackages<'a> {
    /// The packages that contain or read an edited file.
    pub(super) edited: Vec<&'a Package>,
    /// The others that depend on those.
    pub(super) dependents: Vec<&'a Package>,
}

/// The files that differ from `base`, including deleted and untracked ones.
pub(super) fn list_files(base: &str) -> anyhow::Result<Vec<String>> {
    let base = revision::resolve(base)?;
    // A renamed file affects both of its locations.
    let tracked = run::output(run::command("git").args(["diff", "-z", "--name-only", "--no-renames", &base]))?;
    let untracked = run::output(run::command("git").args(["ls-files", "-z", "--others", "--exclude-standard"]))?;
    Ok((tracked + &untracked).split_terminator('\0').map(str::to_owned).collect())
}

/// The source files that read pages of the manual, to compare them with the product.
pub(super) fn list_manual_readers() -> anyhow::Result<Vec<String>> {
    let sources = Sources::read()?;
    let readers = sources.rust().filter(|file| file.text.contains("../docs") || file.text.contains("join(\"docs"));
    Ok(readers.map(|file| file.path.clone()).collect())
}

pub(super) fn find_affected<'a>(
    packages: &'a [Package],
    files: &[String],
    manual_readers: &[String],
) -> AffectedPackages<'a> {
    let mut edited = BTreeSet::new();
    // The packages whose code has changed for their users too.
    let mut rebuilt = BTreeSet::new();
    for file in files {
        if let Some(package) = find_owner(packages, file).or_else(|| find_generator(packages, file)) {
            edited.insert(&package.name);
            if !Path::new(file).starts_with(package.dir.join("tests")) {
                rebuilt.insert(&package.name);
            }
        } else if file.starts_with("docs/") {
            edited.extend(manual_readers.iter().filter_map(|reader| Some(&find_owner(packages, reader)?.name)));
        } else if !file.ends_with(".md") {
            return AffectedPackages { edited: Vec::new(), dependents: packages.iter().collect() };
        }
    }
    let mut pending: Vec<&String> = rebuilt.iter().copied().collect();
    while let Some(name) = pending.pop() {
        for user in packages.iter().filter(|package| package.dependencies.contains(name)) {
            if rebuilt.insert(&user.name) {
                pending.push(&user.name);
            }
        }
    }
    let mut affected = AffectedPackages { edited: Vec::new(), dependents: Vec::new() };
    for package in packages {
        if edited.contains(&package.name) {
            affected.edited.push(package);
        } else if package.dependencies.union(&package.test_dependencies).any(|name| rebuilt.contains(name)) {
            affected.dependents.push(package);
        }
    }
    affected
}

fn find_owner<'a>(packages: &'a [Package], file: &str) -> Option<&'a Package> {
    packages.iter().find(|package| Path::new(file).starts_with(&package.dir))
}

/// The package whose build script lists the protocol in `file`.
fn find_generator<'a>(packages: &'a [Package], file: &str) -> Option<&'a Package> {
    let (dir, _) = file.strip_prefix("proto/mainstay/")?.rsplit_once('/')?;
    let quoted = format!("\"{}\"", dir.replace('/', "."));
    packages.iter().find(|package| {
        let script = std::fs::read_to_string(paths::root().join(&package.dir).join("build.rs"));
        script.is_ok_and(|script| script.contains(&quoted))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list_affected(file: &str) -> Vec<String> {
        let packages = crate::test::workspace::read().unwrap();
        let affected = find_affected(&packages, &[file.to_owned()], &list_manual_readers().unwrap());
        affected.edited.iter().chain(&affected.dependents).map(|package| package.name.clone()).collect()
    }

    #[test]
    fn edit_affects_its_users_and_whole_cells() {
        let affected = list_affected("crates/openstack/api-volume/src/lib.rs");
        assert_eq!(affected[0], "api-volume");
        for name in ["mainstay", "cell-tests"] {
            assert!(affected.contains(&name.to_owned()), "{name} is not in {affected:?}");
        }
        for name in ["api", "volumes", "sim"] {
            assert!(!affected.contains(&name.to_owned()), "{name} is in {affected:?}");
        }
    }

    #[test]
    fn protocol_affects_the_users_of_its_layer() {
        let affected = list_affected("proto/mainstay/identity/state/v1/identity.proto");
        assert!(affected.contains(&"identity".to_owned()) && !affected.contains(&"qemu".to_owned()), "{affected:?}");
    }

    #[test]
    fn integration_test_affects_only_its_package() {
        assert_eq!(list_affected("tests/tests/cell/main.rs"), ["cell-tests"]);
    }

    #[test]
    fn documents_affect_only_their_readers() {
        assert!(list_affected("ARCHITECTURE.md").is_empty());
        let affected = list_affected("docs/reference/limits.md");
        assert!(affected.contains(&"records".to_owned()) && !affected.contains(&"store".to_owned()), "{affected:?}");
    }

    #[test]
    fn file_outside_all_packages_affects_everything() {
        assert_eq!(list_affected("Cargo.lock").len(), crate::test::workspace::read().unwrap().len());
    }
}
