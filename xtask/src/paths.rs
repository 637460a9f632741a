//! Paths in this repository.

use std::path::{Path, PathBuf};

/// The repository's root.
pub(crate) fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("xtask is in the repository root")
}

/// Cargo's target directory.
pub(crate) fn target() -> PathBuf {
    std::env::var_os("CARGO_TARGET_DIR").map_or_else(|| root().join("target"), |dir| root().join(dir))
}

/// The guest image built by `cargo xtask guest-image`, and used by tests and new cells.
pub(crate) fn guest_image() -> PathBuf {
    root().join("target/guest/tiny.qcow2")
}
