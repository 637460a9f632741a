//! `mainstay image add` against a mirror on loopback.

use std::io::{self, BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::Command;
use std::sync::mpsc;

use cell_tests::{Cell, Client};
use ring::digest::{SHA512, digest};
use serde_json::{Value, json};

use crate::laptop::Laptop;

const FILE: &str = "debian-13-generic-amd64.qcow2";

/// The way in which a mirror sends its image.
#[derive(Clone, Copy, PartialEq)]
enum Delivery {
    Complete,
    Damaged,
    Truncated,
    Hanging,
    RedirectLoop,
}

/// A mirror of one build. It also acts as a proxy to itself.
struct Mirror {
    url: String,
    /// The method and the target of each request.
    requests: mpsc::Receiver<String>,
}

impl Mirror {
    fn start(image: &[u8], delivery: Delivery) -> Mirror {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let url = format!("http://{}", listener.local_addr().expect("it is bound"));
        let (log, requests) = mpsc::channel();
        let image = image.to_vec();
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let _client_may_disconnect = respond(&stream, &image, delivery, &log);
            }
        });
        Mirror { url, requests }
    }

    /// The number of requests with this prefix since the last call.
    fn count_requests(&self, prefix: &str) -> usize {
        self.requests.try_iter().filter(|request| request.starts_with(prefix)).count()
    }

    fn build_command(&self, cell: &Cell) -> Command {
        let mut command = cell.command(&["image", "add", "debian-13", "--json", "--mirror", &self.url]);
        command.env("no_proxy", "*");
        command
    }
}

fn respond(mut stream: &TcpStream, image: &[u8], delivery: Delivery, log: &mpsc::Sender<String>) -> io::Result<()> {
    let head: Vec<_> =
        BufReader::new(stream).lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
    let request = head.first().map_or("", |line| line.trim_end_matches(" HTTP/1.1"));
    let _test_may_have_ended = log.send(request.to_owned());
    if request.starts_with("CONNECT ") {
        stream.write_all(b"HTTP/1.1 200 OK\r\n\r\n")?;
        return respond(stream, image, delivery, log);
    }
    if request == "GET /trixie/latest/SHA512SUMS" {
        let sums = format!("{}  other.raw\r\n{}  {FILE}\r\n", "0".repeat(128), hex::encode(digest(&SHA512, image)));
        return write!(stream, "HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{sums}", sums.len());
    }
    if request.ends_with("SUMS") {
        return stream.write_all(b"HTTP/1.1 404 Not Found\r\ncontent-length: 0\r\n\r\n");
    }
    if request == format!("GET /trixie/latest/{FILE}") || delivery == Delivery::RedirectLoop {
        return stream.write_all(b"HTTP/1.1 302 Found\r\nlocation: ../../data\r\ncontent-length: 0\r\n\r\n");
    }
    write!(stream, "HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n", image.len())?;
    let (last, start) = image.split_last().expect("an image has data");
    stream.write_all(start)?;
    match delivery {
        Delivery::Complete => stream.write_all(&[*last]),
        Delivery::Damaged => stream.write_all(&[!*last]),
        Delivery::Hanging => io::copy(&mut stream, &mut io::sink()).map(drop),
        Delivery::Truncated | Delivery::RedirectLoop => Ok(()),
    }
}

fn create_disk(cell: &Cell, size: &str) -> Vec<u8> {
    let file = cell.dir().join("disk.qcow2");
    let status = Command::new("qemu-img").args(["create", "-q", "-f", "qcow2"]).arg(&file).arg(size).status();
    assert!(status.expect("qemu-img is installed").success());
    std::fs::read(file).expect("the disk was written")
}

fn run(command: &mut Command) -> Result<Value, String> {
    let output = command.output().expect("the program can be started");
    let value = serde_json::from_slice(&output.stdout).ok().filter(|_| output.status.success());
    value.ok_or_else(|| String::from_utf8_lossy(&output.stderr).into_owned())
}

/// The numbers of visible and of hidden images that are named debian-13.
fn count_images(admin: &Client) -> [usize; 2] {
    [false, true].map(|is_hidden| {
        let list = admin.get(&format!("/image/v2/images?name=debian-13&os_hidden={is_hidden}")).is(200);
        list.body["images"].as_array().map_or(0, Vec::len)
    })
}

fn set_attribute(admin: &Client, id: &str, name: &str, value: Value) {
    let patch = json!([{ "op": "add", "path": format!("/{name}"), "value": value }]).to_string();
    let headers = [("content-type", "application/openstack-images-v2.1-json-patch")];
    admin
        .send("PATCH", &format!("/image/v2/images/{id}"), &headers, Some(patch.as_bytes()))
        .expect("a response")
        .is(200);
}

#[test]
fn image_is_added_once_and_replaced_by_a_newer_build() {
    let cell = Cell::start(1);
    let admin = cell.admin();
    // The remains of a run that was killed before its upload.
    admin
        .post("/image/v2/images", &json!({ "name": "debian-13", "os_hidden": true, "tags": ["mainstay:pending"] }))
        .is(201);
    let old_mirror = Mirror::start(&create_disk(&cell, "2G"), Delivery::Complete);
    let first = run(&mut old_mirror.build_command(&cell)).unwrap();
    let first_id = first["id"].as_str().unwrap();
    assert_eq!(first["next"], "openstack server create --image debian-13 --flavor m1.small --key-name KEY --wait NAME");
    assert_eq!(run(&mut old_mirror.build_command(&cell)).unwrap()["changed"], false);
    assert_eq!(old_mirror.count_requests("GET /data"), 1);
    assert_eq!(count_images(&admin), [1, 0]);
    let mut server = admin.server("web");
    server["server"]["imageRef"] = json!(first_id);
    server["server"]["flavorRef"] = json!("2");
    admin.reaches(&admin.post("/compute/v2.1/servers", &server).is(202).text("/server/id"), "ACTIVE");

    set_attribute(&admin, first_id, "hw_machine_type", json!("q35"));
    let mirror = Mirror::start(&create_disk(&cell, "2500M"), Delivery::Complete);
    let second = run(mirror.build_command(&cell).env("no_proxy", "").env("http_proxy", &mirror.url)).unwrap();
    assert_eq!(mirror.count_requests("CONNECT "), 5);
    assert_eq!(second["replaced"], json!([first_id]));
    let image = admin.get(&format!("/image/v2/images/{}", second["id"].as_str().unwrap())).is(200).body;
    let attributes = ["status", "visibility", "os_admin_user", "min_disk", "hw_machine_type"].map(|name| &image[name]);
    assert_eq!(json!(attributes), json!(["active", "public", "debian", 3, "q35"]));

    // The state after a run that was killed before its last step.
    set_attribute(&admin, first_id, "os_hidden", json!(false));
    assert_eq!(run(&mut mirror.build_command(&cell)).unwrap()["id"], second["id"]);
    let stale = run(&mut old_mirror.build_command(&cell)).unwrap_err();
    assert!(stale.contains("already replaced"), "{stale}");
    assert_eq!(count_images(&admin), [1, 1]);
}

#[test]
fn failed_addition_names_its_cause_and_leaves_no_image() {
    let cell = Cell::start(1);
    let admin = cell.admin();
    let disk = create_disk(&cell, "1G");
    for (mirror, options, cause) in [
        (Mirror::start(&disk, Delivery::Damaged), "", "does not match its checksum"),
        (Mirror::start(&disk, Delivery::Truncated), "", "was interrupted"),
        (Mirror::start(&disk, Delivery::Hanging), "--timeout 1", "no data arrived for 1 s"),
        (Mirror::start(&disk, Delivery::RedirectLoop), "", "redirects more than"),
        (Mirror::start(b"not a disk", Delivery::Complete), "", "the upload to the cell failed"),
    ] {
        let error = run(mirror.build_command(&cell).args(options.split_whitespace())).unwrap_err();
        assert!(error.contains(cause) && !error.contains("<html>"), "{cause}: {error}");
        assert_eq!(count_images(&admin), [0, 0], "{cause}");
    }
    admin.post("/image/v2/images", &json!({ "name": "debian-13" })).is(201);
    let conflict = run(&mut Mirror::start(&disk, Delivery::Complete).build_command(&cell)).unwrap_err();
    assert!(conflict.contains("already named debian-13"), "{conflict}");
    assert_eq!(count_images(&admin), [1, 0]);
}

#[test]
fn remote_operator_adds_to_the_same_series() {
    let cell = Cell::start(1);
    let mirror = Mirror::start(&create_disk(&cell, "1G"), Delivery::Complete);
    let line = format!("image add debian-13 --json --os-cloud prod --mirror {}", mirror.url);
    run(&mut Laptop::set_up(&cell).build_command(&line)).unwrap();
    run(&mut mirror.build_command(&cell)).unwrap();
    assert_eq!(mirror.count_requests("GET /data"), 1);
    assert_eq!(count_images(&cell.admin()), [1, 0]);
}

/// Serves the files of a directory.
fn serve_directory(dir: &Path) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let url = format!("http://{}", listener.local_addr().expect("it is bound"));
    let dir = dir.to_owned();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let lines = BufReader::new(&stream).lines().map_while(Result::ok);
            let head: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
            let name = head.first().and_then(|line| line.split([' ', '/']).nth(2)).unwrap_or_default();
            let file = std::fs::read(dir.join(name));
            let status = if file.is_ok() { "200 OK" } else { "404 Not Found" };
            let body = file.unwrap_or_default();
            let head = format!("HTTP/1.1 {status}\r\ncontent-length: {}\r\n\r\n", body.len());
            let _client_may_disconnect = stream.write_all(&[head.into_bytes(), body].concat());
        }
    });
    url
}

#[test]
fn signature_of_the_checksums_is_verified() {
    let cell = Cell::start(1);
    create_disk(&cell, "1G");
    let shell = |script: &str| {
        let mut shell = Command::new("sh");
        let output = shell.args(["-ec", script]).current_dir(cell.dir()).env("GNUPGHOME", cell.dir()).output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    };
    shell(
        "mv disk.qcow2 ubuntu-24.04-server-cloudimg-amd64.img; sha256sum *.img > SHA256SUMS
         trap 'gpgconf --kill gpg-agent' EXIT
         gpg --batch --passphrase '' --quick-generate-key mirror ed25519
         gpg --export > key.gpg; gpg --armor --export | sed 's/$/\\r/' > key.asc
         gpg --detach-sign --output signature SHA256SUMS",
    );
    let url = serve_directory(cell.dir());
    let add = |options: &[&str]| {
        let mut command = cell.command(&["image", "add", "noble", "--json", "--mirror", &url]);
        run(command.args(options).current_dir(cell.dir()).env("no_proxy", "*"))
    };
    assert!(add(&["--keyring", "key.gpg"]).unwrap_err().contains("has no signature"));
    assert!(add(&["--keyring", "SHA256SUMS"]).unwrap_err().contains("no OpenPGP public key"));
    assert_eq!(add(&[]).unwrap()["signed"], false);

    shell("mv signature SHA256SUMS.gpg");
    assert!(add(&[]).unwrap_err().contains("cannot be verified"), "the key is not Ubuntu's");
    for keyring in ["key.gpg", "key.asc"] {
        assert_eq!(add(&["--keyring", keyring]).unwrap()["signed"], true);
    }
    shell("echo >> SHA256SUMS");
    assert!(add(&["--keyring", "key.gpg"]).unwrap_err().contains("cannot be verified"));
}
