//! Locates the guest image `tiny`, which every new cell gets.

use std::path::PathBuf;

/// The environment variable that overrides the default paths.
pub const VARIABLE: &str = "MAINSTAY_TINY";
/// Where a package installs it.
const INSTALLED: &str = "/usr/share/mainstay/tiny.qcow2";

/// The path of the guest image: from the environment, from `cargo xtask guest-image`, or from the package.
pub fn find() -> Option<PathBuf> {
    if let Some(named) = std::env::var_os(VARIABLE) {
        return Some(named.into());
    }
    let beside = std::env::current_exe().ok().and_then(|own| Some(own.parent()?.parent()?.join("guest/tiny.qcow2")));
    beside.into_iter().chain([INSTALLED.into()]).find(|file| file.exists())
}
