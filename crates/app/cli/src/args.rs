//! The command line.

mod audit_log;
mod backup;
mod bundle;
pub mod clock;
mod configuration;
pub mod disks;
pub mod host;
pub mod image;
pub mod import;
mod infrastructure;
mod joining;
mod keys;
pub mod lan;
pub mod login;
pub mod login_setup;
mod maintenance;
mod monitoring;
mod nodes;
mod operation;
mod operator;
mod output;
mod placements;
mod reach;
mod remote;
mod replay;
mod reservations;
pub mod service;
pub mod shutdown;
mod top;
pub mod undo;
mod upgrade;
mod usage;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Parser, Subcommand};
use daemon::flag_values::{parse_mib_per_second, parse_seconds, parse_switch, parse_timeout};
use daemon::home::{DriverKind, INSTALLED, Preset, StoredAt};
use daemon::process::fake_options::FakeOptions;
use daemon::process::options::{CpuOptions, EventOptions, MachineShare, PublicOptions, TelemetryOptions};
use pki::Role;

pub use self::bundle::BundleArgs;
pub use self::monitoring::{AddMonitoringClient, MonitoringArgs, MonitoringCommand};
pub use audit_log::{AuditCommand, AuditLogCommand, HistoryArgs, LogFilters};
pub use backup::{Backup, BackupCommand, BackupSetup, KeyOptions, Recover, Restore, SnapshotOptions};
pub use configuration::Config;
pub use infrastructure::{Bus, BusCommand, Quorum, QuorumCommand, StoreArgs, StoreCommand};
pub use joining::{Init, JoinArgs, Token};
pub use keys::{KeyType, Keys, KeysCommand, RetainedKeyType, RotateKey};
pub use maintenance::{DisableArgs, EnableArgs, Maintenance, RebalanceArgs, SpareArgs};
pub use nodes::{NodeCheck, Nodes, NodesCommand};
pub use operation::{Operation, OperationCommand};
pub use operator::{HolderArgs, OperatorArgs, OperatorCommand};
pub use output::{ClientArgs, Output, OutputArgs};
pub use placements::{Replay, SchedArgs, SchedCommand, WhatIf, Why, WhyNot};
pub use reach::Explain;
pub use remote::{CellUrl, RemoteArgs};
pub use replay::ReplayArgs;
pub use reservations::Reservations;
pub use top::{TopArgs, TopSort};
pub use upgrade::{Upgrade, UpgradeCommand};
pub use usage::UsageArgs;

/// A private cloud in one binary.
#[derive(Debug, Parser)]
// The last occurrence of an option wins, so operators can override the options of systemd units.
#[command(max_term_width = 100, args_override_self = true)]
// The defaults would describe this crate, not the program.
#[command(name = "mainstay", version = daemon::process::RELEASE, about = "A cloud in one binary")]
pub struct Args {
    /// The file with the unlock key, which decrypts the cell's keys [default: the systemd credential mainstay-unlock, or
    /// unlock.key in the home].
    #[arg(long, env = "MAINSTAY_UNLOCK_KEY", global = true)]
    pub unlock_key: Option<PathBuf>,
    #[command(subcommand)]
    pub command: Command,
}

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Set up the first host, and add, list and remove hosts.
    Host(host::HostArgs),
    /// Add the official cloud images of Linux distributions.
    Image(image::ImageArgs),
    /// Create the home of a new cell. Nothing is started.
    Init(Init),
    /// Join a running cell: create a home on this host for one process, with a join token.
    Join(JoinArgs),
    /// Manage join tokens. Each lets one process on another host join.
    Token(Token),
    /// Start a cell on this machine, create a first server and log in to it.
    Up(Up),
    /// Run a whole cell for one machine in the foreground.
    Dev(Dev),
    /// Run control roles in this process.
    Serve(Serve),
    /// Run the agents of one or more nodes in this process.
    Agent(Agent),
    /// Stop the cell on this machine: its processes, guests and networks. Stored data is kept.
    Down(Down),
    /// Connect the cell to the site's LAN or a VLAN, so that servers get addresses there.
    Lan(lan::LanArgs),
    /// Shut the whole cell down for power work: servers, nodes, then control hosts. All return with the power.
    Shutdown(shutdown::ShutdownArgs),
    /// Check or confirm the clock of this control host, after a jump or a long shutdown.
    #[command(subcommand)]
    Clock(clock::ClockCommand),
    /// Show problems with their fixes, processes, and the members of etcd.
    Status(StatusArgs),
    /// Show the CPU, memory, disk and network use of nodes and servers.
    Top(TopArgs),
    /// Log in to the console in a browser, as an operator.
    Console(Console),
    /// Log in to a cell through a browser, to operate it from this machine.
    Login(login::LoginArgs),
    /// Revoke and delete a stored login.
    Logout(login::LogoutArgs),
    /// Assign the operator role to users and groups.
    Operator(OperatorArgs),
    /// Set up logins through an OpenID Connect provider, for people or CI jobs.
    Sso(login_setup::SsoArgs),
    /// Set up logins through LDAP or Active Directory.
    Ldap(login_setup::LdapArgs),
    /// Register radosgw, Designate, Heat or another service that runs beside the cell.
    Service(service::ServiceArgs),
    /// Take over a running OpenStack, project by project, with a way back.
    Import(import::ImportArgs),
    /// Show operations that are running or stuck, and retry them.
    #[command(alias = "work")]
    Operation(Operation),
    /// List, show, disable, drain and fence nodes.
    Node(Nodes),
    /// Show the progress of an upgrade, and finish it.
    Upgrade(Upgrade),
    /// Reserve capacity for future servers.
    Reservation(Reservations),
    /// Explain where a server, a volume or a load balancer is, and why.
    Why(Why),
    /// Explain whether a node could host a server now, and if not, why.
    WhyNot(WhyNot),
    /// Explain whether one server reaches another: the rule, router or host that decides.
    Explain(Explain),
    /// Show whether servers would fit now, or the outcome if nodes fail.
    WhatIf(WhatIf),
    /// Migrate servers off spare nodes, and from full nodes to emptier ones. Exits with 0 if all listed servers migrated.
    Rebalance(RebalanceArgs),
    /// Show and try scheduling policies.
    Sched(SchedArgs),
    /// List and rotate the cell's keys.
    Keys(Keys),
    /// Check quotas, capacity, nodes and views against the records; exits with 0 if they agree. `audit log` shows the audit log.
    Audit(Audit),
    /// Show a month's usage of servers, volumes, images and floating IPs by project.
    Usage(UsageArgs),
    /// Connect Prometheus to the cell, and revoke its access.
    Monitoring(MonitoringArgs),
    /// Show and change the configuration of the running cell.
    Config(Config),
    /// List the cell's processes and their status.
    Names(Names),
    /// Manage the etcd cluster that stores the cell's records.
    Quorum(Quorum),
    /// Set up NATS servers for events.
    Bus(Bus),
    /// Follow the events of the cell.
    Events(Events),
    /// Show the path of a request through all processes.
    Trace(Trace),
    /// Collect diagnostics from all processes into one file: logs, spans, records and recorded operations, without secrets.
    Bundle(BundleArgs),
    /// Run the operations in a bundle again, and show each decision; exits with 1 if this build decides differently.
    Replay(ReplayArgs),
    /// Set up and check backups of the whole cell. With a destination: write the control hosts' data to a directory, a bucket or a file.
    Backup(Backup),
    /// Restore a cell from a backup. Later changes are lost, but nodes keep their guests.
    Restore(Restore),
    /// Bring a lost cell back with its servers on new hosts, or rehearse that.
    Recover(Recover),
    /// Take snapshots of your servers, revert and clone them, and change their CDs.
    Server(disks::ServerArgs),
    /// Move servers' disks between the nodes' disks and pools.
    Storage(disks::StorageArgs),
    /// Restore a project's deleted resources, with their ids, addresses and data. Exits with 1 if any has a conflict or fails.
    Undo(undo::UndoArgs),
    /// List and purge the recycle bin, and set its retention.
    Bin(undo::BinArgs),
    /// List a project's resources, or move them all into the recycle bin.
    Project(undo::ProjectArgs),
    /// Migrate a stopped cell to another store.
    Store(StoreArgs),
    /// Print a completion script for a shell.
    Completion {
        /// The shell.
        shell: clap_complete::Shell,
    },
    /// Print the release of this program.
    Version(OutputArgs),
    /// Print the values of the next argument of a command line. Completion scripts call this.
    #[command(hide = true)]
    ArgumentValues {
        /// The words between the program's name and the cursor's word.
        #[arg(last = true)]
        words: Vec<String>,
    },
    /// Write the manual's reference pages into a directory.
    #[command(hide = true)]
    Reference {
        /// The directory for the pages.
        to: PathBuf,
    },
    /// Release a quiesced guest if its agent dies. Agents start this.
    #[command(hide = true)]
    QuiesceWatchdog {
        /// The guest's directory.
        dir: PathBuf,
        /// The id of the quiesce.
        id: String,
    },
    /// Apply or revert the pending change of `lan connect`. The package's unit starts this.
    #[command(hide = true)]
    LanHelper,
    /// Renew the lease of this host's node. The package's unit starts this.
    #[command(hide = true)]
    LeaseHelper,
    /// Find the disk of an OSD. The package's unit starts this.
    #[command(hide = true)]
    OsdHelper {
        /// The OSD's number.
        id: u32,
    },
    /// Execute the plan of `host reboot`. The package's unit starts this.
    #[command(hide = true)]
    RebootHelper,
    /// Answer a request of the console for a command that needs root. The package's socket starts this.
    #[command(hide = true)]
    TaskHelper,
    /// Copy the cell's changes to the destination of `backup setup`. The package's unit starts this.
    #[command(hide = true)]
    BackupHelper,
    /// Boot a batch of a rehearsal. `recover --rehearse` starts this in its own namespaces.
    #[command(hide = true)]
    RehearsalHelper {
        /// The home of the rehearsal.
        home: PathBuf,
    },
    /// Run keepalived for this host's control process. The package's unit starts this.
    #[command(hide = true)]
    VirtualIpHelper {
        /// The file with the control process's request.
        request: PathBuf,
    },
    /// Write man pages into a directory.
    #[command(hide = true)]
    Manual {
        /// The directory for the pages.
        to: PathBuf,
    },
}

#[derive(Debug, clap::Args)]
pub struct Dev {
    /// The cell's home directory. With --preset, the default is a temporary one.
    #[arg(long, env = "MAINSTAY_HOME", required_unless_present = "preset")]
    pub home: Option<PathBuf>,
    /// Start a cloud for trials and tests, with fake nodes. It needs neither root nor another program.
    #[arg(long, ignore_case = true)]
    pub preset: Option<Preset>,
    /// The password of the preset's users [default: secret].
    #[arg(long, requires = "preset")]
    pub password: Option<String>,
    #[command(flatten)]
    pub fake: FakeOptions,
    /// The address of the public API.
    #[arg(long)]
    pub listen: Option<SocketAddr>,
    #[command(flatten)]
    pub public: PublicOptions,
    /// How guests are run. Set at the first start and stored.
    #[arg(long)]
    pub driver: Option<DriverKind>,
    /// Number of nodes. With real guests they share this machine equally.
    #[arg(long)]
    pub nodes: Option<u32>,
    /// The cell's store: `embedded` (the default) or `etcd:URL,URL`. Set at the first start and stored.
    #[arg(long)]
    pub store: Option<StoredAt>,
    /// Restart guests after a reboot of the machine if they were running before. `=false` leaves them off (the
    /// default). The setting is stored.
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_parser = parse_switch)]
    pub resume_guests_after_boot: Option<bool>,
    /// An address for DNS queries about the cell's processes, over UDP and TCP. May be repeated.
    #[arg(long)]
    pub dns_listen: Vec<SocketAddr>,
    /// A file whose content changes with each boot of the machine.
    #[arg(long, default_value = BOOT_ID_FILE)]
    pub boot_id_file: PathBuf,
    #[command(flatten)]
    pub telemetry: TelemetryOptions,
    #[command(flatten)]
    pub events: EventOptions,
}

/// The file with Linux's boot id.
const BOOT_ID_FILE: &str = "/proc/sys/kernel/random/boot_id";

#[derive(Debug, clap::Args)]
pub struct Serve {
    /// The cell's home directory.
    #[arg(long, env = "MAINSTAY_HOME", default_value = INSTALLED)]
    pub home: PathBuf,
    /// The roles of this process: `control` for all, or any of store, api, coordinator, scheduler, liveness, names.
    #[arg(long, value_delimiter = ',', default_value = "control")]
    pub roles: Vec<Role>,
    /// The name of this process, unique within its role [default: the name it joined with, or main].
    #[arg(long)]
    pub name: Option<String>,
    /// The address at which other processes of the cell reach this one.
    #[arg(long, default_value = "127.0.0.1:0", value_parser = own_address)]
    pub rpc_listen: SocketAddr,
    /// The address at which hosts join. Without it, none can join here.
    #[arg(long)]
    pub join_listen: Option<SocketAddr>,
    /// The address of the public API.
    #[arg(long)]
    pub listen: Option<SocketAddr>,
    #[command(flatten)]
    pub public: PublicOptions,
    #[command(flatten)]
    pub discovery: BootstrapArgs,
    /// The availability zone of this process. Calls prefer processes in their own zone.
    #[arg(long, default_value = "")]
    pub zone: String,
    /// An address for DNS queries about the cell's processes, over UDP and TCP. Needs the role `names`. May be repeated.
    #[arg(long)]
    pub dns_listen: Vec<SocketAddr>,
    #[command(flatten)]
    pub telemetry: TelemetryOptions,
    #[command(flatten)]
    pub events: EventOptions,
}

/// Parses the address that this process advertises to others.
fn own_address(text: &str) -> Result<SocketAddr, String> {
    let address: SocketAddr = text.parse().map_err(|_| format!("{text:?} is not of the form ADDRESS:PORT"))?;
    if address.ip().is_unspecified() {
        return Err("other processes cannot connect to this address: give the address of this host".into());
    }
    Ok(address)
}

/// How to find the cell.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct BootstrapArgs {
    /// Addresses of liveness processes, in addition to those in the home's bootstrap.json. One that answers is enough.
    #[arg(long, env = "MAINSTAY_BOOTSTRAP", value_delimiter = ',', value_name = "ADDRESS:PORT")]
    pub bootstrap: Vec<SocketAddr>,
}

#[derive(Debug, clap::Args)]
pub struct Agent {
    /// The cell's home directory.
    #[arg(long, env = "MAINSTAY_HOME")]
    pub home: PathBuf,
    /// The name of a node that this process runs. May be repeated.
    #[arg(long = "node", required = true)]
    pub nodes: Vec<String>,
    /// How guests are run.
    #[arg(long)]
    pub driver: DriverKind,
    #[command(flatten)]
    pub discovery: BootstrapArgs,
    /// The machine of these nodes. Agents that share a machine give the same name [default: each node is its own machine].
    #[arg(long)]
    pub machine: Option<String>,
    /// The address at which control processes reach the first node. Further nodes get free ports.
    #[arg(long, default_value = "127.0.0.1:0", value_parser = own_address)]
    pub rpc_listen: SocketAddr,
    /// Restart guests after a reboot of the machine if they were running before.
    #[arg(long)]
    pub resume_guests_after_boot: bool,
    /// A file whose content changes with each boot of the machine. Name another one in containers, whose processes end without
    /// a boot.
    #[arg(long, default_value = BOOT_ID_FILE)]
    pub boot_id_file: PathBuf,
    /// Create the bridge of the external network of `mainstay up`, with this address. `host setup` sets it for an adopted cell.
    #[arg(long, env = "MAINSTAY_LOCAL_GATEWAY", value_name = "ADDRESS/LENGTH")]
    pub local_gateway: Option<ipnet::Ipv4Net>,
    /// Exit when standard input closes, for use under a supervising process.
    #[arg(long, alias = "until-input-ends")]
    pub exit_on_stdin_close: bool,
    #[command(flatten)]
    pub share: MachineShare,
    #[command(flatten)]
    pub cpu: CpuOptions,
    #[command(flatten)]
    pub fake: FakeOptions,
    #[command(flatten)]
    pub telemetry: TelemetryOptions,
}

#[derive(Debug, clap::Args)]
pub struct Up {
    /// The cell's home directory [default: ~/.mainstay].
    #[arg(long, env = "MAINSTAY_HOME")]
    pub home: Option<PathBuf>,
    #[command(flatten)]
    pub public: PublicOptions,
    #[command(flatten)]
    pub format: OutputArgs,
}

#[derive(Debug, clap::Args)]
pub struct Down {
    /// The cell's home directory [default: ~/.mainstay].
    #[arg(long, env = "MAINSTAY_HOME")]
    pub home: Option<PathBuf>,
    /// Also delete the home, with all stored data.
    #[arg(long)]
    pub purge: bool,
    /// Only shut down the guests, in parallel, and kill those still running after this time. For the shutdown of a
    /// host, after its agent has stopped.
    #[arg(long, alias = "guests-within", value_name = "SECONDS", conflicts_with = "purge", value_parser = parse_seconds)]
    pub guest_shutdown_timeout: Option<u64>,
    #[command(flatten)]
    pub format: OutputArgs,
}

#[derive(Debug, clap::Args)]
pub struct StatusArgs {
    #[command(flatten)]
    pub ask: ClientArgs,
    /// Exit with 1 if there is a problem, and with 3 if the cell does not answer. Notices are no problems.
    #[arg(long)]
    pub check: bool,
    /// Wait until the cell is ready, for at most this time [default: 5m].
    ///
    /// It is ready when all processes, etcd members and the virtual IP serve, all images have their replicas, and an audit
    /// is clean. With --check, it must also have no other problem.
    /// Exits with 1 if it is not ready in time, and with 3 if it does not answer.
    #[arg(long, value_name = "DURATION", num_args = 0..=1, default_missing_value = "5m", value_parser = parse_timeout)]
    pub wait: Option<Duration>,
}

#[derive(Debug, clap::Args)]
pub struct Console {
    #[command(flatten)]
    pub ask: ClientArgs,
    #[command(subcommand)]
    pub command: ConsoleCommand,
}

#[derive(Debug, Subcommand)]
pub enum ConsoleCommand {
    /// Print a login URL for one browser. It is single-use and valid for a minute.
    Login,
}

#[derive(Debug, clap::Args)]
pub struct Names {
    #[command(flatten)]
    pub ask: ClientArgs,
    #[command(subcommand)]
    pub command: NamesCommand,
}

#[derive(Debug, Subcommand)]
pub enum NamesCommand {
    /// List all known processes, or those with a role.
    List {
        /// Only processes with this role.
        #[arg(long)]
        role: Option<Role>,
    },
    /// List processes with a role that accept calls now. Fails if there are none.
    Resolve {
        /// The role.
        role: Role,
    },
    /// List processes, then print each change until interrupted.
    Watch {
        /// Only processes with this role.
        #[arg(long)]
        role: Option<Role>,
    },
}

#[derive(Debug, clap::Args)]
pub struct Events {
    #[command(flatten)]
    pub ask: ClientArgs,
    #[command(subcommand)]
    pub command: EventsCommand,
}

#[derive(Debug, Subcommand)]
pub enum EventsCommand {
    /// Print events of the coordinating process until interrupted. Events of other processes are only on NATS.
    Watch {
        /// Only types with this prefix, such as compute.instance.
        #[arg(long = "type", default_value = "")]
        kind: String,
    },
}

#[derive(Debug, clap::Args)]
pub struct Audit {
    #[command(flatten)]
    pub ask: ClientArgs,
    #[command(subcommand)]
    pub command: Option<AuditCommand>,
    /// First read every replica of every image and backup, check its checksum, and repair a bad replica from a good one.
    #[arg(long)]
    pub verify_data: bool,
    /// The read rate of `--verify-data`, in MiB per second.
    #[arg(long, default_value_t = 50, requires = "verify_data", value_parser = parse_mib_per_second)]
    pub rate: u32,
}

#[derive(Debug, clap::Args)]
pub struct Trace {
    #[command(flatten)]
    pub ask: ClientArgs,
    /// The name or id of a server or a load balancer, or the id of a request (`req-…`).
    pub subject: String,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn version_names_the_program() {
        let output = Args::try_parse_from(["mainstay", "--version"]).unwrap_err();
        assert_eq!(output.to_string(), format!("mainstay {}\n", daemon::process::RELEASE));
    }

    #[test]
    fn released_spellings_are_hidden_aliases() {
        const AGENT: &str = "agent --home h --node n --driver fake";
        let parse = |line: String| Args::try_parse_from(line.split(' '));
        for (command, alias, name, rest) in [
            ("", "work", "operation", " retry id"),
            ("node fence n", "--anew", "--rebuild", ""), // alias
            ("node fence n", "--is-off", "--powered-off", ""),
            ("node drain n", "--at-once", "--concurrency", " 8"),
            ("node undrain n", "--back", "--migrate-back", ""),
            ("keys rotate", "--void-tokens", "--revoke-tokens", ""),
            ("restore --home h --from f", "--at-least", "--min-generation", " 3"),
            ("down", "--guests-within", "--guest-shutdown-timeout", " 90"),
            (AGENT, "--processor", "--cpu-model", " host"),
            (AGENT, "--parts", "--nodes-per-machine", " 2"),
            (AGENT, "--until-input-ends", "--exit-on-stdin-close", ""),
        ] {
            let command = format!("mainstay {command}");
            let [old, new] = [alias, name].map(|word| parse(format!("{} {word}{rest}", command.trim())).unwrap());
            assert_eq!(format!("{old:?}"), format!("{new:?}"));
            let help = parse(format!("{} --help", command.trim())).unwrap_err().to_string();
            let is_listed = |word| help.lines().any(|line| line.split_whitespace().next() == Some(word));
            assert!(is_listed(name) && !is_listed(alias), "{alias}: {help}");
        }
    }

    #[test]
    fn every_operator_command_accepts_json() {
        // Daemons, a generated script, and the output of another program. Hidden commands are not for operators.
        const EXCEPTIONS: [&str; 5] = ["dev", "serve", "agent", "completion", "quorum etcdctl"];
        let mut root = <Args as clap::CommandFactory>::command();
        root.build();
        let (mut pending, mut lacking) = (vec![(String::new(), &root)], Vec::new());
        while let Some((path, command)) = pending.pop() {
            let has = |flag: &str| command.get_arguments().any(|argument| argument.get_long() == Some(flag));
            if !command.is_subcommand_required_set() && (!has("json") || !has("output")) {
                lacking.push(path.trim().to_owned());
            }
            let children = command.get_subcommands().filter(|child| child.get_name() != "help" && !child.is_hide_set());
            pending.extend(children.map(|child| (format!("{path} {}", child.get_name()), child)));
        }
        lacking.sort();
        let mut expected = EXCEPTIONS;
        expected.sort_unstable();
        assert_eq!(lacking, expected);
    }

    #[test]
    fn json_is_accepted_before_and_after_a_subcommand() {
        for (line, output) in [
            ("node list", Output::Table),
            ("node --json list", Output::Json),
            ("node list --json", Output::Json),
            ("node list --output json", Output::Json),
            ("node list -o JSON", Output::Json),
        ] {
            let args = Args::try_parse_from(["mainstay"].into_iter().chain(line.split(' '))).unwrap();
            let Command::Node(nodes) = args.command else { panic!("{line}") };
            assert_eq!(nodes.ask.output, output, "{line}");
        }
    }

    #[test]
    fn later_options_override_earlier_ones_and_lists_grow() {
        let words = ["mainstay", "serve", "--listen", "10.0.0.1:8774", "--listen", "10.0.0.1:443"];
        let listed = ["--nats", "one:4222", "--nats", "two:4222"];
        let args = Args::try_parse_from(words.into_iter().chain(listed)).expect("options may be repeated");
        let Command::Serve(serve) = args.command else { panic!("expected the serve command") };
        assert_eq!(serve.listen, "10.0.0.1:443".parse().ok());
        assert_eq!(serve.events.nats, ["one:4222", "two:4222"]);
    }

    #[test]
    fn timeout_has_optional_units_and_bounds() {
        for text in ["90", "90s", "1m30s", " 90 Seconds"] {
            assert_eq!(parse_timeout(text), Ok(Duration::from_secs(90)), "{text}");
        }
        for text in ["", "0", "0s", "-1", "soon", "8d", "18446744073709551615"] {
            assert!(parse_timeout(text).is_err(), "{text}");
        }
    }
}
