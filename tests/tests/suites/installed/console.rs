//! The hosts for `new_cluster.py`, which sets them up in a browser. The suite `pages` runs this.

use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Command, Stdio};

use cell_tests::binary::target_dir;
use cell_tests::rig::site::Release;
use serde_json::{Value, json};

use super::bucket::Bucket;
use super::site::{CONTROL, Site};

const DISK_BYTES: u64 = 8 << 30;

#[test]
fn checklist_leads_to_a_protected_server() {
    let dir = tempfile::tempdir_in(target_dir()).expect("a directory");
    let mut site = Site::with_packages(55, Release::BookwormNode, &CONTROL);
    let disks = CONTROL.map(|name| format!("{name}:{}", site.host_mut(name).insert_disk(DISK_BYTES)));
    // It replaces the first one.
    site.host_mut("c1").insert_disk(DISK_BYTES);
    let gateway = site.net().address(1);
    let bucket = Bucket::start(&dir.path().join("ceph"), gateway);

    let scripts = Path::new(env!("CARGO_MANIFEST_DIR")).join("../xtask/src/test/client");
    let mut command = Command::new(target_dir().join("tools/browser/bin/python"));
    command.env("PYTHONPATH", &scripts).env("PYTHONDONTWRITEBYTECODE", "1").arg(scripts.join("pages/new_cluster.py"));
    command.args(["--address", &site.translate_addresses("10.0.0.50"), "--gateway", &gateway.to_string()]);
    command.args(["--range", &format!("{}-199", site.net().address(160)), "--bucket", &bucket.url]);
    command.arg("--image").arg(std::env::var_os("MAINSTAY_TINY").expect("the suite names the guest image"));
    command.arg("--pictures").arg(target_dir().join("pages")).args(disks);
    let mut browser = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("the suite installs Python");
    let mut replies = browser.stdin.take().expect("it is piped");
    for line in BufReader::new(browser.stdout.take().expect("it is piped")).lines() {
        let request: Value = serde_json::from_str(&line.expect("it is text")).expect("it is JSON");
        for name in CONTROL {
            site.host_mut(name).complete_reboot();
        }
        let output = match (request["host"].as_str(), request["script"].as_str()) {
            (Some(host), Some(script)) if !host.is_empty() => site.host(host).must(script),
            _ => String::new(),
        };
        writeln!(replies, "{}", json!(output)).expect("the script waits for this");
    }
    assert!(browser.wait().expect("it was started").success());
}
