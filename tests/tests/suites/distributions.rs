//! A distribution's official cloud image with its packaged cloud-init, which is the first image that users upload.
//!
//! A long suite: emulated guests take minutes to boot, so each boot checks as much as possible. Needs root, QEMU and
//! the images built by `cargo xtask guest-image --cloud`.

use std::path::{Path, PathBuf};
use std::time::Duration;

use cell_tests::{Cell, Guests, until};
use serde_json::{Value, json};

/// With emulated, busy vCPUs, cloud-init finishes minutes after the kernel starts.
pub(super) const DONE_WITHIN: Duration = Duration::from_secs(1200);
pub(super) const USER: &str = "debian";
/// Generating the other host key types takes another minute under emulation.
const USER_DATA: &str = "#cloud-config\nssh_genkeytypes: [ed25519]\nwrite_files:\n- path: /etc/motto\n  content: Grüße, world\n\
    runcmd:\n- [sh, -c, 'echo done > /run/user-data-was-run']\n";

fn image(name: &str) -> PathBuf {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../target/guest").join(name);
    assert!(path.exists(), "{} is missing: `cargo xtask guest-image --cloud --help`", path.display());
    path
}

/// Uploads an image with these properties and returns its id.
pub(super) fn upload(guests: &Guests, name: &str, properties: &Value) -> String {
    let mut body = json!({ "name": name, "disk_format": "qcow2", "container_format": "bare" });
    let all = properties.as_object().into_iter().flatten();
    all.for_each(|(key, value)| body[key] = value.clone());
    let id = guests.admin.post("/image/v2/images", &body).is(201).text("/id");
    let content = std::fs::read(image(name)).expect("the image can be read");
    let types = [("content-type", "application/octet-stream")];
    let sent = guests.admin.send("PUT", &format!("/image/v2/images/{id}/file"), &types, Some(&content));
    sent.expect("the upload is answered").is(204);
    id
}

/// Creates a server large enough for a distribution, and waits until its user data has run. Returns its id and address.
pub(super) fn create(guests: &mut Guests, name: &str, image: &str, more: &Value) -> (String, String) {
    let id = create_server(guests, name, image, USER_DATA, more);
    let address = guests.address(&id);
    done(guests, &id, &address);
    (id, address)
}

/// Creates a server large enough for a distribution.
fn create_server(guests: &mut Guests, name: &str, image: &str, user_data: &str, more: &Value) -> String {
    let mut body = guests.server(name, user_data);
    // m1.medium: 1 GB of memory, 10 GB of disk.
    body["server"]["flavorRef"] = json!("3");
    body["server"]["imageRef"] = json!(image);
    more.as_object().into_iter().flatten().for_each(|(key, value)| body["server"][key] = value.clone());
    let id = guests.admin.post("/compute/v2.1/servers", &body).is(202).text("/server/id");
    guests.servers.push(id.clone());
    guests.admin.reaches(&id, "ACTIVE");
    id
}

fn done(guests: &Guests, id: &str, address: &str) {
    until("user data has run", DONE_WITHIN, || {
        let output = guests.login.run_as(USER, address, "cat /run/user-data-was-run");
        output.map_err(|error| format!("{error}\n{}", console(guests, id, 5)))
    });
}

/// The last lines of a server's console.
fn console(guests: &Guests, id: &str, lines: u32) -> String {
    let question = json!({ "os-getConsoleOutput": { "length": lines } });
    let answer = guests.admin.post(&format!("/compute/v2.1/servers/{id}/action"), &question).is(200);
    answer.text("/output")
}

#[track_caller]
pub(super) fn ssh_output(guests: &Guests, address: &str, command: &str) -> String {
    guests.login.run_as(USER, address, command).unwrap_or_else(|error| panic!("{command}: {error}"))
}

/// Checks the configuration that every such server must have, regardless of its datasource.
fn assert_configured(guests: &Guests, address: &str, name: &str) {
    assert_eq!(ssh_output(guests, address, "hostname"), name);
    assert_eq!(ssh_output(guests, address, "cat /etc/motto"), "Grüße, world");
    assert_eq!(ssh_output(guests, address, "sudo -n id -u"), "0");
    assert_eq!(ssh_output(guests, address, "cloud-init status"), "status: done");
    let root: u64 =
        ssh_output(guests, address, "df --output=size -BG / | tail -1 | tr -dc 0-9").parse().expect("a number");
    assert!(root >= 9, "the root file system has grown to the flavor's disk: {root} GB");
    assert!(ssh_output(guests, address, "cat /etc/resolv.conf").contains("nameserver"));
    let routes = ssh_output(guests, address, "ip -4 route show default");
    assert_eq!(routes.lines().count(), 1, "{routes}");
}

#[test]
fn debian_boots_with_metadata_service_and_bios() {
    let mut guests = Guests::start(Cell::of_guests());
    let image = upload(
        &guests,
        "debian.qcow2",
        &json!({ "hw_qemu_guest_agent": "yes", "os_require_quiesce": "yes", "os_admin_user": USER }),
    );
    let (id, address) = create(&mut guests, "web-1", &image, &json!({}));
    assert_configured(&guests, &address, "web-1");
    assert!(ssh_output(&guests, &address, "cat /run/cloud-init/result.json").contains("OpenStack"));

    guests.admin.server_action(&id, &json!({ "changePassword": { "adminPass": "pâté: it's new" } }));
    until("the guest agent has set the password", DONE_WITHIN, || {
        let check = r#"printf "pâté: it's new\0" | sudo /usr/sbin/unix_chkpwd debian nonull"#;
        guests.login.run_as(USER, &address, check)
    });
    guests.admin.reaches(&id, "ACTIVE");

    // The image requires a freeze, so the backup fails without one. With a second disk, the guest is also paused.
    let storage = cell_tests::Storage(guests.admin.clone());
    let volume = storage.create(&json!({ "size": 1 }));
    storage.attach(&id, &volume);
    let backup = json!({ "createBackup": { "name": "frozen", "backup_type": "test", "rotation": 1 } });
    let backup = guests.admin.begin_image(&id, &backup);
    let actions = || guests.admin.get(&format!("/compute/v2.1/servers/{id}/os-instance-actions")).body;
    assert!(guests.admin.await_image(&backup).is_some(), "the backup has failed: {}", actions());
    guests.admin.delete(&format!("/image/v2/images/{backup}")).is(204);
    let log = ssh_output(&guests, &address, "touch thawed && sync && sudo journalctl -b | grep qemu-ga");
    assert!(log.contains("guest-fsfreeze called"), "{log}");
    storage.detach(&id, &volume);
    storage.delete("volume", &volume);

    // After a reboot, cloud-init recognises its instance and changes nothing.
    let key = ssh_output(&guests, &address, "cat /etc/ssh/ssh_host_ed25519_key.pub");
    guests.admin.server_action(&id, &json!({ "reboot": { "type": "SOFT" } }));
    until("it has booted again", DONE_WITHIN, || {
        let up = guests.login.run_as(USER, &address, "test ! -e /run/user-data-was-run && cloud-init status --wait")?;
        if up.ends_with("status: done") { Ok(()) } else { Err(up) }
    });
    assert_eq!(ssh_output(&guests, &address, "cat /etc/ssh/ssh_host_ed25519_key.pub"), key);
    guests.end_empty();
}

#[test]
fn debian_boots_with_config_drive_and_uefi() {
    let mut guests = Guests::start(Cell::of_guests());
    let image = upload(&guests, "debian-networkmanager.qcow2", &json!({ "hw_firmware_type": "uefi" }));
    // A subnet without DHCP. Only the shared network is reachable from here, so the server is on that one too.
    let network = guests.admin.post("/network/v2.0/networks", &json!({ "network": { "name": "still" } })).is(201);
    let network = network.text("/network/id");
    let subnet = json!({ "subnet": {
        "network_id": network, "ip_version": 4, "cidr": "10.81.7.0/24", "enable_dhcp": false, "gateway_ip": null,
    }});
    guests.admin.post("/network/v2.0/subnets", &subnet).is(201);
    let private = guests.admin.get("/network/v2.0/networks?name=private").is(200).text("/networks/0/id");
    let more = json!({ "config_drive": true, "networks": [{ "uuid": private }, { "uuid": network }] });
    let (_, address) = create(&mut guests, "still-1", &image, &more);
    assert_configured(&guests, &address, "still-1");
    assert!(ssh_output(&guests, &address, "ip -4 -o address").contains("10.81.7."), "the static address is set");
    assert_eq!(ssh_output(&guests, &address, "test -d /sys/firmware/efi && echo uefi"), "uefi");
    guests.end_empty();
}

/// Prints an IPv6-only guest's configuration on its console, because it is not reachable from here.
const REPORT_USER_DATA: &str = "#cloud-config
ssh_genkeytypes: [ed25519]
runcmd:
- |
  card=$(ip -6 -o route show default | sed 's/.* dev \\([^ ]*\\).*/\\1/')
  python3 - $card > /dev/ttyS0 <<'END'
  import http.client, json, subprocess, sys
  service = http.client.HTTPConnection(f'fe80::a9fe:a9fe%{sys.argv[1]}', 80, timeout=30)
  service.request('GET', '/openstack/latest/meta_data.json')
  about = json.load(service.getresponse())
  run = lambda command: subprocess.run(command, shell=True, capture_output=True, text=True).stdout.split()
  print('\\ntold', json.dumps({
    'name': about['name'], 'host': run('hostname'), 'addresses': run('ip -o address show scope global'),
    'routes': run('ip -6 -o route show default | wc -l'), 'servers': run('cat /run/systemd/resolve/resolv.conf'),
    'keys': run('wc -l < ~debian/.ssh/authorized_keys')}), flush=True)
  END
";

#[test]
fn debian_boots_with_ipv6_only() {
    let mut guests = Guests::start(Cell::of_guests());
    let image = upload(&guests, "debian.qcow2", &json!({}));
    let network = guests.admin.post("/network/v2.0/networks", &json!({ "network": { "name": "six" } })).is(201);
    let network = network.text("/network/id");
    let subnet = json!({ "subnet": {
        "network_id": network, "ip_version": 6, "cidr": "fd81:7::/64", "dns_nameservers": ["fd81:7::53"],
        "ipv6_ra_mode": "slaac", "ipv6_address_mode": "slaac",
    }});
    guests.admin.post("/network/v2.0/subnets", &subnet).is(201);

    let id =
        create_server(&mut guests, "six-1", &image, REPORT_USER_DATA, &json!({ "networks": [{ "uuid": network }] }));
    let report = until("the guest reports its configuration", DONE_WITHIN, || {
        let console = console(&guests, &id, 200);
        let report = console.lines().find_map(|line| line.strip_prefix("told "));
        let last = console.lines().rev().take(5).collect::<Vec<_>>().join("\n");
        report.and_then(|report| serde_json::from_str::<Value>(report).ok()).ok_or(last)
    });
    assert_eq!((&report["name"], &report["host"]), (&json!("six-1"), &json!(["six-1"])), "{report}");
    assert!(report["addresses"].to_string().contains("fd81:7::"), "{report}");
    assert!(report["servers"].to_string().contains("fd81:7::53"), "{report}");
    assert_eq!((&report["routes"], &report["keys"]), (&json!(["1"]), &json!(["1"])), "{report}");
    guests.end_empty();
}
