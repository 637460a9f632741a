//! Images and backups in a bucket of a real S3 service: they are available without a replica on any control host, and
//! are deleted once unreferenced.

mod full_backup;

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use cell_tests::{Cell, Client, Storage, free_port, until};
use serde_json::{Value, json};

const WITHIN: Duration = Duration::from_secs(90);
const KEY: &str = "mainstay";
const SECRET: &str = "only-for-tests";
/// Larger than one upload part.
const LINES: usize = 800_000;

/// An S3 service that stores each object in a file.
struct Service {
    program: Child,
    port: u16,
    root: PathBuf,
}

impl Service {
    fn start(root: &Path, port: u16) -> Service {
        let address = format!("127.0.0.1:{port}");
        std::fs::create_dir_all(root.join("images")).expect("the directory can be written");
        let program = Command::new("versitygw")
            .args(["--port", &address, "--access", KEY, "--secret", SECRET, "--quiet", "posix"])
            .arg(root)
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn();
        let program = program.expect("`cargo xtask test --suite buckets` builds versitygw");
        let service = Service { program, port, root: root.to_path_buf() };
        until("the service listens", WITHIN, || {
            std::net::TcpStream::connect(&address).map(drop).map_err(|error| error.to_string())
        });
        service
    }

    /// The files of the objects, including partial leftovers.
    fn objects(&self) -> BTreeSet<PathBuf> {
        fn files(path: PathBuf) -> BTreeSet<PathBuf> {
            if !path.is_dir() {
                return BTreeSet::from([path]);
            }
            let entries = std::fs::read_dir(path).into_iter().flatten().filter_map(Result::ok);
            entries.flat_map(|entry| files(entry.path())).collect()
        }
        files(self.root.join("images"))
    }
}

impl Drop for Service {
    fn drop(&mut self) {
        let _it_may_have_ended = self.program.kill();
        let _ended = self.program.wait();
    }
}

fn upload(client: &Client, content: &str) -> String {
    let body = json!({ "name": "mine", "disk_format": "raw", "container_format": "bare" });
    let id = client.post("/image/v2/images", &body).is(201).text("/id");
    let octets = [("content-type", "application/octet-stream")];
    let sent = client.send("PUT", &format!("/image/v2/images/{id}/file"), &octets, Some(content.as_bytes()));
    sent.expect("it is answered").is(204);
    id
}

/// The number of blobs on the control host.
fn local_blobs(cell: &Cell) -> usize {
    std::fs::read_dir(cell.home().join("images/blobs")).expect("a directory").count()
}

#[test]
fn images_and_backups_live_in_the_bucket_alone() {
    let dir = tempfile::tempdir().expect("a directory");
    let service = Service::start(dir.path(), free_port());
    let mut cell = Cell::of_fakes(1);
    cell.set_variable("AWS_ACCESS_KEY_ID", KEY.as_ref());
    cell.set_variable("AWS_SECRET_ACCESS_KEY", SECRET.as_ref());
    cell.run();
    cell.all_nodes_up();
    let address = format!("http://127.0.0.1:{}/images/cell-1", service.port);
    cell.operator(&["bin", "retention", "off"]);
    cell.operator(&["config", "set", "image.copies", "1"]);
    cell.operator(&["config", "set", "image.bucket", &address]);
    until("the built-in image is only in the bucket", WITHIN, || match (local_blobs(&cell), service.objects().len()) {
        (0, 1) => Ok(()),
        other => Err(format!("{other:?}")),
    });

    let mut content = String::new();
    (0..LINES).for_each(|line| writeln!(content, "line {line}").expect("writing to a string succeeds"));
    let client = cell.admin();
    let built_in = service.objects();
    let image = upload(&client, &content);
    let wait_no_local_blobs = |cell: &Cell| {
        until("all blobs are only in the bucket", WITHIN, || {
            if local_blobs(cell) == 0 { Ok(()) } else { Err("not yet".into()) }
        });
    };
    wait_no_local_blobs(&cell);
    let of_image = &service.objects() - &built_in;
    assert_eq!(of_image.len(), 1);
    let path = format!("/image/v2/images/{image}/file");
    assert!(client.get(&path).is(200).body == json!(content), "the same bytes come back");
    let range = client.send("GET", &path, &[("range", "bytes=9-15")], None).expect("it is answered").is(206);
    assert_eq!(range.body, json!(&content[9..16]));
    let server = client.create("from-the-bucket");
    client.reaches(&server, "ACTIVE");

    let storage = Storage(client.clone());
    let volume = storage.create(&json!({ "size": 1 }));
    storage.attach(&server, &volume);
    let first = storage.back_up(&volume);
    wait_no_local_blobs(&cell);
    // The incremental backup's parent is only in the bucket.
    let backup = storage.back_up_as(&volume, true);
    storage.delete("backup", &first);
    storage.detach(&server, &volume);
    storage.delete("volume", &volume);
    let restored = storage.restore(&backup, None);
    storage.attach(&server, &restored);
    wait_no_local_blobs(&cell);
    println!("a backup was restored from the bucket");

    // Without the service, existing objects are unavailable, and new blobs stay local until they can be uploaded.
    let (port, before) = (service.port, service.objects());
    drop(service);
    let refused = client.send("GET", &path, &[], None).map(|answer| answer.status);
    assert!(!matches!(refused, Ok(200)), "{refused:?}");
    let late = upload(&client, "while the bucket is away");
    assert_eq!(local_blobs(&cell), 1);
    client.delete(&format!("/image/v2/images/{image}")).is(204);
    cell.kill();
    let service = Service::start(dir.path(), port);
    cell.run();
    let client = cell.admin();
    // `before` can also have objects of the deleted backup, whose removal was pending too.
    until("the pending upload and deletion complete", WITHIN, || match (local_blobs(&cell), service.objects()) {
        (0, now) if now.is_disjoint(&of_image) && now.difference(&before).count() == 1 => Ok(()),
        other => Err(format!("{other:?} after {before:?}")),
    });

    let storage = Storage(client.clone());
    client.delete(&format!("/compute/v2.1/servers/{server}")).is(204);
    client.vanishes(&server);
    storage.delete("volume", &restored);
    storage.delete("backup", &backup);
    client.delete(&format!("/image/v2/images/{late}")).is(204);
    let images: Value = client.get("/image/v2/images").is(200).body;
    assert_eq!(images["images"].as_array().map(Vec::len), Some(1), "{images}");
    until("only the built-in image is left", WITHIN, || match service.objects().len() {
        1 => Ok(()),
        count => Err(format!("{count} objects")),
    });
}
