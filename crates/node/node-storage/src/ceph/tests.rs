//! The commands of the frequent operations, against a script in place of Ceph's tools. The suite `pools` has a real cluster.

use async_trait::async_trait;
use driver::hardware::Bus;
use driver::{ImageFormat, ImageRef, ImageSource, Volume, VolumeId};
use qemu::Cgroups;

use super::*;
use crate::layout::Layout;
use crate::storage::NodeStorage;

/// Logs each command, session and request. The images in the file `images` exist. If the file `last` exists, the next
/// request is not executed, and its session ends with that output.
const SCRIPT: &str = r#"
cd "${0%/*}"
if [ "$2" = -I ]; then
  echo session >> log
  while IFS='"' read -r _ _ _ call _ _ _ key _ _ _ value _; do
    if [ -e last ]; then mv last used; exec cat used; fi
    echo $call $value >> log
    case $call in
      size) grep -qx "$7" images && result=1073741824 || { echo '"missing_image"'; continue; } ;;
      set_metadata) echo "\"$key\":\"$value\"" > metadata; result=null ;;
      list_metadata) result="{$(cat metadata)}" ;;
      lock_holders) result='[]' ;;
      watchers) result="[$(cat watchers)]" ;;
    esac
    echo "{\"done\":$result}"
  done
  exit
fi
if [ "$1" = rbd ]; then shift 11; else shift 7; fi
case "$1" in
  snap) echo "$1 $2" ;;
  osd) echo "$2 $4" ;;
  *) echo "$1" ;;
esac >> log
case "$1" in
  info*) grep -qx "$4" images || exit 2; echo '{"size":1073741824,"features":["layering","exclusive-lock"]}' ;;
  ls*) echo "[\"mainstay-image-$(printf %064d 0)-raw.1\"]" ;;
esac
"#;

struct NoImages;

#[async_trait]
impl ImageSource for NoImages {
    async fn fetch(&self, _: &ImageRef, _: &Path) -> Result<()> {
        Err(refused!("the image is cached in the pool"))
    }
}

struct Node {
    storage: NodeStorage,
    dir: tempfile::TempDir,
}

impl Node {
    fn open() -> Node {
        let dir = tempfile::tempdir().unwrap();
        let layout = Layout::create(&dir.path().join("node")).unwrap();
        let world = world::os::OsHost::world(tokio::runtime::Handle::current(), dir.path());
        let in_use = Box::new(|| Ok(<_>::default()));
        let mut storage =
            NodeStorage::open(&world, &layout, &Tools::default(), &Cgroups::detect(None), false, in_use).unwrap();
        let script = Some(dir.path().join("script"));
        storage.ceph = Some(Ceph {
            user: super::USER.to_owned(),
            conf: "conf".into(),
            release: String::new(),
            script,
            key: Arc::default(),
            fsid: Arc::default(),
            sessions: Arc::new(Sessions::new(&world)),
        });
        let node = Node { storage, dir };
        for (name, content) in [("script", SCRIPT), ("metadata", ""), ("watchers", ""), ("images", "")] {
            node.write(name, content);
        }
        node
    }

    fn write(&self, name: &str, content: &str) {
        std::fs::write(self.dir.path().join(name), content).unwrap();
    }

    fn fresh(&self) -> Volume {
        Volume {
            fresh: true,
            pool: Some("pool".to_owned()),
            attachment_epoch: 7,
            bus: Bus::Virtio,
            ..Volume::minimal(VolumeId::random(&self.storage.world), 1)
        }
    }

    fn existing(&self) -> Volume {
        let volume = Volume { fresh: false, ..self.fresh() };
        self.write("images", &image::image_of("pool", volume.id));
        volume
    }

    async fn attach(&self, volume: &Volume) -> bool {
        self.storage.backend(volume).prepare_attach(volume, &NoImages).await.unwrap()
    }

    /// Asserts the commands since the last call. Those of one stage are in alphabetical order, and may run in any.
    #[track_caller]
    fn assert_ran(&self, stages: &[&[&str]]) {
        let log = std::fs::read_to_string(self.dir.path().join("log")).unwrap();
        let mut lines = log.lines();
        for stage in stages {
            let mut ran: Vec<&str> = lines.by_ref().take(stage.len()).collect();
            ran.sort_unstable();
            assert_eq!(ran, *stage, "{log}");
        }
        assert_eq!(lines.next(), None, "{log}");
        self.write("log", "");
    }
}

const SESSION: &[&str] = &["session"];
const FIRST_ROUND: &[&str] = &["list_metadata", "lock_holders", "size"];
const SECOND_ROUND: &[&str] = &["list_metadata", "lock_holders", "watchers"];
const PENDING: &[&str] = &["set_metadata 7 taking"]; // Named for compatibility.
const COMPLETE: &[&str] = &["set_metadata 7"];

#[tokio::test]
async fn new_empty_volume_skips_only_the_first_round() {
    let node = Node::open();
    assert!(node.attach(&node.fresh()).await);
    node.assert_ran(&[&["create"], SESSION, PENDING, SECOND_ROUND, COMPLETE]);
}

#[tokio::test]
async fn watcher_is_fenced_before_the_epoch_is_complete() {
    let node = Node::open();
    let volume = node.existing();
    node.write("watchers", "\"guest\"");
    assert!(node.attach(&volume).await);
    node.assert_ran(&[SESSION, FIRST_ROUND, PENDING, SECOND_ROUND, &["blocklist guest"], COMPLETE]);
}

#[tokio::test]
async fn stale_attachment_changes_nothing() {
    let node = Node::open();
    let volume = node.existing();
    assert!(node.attach(&volume).await);
    node.assert_ran(&[SESSION, FIRST_ROUND, PENDING, SECOND_ROUND, COMPLETE]);
    assert!(!node.attach(&Volume { attachment_epoch: 6, gib: 2, ..volume }).await);
    node.assert_ran(&[FIRST_ROUND]);
}

#[tokio::test]
async fn clone_of_an_image_is_acquired_before_it_is_visible() {
    let node = Node::open();
    let image = ImageRef {
        sha256: "0".repeat(64),
        format: ImageFormat::Raw,
        size_bytes: 512,
        virtual_size_bytes: 512,
        packed: false,
    };
    assert!(node.attach(&Volume { image: Some(image), ..node.fresh() }).await);
    let ownership = &["list_metadata", "lock_holders"];
    node.assert_ran(&[SESSION, &["size"], &["ls"], &["clone"], &["resize"], SESSION, COMPLETE, &["rename"], ownership]);
}

#[tokio::test]
async fn snapshot_does_not_inspect_its_clone() {
    let node = Node::open();
    let (from, to) = (node.existing(), node.fresh());
    let no_guest = Box::pin(std::future::ready(Ok(None)));
    node.storage.copy(no_guest, &from.location(), &to).await.unwrap();
    node.assert_ran(&[&["info", "info"], &["snap create"], &["clone"], &["rename", "snap rm"]]);
}

#[tokio::test]
async fn only_an_expired_session_is_replaced_without_an_error() {
    let node = Node::open();
    let ceph = node.storage.ceph().unwrap();
    node.write("last", r#""expired""#);
    assert_eq!(ceph.attachment_epoch("pool/a").await, Ok(0));
    node.assert_ran(&[SESSION, SESSION, &["list_metadata"]]);
    for (last, cause) in [("", "without a reply"), (r#"{"failed":"blocklisted"}"#, "blocklisted")] {
        node.write("last", last);
        let result = ceph.attachment_epoch("pool/a").await;
        assert!(matches!(&result, Err(DriverError::Failed(text)) if text.contains(cause)), "{result:?}");
        assert_eq!(ceph.attachment_epoch("pool/a").await, Ok(0));
        node.assert_ran(&[SESSION, &["list_metadata"]]);
    }
    node.write("last", r#""missing_pool""#);
    assert!(matches!(ceph.read_size("pool/a").await, Err(DriverError::Refused(_))));
}

#[tokio::test]
async fn registration_needs_a_watcher() {
    let node = Node::open();
    assert!(node.storage.ceph().unwrap().register("pool/a", "copy").await.is_err());
    node.assert_ran(&[SESSION, &["watchers"]]);
}

#[test]
fn missing_image_differs_from_missing_cluster() {
    let error = |text: &str| ToolError { code: Some(NOT_FOUND), text: text.to_owned() };
    assert!(error("rbd: error opening image x: (2) No such file or directory").is(NOT_FOUND));
    let pool = error("rbd: error opening pool 'p': (2) No such file or directory\n");
    assert!(
        !pool.is(NOT_FOUND)
            && matches!(pool.into_driver_error("cannot"), DriverError::Refused(text) if text.contains("'p'"))
    );
    assert!(!error("rbd: couldn't connect to the cluster!\nrbd: listing images failed: (2)").is(NOT_FOUND));
}
