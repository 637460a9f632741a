//! Runs apt on the archive of Debian 12, from whose packages the image is built.
//!
//! Debian 12 uses its own lists. Ubuntu and later Debian releases have other package names, paths and kernels, so there apt gets
//! private lists. The host's sources and packages stay unchanged.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};

use super::command::run_in;

const SUITE: &str = "bookworm";
const KEYRING: &str = "/usr/share/keyrings/debian-archive-keyring.gpg";
/// Names a Debian mirror. It selects private lists on any host.
pub const MIRROR_VARIABLE: &str = "MAINSTAY_DEBIAN_MIRROR";

/// The source of packages.
pub(super) struct Archive {
    /// The configuration of the private lists; `None`: the host's lists.
    config: Option<PathBuf>,
}

impl Archive {
    /// Opens the archive. Private lists are stored in `dir`, and updated.
    pub(super) fn open(dir: &Path, progress: &mut dyn FnMut(&str)) -> anyhow::Result<Archive> {
        let os_release = fs::read_to_string("/etc/os-release").unwrap_or_default();
        let Some(mirror) = choose_mirror(&os_release, std::env::var(MIRROR_VARIABLE).ok())? else {
            return Ok(Archive { config: None });
        };
        ensure!(
            Path::new(KEYRING).exists(),
            "the guest image is built from Debian's packages, whose keys are missing: run `apt-get install debian-archive-keyring`"
        );
        fs::create_dir_all(dir.join("lists/partial"))?;
        fs::write(dir.join("status"), "")?;
        fs::write(dir.join("sources.list"), format!("deb [arch=amd64 signed-by={KEYRING}] {mirror} {SUITE} main\n"))?;
        fs::write(dir.join("apt.conf"), render_config(dir))?;
        let archive = Archive { config: Some(dir.join("apt.conf")) };
        progress(&format!("reading the package list of {mirror}"));
        // Without the network apt only warns, and retains the previous lists.
        let updated = archive.run(dir, "apt-get", &["update", "-qq"]);
        updated.and_then(|_| archive.run(dir, "apt-cache", &["show", "libc6"])).with_context(|| {
            format!("cannot read Debian's package list at {mirror}; {MIRROR_VARIABLE} selects another mirror")
        })?;
        Ok(archive)
    }

    /// Runs one of apt's programs in `dir`, and returns its output.
    pub(super) fn run(&self, dir: &Path, program: &str, arguments: &[&str]) -> anyhow::Result<String> {
        let config = self.config.iter().map(|file| format!("--config-file={}", file.display()));
        Ok(run_in(dir, program, config.chain(arguments.iter().map(|argument| (*argument).to_owned())))?.out)
    }
}

/// The mirror for private lists; `None` if the host's own lists have the packages.
fn choose_mirror(os_release: &str, configured: Option<String>) -> anyhow::Result<Option<String>> {
    let codename = os_release.lines().find_map(|line| line.strip_prefix("VERSION_CODENAME="));
    let is_native = codename.is_some_and(|codename| codename.trim_matches('"') == SUITE);
    let mirror = configured.filter(|mirror| !mirror.is_empty());
    ensure!(
        is_native || mirror.is_some(),
        "the guest image is built from Debian 12's packages, which this host's apt does not list: set {MIRROR_VARIABLE} to the \
         URL of a Debian mirror, or install Mainstay's package, which includes the image"
    );
    Ok(mirror)
}

/// It is read after the host's configuration: proxies still apply, but not hooks and pins.
fn render_config(dir: &Path) -> String {
    let dir = dir.display();
    format!(
        r#"Dir::Etc::SourceList "{dir}/sources.list";
Dir::Etc::SourceParts "/dev/null";
Dir::Etc::Preferences "/dev/null";
Dir::Etc::PreferencesParts "/dev/null";
Dir::State::Lists "{dir}/lists";
Dir::State::Status "{dir}/status";
Dir::Cache "{dir}";
Acquire::Languages "none";
#clear APT::Default-Release;
#clear APT::Update;
"#
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_debian_12_uses_the_lists_of_the_host() {
        let debian_12 = "ID=debian\nVERSION_CODENAME=bookworm\n";
        assert_eq!(choose_mirror(debian_12, None).unwrap(), None);
        for other in ["ID=ubuntu\nID_LIKE=debian\nVERSION_CODENAME=noble\n", "ID=debian\nVERSION_CODENAME=trixie\n"] {
            assert!(choose_mirror(other, None).unwrap_err().to_string().contains(MIRROR_VARIABLE));
            assert_eq!(choose_mirror(other, Some("file:/mirror".into())).unwrap().unwrap(), "file:/mirror");
        }
    }
}
