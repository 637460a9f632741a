//! `cargo xtask cell`: a cell of many hosts on this machine, to try and to harm by hand.

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use cell_tests::chaos::any_seed;
use cell_tests::rig::booted::Booted;
use cell_tests::rig::site::{Package, Release, Site, commands};
use cell_tests::rig::{Measure, Net, Rig, Shape, losses, moves, roles};
use clap::{Parser, Subcommand, ValueEnum};

/// The network of a rig that is made by hand; tests take others.
const NUMBER: u8 = 1;

/// A cell of many hosts on this machine: control hosts with etcd, NATS and every control role, and nodes.
#[derive(Parser)]
#[command(name = "cargo xtask cell", bin_name = "cargo xtask cell")]
struct Args {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand)]
enum Verb {
    /// Makes it and leaves it running: three hosts that boot, with systemd and the Debian package, set up as docs/cluster.md says.
    /// With any of --control, --nodes and --driver as many light hosts as you like, each a network namespace.
    Up {
        /// Control hosts [default: 3].
        #[arg(long, value_parser = clap::value_parser!(u8).range(1..=9))]
        control: Option<u8>,
        /// Nodes [default: 4].
        #[arg(long, value_parser = clap::value_parser!(u8).range(0..=99))]
        nodes: Option<u8>,
        /// How guests are run [default: fake].
        #[arg(long, value_enum)]
        driver: Option<Driver>,
        /// Where the hosts keep everything; what is there is replaced.
        #[arg(long)]
        dir: PathBuf,
    },
    /// Makes one of its own, loses every part of it while tenants call it, tells how long nobody could write, and ends it.
    Storm {
        /// How long control processes are killed, one every 2 s.
        #[arg(long, default_value = "5", value_parser = clap::value_parser!(u64).range(1..=45))]
        minutes: u64,
        /// Where the choice of victims comes from; not given: another one each time.
        #[arg(long)]
        seed: Option<u64>,
        /// Where the hosts keep everything; what is there is replaced.
        #[arg(long)]
        dir: PathBuf,
    },
    /// Makes one of its own in which each role has one instance, kills each and starts it on another host, and tells which verbs
    /// of the API stood still, and for how long.
    Roles {
        /// Where the hosts keep everything; what is there is replaced.
        #[arg(long)]
        dir: PathBuf,
    },
    /// Runs a command on a host that `up` has booted, as root: `cargo xtask cell in c1 mainstay status`.
    In {
        /// The host.
        host: String,
        /// The command; none: a shell.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        command: Vec<String>,
        /// Where the hosts keep everything.
        #[arg(long)]
        dir: PathBuf,
    },
    /// Ends it and removes all that it made on this machine.
    Down {
        /// Where the hosts keep everything.
        #[arg(long)]
        dir: PathBuf,
    },
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Driver {
    /// Everything but guests.
    Fake,
    /// Real guests.
    Qemu,
}

fn main() -> ExitCode {
    match Args::parse().verb {
        Verb::Up { control: None, nodes: None, driver: None, dir } => boot(&dir),
        Verb::Up { control, nodes, driver, dir } => {
            let (control, nodes, real) = (control.unwrap_or(3), nodes.unwrap_or(4), driver == Some(Driver::Qemu));
            up(&dir, Shape { control, nodes, real, small_disks: false })
        }
        Verb::In { host, command, dir } => return enter(&dir, &host, &command),
        Verb::Storm { minutes, seed, dir } => storm(&dir, minutes, seed.unwrap_or_else(any_seed)),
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
    println!("three hosts have booted; they are set up now, as docs/cluster.md says");
    site.bring_package(&Package::Current.file());
    commands("cluster.md").iter().for_each(|block| drop(site.follow(block)));
    // The same as on the host, but for the place of the authority's certificate.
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
    println!("To end it:");
    println!("    cargo xtask cell down");
    site.leave();
}

fn enter(dir: &Path, host: &str, command: &[String]) -> ExitCode {
    let Some(host) = Booted::left(&Net::of(NUMBER), &dir.join(host)) else {
        eprintln!("no host {host} has booted here: `cargo xtask cell up` boots c1, c2 and c3");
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
    println!("\nThe cell runs. Each control host answers:");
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
    println!("A host without a network, and back:");
    println!("    ip netns exec {} ip link set eth0 down", rig.namespace(&first));
    println!("    ip netns exec {} ip link set eth0 up", rig.namespace(&first));
    println!("To end it:");
    println!("    cargo xtask cell down");
    rig.leave();
}

fn storm(dir: &Path, minutes: u64, seed: u64) {
    down(dir);
    let shape = Shape { control: 3, nodes: 4, real: false, small_disks: true };
    let mut rig = Rig::build(NUMBER, dir, shape, &mut |line| println!("{line}"));
    let seconds = Duration::from_secs;
    let measure = Measure { killing: seconds(60 * minutes), between: seconds(2), harmed: seconds(10), seed };
    println!("seed {seed}");
    println!("{}", losses::all(&mut rig, measure));
    losses::of_the_quorum(&mut rig);
    losses::of_all_control(&mut rig, seconds(20));
    moves::of_the_store(&mut rig);
}

fn down(dir: &Path) {
    Site::remove(NUMBER, dir);
    Rig::remove(NUMBER, dir);
    if dir.exists() {
        std::fs::remove_dir_all(dir).expect("the rig's directory can be removed");
    }
}
