//! Live copies of encrypted volumes as ciphertext, which keeps them sparse: QEMU's LUKS driver knows no holes.
//!
//! QEMU mirrors only a block node that has no parent node. So the source mirrors a second node above the volume's data,
//! the *branch*, and redirects the LUKS node to the mirror's filter:
//!
//! ```text
//! LUKS ─▶ filter ─▶ branch ─▶ data
//! ```
//!
//! The copy includes the LUKS header. The destination has started with a header and master key of its own, so it opens
//! the LUKS node again before the guest runs.

use std::collections::BTreeSet;

use driver::Volume;
use qemu::commands::{BlockdevAdd, BlockdevDel, BlockdevReopen};
use qemu::{CommandError, Drive, Filters, Running, backing};
use serde_json::json;

/// The node below a volume's top while its LUKS node is replaced. It has no size, so all I/O fails.
const PLACEHOLDER: &str = "arrival-placeholder";

/// The block node with a volume's ciphertext: its top layer.
async fn data_node(running: &Running, drive: Drive) -> Result<String, CommandError> {
    let head = backing::head(running, drive).await?;
    head.map(|head| head.node)
        .ok_or_else(|| CommandError::Refused(format!("the volume {} is not open", drive.0).into()))
}

/// Adds the branch of a volume, and returns its name.
pub(super) async fn add_branch(running: &Running, drive: Drive) -> Result<String, CommandError> {
    let (data, branch) = (data_node(running, drive).await?, drive.branch());
    running
        .execute(BlockdevAdd(json!({"driver": "raw", "node-name": branch, "file": data, "discard": "unmap"})))
        .await?;
    Ok(branch)
}

/// Makes the volume's LUKS node use the node `below`.
pub(super) async fn redirect(running: &Running, drive: Drive, below: &str) -> Result<(), CommandError> {
    running.execute(BlockdevReopen { options: [drive.clear_over(below)] }).await.map(drop)
}

/// Removes the branches among `nodes`, after their mirrors have ended.
pub(super) async fn remove_branches(running: &Running, nodes: &BTreeSet<String>) -> Result<(), CommandError> {
    if !nodes.iter().any(|node| Drive::is_branch(node)) {
        return Ok(());
    }
    for drive in running.drives().await?.into_iter().filter(|drive| nodes.contains(&drive.branch())) {
        redirect(running, drive, &data_node(running, drive).await?).await?;
        running.execute(BlockdevDel { node_name: &drive.branch() }).await?;
    }
    Ok(())
}

/// Makes the QEMU of a paused guest read the LUKS headers of `volumes` again. It can be repeated after any command.
pub(super) async fn reload_headers(running: &Running, volumes: &[&Volume]) -> Result<(), CommandError> {
    let nodes = running.nodes().await?;
    if !nodes.contains(PLACEHOLDER) {
        running.execute(BlockdevAdd(json!({"driver": "null-co", "node-name": PLACEHOLDER, "size": 0}))).await?;
    }
    for volume in volumes {
        let drive = Drive(volume.id);
        let is_limited = drive.limits(&volume.limits).is_some();
        let mut layers = drive.filters(Filters { is_encrypted: true, is_limited, is_read_only: volume.is_read_only });
        let Some(top) = layers.pop() else { continue };
        let mut detached = top.clone();
        detached["file"] = PLACEHOLDER.into();
        running.execute(BlockdevReopen { options: [detached] }).await?;
        let [slow, clear, ..] = drive.data();
        for node in [slow, clear].iter().filter(|node| nodes.contains(*node)) {
            running.execute(BlockdevDel { node_name: node }).await?;
        }
        for layer in layers {
            running.execute(BlockdevAdd(layer)).await?;
        }
        running.execute(BlockdevReopen { options: [top] }).await?;
    }
    running.execute(BlockdevDel { node_name: PLACEHOLDER }).await.map(drop)
}
