//! A host is drained, rebooted and undrained; then it fails and is fenced, and returns with the disks of its servers.

use std::time::Duration;

use cell_tests::rig::external::{BRIDGE, ExternalNetwork};
use cell_tests::rig::tenant::Tenant;
use cell_tests::rig::{Rig, Shape};
use cell_tests::until;
use serde_json::json;

use super::witness::Witness;

const SETTLED_WITHIN: Duration = Duration::from_secs(120);

#[test]
fn hosts_are_drained_and_fenced_under_their_servers() {
    let dir = tempfile::tempdir().expect("a directory");
    let number = 2 + u8::try_from(std::process::id() % 250).expect("a small number");
    let shape = Shape { control: 1, nodes: 2, real: true, small_disks: false };
    let mut rig = Rig::build(number, dir.path(), shape, &mut |line| println!("{line}"));
    let outside = ExternalNetwork::create(&rig);
    let [control, n1, n2] = &rig.hosts()[..] else { panic!("three hosts") };
    let (control, n1, n2) = (control.clone(), n1.clone(), n2.clone());
    rig.command(&control, &["config", "set", "network.physnets", &format!("physnet1:{BRIDGE}")]).unwrap();
    let (admin, tenant) = (rig.admin(&control), Tenant::start(&rig, &control, dir.path()));
    let (network, subnet) = tenant.network("shop", "10.77.1.0/24");
    let public = tenant.connect_external(&outside, &[&subnet]);
    let web = tenant.server("web", &n1.name(), &network, &public);
    let more = [
        ("availability_zone", json!(format!("nova:{}", n1.name()))),
        ("networks", json!([{ "uuid": network }])),
        ("metadata", json!({ "HA_Enabled": "True" })),
    ];
    let it = Witness::start(&admin, "it", &more);
    let (booted, report) = (tenant.ssh_output(&web, "cat /proc/sys/kernel/random/boot_id"), it.next_report());

    // One session lasts until a second one signals it to end.
    let session = "echo $$ > /tmp/session; until [ -e /tmp/end ]; do sleep 1; echo .; done; echo ended";
    let through = |rig: &Rig, args: &[&str]| {
        tenant.ssh_output(&web, "rm -f /tmp/end /tmp/session");
        std::thread::scope(|scope| {
            let open = scope.spawn(|| tenant.ssh_once(&web, session));
            tenant.ssh_output(&web, "cat /tmp/session");
            let report = rig.stdout_of(&control, args);
            println!("{report}");
            tenant.ssh_output(&web, "touch /tmp/end");
            assert!(open.join().unwrap().expect("the session stays open").ends_with("ended"));
            assert!(!report.contains("were not migrated"));
        });
    };
    through(&rig, &["node", "drain", &n1.name()]);
    assert_eq!(it.host(), n2.name());
    it.assert_same_boot(&report);
    rig.power_off(&n1);
    // Until the cell notices the outage, the node still counts as up.
    until("the node is down", SETTLED_WITHIN, || {
        let nodes = rig.operator(&control, &["node", "list"])?;
        let is_down = nodes.as_array().into_iter().flatten().any(|node| node["up"] == false);
        if is_down { Ok(()) } else { Err(nodes.to_string()) }
    });
    rig.power_on(&n1);
    rig.all_nodes_up(&control);
    through(&rig, &["node", "undrain", &n1.name(), "--back"]);
    assert_eq!(it.host(), n1.name());
    it.assert_same_boot(&report);
    assert_eq!(tenant.ssh_output(&web, "cat /proc/sys/kernel/random/boot_id"), booted);

    let refused = rig.command(&control, &["node", "fence", &n1.name(), "--is-off"]).unwrap_err();
    assert!(refused.contains("its agent answers"), "{refused}");
    // Debian's dummy fence agent, whose power switch is a file.
    let switch = dir.path().join("switch");
    std::fs::write(&switch, "on").unwrap();
    let programs = rig.home(&control).join("fence");
    std::fs::create_dir(&programs).unwrap();
    let described = format!("agent=/usr/sbin/fence_dummy\nstatus_file={}\n", switch.display());
    std::fs::write(programs.join(n1.name()), described).unwrap();
    rig.command(&control, &["config", "set", "node.fence_seconds", "5"]).unwrap();
    rig.command(&control, &["bin", "retention", "off"]).unwrap();
    let last = it.next_report();
    rig.power_off(&n1);
    until(
        "the HA server is evacuated",
        SETTLED_WITHIN,
        || {
            if it.host() == n2.name() { Ok(()) } else { Err(it.host()) }
        },
    );
    assert_eq!(std::fs::read_to_string(switch).unwrap(), "off");
    assert_eq!((it.wait_idle().as_str(), &it.next_report()["from"]), ("ACTIVE", &json!(0)));
    #[expect(clippy::disallowed_methods, reason = "it is printed, and nothing depends on it")]
    let fenced = std::time::Instant::now();
    println!("{}", rig.command(&control, &["node", "fence", &n1.name(), "--rebuild"]).expect("none is left"));
    assert_ne!(tenant.ssh_output(&web, "cat /proc/sys/kernel/random/boot_id"), booted);
    println!("from the fence to a login elsewhere: {:.1} s", fenced.elapsed().as_secs_f64());

    rig.power_on(&n1);
    rig.all_nodes_up(&control);
    until("the host has removed the evacuated guests", SETTLED_WITHIN, || rig.operator(&control, &["audit"]));

    let previous = Witness::restore(&admin, "it-before-evacuation");
    previous.run_action(&json!({ "os-start": null }), "ACTIVE");
    previous.assert_disk_intact(&last);
}
