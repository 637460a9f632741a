//! Adoption of images that are laid out as Cinder and Glance leave them, with the documented capabilities.

use std::io::{BufRead, BufReader, Lines, Write};
use std::process::{Child, ChildStdout, Stdio};

use cell_tests::ceph::{Ceph, POOL};
use driver::adoption::AdoptionStep::{Adopt, HandBack, LeavePlaceholder, Probe};
use driver::adoption::{Adoption, AdoptionId, AdoptionStep, ForeignImage};
use driver::pool::openstack_id;
use driver::{DriverError, Volume, VolumeId};
use node_storage::Adopter;

use super::{Node, ONE_CLUSTER};

struct Site {
    ceph: Ceph,
    node: Node,
    _dir: tempfile::TempDir,
    _lock: tokio::sync::MutexGuard<'static, ()>,
}

impl Site {
    async fn start() -> Site {
        let lock = ONE_CLUSTER.lock().await;
        let dir = tempfile::tempdir().expect("a directory");
        let ceph = Ceph::start(&dir.path().join("ceph"), "127.0.0.1");
        let node = Node::open(&ceph, dir.path().join("node")).await;
        Site { ceph, node, _dir: dir, _lock: lock }
    }

    /// Runs a command line as OpenStack or its operator.
    fn run(&self, line: &str) -> String {
        let words: Vec<&str> = line.split(' ').collect();
        self.ceph.tool(words[0], &words[1..])
    }

    fn protect_new_snapshot(&self, snapshot: &str) {
        self.run(&format!("rbd snap create {snapshot}"));
        self.run(&format!("rbd snap protect {snapshot}"));
    }

    fn grant(&self, capabilities: &str) {
        self.ceph.tool("ceph", &["auth", "caps", "client.mainstay", "mon", "profile rbd", "osd", capabilities]);
    }

    /// The adoption of a volume whose image does not exist yet.
    fn describe(&self) -> Adoption {
        let volume = VolumeId::random(&self.node.world);
        Adoption {
            step: Probe,
            id: AdoptionId::random(&self.node.world),
            volume,
            pool: openstack_id(POOL),
            source: ForeignImage { name: format!("volume-{volume}"), fsid: Some(self.run("ceph fsid")) },
            gib: 1,
            snapshot_of: None,
            attachment_epoch: 4,
        }
    }

    fn create_cinder_snapshot(&self, of: &Adoption) -> Adoption {
        let snapshot = Adoption { source: of.source.clone(), snapshot_of: Some(of.volume), ..self.describe() };
        self.protect_new_snapshot(&format!("{}@snapshot-{}", foreign(of), snapshot.volume));
        snapshot
    }

    async fn attempt(&self, adoption: &Adoption, step: AdoptionStep) -> Result<(), DriverError> {
        let adoption = Adoption { step, ..adoption.clone() };
        Box::pin(Adopter::new(self.node.storage.ceph()?, &adoption)?.execute()).await
    }

    /// Executes a step twice, as after a lost response.
    async fn execute(&self, adoption: &Adoption, step: AdoptionStep) {
        for _ in 0..2 {
            assert_eq!(self.attempt(adoption, step).await, Ok(()), "{step:?}");
        }
    }

    async fn assert_refused(&self, adoption: &Adoption, step: AdoptionStep, cause: &str) {
        let result = self.attempt(adoption, step).await;
        assert!(matches!(&result, Err(DriverError::Refused(text)) if text.contains(cause)), "{result:?}");
    }

    fn io(&self, name: &str, command: &str) {
        let output = self.ceph.qemu_io(name).args(["-c", command]).output().expect("qemu-io is installed");
        assert!(output.status.success(), "{command}: {output:?}");
    }
}

fn foreign(adoption: &Adoption) -> String {
    format!("{POOL}/{}", adoption.source.name)
}

fn own_name(volume: VolumeId) -> String {
    format!("mainstay-volume-{volume}")
}

fn as_volume(adoption: &Adoption) -> Volume {
    Volume { pool: Some(adoption.pool.clone()), attachment_epoch: 5, ..Volume::minimal(adoption.volume, 1) }
}

/// A client that has an image open, like a guest.
struct Client {
    process: Child,
    output: Lines<BufReader<ChildStdout>>,
}

impl Client {
    fn open(site: &Site, name: &str) -> Client {
        let mut process =
            site.ceph.qemu_io(name).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("it runs");
        Client { output: BufReader::new(process.stdout.take().expect("a pipe")).lines(), process }
    }

    /// Returns whether the write was acknowledged.
    fn write(&mut self, value: u8) -> bool {
        writeln!(self.process.stdin.as_ref().expect("a pipe"), "write -f -P {value} 0 4k").expect("it reads");
        let mut lines = self.output.by_ref().map_while(Result::ok);
        lines.find(|line| line.contains("wrote") || line.contains("failed")).is_some_and(|line| line.contains("wrote"))
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        let _it_may_have_ended = self.process.kill();
        let _ended = self.process.wait();
    }
}

#[tokio::test]
async fn image_has_one_writer_through_adoption_and_return() {
    let site = Site::start().await;
    for features in ["layering", "layering,exclusive-lock,object-map"] {
        let first = site.describe();
        let volume = as_volume(&first);
        let backend = site.node.storage.backend(&volume);
        site.run(&format!("rbd create --size 1G --image-feature {features} {}", foreign(&first)));
        let snapshot = site.create_cinder_snapshot(&first);
        let mut old_guest = Client::open(&site, &first.source.name);
        site.execute(&first, Probe).await;
        site.execute(&snapshot, Probe).await;
        assert!(old_guest.write(1), "a probe disturbs no guest");

        site.execute(&first, Adopt).await;
        site.execute(&snapshot, Adopt).await;
        assert!(!old_guest.write(9));
        site.io(&own_name(first.volume), "read -P 1 0 4k");
        assert_eq!(backend.prepare_attach(&volume, &site.node.images).await, Ok(true));
        let mut new_guest = Client::open(&site, &own_name(first.volume));
        assert!(new_guest.write(2));
        site.execute(&first, Adopt).await;
        assert!(new_guest.write(3), "a late command fences no guest of the cell");
        site.node.capture(&volume).await;

        site.run(&format!("rbd create --size 1 {}", foreign(&first)));
        site.assert_refused(&first, HandBack, "has created a new image").await;
        site.run(&format!("rbd rm {}", foreign(&first)));
        site.execute(&first, HandBack).await;
        assert!(!new_guest.write(9));
        site.assert_refused(&first, Adopt, "handed back").await;
        assert!(backend.prepare_attach(&volume, &site.node.images).await.is_err(), "no empty image is created");

        let second = Adoption { id: AdoptionId::random(&site.node.world), ..first.clone() };
        site.execute(&second, Adopt).await;
        site.execute(&first, HandBack).await;
        assert_eq!(backend.prepare_attach(&volume, &site.node.images).await, Ok(true));
        site.execute(&second, HandBack).await;
        site.execute(&snapshot, HandBack).await;

        site.io(&first.source.name, "read -P 3 0 4k");
        site.run(&format!("rbd snap unprotect {}@snapshot-{}", foreign(&first), snapshot.volume));
        site.run(&format!("rbd snap rm {}@snapshot-{}", foreign(&first), snapshot.volume));
        site.run(&format!("rbd rm {}", foreign(&first)));
        assert_eq!([site.ceph.images(), site.ceph.trash()].concat(), [""; 0]);
    }
}

#[tokio::test]
async fn interrupted_rename_is_completed_in_both_directions() {
    let site = Site::start().await;
    // A rename that is killed leaves both names, and either one in the pool's directory.
    for is_listed_as_adopted in [false, true] {
        for step in [Adopt, HandBack] {
            let adoption = site.describe();
            let old = adoption.source.name.clone();
            let new = own_name(adoption.volume);
            let [listed, spare] = if is_listed_as_adopted { [&new, &old] } else { [&old, &new] };
            site.run(&format!("rbd create --size 1G {POOL}/{listed}"));
            site.run(&format!("rbd image-meta set {POOL}/{listed} mainstay.adoption {}", adoption.id));
            // An empty value must not shift the values of later keys.
            let info = site.run(&format!("rbd info {POOL}/{listed}"));
            let id = info.lines().find_map(|line| line.trim().strip_prefix("id: ")).unwrap();
            site.ceph.tool("rados", &["-p", POOL, "setomapval", &format!("rbd_header.{id}"), "metadata_comment", ""]);
            site.run(&format!("rados -p {POOL} cp rbd_id.{listed} rbd_id.{spare}"));

            site.execute(&adoption, step).await;

            let name = if step == Adopt { new } else { old };
            assert_eq!(site.ceph.images(), [name.as_str()]);
            site.run(&format!("rbd rm {POOL}/{name}"));
            assert!(!site.run(&format!("rados -p {POOL} ls")).contains("rbd_id."));
        }
    }
}

#[tokio::test]
async fn probe_names_each_obstacle() {
    let site = Site::start().await;
    let adoption = site.describe();
    site.assert_refused(&adoption, Probe, "does not exist").await;
    site.assert_refused(&adoption, Adopt, "does not exist").await;
    assert_eq!(site.ceph.images(), [""; 0]);

    site.run("ceph osd pool create images 2");
    site.run("rbd create --size 2G images/debian");
    site.protect_new_snapshot("images/debian@snap");
    site.run(&format!("rbd clone images/debian@snap {}", foreign(&adoption)));
    site.assert_refused(&adoption, Probe, "pools of its parents").await;
    site.grant("profile rbd-read-only");
    site.assert_refused(&adoption, Probe, "shows 1 GiB").await;
    let mut adoption = Adoption { gib: 2, ..adoption };
    site.assert_refused(&adoption, Probe, "cannot write to the pool").await;
    site.grant("profile rbd pool=volumes, profile rbd-read-only pool=images");
    site.execute(&adoption, Probe).await;
    site.execute(&adoption, Adopt).await;
    site.assert_refused(&adoption, Probe, "another import").await;
    site.node.capture(&as_volume(&adoption)).await;
    site.node.remove(&as_volume(&adoption)).await;
    assert_eq!(site.run("rbd children images/debian@snap"), "");
    adoption.source.fsid = Some("another".to_owned());
    site.assert_refused(&adoption, Probe, "Ceph cluster another").await;
}

#[tokio::test]
async fn committed_images_are_ordinary_and_leave_nothing() {
    let site = Site::start().await;
    let ceph = site.node.storage.ceph().expect("Ceph is installed");
    let bystander = site.describe();
    site.ceph.stray(&bystander.source.name, true);
    for format in [1, 2] {
        let parent = site.describe();
        let clone = site.describe();
        site.run(&format!("rbd create --size 1G --image-feature layering {}", foreign(&parent)));
        site.io(&parent.source.name, "write -P 1 0 4k");
        let snapshot = site.create_cinder_snapshot(&parent);
        let unused = site.create_cinder_snapshot(&parent);
        site.io(&parent.source.name, "write -P 2 0 4k");
        let base = format!("{}@{}.clone_snap", foreign(&parent), clone.source.name);
        site.protect_new_snapshot(&base);
        site.run(&format!("rbd clone --rbd-default-clone-format {format} {base} {}", foreign(&clone)));
        for adoption in [&parent, &clone, &snapshot, &unused] {
            site.execute(adoption, Adopt).await;
        }
        site.execute(&parent, LeavePlaceholder).await;
        assert_eq!(ceph.volumes(&parent.pool).await.map(|all| all.len()), Ok(4));
        site.run(&format!("rbd rm {}", foreign(&parent)));

        site.node.remove(&as_volume(&unused)).await;
        let remaining = site.run(&format!("rbd snap ls {POOL}/{}", own_name(parent.volume)));
        assert!(!remaining.contains(&unused.volume.to_string()), "{remaining}");
        let volume = as_volume(&parent);
        let backend = site.node.storage.backend(&volume);
        let capture = site.node.capture(&volume).await;
        assert!(backend.open_capture(volume.id, capture, None).await.expect("it exists").allocated.contains(0));
        let later = Volume { fresh: true, ..as_volume(&site.describe()) };
        site.node.copy(&volume, &later).await;
        backend.grow(volume.id, 2).await.expect("it grows");
        site.node.copy(&as_volume(&snapshot), &Volume { gib: 2, ..volume.clone() }).await;
        site.io(&own_name(volume.id), "read -P 1 0 4k");

        site.node.remove(&as_volume(&snapshot)).await;
        site.node.remove(&volume).await;
        for survivor in [as_volume(&clone), later] {
            ceph.clean_up(&parent.pool, |_| true).await.expect("it is cleaned up");
            site.io(&own_name(survivor.id), "read -P 2 0 4k");
            site.node.remove(&survivor).await;
        }
        assert_eq!([site.ceph.images(), site.ceph.trash()].concat(), [bystander.source.name.as_str()]);
    }
}
