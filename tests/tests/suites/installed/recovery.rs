//! Backups and recoveries with the commands of `docs/operator/backup.md` and `docs/operator/recovery.md`, while a guest keeps running.

use std::time::Duration;

use cell_tests::rig::site::{commands, section};
use cell_tests::{Storage, until};
use serde_json::json;

use super::site::{NO_WIREGUARD, Server, Site};

const BACKUP: &str = "operator/backup.md";
const RECOVERY: &str = "operator/recovery.md";
const PREPARE: &str = "1. Prepare the hosts";
const CHECK: &str = "6. Check the cell";
const ONE_HOST: &str = "Recover a cell on one host";
const CONTROL: [&str; 3] = ["c1", "c2", "c3"];
const WITHIN: Duration = Duration::from_secs(180);

/// Makes the guest's volumes writable for its users.
const OPEN_VOLUMES: &str = "#!/bin/sh\n( while sleep 1; do chmod 666 /dev/vd[b-z]; done ) > /dev/null 2>&1 &\n";
const FIND_VOLUME: &str = "until [ -w /dev/vd[b-z] ]; do sleep 1; done; disk=$(ls /dev/vd[b-z])";
const CHECKSUM: &str = "head -c 1000000 $disk | md5sum";
const IMAGE: &str = "the content of a tenant's image";

/// Removes all data of a control host. Its agent and its NATS server keep running.
const LOSE_CONTROL_HOST: &str = "systemctl disable --now mainstay-backup.timer mainstay-control mainstay-etcd
    rm -rf /var/lib/mainstay /var/lib/mainstay-etcd /etc/credstore.encrypted/mainstay-unlock
    rm -rf /etc/mainstay/{quorum,host.env,etcd.env,control.env,backup.env}";

/// Executes sections of the manual, and remembers their commands.
struct Operator<'a> {
    site: &'a Site,
    executed: Vec<String>,
}

impl Operator<'_> {
    #[track_caller]
    fn follow(&mut self, page: &str, heading: &str) -> String {
        let block = section(page, heading);
        let output = self.site.run_manual_block(&block);
        println!("## {heading}\n{output}");
        self.executed.push(block);
        output
    }

    /// Waits until the checks of the manual pass.
    fn check_cell(&mut self) {
        let block = section(RECOVERY, CHECK);
        let output = until("the cell passes its checks", WITHIN, || self.site.host("c1").run(&block));
        assert!(!output.contains("absent when the cell was restored"), "{output}");
        self.executed.push(block);
    }

    fn set_up_daily_backups(&mut self) {
        self.follow(BACKUP, "Save the unlock keys");
        self.follow(BACKUP, "Back up every day");
        for host in CONTROL {
            self.site
                .host(host)
                .must("systemctl is-active mainstay-backup.timer; ls /mnt/backup/mainstay/snapshots/*.json");
        }
    }
}

/// A running server, and a tenant's data on the control hosts.
struct Tenant<'a> {
    site: &'a Site,
    server: Server,
    incarnation: (String, String),
    image: String,
    volume_backup: String,
    checksum: String,
}

impl<'a> Tenant<'a> {
    fn create(site: &'a Site) -> Tenant<'a> {
        let server = site.server_with_user_data("survivor", Some(OPEN_VOLUMES));
        let (admin, host) = (site.admin(), site.host(&server.host));
        let body = json!({ "name": "mine", "disk_format": "raw", "container_format": "bare" });
        let image = admin.post("/image/v2/images", &body).is(201).text("/id");
        let (path, octets) = (format!("/image/v2/images/{image}/file"), [("content-type", "application/octet-stream")]);
        admin.send("PUT", &path, &octets, Some(IMAGE.as_bytes())).expect("it is answered").is(204);

        let (storage, incarnation) = (Storage(admin), server.incarnation(host));
        let volume = storage.create(&json!({ "size": 1 }));
        storage.attach(&server.id, &volume);
        let checksum =
            server.ssh_output(host, &format!("{FIND_VOLUME}; head -c 1000000 /dev/urandom > $disk; sync; {CHECKSUM}"));
        let volume_backup = storage.back_up(&volume);
        storage.detach(&server.id, &volume);
        storage.delete("volume", &volume);
        Tenant { site, server, incarnation, image, volume_backup, checksum }
    }

    fn assert_unharmed(&self) {
        let (admin, host) = (self.site.admin(), self.site.host(&self.server.host));
        assert_eq!(self.server.incarnation(host), self.incarnation, "the guest was restarted");
        assert_eq!(admin.get(&format!("/image/v2/images/{}/file", self.image)).is(200).body, json!(IMAGE));
        let storage = Storage(admin);
        let volume = storage.restore(&self.volume_backup, None);
        storage.attach(&self.server.id, &volume);
        assert_eq!(self.server.ssh_output(host, &format!("{FIND_VOLUME}; {CHECKSUM}")), self.checksum);
        storage.detach(&self.server.id, &volume);
        storage.delete("volume", &volume);
        let log = self.site.host("c1").must("mainstay audit log --resource web-1 --json");
        assert!(log.contains("web-1"), "the audit log lacks its early entries: {log}");
    }
}

/// Otherwise `status --check` cannot pass on a kernel without WireGuard.
fn allow_unencrypted_networks(site: &Site) {
    if site.host("c1").must("mainstay status --json").contains(NO_WIREGUARD) {
        site.host("c1").must("mainstay config set network.encryption off");
    }
}

/// Executes both pages on the cluster, and adds and removes the node `n1` meanwhile.
pub(crate) fn back_up_and_recover(site: &Site) {
    let (c1, tenant) = (site.host("c1"), Tenant::create(site));
    let mut operator = Operator { site, executed: Vec::new() };
    allow_unencrypted_networks(site);
    c1.must("! systemctl is-enabled --quiet mainstay-backup.timer");
    // The hosts have no network file system, so each has a destination of its own.
    CONTROL.iter().for_each(|host| drop(site.host(host).must("mkdir -p /mnt/backup/mainstay")));
    let first = operator.follow(BACKUP, "Back up");
    assert!(first.contains("and 1 volume backup"), "{first}");
    operator.set_up_daily_backups();
    let verified = operator.follow(BACKUP, "Verify a backup");
    assert!(verified.contains("not included: the disks of guests") && verified.contains("key opens"), "{verified}");
    for heading in ["Delete old snapshots", "Back up only the records", "Verify stored data"] {
        operator.follow(BACKUP, heading);
    }

    operator.follow("operator/nodes.md", "Add a node");
    CONTROL.iter().for_each(|host| drop(site.host(host).must(LOSE_CONTROL_HOST)));
    for heading in [
        PREPARE,
        "2. Restore the keys and settings",
        "3. Start an empty etcd",
        "4. Restore the cell",
        "5. Join the other control hosts",
    ] {
        operator.follow(RECOVERY, heading);
    }
    until("the node that joined after the backup is up too", WITHIN, || site.nodes_up(4));
    operator.follow(RECOVERY, "Join a node again");
    operator.follow("operator/nodes.md", "Remove a host");
    operator.check_cell();
    site.host("c3").must("grep -q -e --nats /etc/mainstay/control.env");
    tenant.assert_unharmed();
    site.server("created after the recovery").delete();

    site.host("c3").must(LOSE_CONTROL_HOST);
    site.run_manual_block(&section(RECOVERY, PREPARE).replace("for n in 1 2 3", "for n in 3"));
    operator.follow(RECOVERY, "Replace a control host");
    operator.follow(RECOVERY, "Replace a member of etcd");
    operator.check_cell();

    operator.set_up_daily_backups();
    operator.follow(RECOVERY, "Recover from the loss of etcd");
    operator.check_cell();
    tenant.assert_unharmed();

    operator.executed.push(section(RECOVERY, ONE_HOST));
    for block in [BACKUP, RECOVERY].into_iter().flat_map(commands) {
        assert!(operator.executed.contains(&block), "no test executes:\n{block}");
    }
    until("the status has no problem", WITHIN, || c1.run("mainstay status --check"));
}

/// Backs up a cell on one host, removes its home and settings, and recovers it.
pub(crate) fn recover_one_host(site: &Site, server: &Server) {
    let (host, mut operator) = (site.host("c1"), Operator { site, executed: Vec::new() });
    let incarnation = server.incarnation(host);
    allow_unencrypted_networks(site);
    operator.follow(BACKUP, "Back up");
    host.must(
        "cp /var/lib/mainstay/unlock.key ~/unlock-keys; systemctl stop mainstay-control; rm -r /var/lib/mainstay",
    );
    assert!(host.run("systemctl start mainstay-control").is_err());
    assert_eq!(host.must("systemctl show --value --property=SubState mainstay-control"), "failed", "it does not loop");
    host.must("rm -r /etc/mainstay");
    operator.follow(RECOVERY, ONE_HOST);
    operator.check_cell();
    assert_eq!(server.incarnation(host), incarnation);
}
