//! The real tools, on disks whose headers name another file of the test.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;

use qemu::Cgroups;
use qemu::tools::Tools;
use serde_json::json;

use super::*;
use crate::nbd_server::{Access, NbdDisk};
use crate::{Layout, NodeStorage, ToolDisk};

const DISK_BYTES: usize = 1 << 20;

/// A directory with the file `other`, which every user may read and write.
struct Files(tempfile::TempDir);

impl Files {
    fn new() -> Files {
        let files = Files(tempfile::tempdir().unwrap());
        std::fs::set_permissions(files.0.path(), Permissions::from_mode(0o755)).unwrap();
        files.fill_other();
        std::fs::set_permissions(files.path("other"), Permissions::from_mode(0o666)).unwrap();
        files
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn fill_other(&self) {
        std::fs::write(self.path("other"), vec![b's'; DISK_BYTES]).unwrap();
    }

    fn equals_other(&self, name: &str) -> bool {
        std::fs::read(self.path(name)).unwrap() == vec![b's'; DISK_BYTES]
    }

    fn create(&self, name: &str, options: &[&str]) -> PathBuf {
        let mut command = std::process::Command::new("qemu-img");
        command.args(["create", "-q", "-f", "qcow2"]).args(options).arg(self.path(name)).arg(DISK_BYTES.to_string());
        assert!(command.status().unwrap().success());
        self.path(name)
    }

    /// A disk whose external data file is `other`.
    fn with_data_file(&self) -> PathBuf {
        let options = format!("data_file={},data_file_raw=on", self.path("other").display());
        let disk = self.create("data.qcow2", &["-o", &options]);
        self.fill_other();
        disk
    }

    /// A disk whose backing file is `other`.
    fn with_backing_file(&self) -> PathBuf {
        self.create("overlay.qcow2", &["-F", "raw", "-b", self.path("other").to_str().unwrap()])
    }
}

fn img() -> QemuImg {
    QemuImg::of(&Tools::default())
}

fn layer(path: impl AsRef<Path>, backing: Value) -> Value {
    json!({"driver": "qcow2", "file": {"driver": "file", "filename": path.as_ref()}, "backing": backing})
}

#[track_caller]
fn assert_denied<T>(result: Result<T>) {
    let error = result.err().expect("the tool has opened the other file").to_string();
    assert!(error.contains("Permission denied"), "{error}");
}

#[tokio::test]
async fn file_named_by_a_header_is_not_read() {
    let files = Files::new();
    let (copy, words) = (files.path("copy"), ["convert", "-f", "qcow2", "-O", "raw"]);
    for disk in [files.with_data_file(), files.with_backing_file()] {
        assert_denied(img().image_tool("copy", &words, &[&disk, &copy]).await);
        assert_eq!(std::fs::read(&copy).unwrap(), b"");
        img().reading([files.path("other")]).image_tool("copy", &words, &[&disk, &copy]).await.unwrap();
        assert!(files.equals_other("copy"));
        std::fs::remove_file(&copy).unwrap();
    }
}

#[tokio::test]
async fn file_named_by_a_header_is_not_written() {
    let files = Files::new();
    let (lower, upper, zeros) = (files.with_data_file(), files.create("upper", &[]), files.path("zeros"));
    std::fs::write(&zeros, vec![0; DISK_BYTES]).unwrap();
    img().image_tool("fill", &["convert", "-S", "0", "-f", "raw", "-O", "qcow2"], &[&zeros, &upper]).await.unwrap();
    let chain = format!("json:{}", layer(&upper, layer(&lower, Value::Null)));
    for img in [img(), img().reading([files.path("other")])] {
        assert_denied(img.grow_volume(&lower, 2 << 20).await);
        assert_denied(img.image_tool("merge", &["commit", "-d", "-f", "qcow2", &chain], &[]).await);
    }
    assert!(files.equals_other("other"));
}

#[tokio::test]
async fn socket_named_by_a_header_is_not_opened() {
    let files = Files::new();
    // The socket does not exist, so an attempt to connect would give another error.
    let export = format!("nbd+unix:///?socket={}", files.path("socket").display());
    let disk = files.create("disk", &["-u", "-F", "raw", "-b", &export]);
    assert_denied(img().flatten(&disk, &files.path("copy")).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn qemu_nbd_opens_no_file_named_by_a_header() {
    let (files, state) = (Files::new(), tempfile::tempdir().unwrap());
    let world = world::os::OsHost::world(tokio::runtime::Handle::current(), state.path());
    let (layout, tools) = (Layout::create(state.path()).unwrap(), Tools::default().resolved());
    let in_use = Box::new(|| Ok(<_>::default()));
    let storage = NodeStorage::open(&world, &layout, &tools, &Cgroups::default(), false, in_use).unwrap();
    for (disk, access) in [(files.with_data_file(), Access::Write), (files.with_backing_file(), Access::Read)] {
        let file = File::options().read(true).write(true).open(disk).unwrap();
        assert_denied(NbdDisk::open(&storage, &ToolDisk::qcow2(file), access).await);
    }
    assert!(files.equals_other("other"));
}

#[test]
fn command_line_grants_only_the_access_it_needs() {
    let paths = |paths: &[&str]| paths.iter().map(PathBuf::from).collect::<Vec<_>>();
    let check = |words: &[&str], read: &[&str], write: &[&str], network: bool| {
        assert_eq!(sandbox_of(words), Sandbox { read: paths(read), write: paths(write), network }, "{words:?}");
    };
    let chain = format!("json:{}", layer("/c", layer("/b", layer("/a", Value::Null))));
    check(&["info", "-U", "-f", "qcow2", "--output=json", "/a"], &["/a"], &[], false);
    check(&["create", "-F", "raw", "-b", "../base", "/a", "512"], &[], &["/a"], false);
    check(&["commit", "-t", "writeback", &chain], &["/a"], &["/c", "/b"], false);
    check(&["convert", "-O", "raw", &chain, "rbd:pool/image"], &["/c", "/b", "/a"], &[], true);
    let keys = qemu::tls::credentials_in("keys", "/guest");
    check(&["convert", "--object", &keys, "driver=nbd,export=a", "/b"], &["/guest/tls"], &["/b"], true);
    let (from, into) = ("driver=qcow2,file.filename=/a,,b", "driver=luks,file.filename=/c,key-secret=key");
    check(&["convert", "--object", "secret,id=key", "--image-opts", from, into], &["/a,b"], &["/c"], false);
}
