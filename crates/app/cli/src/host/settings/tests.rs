//! Tests of the archive, between temporary directories that stand for hosts.

use super::*;

const OLD: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 1));
const NEW: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 4));

fn write(root: &Path, path: &str, content: impl AsRef<[u8]>) {
    let file = resolve(root, Path::new(path));
    fs::create_dir_all(file.parent().unwrap()).unwrap();
    fs::write(&file, content).unwrap();
    fs::set_permissions(file, Permissions::from_mode(0o640)).unwrap();
}

fn read(root: &Path, path: &str) -> String {
    fs::read_to_string(resolve(root, Path::new(path))).unwrap()
}

#[test]
fn replacement_gets_settings_without_the_identity() {
    let old = tempfile::tempdir().unwrap();
    let options =
        "OPTIONS=--dns-listen=10.0.0.1:53 --listen 10.0.0.10:443 --nats 10.0.0.1:4222 --tls-cert /srv/api.pem\n";
    write(old.path(), CONTROL_FILE, format!("ADDRESS=10.0.0.1\n{options}"));
    write(old.path(), "/etc/mainstay/etcd.env", "CLUSTER=c1=x\nSTATE=new\nETCD_ELECTION_TIMEOUT=2000\n");
    for path in [
        AGENT_FILE,
        "/srv/api.pem",
        "/etc/mainstay/host.env",
        "/etc/mainstay/quorum/member.key",
        "/var/lib/mainstay/fence/n1",
    ] {
        write(old.path(), path, "old\n");
    }
    std::os::unix::fs::symlink(old.path().join("srv/api.pem"), old.path().join("var/lib/mainstay/fence/link")).unwrap();
    let saved = unpack(&pack(&mut collect(old.path(), OLD).unwrap()).unwrap()).unwrap();
    assert_eq!(saved.omitted, ["/var/lib/mainstay/fence/link"]);

    let new = tempfile::tempdir().unwrap();
    write(new.path(), AGENT_FILE, "own\n");
    let installed = install(new.path(), &saved, NEW).unwrap();
    assert_eq!(installed, [CONTROL_FILE, "/etc/mainstay/etcd.env", "/srv/api.pem", "/var/lib/mainstay/fence/n1"]);
    assert_eq!(read(new.path(), CONTROL_FILE), options.replace("10.0.0.1:53", "10.0.0.4:53"));
    assert_eq!(read(new.path(), "/etc/mainstay/etcd.env"), "ETCD_ELECTION_TIMEOUT=2000\n");
    assert_eq!(read(new.path(), AGENT_FILE), "own\n");
    assert_eq!(new.path().join("srv/api.pem").metadata().unwrap().mode() & 0o777, 0o640);
    assert!(install(new.path(), &saved, NEW).unwrap().is_empty());
}

#[test]
fn incompressible_file_is_omitted_and_named() {
    let root = tempfile::tempdir().unwrap();
    let hash = |number: u32| ring::digest::digest(&ring::digest::SHA256, &number.to_be_bytes()).as_ref().to_vec();
    write(root.path(), "/etc/mainstay/old.tar.gz", (0..4000).flat_map(hash).collect::<Vec<u8>>());
    write(root.path(), SECURE_BOOT_FILE, vec![0xff; 540_672]);
    write(root.path(), AGENT_FILE, "OPTIONS=--vcpus 3\n");
    let saved = unpack(&pack(&mut collect(root.path(), OLD).unwrap()).unwrap()).unwrap();
    assert_eq!(saved.omitted, ["/etc/mainstay/old.tar.gz"]);
    assert_eq!(saved.files.len(), 2);
}

#[test]
fn file_outside_the_settings_is_refused() {
    let root = tempfile::tempdir().unwrap();
    for path in ["/etc/other", "/etc/mainstay/../other", "/etc/mainstay-other/file", "etc/other"] {
        let file = HostFile { path: path.to_owned(), ..HostFile::default() };
        assert!(install(root.path(), &HostSettings { files: vec![file], ..HostSettings::default() }, NEW).is_err());
    }
    assert_eq!(fs::read_dir(root.path()).unwrap().count(), 0);
}
