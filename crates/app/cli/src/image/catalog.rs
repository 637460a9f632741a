//! The built-in list of official cloud images. Each is a qcow2 disk for x86-64 with cloud-init, and boots by BIOS.
//!
//! Only releases with a stable URL for their newest build are listed.

use anyhow::Context;
use serde_json::{Value, json};
use url::Url;

use super::signature::{ALMALINUX_KEYS, ROCKY_KEYS, Signers, UBUNTU_KEYS};

/// A Linux distribution.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Distribution {
    Debian { codename: &'static str },
    Ubuntu { codename: &'static str },
    Rocky,
    Alma,
}

/// A release of a distribution.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Release {
    distribution: Distribution,
    version: &'static str,
}

/// All releases.
pub const RELEASES: &[Release] = &[
    Release { distribution: Distribution::Debian { codename: "trixie" }, version: "13" },
    Release { distribution: Distribution::Debian { codename: "bookworm" }, version: "12" },
    Release { distribution: Distribution::Ubuntu { codename: "resolute" }, version: "26.04" },
    Release { distribution: Distribution::Ubuntu { codename: "noble" }, version: "24.04" },
    Release { distribution: Distribution::Ubuntu { codename: "jammy" }, version: "22.04" },
    Release { distribution: Distribution::Rocky, version: "10" },
    Release { distribution: Distribution::Rocky, version: "9" },
    Release { distribution: Distribution::Alma, version: "10" },
    Release { distribution: Distribution::Alma, version: "9" },
];

/// The official location of a release's newest build.
pub struct Source {
    /// A URL that ends with a slash.
    pub directory: String,
    pub image_file: String,
    pub checksum_file: String,
}

impl Release {
    /// Finds a release by its name or codename, in any letter case and with any separators.
    pub fn find(name: &str) -> anyhow::Result<Release> {
        let simplify =
            |name: &str| name.to_lowercase().replace("linux", "").replace(['-', '_', '.', ':', '/', ' '], "");
        let wanted = simplify(name);
        let has_codename = |release: &Release| match release.distribution {
            Distribution::Debian { codename } | Distribution::Ubuntu { codename } => {
                wanted.trim_start_matches(release.os_distro()) == codename
            }
            Distribution::Rocky | Distribution::Alma => false,
        };
        let found =
            RELEASES.iter().copied().find(|release| simplify(&release.name()) == wanted || has_codename(release));
        found.with_context(|| {
            let names = RELEASES.iter().map(Release::name).collect::<Vec<_>>().join(", ");
            format!("{name:?} is not a built-in image. Choose one of {names}, or upload a file with `openstack image create`")
        })
    }

    /// Its name on the command line, such as `debian-13`.
    pub fn name(&self) -> String {
        format!("{}-{}", self.os_distro(), self.version)
    }

    fn os_distro(&self) -> &'static str {
        match self.distribution {
            Distribution::Debian { .. } => "debian",
            Distribution::Ubuntu { .. } => "ubuntu",
            Distribution::Rocky => "rocky",
            Distribution::Alma => "almalinux",
        }
    }

    /// The user that receives the SSH key. All these distributions name it after themselves.
    pub fn login_user(&self) -> &'static str {
        self.os_distro()
    }

    fn is_enterprise_linux(&self) -> bool {
        matches!(self.distribution, Distribution::Rocky | Distribution::Alma)
    }

    /// Whether it is compiled for x86-64-v3, and so does not boot on an older CPU model.
    pub fn needs_avx2(&self) -> bool {
        self.is_enterprise_linux() && self.version != "9"
    }

    /// The keys that sign its checksums. A mirror need not have the signature.
    pub fn find_signers(&self, is_mirror: bool) -> Option<Signers> {
        let (keys, is_always_signed) = match self.distribution {
            Distribution::Debian { .. } => return None,
            Distribution::Ubuntu { .. } => (UBUNTU_KEYS, true),
            Distribution::Alma => (ALMALINUX_KEYS, true),
            // Only some of its releases and builds are.
            Distribution::Rocky => (ROCKY_KEYS, false),
        };
        Some(Signers { keys: keys.to_vec(), is_required: is_always_signed && !is_mirror })
    }

    pub fn source(&self) -> Source {
        let version = self.version;
        match self.distribution {
            // The smaller variant `genericcloud` lacks the drivers for emulated hardware and for PCI passthrough.
            Distribution::Debian { codename } => Source {
                directory: format!("https://cloud.debian.org/images/cloud/{codename}/latest/"),
                image_file: format!("debian-{version}-generic-amd64.qcow2"),
                checksum_file: "SHA512SUMS".to_owned(),
            },
            Distribution::Ubuntu { codename } => Source {
                directory: format!("https://cloud-images.ubuntu.com/releases/{codename}/release/"),
                image_file: format!("ubuntu-{version}-server-cloudimg-amd64.img"),
                checksum_file: "SHA256SUMS".to_owned(),
            },
            Distribution::Rocky => Source {
                directory: format!("https://dl.rockylinux.org/pub/rocky/{version}/images/x86_64/"),
                image_file: format!("Rocky-{version}-GenericCloud-Base.latest.x86_64.qcow2"),
                checksum_file: format!("Rocky-{version}-GenericCloud-Base.latest.x86_64.qcow2.CHECKSUM"),
            },
            Distribution::Alma => Source {
                directory: format!("https://repo.almalinux.org/almalinux/{version}/cloud/x86_64/images/"),
                image_file: format!("AlmaLinux-{version}-GenericCloud-latest.x86_64.qcow2"),
                checksum_file: "CHECKSUM".to_owned(),
            },
        }
    }

    /// The attributes and properties of its image. The default hardware, virtio, suits all releases.
    pub fn properties(&self) -> Value {
        let min_ram_mib = if self.is_enterprise_linux() { 1024 } else { 512 };
        let mut properties = json!({
            "disk_format": "qcow2", "container_format": "bare", "min_ram": min_ram_mib, "architecture": "x86_64",
            "os_type": "linux", "os_distro": self.os_distro(), "os_version": self.version,
            "os_admin_user": self.login_user(),
        });
        if self.needs_avx2() {
            properties["trait:HW_CPU_X86_AVX2"] = json!("required");
        }
        properties
    }
}

impl Source {
    /// The directories that may have the files. A mirror may copy the site from any depth, so its URL is tried with
    /// each tail of the official path, the shortest first.
    pub fn list_directories(&self, mirror: Option<&str>) -> anyhow::Result<Vec<Url>> {
        let official = Url::parse(&self.directory)?;
        let Some(mirror) = mirror.filter(|mirror| !mirror.trim().is_empty()) else { return Ok(vec![official]) };
        let mut base = images::web::address::parse(mirror).context("--mirror needs a URL such as https://HOST/PATH")?;
        let is_file = [&self.image_file, &self.checksum_file].iter().any(|file| base.path().ends_with(file.as_str()));
        // `join` drops a last segment without a slash, which is right only for a file.
        if !is_file {
            let path = format!("{}/", base.path().trim_end_matches('/'));
            base.set_path(&path);
        }
        let tails = official.path().rmatch_indices('/').map(|(slash, _)| &official.path()[slash..]);
        Ok(tails.map(|tail| base.join(&format!(".{tail}"))).collect::<Result<_, _>>()?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn releases_are_found_under_their_usual_spellings() {
        for (spelling, name) in [
            ("Debian13", "debian-13"),
            ("debian/bookworm", "debian-12"),
            ("ubuntu:24.04", "ubuntu-24.04"),
            ("jammy", "ubuntu-22.04"),
            ("Rocky Linux 9", "rocky-9"),
            ("alma-10", "almalinux-10"),
        ] {
            assert_eq!(Release::find(spelling).unwrap().name(), name);
        }
        for unknown in ["", "debian", "debian-1", "ubuntu-trixie"] {
            assert!(Release::find(unknown).unwrap_err().to_string().contains("debian-13, debian-12"), "{unknown}");
        }
    }

    #[test]
    fn mirror_may_begin_at_any_depth_of_the_site() {
        let source = Release::find("noble").unwrap().source();
        for mirror in ["http://mirror/u", " http://mirror/u// ", "http://mirror/u/SHA256SUMS"] {
            let directories = source.list_directories(Some(mirror)).unwrap();
            let paths: Vec<_> = directories.iter().map(Url::path).collect();
            assert_eq!(paths, ["/u/", "/u/release/", "/u/noble/release/", "/u/releases/noble/release/"]);
        }
        assert!(source.list_directories(Some("/srv/images")).is_err());
    }
}
