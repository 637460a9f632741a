//! Backups and recoveries with the commands of `docs/operator/backup.md` and `docs/operator/recovery.md`, while a guest keeps running.

use cell_tests::rig::manual::Page;
use cell_tests::rig::site::{Package, Release};
use cell_tests::{Storage, until};
use serde_json::json;

use super::site::{CONTROL, SETTLES_WITHIN, Server, Session, Site};

const BACKUP: &str = "operator/backup.md";
const RECOVERY: &str = "operator/recovery.md";
const NODES: &str = "operator/nodes.md";
/// The step that the manuals of earlier releases lack. `restore` and `status` name its command.
const CONFIRM: &str = "Replace the original";
const HOSTS: [&str; 4] = ["c1", "c2", "c3", "n1"];

/// Makes the guest's volumes writable for its users.
const OPEN_VOLUMES: &str = "#!/bin/sh\n( while sleep 1; do chmod 666 /dev/vd[b-z]; done ) > /dev/null 2>&1 &\n";
const FIND_VOLUME: &str = "until [ -w /dev/vd[b-z] ]; do sleep 1; done; disk=$(ls /dev/vd[b-z])";
const CHECKSUM: &str = "head -c 1000000 $disk | md5sum";
const IMAGE: &str = "the content of a tenant's image";

/// Removes all data of a control host. Its agent and its NATS server keep running.
const LOSE_CONTROL_HOST: &str = "systemctl disable --now mainstay-backup.timer mainstay-control mainstay-etcd
    rm -rf /var/lib/mainstay /var/lib/mainstay-etcd /etc/credstore.encrypted/mainstay-unlock
    rm -rf /etc/mainstay/{quorum,host.env,etcd.env,control.env,backup.env}";

/// A running server, and a tenant's data on the control hosts.
struct Tenant<'a> {
    site: &'a Site,
    server: Server,
    incarnation: (String, String),
    session: Session,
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
        let session = server.session(host);
        Tenant { site, server, incarnation, session, image, volume_backup, checksum }
    }

    fn assert_unharmed(&self) {
        let (admin, host) = (self.site.admin(), self.site.host(&self.server.host));
        assert_eq!(self.server.incarnation(host), self.incarnation, "the guest was restarted");
        self.session.assert_alive(self.site);
        assert_eq!(admin.get(&format!("/image/v2/images/{}/file", self.image)).is(200).body, json!(IMAGE));
        let storage = Storage(admin);
        let volume = storage.restore(&self.volume_backup, None);
        storage.attach(&self.server.id, &volume);
        assert_eq!(self.server.ssh_output(host, &format!("{FIND_VOLUME}; {CHECKSUM}")), self.checksum);
        storage.detach(&self.server.id, &volume);
        storage.delete("volume", &volume);
        let log = self.site.host("c1").must("mainstay audit log --resource survivor --json");
        assert!(log.contains("survivor"), "the audit log lacks its early entries: {log}");
    }
}

/// Executes sections of the manual, and remembers their commands.
struct Operator<'a> {
    site: &'a Site,
    executed: Vec<String>,
}

impl<'a> Operator<'a> {
    fn new(site: &'a Site) -> Operator<'a> {
        site.allow_unencrypted_networks();
        Operator { site, executed: Vec::new() }
    }

    #[track_caller]
    fn follow(&mut self, page: &Page, heading: &str) -> String {
        println!("## {heading}");
        let block = page.find_commands(heading);
        let output = self.site.run_manual_block(&block);
        self.executed.push(block);
        output
    }

    /// Waits until the checks of the manual pass.
    fn check_cell(&mut self) {
        let block = Page::read(RECOVERY).find_commands("Check the cell");
        let output = until("the cell passes its checks", SETTLES_WITHIN, || self.site.host("c1").run(&block));
        assert!(!output.contains("absent when the cell was restored"), "{output}");
        self.executed.push(block);
    }

    /// Gives a new cluster settings and data that a recovery must bring back, and backs it up.
    fn fill_and_back_up(&mut self) -> Tenant<'a> {
        let site = self.site;
        site.follow("operator/events.md", "Send events to NATS");
        site.follow("operator/keys.md", "Keep the unlock key elsewhere");
        site.follow("operator/certificates.md", "Certificates");
        site.await_nodes(3);
        let tenant = Tenant::create(site);

        let page = Page::read(BACKUP);
        site.host("c1").must("! systemctl is-enabled --quiet mainstay-backup.timer");
        // The hosts have no network file system, so each has a destination of its own.
        CONTROL.iter().for_each(|host| drop(site.host(host).must("mkdir -p /mnt/backup/mainstay")));
        let first = self.follow(&page, "Back up");
        assert!(first.contains("and 1 volume backup"), "{first}");
        self.set_up_daily_backups();
        let verified = self.follow(&page, "Verify a backup");
        assert!(verified.contains("not included: the disks of guests") && verified.contains("key opens"), "{verified}");
        for heading in ["Delete old snapshots", "Back up only the records", "Verify stored data"] {
            self.follow(&page, heading);
        }
        self.assert_executed(&page, &[]);
        tenant
    }

    fn set_up_daily_backups(&mut self) {
        let page = Page::read(BACKUP);
        self.follow(&page, "Save the unlock keys");
        self.follow(&page, "Back up every day");
        for name in CONTROL {
            let host = self.site.host(name);
            host.must("systemctl is-active mainstay-backup.timer; ls /mnt/backup/mainstay/snapshots/*.json");
        }
    }

    /// Asserts that all commands of a page have run, except those of the sections that are tested `elsewhere`.
    fn assert_executed(&self, page: &Page, elsewhere: &[&str]) {
        let elsewhere: Vec<String> = elsewhere.iter().map(|heading| page.find_commands(heading)).collect();
        for block in page.list_commands() {
            assert!(self.executed.contains(&block) || elsewhere.contains(&block), "no test executes:\n{block}");
        }
    }
}

#[test]
fn cluster_recovers_from_each_loss() {
    let site = Site::new(35, Release::BookwormNode, &HOSTS);
    CONTROL.iter().for_each(|name| site.install(name, &Package::Current.file()));
    site.form_cluster();
    let page = Page::read(RECOVERY);
    let mut operator = Operator::new(&site);
    let tenant = operator.fill_and_back_up();

    site.follow(NODES, "Add a node");
    // In a shared destination, the newest snapshot can be that of any host.
    site.host("c1").must("rm -r /mnt/backup/mainstay; scp -rq c3:/mnt/backup/mainstay /mnt/backup");
    CONTROL.iter().for_each(|host| drop(site.host(host).must(LOSE_CONTROL_HOST)));
    operator.follow(&page, "Restore the cell");
    // The first night of a rehearsal.
    let list_files = || site.host("c1").must("find /mnt/backup -type f | sort");
    let original = list_files();
    assert!(site.host("c1").run("systemctl start mainstay-backup").is_err());
    assert_eq!(list_files(), original);
    operator.follow(&page, CONFIRM);
    site.host("c1").must("systemctl start mainstay-backup");
    operator.follow(&page, "Join the other control hosts");
    // The node that joined after the backup is up too.
    site.await_nodes(4);
    operator.follow(&page, "Join a node again");
    site.follow(NODES, "Remove a host");
    site.await_cluster();
    operator.check_cell();
    CONTROL.iter().for_each(|host| drop(site.host(host).must("grep -e --nats /etc/mainstay/control.env")));
    tenant.assert_unharmed();
    site.server("created after the recovery").delete();

    site.host("c3").must("systemctl stop mainstay-etcd; rm -r /var/lib/mainstay-etcd");
    operator.follow(&page, "Replace a member of etcd");
    site.await_cluster();
    operator.check_cell();

    operator.set_up_daily_backups();
    for name in ["c1", "c2"] {
        site.host(name).must("systemctl stop mainstay-etcd; rm -r /var/lib/mainstay-etcd/member");
    }
    for heading in ["Recover from the loss of etcd", "Restore the cell", CONFIRM, "Join the other control hosts"] {
        operator.follow(&page, heading);
    }
    site.await_cluster();
    operator.check_cell();
    tenant.assert_unharmed();
    operator.assert_executed(&page, &["Replace a control host"]);
}

#[test]
fn cluster_is_restored_on_new_machines() {
    let mut site = Site::with_packages(47, Release::BookwormNode, &CONTROL);
    site.form_cluster();
    let lost = CONTROL.map(|name| site.server(&format!("lost-{name}")).id);
    site.follow(BACKUP, "Back up");
    site.follow(BACKUP, "Save the unlock keys");
    let archive = site.host("c1").must("tar -C / -c mnt/backup root/unlock-keys | base64");
    CONTROL.iter().for_each(|name| site.lose_host(name));
    for name in CONTROL {
        site.replace_host(name);
        site.install(name, &Package::Current.file());
    }

    // The first host's backup is restored on the second.
    site.host("c2").write(&archive, "~/archive");
    site.host("c2").must("base64 --decode ~/archive | tar -C / -x");
    let page = Page::read(RECOVERY);
    site.run_manual_block_on("c2", &page.find_commands("Restore the cell"));
    site.run_manual_block_on("c2", &page.find_commands(CONFIRM));
    let join = page.find_commands("Join the other control hosts").replace(" --control-only", "");
    site.run_manual_block(&join.replace("c1", "RESTORED").replace("c2", "c1").replace("RESTORED", "c2"));

    let admin = site.admin();
    for id in &lost {
        admin.reaches(id, "ERROR");
        admin.delete(&format!("/compute/v2.1/servers/{id}")).is(204);
        admin.vanishes(id);
    }
    site.await_cluster();
    Operator::new(&site).check_cell();
    site.server("afterwards").delete();
}

/// The cluster and recovery pages of 0.2.0, with the current package.
#[test]
fn released_cluster_commands_still_work() {
    let site = Site::new(36, Release::BookwormNode, &HOSTS);
    site.form_released_cluster(&Package::Current.file());
    let page = Page::read_released("recovery.md");
    let nodes = Page::read_released("nodes.md");
    let prepare = "1. Prepare the hosts";
    let mut operator = Operator::new(&site);
    let tenant = operator.fill_and_back_up();

    operator.follow(&nodes, "Add a node");
    CONTROL.iter().for_each(|host| drop(site.host(host).must(LOSE_CONTROL_HOST)));
    for heading in [
        prepare,
        "2. Restore the keys and settings",
        "3. Start an empty etcd",
        "4. Restore the cell",
        "5. Join the other control hosts",
    ] {
        operator.follow(&page, heading);
    }
    site.follow(RECOVERY, CONFIRM);
    site.await_nodes(4);
    operator.follow(&page, "Join a node again");
    operator.follow(&nodes, "Remove a host");
    operator.check_cell();
    site.host("c3").must("grep -q -e --nats /etc/mainstay/control.env");
    tenant.assert_unharmed();
    site.server("created after the recovery").delete();

    site.host("c3").must(LOSE_CONTROL_HOST);
    site.run_manual_block(&page.find_commands(prepare).replace("for n in 1 2 3", "for n in 3"));
    operator.follow(&page, "Replace a control host");
    operator.follow(&page, "Replace a member of etcd");
    operator.check_cell();

    operator.set_up_daily_backups();
    operator.follow(&page, "Recover from the loss of etcd");
    site.follow(RECOVERY, CONFIRM);
    operator.check_cell();
    tenant.assert_unharmed();
    operator.assert_executed(&page, &["Recover a cell on one host"]);
    until("the status has no problem", SETTLES_WITHIN, || site.host("c1").run("mainstay status --check"));
}

/// Backs up a cell on one host, removes its home and settings, and recovers it: by this manual, and by that of 0.2.0.
pub(crate) fn recover_one_host(site: &Site, server: &Server) {
    let host = site.host("c1");
    let mut operator = Operator::new(site);
    let incarnation = server.incarnation(host);
    host.must("echo KEEP=5 > /etc/mainstay/backup.env; mainstay host save");
    for block in [
        Page::read(RECOVERY).find_commands("Restore the cell"),
        Page::read_released("recovery.md").find_commands("Recover a cell on one host"),
    ] {
        site.follow(BACKUP, "Back up");
        host.must("cp /var/lib/mainstay/unlock.key ~/unlock-keys");
        host.must("systemctl stop mainstay-control; rm -r /var/lib/mainstay");
        assert!(host.run("systemctl start mainstay-control").is_err());
        let state = host.must("systemctl show --value --property=SubState mainstay-control");
        assert_eq!(state, "failed", "it does not loop");
        host.must("rm -r /etc/mainstay");
        site.run_manual_block(&block);
        site.follow(RECOVERY, CONFIRM);
        operator.check_cell();
        assert_eq!(server.incarnation(host), incarnation);
        assert_eq!(host.must("cat /etc/mainstay/backup.env"), "KEEP=5");
    }
}
