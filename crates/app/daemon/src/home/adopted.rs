//! The marker in a directory whose cell `mainstay host setup` has adopted. It prevents a second cell in that directory, and
//! its deletion: it still has the first server's SSH key, and perhaps the guests' disks.

use std::path::Path;

use anyhow::ensure;

/// The name of the marker.
pub const MARKER: &str = "adopted";
/// Its content, and the end of each refusal.
pub const EXPLANATION: &str = "`mainstay host setup` has moved its cell to /var/lib/mainstay, where it runs as services. \
     Use it without --home, as in `mainstay status`. `systemctl stop mainstay-guests mainstay-control` stops it with its \
     guests, and `systemctl start mainstay-control mainstay-agent` starts it. If `mainstay host setup` was interrupted, \
     repeat it. Another cell needs another directory";

/// Whether `dir` has the marker.
pub fn is_marked(dir: &Path) -> bool {
    dir.join(MARKER).exists()
}

/// Fails if `dir` has the marker.
pub fn refuse(dir: &Path) -> anyhow::Result<()> {
    ensure!(!is_marked(dir), "{} is no longer a home: {EXPLANATION}", dir.display());
    Ok(())
}
