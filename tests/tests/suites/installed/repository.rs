//! Installs and upgrades the package from a release's apt repository, which the host serves on loopback.

use cell_tests::rig::manual::Page;
use cell_tests::rig::site::{Package, Release};
use cell_tests::until;

use super::INSTALL;
use super::site::{SETTLES_WITHIN, Site};

const URL: &str = "http://127.0.0.1:8000";
/// Answers one request for a file in `/srv/apt`. apt escapes `~` and `+` in versions.
const WEB_SERVER: &str = r#"read -r _ path _
while read -r line && [ ${#line} -gt 1 ]; do :; done
file=/srv/apt$(printf %b "${path//%/\\x}")
[ -f "$file" ] && status='200 OK' || { status='404 Not Found'; file=/dev/null; }
printf 'HTTP/1.1 %s\r\nConnection: close\r\nContent-Length: %s\r\n\r\n' "$status" "$(stat -c %s "$file")"
cat "$file"
"#;

/// Replaces the served repository with one that `cargo xtask` has built.
fn publish(site: &Site, state: &str) {
    let dir = Package::Current.file().with_file_name("../repository").join(state);
    for file in std::fs::read_dir(dir).expect("`cargo xtask test --suite installed` builds it") {
        let file = file.expect("it can be listed");
        site.host("c1").put(&file.path(), &format!("/srv/apt/{}", file.file_name().display()));
    }
}

#[test]
fn package_is_installed_and_upgraded_from_a_repository() {
    let site = Site::new(29, Release::Trixie, &["c1"]);
    let host = site.host("c1");
    host.write(WEB_SERVER, "/srv/server");
    host.must("mkdir /srv/apt; systemd-run systemd-socket-activate --inetd -a -l 127.0.0.1:8000 bash /srv/server");
    until("the web server listens", SETTLES_WITHIN, || host.run("ss -ltn | grep :8000"));
    publish(&site, "first");
    host.must("cp /srv/apt/mainstay.gpg ~");
    let commands = Page::read(INSTALL).find_commands("From an apt repository");
    site.run_manual_block(&format!("REPOSITORY={URL}\n{commands}"));
    site.follow(INSTALL, "A permanent cell on one host");
    site.await_nodes(1);
    let server = site.server("stays");
    let boot_id = server.ssh_output(host, "cat /proc/sys/kernel/random/boot_id");

    publish(&site, "second");
    host.must("sed -i s/Origin/origin/ /srv/apt/InRelease; ! apt-get update --error-on=any");
    publish(&site, "second");
    let is_newer = || host.must("dpkg-query --show mainstay").ends_with("+newer");
    host.must("apt-get update --error-on=any; apt-get -y upgrade");
    assert!(!is_newer(), "the package is held");
    host.must("apt-get -y --allow-change-held-packages install mainstay");
    assert!(is_newer());
    site.await_nodes(1);
    assert_eq!(server.ssh_output(host, "cat /proc/sys/kernel/random/boot_id"), boot_id);
}
