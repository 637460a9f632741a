//! The Debian packages whose files go into the image: their names, apt's candidate versions, and a cache of their
//! archives. Nothing is installed; apt's signed lists supply each archive's hash.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail};

use super::archive::Archive;
use super::path;
use super::stamp::sha256;

/// The name under which the kernel's package is known here; its real name has the version in it.
pub(super) const KERNEL: &str = "linux-image-cloud-amd64";

/// All required packages. README.md in `guest/` explains the purpose of each.
const WANTED: &[&str] = &[
    KERNEL,
    "busybox-static",
    "dropbear-bin",
    "e2fsprogs",
    "libblkid1",
    "libc6",
    "libcom-err2",
    "libcrypt1",
    "libext2fs2",
    "libgmp10",
    "libtomcrypt1",
    "libtommath1",
    "libuuid1",
    "zlib1g",
];

/// One package at one version.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Package {
    /// Its role in the image: [`KERNEL`] for the kernel, else the package's name.
    pub(super) role: String,
    pub(super) name: String,
    pub(super) version: String,
    architecture: String,
    sha256: String,
}

impl Package {
    /// The name apt gives to the downloaded archive.
    fn file_name(&self) -> String {
        format!("{}_{}_{}.deb", self.name, self.version.replace(':', "%3a"), self.architecture)
    }
}

/// Looks up the candidate versions in apt's lists. The kernel is the one that `metapackage` depends on.
pub(super) fn resolve(archive: &Archive, metapackage: &str) -> anyhow::Result<Vec<Package>> {
    let meta = show(archive, &[metapackage])?;
    let kernel = field(&meta, "Depends")
        .and_then(|depends| depends.split([' ', ',']).find(|word| word.starts_with("linux-image-")))
        .with_context(|| format!("the package {metapackage} names no kernel"))?;
    let names: Vec<&str> = WANTED.iter().map(|name| if *name == KERNEL { kernel } else { *name }).collect();
    let all = show(archive, &names)?;
    let mut packages = Vec::new();
    for (role, name) in WANTED.iter().zip(&names) {
        let stanza = all
            .split("\n\n")
            .find(|stanza| field(stanza, "Package") == Some(name))
            .with_context(|| format!("apt knows no package {name}; run `apt-get update`"))?;
        let part = |key: &str| {
            field(stanza, key).map(str::to_owned).with_context(|| format!("apt's entry for {name} has no {key}"))
        };
        packages.push(Package {
            role: (*role).to_owned(),
            name: (*name).to_owned(),
            version: part("Version")?,
            architecture: part("Architecture")?,
            sha256: part("SHA256")?,
        });
    }
    Ok(packages)
}

fn show(archive: &Archive, names: &[&str]) -> anyhow::Result<String> {
    let arguments = [["show", "--no-all-versions"].as_slice(), names].concat();
    archive
        .run(Path::new("."), "apt-cache", &arguments)
        .context("apt's package lists lack packages that the guest image needs; run `apt-get update`")
}

/// The value of a single-line field.
fn field<'a>(stanza: &'a str, key: &str) -> Option<&'a str> {
    stanza.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix(": "))
}

/// The archive of a package, downloaded unless the cache has it with the right content.
pub(super) fn fetch(
    archive: &Archive,
    package: &Package,
    cache: &Path,
    progress: &mut dyn FnMut(&str),
) -> anyhow::Result<PathBuf> {
    fs::create_dir_all(cache)?;
    let file = cache.join(package.file_name());
    if file.exists() && sha256(&file)? == package.sha256 {
        return Ok(file);
    }
    progress(&format!("downloading {} {}", package.name, package.version));
    // Download into a directory that only this call uses; apt chooses the file name.
    let partial = cache.join(format!("partial-{}", package.name));
    fs::create_dir_all(&partial)?;
    archive
        .run(&partial, "apt-get", &["download", "-qq", &format!("{}={}", package.name, package.version)])
        .with_context(|| format!("cannot download {}; if it is gone, run `apt-get update`", package.name))?;
    let fresh = partial.join(package.file_name());
    if sha256(&fresh)? != package.sha256 {
        bail!("the downloaded {} does not match the checksum in apt's list", path(&fresh)?);
    }
    fs::rename(&fresh, &file)?;
    fs::remove_dir_all(&partial)?;
    Ok(file)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_of_apt_is_read_by_whole_field_names() {
        let stanza = "Package: zlib1g\nInstalled-Size: 161\nVersion: 1:1.2.13.dfsg-1\nSize: 86684\n";
        assert_eq!(field(stanza, "Version"), Some("1:1.2.13.dfsg-1"));
        assert_eq!(field(stanza, "Size"), Some("86684"));
        assert_eq!(field(stanza, "SHA256"), None);
    }

    #[test]
    fn an_epoch_is_escaped_in_the_file_name() {
        let package = Package {
            role: "zlib1g".into(),
            name: "zlib1g".into(),
            version: "1:1.2.13.dfsg-1".into(),
            architecture: "amd64".into(),
            sha256: String::new(),
        };
        assert_eq!(package.file_name(), "zlib1g_1%3a1.2.13.dfsg-1_amd64.deb");
    }
}
