//! Mirrors the stored bytes of an attached volume to another location, and reopens the volume there.
//!
//! The mirror reads the volume's head, so it copies all layers, and an encrypted volume as ciphertext. QEMU mirrors only
//! a node without a parent node, so the lowest of the volume's filters is on a placeholder while the job starts:
//!
//! ```text
//! top ─▶ [throttle ─▶] [LUKS ─▶] mirror ─▶ head
//!                                   └────▶ copy
//! ```
//!
//! All methods that change the graph need a paused guest. The state is read from QEMU, so each can be repeated after any
//! of its commands.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::Write;
use std::time::Duration;

use driver::failure;
use serde_json::json;

use crate::backing;
use crate::block::VolumeData;
use crate::commands::{
    AddFd, BlockJobCancel, BlockdevAdd, BlockdevDel, BlockdevMirror, BlockdevReopen, JobCancel, JobDismiss, JobInfo,
    ObjectAdd, ObjectDel, QueryFdsets, QueryJobs, QueryNodeStats, RemoveFd,
};
use crate::drive::{Drive, Filters, KEY, RbdImage, Source};
use crate::file_io::{DiskIo, FileIo};
use crate::monitor::CommandError;
use crate::output::classify_output;
use crate::running::Running;
use crate::stopped_job::{JobError, find_job_error};

type Result<T> = std::result::Result<T, CommandError>;

const BUFFER_BYTES: u64 = 16 << 20;
/// How long the job of a paused guest may take to end.
const END_TIMEOUT: Duration = Duration::from_secs(30);
const END_POLL_INTERVAL: Duration = Duration::from_millis(2);
/// How long a write to a copy in Ceph may take. A full pool blocks it, and the guest's own write waits for it.
const COPY_TIMEOUT_SECONDS: u32 = 5;

/// The data in the new location.
pub struct Destination {
    /// Files, or an image in a Ceph pool.
    pub data: VolumeData,
    /// The Ceph key in base64, for such an image.
    pub ceph_key: Option<String>,
    /// The access to such a file; `None`: QEMU's defaults.
    pub disk_io: Option<DiskIo>,
}

/// The state of a healthy mirror.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MirrorState {
    /// The initial copy runs. The number changes whenever it makes progress.
    Copying(u64),
    /// The copy is complete, and gets every write.
    Ready,
}

/// The mirror of one volume.
#[derive(Clone, Copy)]
pub struct VolumeMirror<'a> {
    /// The guest's QEMU.
    pub running: &'a Running,
    /// The volume.
    pub drive: Drive,
    /// Whether the guest may only read it.
    pub is_read_only: bool,
}

impl VolumeMirror<'_> {
    /// Whether a job was started completely, and has not ended.
    pub async fn is_active(self) -> Result<bool> {
        let has_job = self.job().await?.is_some_and(|job| job.status != "concluded");
        Ok(has_job && !self.running.nodes().await?.contains(&self.placeholder()))
    }

    /// Whether any part of a mirror exists.
    pub async fn exists(self) -> Result<bool> {
        let (nodes, [_, file]) = (self.running.nodes().await?, self.copy_nodes());
        Ok(nodes.contains(&file) || nodes.contains(&self.placeholder()) || self.job().await?.is_some())
    }

    /// Opens the copy. The guest may run.
    pub async fn open_copy(self, mut destination: Destination) -> Result<()> {
        if let VolumeData::Pool(image) = &mut destination.data {
            let conf = add_timeout(image).map_err(|error| refusal(&format!("cannot read {}: {error}", image.conf)))?;
            // QEMU accepts options of Ceph only in a file, which the library opens by its path.
            let passed = self.running.pass(AddFd { opaque: &self.copy_tag() }, conf).await?;
            image.conf = format!("/proc/self/fd/{}", passed.fd);
        }
        self.add_data(destination, self.copy_nodes(), &self.copy_tag()).await
    }

    /// Starts the job, which overwrites all of the copy. The limit does not apply to the guest's own writes.
    pub async fn start(self, bytes_per_second: Option<u64>) -> Result<()> {
        let resumes = self.running.resumes();
        let (head, filter, [copy, _]) = (self.head().await?, self.drive.node("tee"), self.copy_nodes());
        self.disconnect().await?;
        let job = BlockdevMirror {
            job_id: &self.job_id(),
            device: &head,
            target: &copy,
            sync: "full",
            // Guest writes wait for both locations, so the job converges however fast the guest writes.
            copy_mode: "write-blocking",
            auto_dismiss: false,
            // A job that ends while the guest writes corrupts QEMU's heap.
            on_source_error: "stop",
            on_target_error: "stop",
            speed: bytes_per_second.unwrap_or(0),
            buf_size: BUFFER_BYTES,
            filter_node_name: Some(&filter),
        };
        self.running.execute(job).await?;
        self.connect(&filter).await?;
        crate::await_write_tracking(self.running, &self.job_id(), resumes).await
    }

    /// The state of the job, or the reason why it has failed.
    pub async fn state(self) -> Result<MirrorState> {
        self.require_writable_copy().await?;
        let job = self.job().await?.ok_or_else(|| refusal("the mirror has ended"))?;
        match job.status.as_str() {
            "ready" => Ok(MirrorState::Ready),
            "concluded" => {
                Err(CommandError::Refused(classify_output(job.error.as_deref().unwrap_or("the mirror has ended"))))
            }
            _ => {
                // The job does not count the zeros that it writes first.
                let (nodes, [copy, _]) =
                    (self.running.execute(QueryNodeStats { query_nodes: true }).await?, self.copy_nodes());
                let written =
                    nodes.iter().find(|node| node.node_name == copy).map_or(0, |node| node.stats.highest_offset);
                Ok(MirrorState::Copying(job.current_progress.wrapping_add(job.total_progress).wrapping_add(written)))
            }
        }
    }

    /// Ends a ready job. On success the copy is flushed, and equals the volume.
    pub async fn complete(self) -> Result<()> {
        if self.state().await? != MirrorState::Ready {
            return Err(refusal("the mirror is no longer in sync"));
        }
        self.running.execute(BlockJobCancel { device: &self.job_id(), force: false }).await?;
        let job = self.concluded().await?.ok_or_else(|| refusal("the mirror has ended"))?;
        job.error.map_or(Ok(()), |error| Err(CommandError::Refused(classify_output(&error))))
    }

    /// Cancels the job and closes the copy. The volume stays in its old location.
    pub async fn remove(self) -> Result<()> {
        self.close_copy().await?;
        if self.running.nodes().await?.contains(&self.placeholder()) {
            self.connect(&self.head().await?).await?;
        }
        Ok(())
    }

    /// Closes the copy and the volume's data. All I/O fails until [`Self::reopen`]. Returns the descriptor sets that remain:
    /// before QEMU 9.1, they are closed only if they are removed while the guest runs.
    pub async fn close(self) -> Result<Vec<u64>> {
        self.close_copy().await?;
        self.disconnect().await?;
        backing::close_layers(self.running, self.drive, &BTreeSet::new()).await?;
        let _only_for_nbd = self.running.execute(ObjectDel { id: &self.drive.credentials() }).await;
        self.descriptor_sets(&self.drive.device()).await
    }

    /// Removes descriptor sets that no block node uses.
    pub async fn release(self, sets: Vec<u64>) {
        for fdset_id in sets {
            let _may_be_gone = self.running.execute(RemoveFd { fdset_id }).await;
        }
    }

    /// Removes the descriptors of a closed copy. Before QEMU 9.1, that has an effect only while the guest runs.
    pub async fn release_copy(self) -> Result<()> {
        let sets = self.descriptor_sets(&self.copy_tag()).await?;
        self.release(sets).await;
        Ok(())
    }

    /// Opens `destination` as the volume's data, with the node names of a new attachment.
    pub async fn reopen(self, destination: Destination) -> Result<()> {
        let [_, _, data, file] = self.drive.data();
        self.add_data(destination, [data.clone(), file], &self.drive.device()).await?;
        self.connect(&data).await
    }

    async fn add_data(self, destination: Destination, [format, file]: [String; 2], opaque: &str) -> Result<()> {
        let Destination { data, ceph_key, disk_io } = destination;
        if let Some(key) = ceph_key {
            let secret = json!({"qom-type": "secret", "id": KEY, "format": "base64", "data": key});
            match self.running.execute(ObjectAdd(secret)).await {
                Err(CommandError::Refused(text)) if text.contains("duplicate") => {}
                added => added.map(drop)?,
            }
        }
        let (source, file_io) = match data {
            VolumeData::File(data) => {
                let file_io = disk_io.map(|mode| FileIo::prepare(&data, mode));
                (Source::Set(self.running.pass(AddFd { opaque }, data).await?.fdset_id), file_io)
            }
            VolumeData::Layers(top, lower) => {
                backing::open_backing(self.running, self.drive, &lower, disk_io).await?;
                let file_io = disk_io.map(|mode| FileIo::prepare(&top, mode));
                let set = self.running.pass(AddFd { opaque }, top).await?.fdset_id;
                (Source::Layers(set, lower.highest(self.drive)), file_io)
            }
            VolumeData::Pool(image) => (Source::Pool(image), None),
            VolumeData::Nbd(..) => return Err(refusal("the copy is on another node")),
        };
        let mut layers = self.drive.layers(&source, Filters::default());
        layers.truncate(2);
        layers[0]["node-name"] = file.as_str().into();
        if format == self.copy_nodes()[0] {
            // The job copies zeros as data unless they are aligned to the target's clusters, which have 4 MiB in Ceph.
            layers[1]["detect-zeroes"] = "unmap".into();
        }
        (layers[1]["node-name"], layers[1]["file"]) = (format.into(), file.into());
        for mut layer in layers {
            if let Some(file_io) = file_io {
                file_io.apply(&mut layer);
            }
            self.running.execute(BlockdevAdd(layer)).await?;
        }
        Ok(())
    }

    async fn close_copy(self) -> Result<()> {
        let (running, id) = (self.running, &self.job_id());
        if self.job().await?.is_some() {
            let _may_have_ended = running.execute(JobCancel { id }).await;
            self.concluded().await?;
            running.execute(JobDismiss { id }).await?;
        }
        let nodes = running.nodes().await?;
        for node in self.copy_nodes().iter().filter(|node| nodes.contains(*node)) {
            running.execute(BlockdevDel { node_name: node }).await?;
        }
        self.release_copy().await
    }

    /// The descriptor sets whose tag begins with `prefix`.
    async fn descriptor_sets(self, prefix: &str) -> Result<Vec<u64>> {
        let mut sets = self.running.execute(QueryFdsets).await?;
        sets.retain(|set| set.fds.iter().any(|fd| fd.opaque.as_deref().is_some_and(|tag| tag.starts_with(prefix))));
        Ok(sets.iter().map(|set| set.fdset_id).collect())
    }

    async fn concluded(self) -> Result<Option<JobInfo>> {
        let world = &self.running.world;
        let deadline = world.now() + END_TIMEOUT;
        loop {
            let job = self.job().await?;
            if job.as_ref().is_none_or(|job| job.status == "concluded") {
                return Ok(job);
            }
            if world.now() >= deadline {
                return Err(CommandError::Refused(failure!(HostUnreachable, "the new location does not answer")));
            }
            world.sleep(END_POLL_INTERVAL).await;
        }
    }

    async fn require_writable_copy(self) -> Result<()> {
        match find_job_error(self.running, &self.job_id()).await? {
            None => Ok(()),
            Some(JobError::NoSpace) => {
                Err(CommandError::Refused(failure!(NoSpace, "no space left in the new location")))
            }
            Some(JobError::Io) => Err(refusal("the old location cannot be read, or the new one cannot be written")),
        }
    }

    /// Puts the volume's filters on the placeholder, which has no size.
    async fn disconnect(self) -> Result<()> {
        let placeholder = self.placeholder();
        if !self.running.nodes().await?.contains(&placeholder) {
            self.running
                .execute(BlockdevAdd(json!({"driver": "null-co", "node-name": placeholder, "size": 0})))
                .await?;
        }
        self.redirect(&placeholder).await
    }

    /// Puts the volume's filters on `node`, and removes the placeholder.
    async fn connect(self, node: &str) -> Result<()> {
        self.redirect(node).await?;
        self.running.execute(BlockdevDel { node_name: &self.placeholder() }).await.map(drop)
    }

    async fn redirect(self, node: &str) -> Result<()> {
        let (nodes, [slow, clear, ..]) = (self.running.nodes().await?, self.drive.data());
        let (is_encrypted, is_limited) = (nodes.contains(&clear), nodes.contains(&slow));
        let filters = Filters { is_encrypted, is_limited, is_read_only: self.is_read_only };
        let mut lowest = self.drive.filters(filters).swap_remove(0);
        lowest["file"] = node.into();
        self.running.execute(BlockdevReopen { options: [lowest] }).await.map(drop)
    }

    async fn head(self) -> Result<String> {
        let head = backing::head(self.running, self.drive).await?;
        head.map(|head| head.node).ok_or_else(|| refusal("the guest does not have the volume open"))
    }

    async fn job(self) -> Result<Option<JobInfo>> {
        let id = self.job_id();
        Ok(self.running.execute(QueryJobs).await?.into_iter().find(|job| job.id == id))
    }

    fn job_id(self) -> String {
        self.drive.node("mirror")
    }

    fn placeholder(self) -> String {
        self.drive.node("hold")
    }

    /// The format node and the file node of the copy.
    fn copy_nodes(self) -> [String; 2] {
        [self.drive.node("copy"), self.drive.node("copyfile")]
    }

    fn copy_tag(self) -> String {
        format!("{}-copy", self.drive.device())
    }
}

/// An anonymous copy of the image's Ceph configuration, in which operations time out.
fn add_timeout(image: &RbdImage) -> std::io::Result<File> {
    let mut conf = File::from(rustix::fs::memfd_create("ceph.conf", rustix::fs::MemfdFlags::CLOEXEC)?);
    conf.write_all(&std::fs::read(&image.conf)?)?;
    // Ceph merges repeated sections, and the user's own has precedence.
    writeln!(conf, "\n[client.{}]\nrados_osd_op_timeout = {COPY_TIMEOUT_SECONDS}", image.user)?;
    Ok(conf)
}

fn refusal(reason: &str) -> CommandError {
    CommandError::Refused(reason.into())
}
