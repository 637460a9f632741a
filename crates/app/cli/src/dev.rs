//! `mainstay dev`: a complete single-machine cell, in the foreground.
//!
//! All control roles run in this process. Agents run in child processes, which exit with this one (their standard input
//! closes) and are restarted if they exit earlier. Guests are independent and keep running.

mod preset;

use std::ffi::OsString;
use std::num::NonZeroU32;
use std::process::Stdio;
use std::time::Duration;

use daemon::home::{DriverKind, Home, HomeOptions};
use daemon::process::control::{self, Plan};
use daemon::process::{logs, membership, renew};
use pki::Role;
use rpc::Target;
use world::World;
use world::os::OsHost;

use super::args::Dev;
use super::service::{ready, wait_for_shutdown};
use super::this_program;

/// Delay before restarting an agent that exited.
const RESTART_PAUSE: Duration = Duration::from_millis(200);
/// How long a new cell waits for each further node before it reports readiness. Without nodes, no server can be
/// scheduled.
const NODE_WAIT_MAX: Duration = Duration::from_secs(20);

/// Runs the cell until SIGTERM or SIGINT.
pub fn run(args: &Dev) -> anyhow::Result<()> {
    if args.preset.is_some() {
        // Huge pages would be most of a small cell's memory. The agents inherit this; a failure only costs that memory.
        let _refused = rustix::thread::disable_transparent_huge_pages(true);
    }
    let logs = logs::start();
    // Declared before the runtimes, so that a temporary directory is removed after them.
    let dir = preset::HomeDir::choose(args.home.as_deref())?;
    let runtime = daemon::process::runtime::start()?;
    let foreground = daemon::process::runtime::start_foreground()?;
    runtime.block_on(async {
        let world = OsHost::world(tokio::runtime::Handle::current(), &dir.path().join("run"));
        let options = HomeOptions {
            listen: args.listen,
            driver: args.driver,
            nodes: args.nodes,
            store: args.store.clone(),
            resume_guests_after_boot: args.resume_guests_after_boot,
            ..HomeOptions::default()
        };
        let is_new = !dir.path().join("cell.json").exists();
        let options = preset::complete_options(options, args, is_new)?;
        let home = Home::open_or_create(&world, dir.path(), &options)?;
        if home.cell.driver != DriverKind::Fake {
            args.fake.require_unset()?;
        }
        home.encrypt_plaintext_keys(&world)?;
        home.check_authority()?;
        warn_about_missing_features(&home);
        let plan = Plan {
            home: home.clone(),
            roles: [Role::Control].into(),
            name: "main".into(),
            rpc_listen: ([127, 0, 0, 1], 0).into(),
            bootstrap: Vec::new(),
            zone: String::new(),
            public: args.public.clone(),
            dns_listen: args.dns_listen.clone(),
            join_listen: None,
            telemetry: args.telemetry.clone(),
            events: args.events.clone(),
            logs,
            foreground: foreground.handle().clone(),
        };
        let running = control::start(&world, plan).await?;
        start_agents(&world, &home, running.rpc(), args);
        // A new cell cannot schedule servers until its nodes have registered. On later starts they are already in the
        // store.
        let all_registered = async {
            for count in 1..=home.cell.nodes as usize {
                world.timeout(NODE_WAIT_MAX, running.wait_for_nodes(count)).await?;
            }
            Ok::<_, world::TimeoutError>(())
        };
        let mut ended = std::pin::pin!(wait_for_shutdown());
        tokio::select! {
            ended = &mut ended => {
                running.stop().await;
                return ended;
            }
            registered = all_registered => {
                if registered.is_err() {
                    tracing::warn!("not all nodes have registered yet: see `mainstay node list`");
                }
            }
        }
        let url = running.api.as_deref().unwrap_or_default();
        if let Some(preset) = home.cell.preset {
            // Its clients block, while the cell serves them on the runtime's other threads.
            world::blocking::call(|| preset::populate(&home, preset))?;
            preset::print_usage(&home, preset, url);
        }
        ready(url);
        ended.await?;
        running.stop().await;
        Ok(())
    })
}

fn warn_about_missing_features(home: &Home) {
    let real = match home.cell.driver {
        DriverKind::Qemu => true,
        DriverKind::Fake => false,
    };
    if real && !rustix::process::geteuid().is_root() {
        eprintln!(
            "mainstay: not root, so some features are missing: guests have user-mode networking (they can connect to \
             others and to services on this machine, but cannot be reached), no security groups and no routers, and only \
             QEMU's sandbox confines them. Run as root for all features."
        );
    }
}

/// One process for a node that runs real guests, one for all fake nodes.
fn start_agents(world: &World, home: &Home, control: &Target, args: &Dev) {
    let names = home.cell.node_names();
    renew::renew_agents(world, home, names.clone());
    let processes: Vec<Vec<String>> = match home.cell.driver {
        DriverKind::Qemu => names.into_iter().map(|name| vec![name]).collect(),
        DriverKind::Fake if names.is_empty() => Vec::new(),
        DriverKind::Fake => vec![names],
    };
    for nodes in processes {
        let (home, control, own) = (home.clone(), control.clone(), world.clone());
        let options = format_agent_options(args);
        world.spawn("agent process", async move {
            loop {
                match agent_process(&own, &home, &control, &nodes, &options).await {
                    Ok(status) => {
                        tracing::warn!(nodes = nodes.join(","), %status, "an agent process exited; restarting it")
                    }
                    Err(error) => {
                        tracing::error!(nodes = nodes.join(","), %error, "an agent process cannot be started")
                    }
                }
                own.sleep(RESTART_PAUSE).await;
            }
        });
    }
}

/// The options of this command that concern its agents.
fn format_agent_options(args: &Dev) -> Vec<OsString> {
    let mut options: Vec<OsString> = vec!["--boot-id-file".into(), args.boot_id_file.clone().into()];
    if let Some(endpoint) = &args.telemetry.otlp_endpoint {
        options.extend(["--otlp-endpoint".into(), endpoint.into()]);
    }
    if let Some(authority) = &args.telemetry.otlp_ca {
        options.extend(["--otlp-ca".into(), authority.into()]);
    }
    options.extend(args.fake.format_arguments().into_iter().map(OsString::from));
    options
}

async fn agent_process(
    world: &World,
    home: &Home,
    control: &Target,
    nodes: &[String],
    options: &[OsString],
) -> anyhow::Result<std::process::ExitStatus> {
    let program = this_program::path()?;
    let driver = match home.cell.driver {
        DriverKind::Qemu => "qemu",
        DriverKind::Fake => "fake",
    };
    let mut command = tokio::process::Command::new(program);
    // `mainstay up` of any release recognizes this process by the alias of `--exit-on-stdin-close`.
    command.arg("agent").arg("--home").arg(home.path("")).args(["--driver", driver, "--until-input-ends"]);
    command.args(options);
    if home.cell.resume_guests_after_boot {
        command.arg("--resume-guests-after-boot");
    }
    command.arg("--bootstrap").arg(&control.endpoint);
    // An ephemeral port: this process uses the configured one.
    command.args(["--metrics-listen", "127.0.0.1:0"]);
    command.args(["--nodes-per-machine", &parts(home).to_string()]);
    if home.cell.driver == DriverKind::Qemu {
        command.args(["--machine", &membership::machine()]);
    }
    for node in nodes {
        // Issued here, so that no agent process needs the authority's key.
        home.credentials(world, Role::Agent, node)?;
        command.args(["--node", node]);
    }
    // A separate process group: a terminal interrupt reaches only this process, which then stops the agents.
    command.stdin(Stdio::piped()).stdout(Stdio::null()).process_group(0);
    let mut child = command.spawn()?;
    // `wait` would close stdin, which must stay open for the lifetime of this process.
    let _until_this_process_ends = child.stdin.take();
    if let (Some(first), Some(pid)) = (nodes.first(), child.id()) {
        home.note_agent(first, pid)?;
    }
    Ok(child.wait().await?)
}

/// The number of nodes that share this machine's CPUs, memory and disk. Fake nodes have simulated capacity.
fn parts(home: &Home) -> NonZeroU32 {
    match home.cell.driver {
        DriverKind::Qemu => NonZeroU32::new(home.cell.nodes).unwrap_or(NonZeroU32::MIN),
        DriverKind::Fake => NonZeroU32::MIN,
    }
}
