//! A cell's own backup in a bucket: incremental, pruned, and restored into an empty home.

use std::fmt::Write as _;
use std::net::TcpListener;

use cell_tests::{Cell, Storage, command, free_port, until};
use serde_json::{Value, json};

use super::{KEY, LINES, SECRET, Service, WITHIN, local_blobs, upload};

/// Runs the program with the service's credentials. Returns its JSON output, or its error.
fn run(secret: &str, args: &[&str]) -> Result<Value, String> {
    let mut program = command();
    program.args(args).arg("--json").env("AWS_ACCESS_KEY_ID", KEY).env("AWS_SECRET_ACCESS_KEY", secret);
    let output = program.output().expect("the program can be started");
    match output.status.success() {
        true => Ok(serde_json::from_slice(&output.stdout).expect("one JSON document")),
        false => Err(String::from_utf8_lossy(&output.stderr).into_owned()),
    }
}

#[test]
fn cell_is_restored_from_snapshots_in_a_bucket() {
    let dir = tempfile::tempdir().expect("a directory");
    let service = Service::start(dir.path(), free_port());
    let mut cell = Cell::of_fakes(1);
    cell.set_variable("AWS_ACCESS_KEY_ID", KEY.as_ref());
    cell.set_variable("AWS_SECRET_ACCESS_KEY", SECRET.as_ref());
    cell.run();
    cell.all_nodes_up();
    let (home, to) = (cell.home().display().to_string(), format!("http://127.0.0.1:{}/images/backups", service.port));
    let back_up = |to: &str| run(SECRET, &["backup", "--home", &home, "--to", to, "--keep", "1"]);

    let mut content = String::new();
    (0..LINES).for_each(|line| writeln!(content, "line {line}").expect("writing to a string succeeds"));
    let (admin, storage) = (cell.admin(), Storage(cell.admin()));
    let (image, deleted) = (upload(&admin, &content), upload(&admin, &"deleted ".repeat(200_000)));
    let (server, volume) = (admin.create("server"), storage.create(&json!({ "size": 1 })));
    admin.reaches(&server, "ACTIVE");
    storage.attach(&server, &volume);
    let volume_backup = storage.back_up(&volume);
    let first = back_up(&to).unwrap();
    assert!(first["copied_bytes"].as_u64() > Some(content.len() as u64), "{first}");
    admin.delete(&format!("/image/v2/images/{deleted}")).is(204);
    // A backup includes the content of the recycle bin.
    cell.purge_bin();
    let second = back_up(&to).unwrap();
    assert!(second["copied_bytes"].as_u64() < Some(1_000_000), "{second}");
    assert!(second["pruned"]["freed_bytes"].as_u64() > Some(1_600_000), "{second}");
    assert_eq!(run(SECRET, &["backup", "verify", &to]).unwrap()["intact"], true);
    let refused = run("wrong", &["backup", "list", &to]).unwrap_err();
    assert!(refused.contains(&to), "{refused}");

    until("the audit log has its first segment", WITHIN, || {
        std::fs::metadata(cell.path("audit")).map_err(|error| error.to_string())
    });
    // Everything of the control host is lost. The node's directory is in the same home, and stays.
    cell.kill_all();
    let unlock_key = cell.dir().join("unlock-key").display().to_string();
    std::fs::rename(cell.path("unlock.key"), &unlock_key).expect("the home has its unlock key");
    std::fs::remove_file(cell.path("cell.json")).expect("the home is complete");
    for lost in ["pki", "store", "images", "audit"] {
        std::fs::remove_dir_all(cell.path(lost)).expect("the home has it");
    }
    run(SECRET, &["restore", "--home", &home, "--from", &to, "--unlock-key", &unlock_key, "--yes-new-generation"])
        .unwrap();
    cell.run();
    cell.all_nodes_up();
    let admin = cell.admin();
    assert!(admin.get(&format!("/image/v2/images/{image}/file")).is(200).body == json!(content));
    let storage = Storage(admin);
    storage.attach(&server, &storage.restore(&volume_backup, None));

    let images = format!("http://127.0.0.1:{}/images/cell-1", service.port);
    assert!(back_up(&to).unwrap_err().contains("restored copy"));
    cell.operator(&["config", "set", "cell.replaces_original", "true"]);
    cell.operator(&["config", "set", "image.replicas", "1"]);
    cell.operator(&["config", "set", "image.bucket", &images]);
    until("all blobs are only in the bucket", WITHIN, || {
        if local_blobs(&cell) == 0 { Ok(()) } else { Err("not yet".into()) }
    });
    let third = back_up(&format!("{to}-2")).unwrap();
    let listed = format!("1 volume backup, which is only in the bucket {images}");
    assert!(third["not_included"].to_string().contains(&listed), "{third}");

    // It accepts connections, and never responds.
    let silent = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let hanging = format!("http://{}/images/backups", silent.local_addr().expect("its address"));
    let error = back_up(&hanging).unwrap_err();
    assert!(error.contains(&hanging), "{error}");
}
