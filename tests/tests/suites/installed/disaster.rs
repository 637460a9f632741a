//! The manual's page on the loss of the site: `c1` to `c3` are destroyed with the bucket's objects, and return as `c4` to `c6`.

#![expect(clippy::disallowed_methods, reason = "real hosts run in real time")]

use std::time::{Duration, Instant};

use cell_tests::binary::target_dir;
use cell_tests::rig::manual::Page;
use cell_tests::rig::site::Release;
use cell_tests::{Client, Login, Workstation, base64, pause, tpm, until};
use serde_json::json;

use super::bucket::Bucket;
use super::interruptions::IN_THE_MIDDLE;
use super::site::{CONTROL, SETTLES_WITHIN, Site};

const PAGE: &str = "operator/disaster.md";
const NEW_HOSTS: [&str; 3] = ["c4", "c5", "c6"];
const DISK_BYTES: u64 = 8 << 30;
const PASSWORD: &str = "a-password-in-the-records";
/// Prints the text at the beginning of each volume, and that of the root disk.
const READ_DISKS: &str = "sudo sh -c 'for disk in /dev/vd[b-z] /www/index.html; do head -c 7 $disk; done'";
const READ_HOST_KEYS: &str = "sudo sh -c 'sha256sum /etc/dropbear/*'";

/// A project that Terraform has built.
struct Project {
    id: String,
    name: &'static str,
    disks: usize,
    /// The floating IPs of its server, and of its load balancer.
    addresses: Vec<String>,
}

struct Disaster {
    site: Site,
    bucket: Bucket,
    workstation: Workstation,
    login: Login,
    started: Instant,
}

impl Disaster {
    fn note(&self, event: &str) {
        println!("{:5} s: {event}", self.started.elapsed().as_secs());
    }

    /// Runs a section of the page, after `edit`.
    fn follow(&self, host: &str, heading: &str, edit: impl Fn(String) -> String) -> String {
        let commands =
            Page::read(PAGE).find_commands(heading).replace("https://s3.example.org/backups", &self.bucket.url);
        let output = self.site.run_manual_block_on(host, &format!("exec 2>&1\n{}", edit(commands)));
        self.note(&format!("{heading}\n{output}"));
        output
    }

    /// The same for a section's last command, which is first killed after each of its progress lines.
    fn follow_with_kills(&self, host: &str, heading: &str, edit: impl Fn(String) -> String) -> String {
        self.site.host(host).write(include_str!("interrupt.sh"), "/run/interrupt.sh");
        let output = self.follow(host, heading, |commands| {
            edit(commands)
                .replace("mainstay recover", &format!("bash /run/interrupt.sh {IN_THE_MIDDLE} mainstay recover"))
        });
        assert_ne!(self.site.host(host).must("cat /run/interrupted"), "", "nothing was killed");
        output
    }

    fn run_terraform(&self, project: &str, host: &str, script: &str) -> String {
        self.workstation.run(&format!(
            "cd {project}; export OS_AUTH_URL={}/identity/v3 OS_CACERT=../authority.crt OS_DOMAIN_NAME=Default OS_PROJECT_NAME={project} \
             OS_USERNAME={project} OS_PASSWORD={PASSWORD}\n{script}",
            self.site.url(host)
        ))
    }

    fn build_project(&self, admin: &Client, name: &'static str, variables: &serde_json::Value) -> Project {
        let project =
            admin.post("/identity/v3/projects", &json!({ "project": { "name": name } })).is(201).text("/project/id");
        let user = json!({ "user": { "name": name, "password": PASSWORD } });
        let user = admin.post("/identity/v3/users", &user).is(201).text("/user/id");
        let role = admin.get("/identity/v3/roles?name=member").is(200).text("/roles/0/id");
        admin
            .ask("PUT", &format!("/identity/v3/projects/{project}/users/{user}/roles/{role}"), None)
            .expect("an answer")
            .is(204);
        self.workstation.run(&format!("mkdir {name}"));
        self.workstation.write(&format!("{name}/main.tf"), include_str!("disaster/main.tf"));
        self.workstation.write(&format!("{name}/terraform.tfvars.json"), &variables.to_string());
        let script = "terraform init >&2; terraform apply -auto-approve >&2; terraform output -raw addresses";
        let addresses = self.run_terraform(name, "c1", script).split(' ').map(str::to_owned).collect();
        let project = Project {
            id: project,
            name,
            disks: 1 + variables["volume_types"].as_array().expect("a list").len(),
            addresses,
        };
        self.ssh(&project, &format!("test $(ls /dev/vd[a-z] | wc -l) = {}", project.disks));
        self.ssh(&project, "sudo sh -ec 'mkdir -p /www; echo ::respawn:/bin/busybox httpd -f -p 8080 -h /www >> /etc/inittab; kill -HUP 1'");
        self.note(&format!("{name} is built"));
        project
    }

    fn ssh(&self, project: &Project, command: &str) -> String {
        until(&format!("{} runs `{command}`", project.name), SETTLES_WITHIN, || {
            self.login.run(&project.addresses[0], command)
        })
    }

    fn write_disks(&self, project: &Project, text: &str) {
        self.ssh(
            project,
            &format!("sudo sh -ec 'for disk in /dev/vd[b-z] /www/index.html; do printf {text} > $disk; done; sync'"),
        );
    }

    fn run_tpm(&self, project: &Project, command: &str) -> String {
        let script = base64(format!("{}\n{command}", tpm::FUNCTIONS).as_bytes());
        self.ssh(project, &format!("echo {script} | base64 -d | sudo sh"))
    }

    fn describe_guests(&self, projects: &[Project; 2], command: &str) -> [String; 2] {
        projects.each_ref().map(|project| self.ssh(project, command))
    }
}

fn create_type(admin: &Client, name: &str, backend: &str) -> String {
    let body = json!({ "volume_type": { "name": name, "extra_specs": { "volume_backend_name": backend } } });
    admin.post("/volume/v3/types", &body).is(200).text("/volume_type/id")
}

fn build_cloud(disaster: &Disaster, dir: &std::path::Path) -> [Project; 2] {
    let Disaster { site, workstation, .. } = disaster;
    site.form_cluster();
    let gateway = site.net().address(1);
    site.host("c1").must(&format!(
        "mainstay lan connect --range {}-199 --gateway {gateway} --share --yes",
        site.net().address(160)
    ));
    site.await_cluster();
    let admin = site.log_in_as_admin("c1", dir);
    workstation.mirror_provider();
    workstation.write("authority.crt", &site.host("c1").must("cat /var/lib/mainstay/pki/authority.crt"));
    workstation.write("key.pub", &disaster.login.public());
    workstation.run(
        "openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=shop.example -addext subjectAltName=DNS:shop.example -keyout key.pem -out cert.pem
         cat cert.pem key.pem > web.pem",
    );
    create_type(&admin, "local", "local");
    let office = disaster.build_project(
        &admin,
        "office",
        &json!({ "flavor": "m1.tiny", "volume_types": ["local"], "balancers": 0 }),
    );

    site.follow("operator/replicated-storage.md", "Set up");
    create_type(&admin, "ceph", "replicated");
    let encrypted = create_type(&admin, "encrypted", "replicated");
    let encryption = json!({ "encryption": { "provider": "luks", "key_size": 512, "control_location": "front-end" } });
    admin.post(&format!("/volume/v3/types/{encrypted}/encryption"), &encryption).is(200);
    admin
        .post(
            "/compute/v2.1/flavors",
            &json!({ "flavor": { "id": "tpm", "name": "tpm", "vcpus": 1, "ram": 192, "disk": 1 } }),
        )
        .is(200);
    admin
        .post("/compute/v2.1/flavors/tpm/os-extra_specs", &json!({ "extra_specs": { "hw:tpm_version": "2.0" } }))
        .is(200);
    let shop = disaster.build_project(
        &admin,
        "shop",
        &json!({ "flavor": "tpm", "volume_types": ["ceph", "encrypted"], "balancers": 1 }),
    );
    disaster.run_tpm(&shop, "tpm_seal sealed-secret");
    [office, shop]
}

/// Creates a flavor, and waits until the destination has it without any command.
fn change_records(disaster: &Disaster, dir: &std::path::Path) {
    let flavor = json!({ "flavor": { "id": "late", "name": "late", "vcpus": 1, "ram": 128, "disk": 1 } });
    disaster.site.log_in_as_admin("c1", dir).post("/compute/v2.1/flavors", &flavor).is(200);
    until("the destination has all records", Duration::from_secs(300), || {
        let status = disaster.site.host("c1").must("mainstay backup status --json");
        let status: serde_json::Value = serde_json::from_str(&status).expect("it is JSON");
        if status["is_behind"] == true { Err(status.to_string()) } else { Ok(()) }
    });
    // The archive of the audit log commits some seconds after the snapshot.
    pause(Duration::from_secs(10));
    let status = disaster.site.host("c2").must("mainstay backup status --json");
    assert!(status.contains(r#""is_behind": false"#), "an idle cell would be copied forever: {status}");
    disaster.note("the destination has followed a change");
}

/// Attaches the root disk of a server's newest backup, and reads a file that the server has overwritten since.
fn fetch_file(disaster: &Disaster, admin: &Client, project: &Project) {
    disaster.write_disks(project, "mistake");
    let servers = admin.get(&format!("/compute/v2.1/servers?all_tenants=1&project_id={}", project.id)).is(200);
    let server = servers.text("/servers/0/id");
    let backup = admin.get(&format!("/image/v2/images?instance_uuid={server}")).is(200).text("/images/0/id");
    let request = json!({ "volumeAttachment": { "volumeId": backup } });
    let attached = admin.post(&format!("/compute/v2.1/servers/{server}/os-volume_attachments"), &request).is(200);
    let device = attached.text("/volumeAttachment/device");
    let script = format!("sudo sh -c 'mount $(ls {device}* | tail -n 1) /mnt; cat /mnt/www/index.html'");
    assert_eq!(disaster.ssh(project, &script), "counted");
}

fn rehearse(disaster: &Disaster, projects: &[Project; 2]) {
    let Disaster { site, bucket, .. } = disaster;
    // Otherwise production itself would change the bucket.
    for name in CONTROL {
        site.host(name).must(
            "systemctl is-active mainstay-backup-sync; systemctl stop mainstay-backup-sync.path mainstay-backup-sync",
        );
    }
    let observe =
        || (bucket.list_versions(), disaster.describe_guests(projects, "cat /proc/sys/kernel/random/boot_id"));
    let before = observe();
    let report = disaster.follow("c4", "Rehearse", |commands| commands);
    assert!(report.contains("2 of 2 servers have booted"), "{report}");
    assert!(observe() == before, "the rehearsal has changed the bucket or a guest");
    site.host("c1").must("mainstay status --wait --check");
    site.host("c4").must("test ! -e /var/lib/mainstay-rehearsal; ! pgrep qemu-system");
}

#[test]
fn cloud_returns_from_a_locked_bucket() {
    let dir = tempfile::tempdir_in(target_dir()).expect("a directory");
    let mut site = Site::with_packages(54, Release::BookwormNode, &[CONTROL, NEW_HOSTS].concat());
    for name in site.list_names() {
        site.host_mut(&name).insert_disk(DISK_BYTES);
    }
    let bucket = Bucket::start(&dir.path().join("ceph"), site.net().address(1));
    let workstation = Workstation::new(site.net().namespace("c6"));
    let mut disaster = Disaster { site, bucket, workstation, login: Login::new(dir.path()), started: Instant::now() };
    let projects = build_cloud(&disaster, dir.path());
    projects.iter().for_each(|project| disaster.write_disks(project, "earlier"));
    let admin_password = disaster.site.host("c1").must("cat /var/lib/mainstay/admin-password");
    let host_keys = disaster.describe_guests(&projects, READ_HOST_KEYS);

    assert!(disaster.site.host("c1").must("mainstay status").contains("no-backups"));
    disaster.site.host("c4").write(&disaster.follow("c1", "Set up", |commands| commands), "~/recovery-key");
    disaster.follow("c1", "Check", |commands| commands);
    projects.iter().for_each(|project| disaster.write_disks(project, "counted"));
    let checked = disaster.follow("c2", "Check", |commands| commands);
    assert!(checked.contains("current backup of 2 of 2"), "{checked}");
    assert!(!disaster.bucket.contains("office"), "the bucket has plaintext");
    change_records(&disaster, dir.path());
    rehearse(&disaster, &projects);

    projects.iter().for_each(|project| disaster.write_disks(project, "unsaved"));
    disaster.site.host("c1").must(
        "systemd-run mainstay backup now
         until mainstay operation list | grep -q backup; do sleep 0.1; done",
    );
    CONTROL.into_iter().for_each(|name| disaster.site.lose_host(name));
    let as_of = disaster.site.host("c4").must("sleep 1; date -u '+%F %T'");
    pause(Duration::from_secs(2));
    disaster.bucket.destroy();

    disaster
        .follow_with_kills("c4", "Recover", |commands| commands.replace("--yes", &format!("--as-of '{as_of}' --yes")));
    for name in &NEW_HOSTS[1..] {
        let line = disaster.site.host("c4").must(&format!("mainstay host add {name}"));
        disaster.site.host(name).must(&line);
    }
    let restored = disaster.follow_with_kills("c4", "Restore the servers", |commands| commands);
    assert!(restored.contains("2 of 2 servers are restored"), "{restored}");

    for project in &projects {
        assert_eq!(disaster.ssh(project, READ_DISKS), "counted".repeat(project.disks), "{}", project.name);
        disaster.run_terraform(project.name, "c4", "terraform plan -detailed-exitcode");
    }
    assert_eq!(disaster.describe_guests(&projects, READ_HOST_KEYS), host_keys);
    assert_eq!(disaster.run_tpm(&projects[1], "tpm_unseal"), "sealed-secret");
    let page = disaster.workstation.run(&format!(
        "curl -sSf --retry 30 --retry-all-errors --retry-delay 3 -m 5 --cacert cert.pem --resolve shop.example:443:{} https://shop.example",
        projects[1].addresses[1]
    ));
    assert_eq!(page, "counted");
    disaster.follow("c5", "Check", |commands| commands);
    let anonymous = Client::anonymous(&disaster.site.url("c4"), &dir.path().join("authority.crt"));
    let admin = anonymous.login("admin", &admin_password, "admin");
    admin.get("/compute/v2.1/flavors/late").is(200);
    projects.iter().for_each(|project| fetch_file(&disaster, &admin, project));
    disaster.site.host("c4").must("mainstay status --wait --check");
    disaster.note("the cloud is back");
}
