//! The two layouts that are upgraded, and how the previous release creates them.

use std::path::Path;

use super::deployment::{Deployment, Member, Release, Role, stdout};
use super::{Options, SETTLES_WITHIN};
use crate::rig::{Daemon, HostRole, Rig, Shape};
use crate::{free_port, until, use_program};

/// Fake nodes of the single machine.
const NODES: usize = 3;
/// The RPC port of the coordinator that shares the first host of the cluster.
const COORDINATOR_PORT: u16 = 7412;

/// The layout of a cell.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Scenario {
    /// Three control hosts on etcd, and four agents.
    Cluster,
    /// One machine with the embedded store.
    Single,
}

impl Scenario {
    /// Its name on the command line.
    pub fn name(self) -> &'static str {
        match self {
            Scenario::Cluster => "cluster",
            Scenario::Single => "single",
        }
    }

    /// Creates the cell with the previous release, after removing the leftovers of an interrupted run in `dir`.
    pub(super) fn create(self, options: &Options, dir: &Path) -> Deployment {
        use_program(&options.previous);
        if self == Scenario::Cluster {
            Rig::remove(options.network, &dir.join("hosts"));
        }
        if dir.exists() {
            std::fs::remove_dir_all(dir).expect("the scenario's directory can be removed");
        }
        std::fs::create_dir_all(dir).expect("the scenario's directory can be created");
        let mut deployment =
            Deployment { members: Vec::new(), rig: None, dir: dir.into(), options: options.clone(), lost_guest: None };
        match self {
            Scenario::Cluster => create_cluster(&mut deployment),
            Scenario::Single => create_machine(&mut deployment),
        }
        deployment.wait_until_healthy();
        deployment
    }

    /// Adds members that have one role and their own home. The cell must be running the previous release.
    pub(super) fn add_single_roles(self, deployment: &mut Deployment) {
        match &deployment.rig {
            Some(rig) => {
                let first = &rig.hosts()[0];
                let (join_at, rpc) = (rig.join_address(first), format!("{}:{COORDINATOR_PORT}", rig.address(first)));
                join(deployment, Role::Coordinator, &join_at, &["--rpc-listen", &rpc]);
            }
            None => {
                let join_at = split_machine(deployment);
                join(deployment, Role::Coordinator, &join_at, &["--rpc-listen", &loopback()]);
                let api = loopback();
                join(deployment, Role::Api, &join_at, &["--rpc-listen", &loopback(), "--listen", &api]);
                deployment.members.last_mut().expect("it has joined").url = Some(format!("https://{api}"));
            }
        }
        deployment.wait_until_healthy();
    }
}

fn create_cluster(deployment: &mut Deployment) {
    let shape = Shape { control: 3, nodes: 4, real: false, small_disks: false };
    let mut rig = Rig::build(deployment.options.network, &deployment.dir.join("hosts"), shape, &mut |_| {});
    for host in rig.hosts() {
        let (role, daemon, url) = match host.kind {
            HostRole::Control => (Role::Control, Daemon::Control, Some(rig.url(&host))),
            HostRole::Node => (Role::Agent, Daemon::Agent, None),
        };
        let (process, arguments) = rig.detach(&host, daemon);
        deployment.members.push(Member {
            name: host.name(),
            role,
            identities: vec![format!("{daemon}/{}", host.name())],
            home: rig.home(&host),
            url,
            namespace: Some(rig.namespace(&host)),
            arguments,
            log: rig.host_dir(&host).join(format!("{daemon}.log")),
            release: Release::Previous,
            process: Some(process),
        });
    }
    deployment.rig = Some(rig);
}

fn create_machine(deployment: &mut Deployment) {
    let (home, api) = (deployment.dir.join("home"), loopback());
    let arguments = ["dev", "--driver", "fake", "--nodes", &NODES.to_string(), "--listen", &api];
    let mut machine = stopped(deployment, "dev", Role::Machine, &home, &arguments);
    machine.identities = agent_identities().chain(["control/main".to_owned()]).collect();
    machine.url = Some(format!("https://{api}"));
    add(deployment, machine);
}

/// Replaces `mainstay dev` with a control process and an agent process, as the package runs them. Returns the address for joins.
fn split_machine(deployment: &mut Deployment) -> String {
    deployment.stop("dev");
    let Member { home, url, .. } = deployment.members.remove(0);
    let api = url.as_deref().and_then(|url| url.strip_prefix("https://")).expect("the machine has an API");
    let (rpc, join_at) = (loopback(), loopback());
    let arguments = ["serve", "--listen", api, "--rpc-listen", &rpc, "--join-listen", &join_at];
    let control = stopped(deployment, "main", Role::Control, &home, &arguments);
    add(deployment, Member { identities: vec!["control/main".into()], url, ..control });

    let mut agents = stopped(deployment, "agents", Role::Agent, &home, &["agent", "--driver", "fake"]);
    agents.arguments.extend(["--bootstrap".to_owned(), rpc]);
    agents.arguments.extend((1..=NODES).flat_map(|number| ["--node".to_owned(), format!("node-{number}")]));
    add(deployment, Member { identities: agent_identities().collect(), ..agents });
    join_at
}

/// Joins a process of one role with a token, on the host of the first member, and starts it.
fn join(deployment: &mut Deployment, role: Role, at: &str, arguments: &[&str]) {
    let role_name = format!("{role:?}").to_lowercase();
    let name = format!("extra-{role_name}");
    let home = deployment.dir.join(&name);
    // An API process issues its own TLS certificate, so it needs the home of a control host, with the CA key.
    let token_role = if role == Role::Api { "control" } else { &role_name };
    let token = until("a join token is created", SETTLES_WITHIN, || {
        deployment.command(&["token", "create", "--role", token_role, "--name", &name])
    });
    let join = ["join", "--token", &token, "--at", at, "--name", &name, "--home", &home.display().to_string()];
    stdout(&deployment.execute(Release::Previous, &join)).unwrap_or_else(|error| panic!("{name} cannot join: {error}"));
    let arguments = [&["serve", "--roles", &role_name, "--name", &name], arguments].concat();
    let member = stopped(deployment, &name, role, &home, &arguments);
    let namespace = deployment.members[0].namespace.clone();
    add(deployment, Member { identities: vec![format!("{role_name}/{name}")], namespace, ..member });
}

/// A member on loopback that does not run yet.
fn stopped(deployment: &Deployment, name: &str, role: Role, home: &Path, arguments: &[&str]) -> Member {
    let arguments = arguments.iter().map(|argument| (*argument).to_owned());
    Member {
        name: name.to_owned(),
        role,
        identities: Vec::new(),
        home: home.into(),
        url: None,
        namespace: None,
        arguments: arguments.chain(["--home".to_owned(), home.display().to_string()]).collect(),
        log: deployment.dir.join(format!("{name}.log")),
        release: Release::Previous,
        process: None,
    }
}

fn add(deployment: &mut Deployment, member: Member) {
    let name = member.name.clone();
    deployment.members.push(member);
    deployment.start(&name, Release::Previous);
}

fn agent_identities() -> impl Iterator<Item = String> {
    (1..=NODES).map(|number| format!("agent/node-{number}"))
}

fn loopback() -> String {
    format!("127.0.0.1:{}", free_port())
}
