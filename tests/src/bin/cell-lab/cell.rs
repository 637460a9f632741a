//! `cargo xtask cell`: a multi-host cell on this machine, for manual testing and fault injection.

mod args;

use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use cell_tests::chaos::any_seed;
use cell_tests::rig::booted::BootedHost;
use cell_tests::rig::site::{Package, Release, Site};
use cell_tests::rig::{FaultSchedule, Net, Rig, Shape, failover, failures, roles, store_migration};

pub(crate) use self::args::Args;
use self::args::{Driver, Verb};

/// The network number of a manually created rig; tests use others.
const NUMBER: u8 = 1;

pub(crate) fn run(args: Args) -> ExitCode {
    match args.verb {
        Verb::Up { control: None, nodes: None, driver: None, dir } => boot(&dir),
        Verb::Up { control, nodes, driver, dir } => {
            let (control, nodes, real) = (control.unwrap_or(3), nodes.unwrap_or(4), driver == Some(Driver::Qemu));
            up(&dir, Shape { control, nodes, real, small_disks: false })
        }
        Verb::In { host, command, dir } => return enter(&dir, &host, &command),
        Verb::Storm { minutes, seed, dir } => storm(&dir, minutes, seed.unwrap_or_else(any_seed)),
        Verb::Failover { trials, dir } => {
            down(&dir);
            let shape = Shape { control: 3, nodes: 2, real: false, small_disks: false };
            failover::measure(&mut Rig::build(NUMBER, &dir, shape, &mut |line| println!("{line}")), trials);
        }
        Verb::Roles { dir } => {
            down(&dir);
            let shape = Shape { control: 3, nodes: 2, real: false, small_disks: false };
            let mut rig = Rig::build(NUMBER, &dir, shape, &mut |line| println!("{line}"));
            println!("{}", roles::lose_each(&mut rig));
        }
        Verb::Down { dir } => down(&dir),
    }
    ExitCode::SUCCESS
}

fn boot(dir: &Path) {
    down(dir);
    let site = Site::new(NUMBER, dir, Release::Bookworm, &["c1", "c2", "c3"]);
    println!("three hosts have booted; setting them up according to docs/operator/cluster.md");
    for name in site.list_names() {
        site.install(&name, &Package::Current.file());
    }
    site.form_cluster();
    // The host's file, with the path of the CA certificate adjusted.
    let (own, here) = ("/var/lib/mainstay", dir.join("c1/upper/var/lib/mainstay"));
    let clouds = std::fs::read_to_string(here.join("clouds.yaml")).expect("control has written it");
    let file = dir.join("clouds.yaml");
    std::fs::write(&file, clouds.replace(own, &here.display().to_string())).expect("the directory can be written");
    println!("\nThe cell runs on c1, c2 and c3. As a tenant, with the `openstack` client:");
    println!("    export OS_CLIENT_CONFIG_FILE={} OS_CLOUD=mainstay", file.display());
    println!("    openstack server list");
    println!("On a host, as its operator:");
    println!("    cargo xtask cell in c1 mainstay status");
    println!("    cargo xtask cell in c2");
    println!("To stop it:");
    println!("    cargo xtask cell down");
    site.leave();
}

fn enter(dir: &Path, host: &str, command: &[String]) -> ExitCode {
    let Some(host) = BootedHost::left(&Net::of(NUMBER), &dir.join(host)) else {
        eprintln!("host {host} is not booted: `cargo xtask cell up` boots c1, c2 and c3");
        return ExitCode::FAILURE;
    };
    let mut entered = host.enter();
    let ended = if command.is_empty() { entered.arg("bash") } else { entered.args(command) }.status();
    host.leave();
    if ended.is_ok_and(|ended| ended.success()) { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn up(dir: &Path, shape: Shape) {
    down(dir);
    let rig = Rig::build(NUMBER, dir, shape, &mut |line| println!("{line}"));
    let first = rig.hosts()[0].clone();
    let home = rig.home(&first);
    println!("\nThe cell is running. API endpoints of the control hosts:");
    for host in rig.control() {
        println!("    {}  {}", host.name(), rig.url(&host));
    }
    println!("As a tenant, with the `openstack` client:");
    println!("    export OS_CLIENT_CONFIG_FILE={} OS_CLOUD=mainstay", home.join("clouds.yaml").display());
    println!("    openstack server list");
    println!("As its operator:");
    println!("    target/debug/mainstay status --home {}", home.display());
    println!("On a host, here the first ({} is its directory):", dir.join("c1").display());
    println!("    ip netns exec {} bash", rig.namespace(&first));
    println!("To partition a host and reconnect it:");
    println!("    ip netns exec {} ip link set eth0 down", rig.namespace(&first));
    println!("    ip netns exec {} ip link set eth0 up", rig.namespace(&first));
    println!("To stop it:");
    println!("    cargo xtask cell down");
    rig.leave();
}

fn storm(dir: &Path, minutes: u64, seed: u64) {
    down(dir);
    let shape = Shape { control: 3, nodes: 4, real: false, small_disks: true };
    let mut rig = Rig::build(NUMBER, dir, shape, &mut |line| println!("{line}"));
    let seconds = Duration::from_secs;
    let measure = FaultSchedule { killing: seconds(60 * minutes), between: seconds(2), outage: seconds(10), seed };
    println!("seed {seed}");
    println!("{}", failures::all(&mut rig, measure));
    failures::lose_quorum(&mut rig);
    failures::lose_all_control(&mut rig, seconds(20));
    store_migration::migrate_and_restore(&mut rig);
}

fn down(dir: &Path) {
    Site::remove(NUMBER, dir);
    Rig::remove(NUMBER, dir);
    if dir.exists() {
        std::fs::remove_dir_all(dir).expect("the rig's directory can be removed");
    }
}
