//! The qcow2 layers of a volume in QEMU: a writable *head*, and read-only lower layers as its backing chain.
//!
//! The head that a volume is opened with has the block node names of a flat volume. Each later head is numbered, and the
//! highest one that has a backing node is in use. Lower layers are named after the generation of their chain, so a
//! whole new chain can be opened beside the old one, and replace it in one command. The state is read from QEMU, so
//! every sequence can be repeated after any of its commands.

use std::collections::BTreeSet;
use std::fs::File;
use std::os::fd::OwnedFd;

use serde_json::{Value, json};

use crate::commands::{
    AddFd, BlockdevAdd, BlockdevDel, BlockdevReopen, BlockdevSnapshot, QueryFdsets, QueryNamedBlockNodes, RemoveFd,
};
use crate::drive::Drive;
use crate::file_io::{DiskIo, FileIo};
use crate::monitor::CommandError;
use crate::running::Running;

/// The most lower layers that a volume can have.
pub const LOWER_LAYERS_MAX: usize = 40;
/// The L2 cache of each lower layer but the largest. Small entries make a miss cheap.
pub const LAYER_CACHE_BYTES: u64 = 8 << 20;
const LAYER_CACHE_ENTRY_BYTES: u64 = 16 << 10;
/// The fd set of an inherited lower layer is this plus its descriptor.
const INHERITED_SETS: u64 = 1 << 16;

/// The first letters of the names of format nodes and file nodes, which eight hexadecimal digits follow.
const HEAD: [char; 2] = ['w', 'x'];
const LOWER: [char; 2] = ['l', 'm'];

/// The lower layers of a volume.
pub struct Backing {
    /// Differs between two chains of a volume.
    pub generation: u32,
    /// Read-only descriptors, from the bottom up.
    pub files: Vec<File>,
    /// The position of the layer with the most data.
    pub largest: usize,
}

/// Lower layers that a starting QEMU inherits.
pub struct InheritedBacking {
    /// The options that open them, each with its value.
    pub options: Vec<(&'static str, String)>,
    /// The block node of the highest one.
    pub node: Option<String>,
}

/// The block node that receives the writes to a volume's stored bytes.
pub struct Head {
    /// Its name.
    pub node: String,
    /// The size of its disk.
    pub bytes: u64,
    /// Its number; `None`: the volume was opened with it.
    pub number: Option<u32>,
}

impl Backing {
    /// Adds the files to the descriptors of a starting QEMU, from `next` on.
    pub fn inherit(
        self,
        drive: Drive,
        mode: Option<DiskIo>,
        descriptors: &mut Vec<(OwnedFd, i32)>,
        next: &mut i32,
    ) -> InheritedBacking {
        let (mut options, first) = (Vec::new(), *next);
        for (position, fd) in (0..self.files.len()).zip(first..) {
            let set = INHERITED_SETS + u64::from(fd.unsigned_abs());
            let [_, file] = self.names(drive, position);
            options.push(("-add-fd", format!("fd={fd},set={set},opaque={}", tag(drive, &file))));
            let nodes = self.nodes(drive, position, set, self.prepare(position, mode));
            options.extend(nodes.map(|node| ("-blockdev", node.to_string())));
        }
        let node = self.highest(drive);
        for file in self.files {
            descriptors.push((file.into(), *next));
            *next += 1;
        }
        InheritedBacking { options, node }
    }

    pub(crate) fn highest(&self, drive: Drive) -> Option<String> {
        let [format, _] = self.names(drive, self.files.len().checked_sub(1)?);
        Some(format)
    }

    fn prepare(&self, position: usize, mode: Option<DiskIo>) -> Option<FileIo> {
        mode.map(|mode| FileIo::prepare(&self.files[position], mode))
    }

    fn names(&self, drive: Drive, position: usize) -> [String; 2] {
        LOWER.map(|kind| drive.node(&format!("{kind}{:06x}{position:02x}", self.generation & 0xff_ffff)))
    }

    fn nodes(&self, drive: Drive, position: usize, set: u64, file_io: Option<FileIo>) -> [Value; 2] {
        let [format, file] = self.names(drive, position);
        let below = position.checked_sub(1).map(|below| self.names(drive, below)[0].clone());
        // Without locks, a merge can write those clusters that a higher layer hides from this process.
        let mut nodes = [
            json!({
                "driver": "file", "node-name": file, "filename": format!("/dev/fdset/{set}"), "read-only": true,
                "locking": "off",
            }),
            json!({"driver": "qcow2", "node-name": format, "file": file, "backing": below, "read-only": true}),
        ];
        if let Some(file_io) = file_io {
            nodes.iter_mut().for_each(|node| file_io.apply(node));
        }
        if position != self.largest {
            nodes[1]["l2-cache-size"] = LAYER_CACHE_BYTES.into();
            nodes[1]["l2-cache-entry-size"] = LAYER_CACHE_ENTRY_BYTES.into();
        }
        nodes
    }
}

/// The tag on the descriptor of a layer's file node.
fn tag(drive: Drive, file_node: &str) -> String {
    format!("{}/{file_node}", drive.device())
}

/// The format node and the file node of a head.
fn head_names(drive: Drive, number: Option<u32>) -> [String; 2] {
    let [_, _, data, file] = drive.data();
    number.map_or([data, file], |number| HEAD.map(|kind| drive.node(&format!("{kind}{number:08x}"))))
}

/// The number in the name of a layer's block node of this kind.
fn number_of(drive: Drive, kind: char, node: &str) -> Option<u32> {
    let digits = node.strip_prefix(&drive.node(""))?.strip_prefix(kind).filter(|digits| digits.len() == 8)?;
    u32::from_str_radix(digits, 16).ok()
}

/// Whether a block node belongs to a numbered head or a lower layer of the volume.
pub(crate) fn is_layer(drive: Drive, node: &str) -> bool {
    HEAD.into_iter().chain(LOWER).any(|kind| number_of(drive, kind, node).is_some())
}

fn head_format([format, file]: &[String; 2], backing: Option<&str>, file_io: Option<FileIo>) -> Value {
    let mut node =
        json!({"driver": "qcow2", "node-name": format, "file": file, "backing": backing, "discard": "unmap"});
    if let Some(file_io) = file_io {
        file_io.apply(&mut node);
    }
    node
}

/// The head of a volume of any backend; `None`: QEMU does not have its data open.
pub async fn head(running: &Running, drive: Drive) -> Result<Option<Head>, CommandError> {
    let nodes = running.execute(QueryNamedBlockNodes { flat: true }).await?;
    let in_use = nodes.iter().filter(|node| node.backing_file.is_some());
    let number = in_use.filter_map(|node| number_of(drive, HEAD[0], &node.node_name)).max();
    let [name, _] = head_names(drive, number);
    let found = nodes.into_iter().find(|node| node.node_name == name);
    Ok(found.map(|node| Head { node: name, bytes: node.image.virtual_size, number }))
}

/// Makes the empty qcow2 file `top` the new head, above `current`. QEMU completes and flushes earlier writes first.
pub async fn switch_head(
    running: &Running,
    drive: Drive,
    current: &Head,
    (number, top): (u32, File),
    mode: Option<DiskIo>,
) -> Result<(), CommandError> {
    let names = head_names(drive, Some(number));
    for node in &names {
        let _only_after_a_crash = running.execute(BlockdevDel { node_name: node }).await;
    }
    let file_io = mode.map(|mode| FileIo::prepare(&top, mode));
    let set = running.pass(AddFd { opaque: &tag(drive, &names[1]) }, top).await?.fdset_id;
    let mut file =
        json!({"driver": "file", "node-name": names[1], "filename": format!("/dev/fdset/{set}"), "discard": "unmap"});
    if let Some(file_io) = file_io {
        file_io.apply(&mut file);
    }
    running.execute(BlockdevAdd(file)).await?;
    running.execute(BlockdevAdd(head_format(&names, None, file_io))).await?;
    running.execute(BlockdevSnapshot { node: &current.node, overlay: &names[0] }).await.map(drop)
}

/// Replaces the backing chain of `head`, whose file is `top`, with one of equal content, and closes the old chain.
pub async fn replace_backing(
    running: &Running,
    drive: Drive,
    (head, top): (&Head, &File),
    backing: &Backing,
    mode: Option<DiskIo>,
) -> Result<(), CommandError> {
    open_backing(running, drive, backing, mode).await?;
    let names = head_names(drive, head.number);
    let file_io = mode.map(|mode| FileIo::prepare(top, mode));
    let options = [head_format(&names, backing.highest(drive).as_deref(), file_io)];
    running.execute(BlockdevReopen { options }).await?;
    let lower = (0..backing.files.len()).flat_map(|position| backing.names(drive, position));
    close_layers(running, drive, &lower.chain(names).collect()).await
}

/// Adds those block nodes of `backing` that QEMU lacks.
pub(crate) async fn open_backing(
    running: &Running,
    drive: Drive,
    backing: &Backing,
    mode: Option<DiskIo>,
) -> Result<(), CommandError> {
    let present = running.nodes().await?;
    for (position, file) in backing.files.iter().enumerate() {
        let [format_node, file_node] = backing.names(drive, position);
        if present.contains(&format_node) {
            continue;
        }
        if present.contains(&file_node) {
            running.execute(BlockdevDel { node_name: &file_node }).await?;
        }
        let file_io = backing.prepare(position, mode);
        let file = file.try_clone().map_err(|error| CommandError::Refused(error.to_string().into()))?;
        let set = running.pass(AddFd { opaque: &tag(drive, &file_node) }, file).await?.fdset_id;
        for node in backing.nodes(drive, position, set, file_io) {
            running.execute(BlockdevAdd(node)).await?;
        }
    }
    Ok(())
}

/// Removes the block nodes and descriptors of all layers, except for the nodes in `keep`.
pub(crate) async fn close_layers(running: &Running, drive: Drive, keep: &BTreeSet<String>) -> Result<(), CommandError> {
    let present = running.nodes().await?;
    let first = head_names(drive, None);
    // Parents before their children: format nodes from the top down, then files.
    for part in 0..2 {
        let of_kind = |kind| present.iter().rev().filter(move |node| number_of(drive, kind, node).is_some());
        let nodes = of_kind(HEAD[part]).chain(present.get(&first[part])).chain(of_kind(LOWER[part]));
        let unused: Vec<&String> = nodes.filter(|node| !keep.contains(*node)).collect();
        for node in unused {
            running.execute(BlockdevDel { node_name: node }).await?;
        }
    }
    let (device, prefix) = (drive.device(), tag(drive, ""));
    for set in running.execute(QueryFdsets).await? {
        let Some(opaque) = set.fds.first().and_then(|fd| fd.opaque.as_deref()) else { continue };
        let node = if opaque == device { Some(first[1].as_str()) } else { opaque.strip_prefix(&prefix) };
        if node.is_some_and(|node| !keep.contains(node)) {
            // Before QEMU 9.1, a paused process lists removed descriptors until it runs, and then drops them at once.
            let _may_be_gone = running.execute(RemoveFd { fdset_id: set.fdset_id }).await;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader, Write};
    use std::process::{Command, Stdio};

    use command_fds::{CommandFdExt, FdMapping};

    use super::*;
    use crate::commands::{QmpCapabilities, Quit};
    use crate::monitor::LINE_BYTES_MAX;
    use crate::qmp;

    #[test]
    fn nodes_of_250_deepest_chains_fit_a_monitor_line() {
        let dir = tempfile::tempdir().unwrap();
        let layer = dir.path().join("layer");
        let created = Command::new("qemu-img").args(["create", "-qf", "qcow2"]).arg(&layer).arg("1M").status();
        assert!(created.unwrap().success());
        // One more layer stands for the head.
        let files = (0..=LOWER_LAYERS_MAX).map(|_| File::open(&layer).unwrap()).collect();
        let (drive, mut descriptors) = (Drive("00000000-0000-4000-8000-000000000001".parse().unwrap()), Vec::new());
        let inherited = Backing { generation: 1, files, largest: 0 }.inherit(drive, None, &mut descriptors, &mut 100);

        let mut command = Command::new("qemu-system-x86_64");
        command.args(["-machine", "none", "-nodefaults", "-display", "none", "-qmp", "stdio"]);
        command.args(inherited.options.iter().flat_map(|(option, value)| [*option, value.as_str()]));
        let mappings = descriptors.into_iter().map(|(parent_fd, child_fd)| FdMapping { parent_fd, child_fd });
        command.fd_mappings(mappings.collect()).unwrap();
        let mut qemu = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let query = qmp::command(2, &QueryNamedBlockNodes { flat: true });
        let requests = [qmp::command(1, &QmpCapabilities), query, qmp::command(3, &Quit)].concat();
        qemu.stdin.as_mut().unwrap().write_all(&requests).unwrap();
        let lines = BufReader::new(qemu.stdout.take().unwrap()).lines().map(Result::unwrap);
        let reply = lines.max_by_key(String::len).unwrap();
        assert!(qemu.wait().unwrap().success() && reply.contains(&inherited.node.unwrap()));
        assert!(250 * reply.len() < LINE_BYTES_MAX, "{} bytes per volume", reply.len());
    }
}
