//! `mainstay dev --preset`: the cloud for trials and tests.

use std::io::{BufRead as _, BufReader};
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::process::CommandExt as _;
use std::process::{Command, Stdio};

use cell_tests::{Cell, Client, command};
use serde_json::{Value, json};

const NOBODY: u32 = 65_534;
/// YAML would read it as a mapping with a comment.
const PASSWORD: &str = "a: 'b' #\"c\"";

fn create_server(client: &Client, name: &str) -> String {
    let image = client.get("/image/v2/images?name=cirros-0.6.3-x86_64-disk").is(200).text("/images/0/id");
    let server = json!({ "server": { "name": name, "flavorRef": "42", "imageRef": image } });
    client.post("/compute/v2.1/servers", &server).is(202).text("/server/id")
}

/// The error of a start with these options.
fn describe_refusal(cell: &Cell, options: &[&str]) -> String {
    let output = cell.command(&["dev"]).args(options).output().expect("the program starts");
    assert!(!output.status.success());
    String::from_utf8_lossy(&output.stderr).into_owned()
}

#[test]
fn preset_serves_its_users_and_injects_failures() {
    let mut cell = Cell::of_fakes(2);
    cell.set_options(&["--preset", "DevStack", "--password", PASSWORD, "--fake-failure-name", "doomed"]);
    cell.run();
    let log = std::fs::read_to_string(cell.log("dev")).unwrap();
    let console =
        log.lines().find_map(|line| line.trim().strip_prefix(&cell.url())).expect("it prints the console's URL");
    let page = cell.anonymous().send("GET", console, &[("accept", "text/html")], None).unwrap().is(200);
    assert!(page.headers["content-type"].starts_with("text/html"));

    let demo = cell.anonymous().login("demo", PASSWORD, "demo");
    let server = create_server(&demo, "web");
    assert!(demo.reaches(&server, "ACTIVE").to_string().contains("\"10.0.0."));
    demo.reaches(&create_server(&demo, "a doomed one"), "ERROR");

    let port = demo.get(&format!("/network/v2.0/ports?device_id={server}")).text("/ports/0/id");
    let public = demo.get("/network/v2.0/networks?name=public").text("/networks/0/id");
    let floating = json!({ "floatingip": { "floating_network_id": public, "port_id": port } });
    let address = demo.post("/network/v2.0/floatingips", &floating).is(201).text("/floatingip/floating_ip_address");
    assert!(address.starts_with("203.0.113."), "{address}");
    cell.anonymous().login("demo_reader", PASSWORD, "demo").delete(&format!("/compute/v2.1/servers/{server}")).is(403);
    cell.anonymous().login("alt_demo", PASSWORD, "alt_demo").show(&server).is(404);
    let mut client = command();
    client.args(["bin", "list", "--os-cloud", "devstack"]);
    let listed = client.env("OS_CLIENT_CONFIG_FILE", cell.home().join("clouds.yaml")).output().unwrap();
    assert!(listed.status.success(), "{listed:?}");
    let status: Value = serde_json::from_slice(&cell.command(&["status", "--json"]).output().unwrap().stdout).unwrap();
    assert_eq!(status["problems"], json!([]));

    cell.admin().delete("/compute/v2.1/flavors/84").is(202);
    cell.stop();
    assert!(describe_refusal(&cell, &["--preset=devstack", "--password=other"]).contains("another password"));
    assert!(describe_refusal(&cell, &["--preset=devstack", "--driver=qemu"]).contains("no real guests"));
    cell.set_options(&["--fake-failure-rate", "100%", "--fake-delay", "10ms"]);
    cell.run();
    demo.reaches(&server, "ACTIVE");
    demo.reaches(&create_server(&demo, "web"), "ERROR");
    demo.get("/compute/v2.1/flavors/84").is(404);
}

#[test]
fn preset_is_refused_for_an_ordinary_cell() {
    let cell = Cell::of_fakes(1);
    assert!(cell.command(&["init", "--driver", "fake"]).output().unwrap().status.success());
    assert!(describe_refusal(&cell, &["--preset=devstack"]).contains("created without this preset"));
}

#[test]
fn preset_needs_no_privilege_program_or_home() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::set_permissions(dir.path(), std::fs::Permissions::from_mode(0o777)).unwrap();
    // The build directory may be private.
    let program = dir.path().join("mainstay");
    assert!(Command::new("cp").arg(command().get_program()).arg(&program).status().unwrap().success());
    let mut dev = Command::new(program);
    dev.args(["dev", "--preset", "devstack", "--listen", "127.0.0.1:0"]).stdout(Stdio::piped());
    dev.env_clear().env("PATH", dir.path()).env("TMPDIR", dir.path()).uid(NOBODY).gid(NOBODY);
    let mut dev = dev.stderr(Stdio::null()).spawn().unwrap();
    let line = BufReader::new(dev.stdout.take().unwrap()).lines().next();
    rustix::process::kill_process(rustix::process::Pid::from_child(&dev), rustix::process::Signal::TERM).unwrap();
    assert!(dev.wait().unwrap().success());
    assert!(line.unwrap().unwrap().starts_with("ready https://127.0.0.1:"));
    assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 1, "its home is removed");
}
