//! The compromise matrix: the keys in each role's home try every RPC method and every table of both stores.
//!
//! The result must equal the tables in `docs/operator/security.md`. With `MAINSTAY_UPDATE_DOCS=1` the test rewrites them.

mod document;
mod keys;
mod methods;
mod tables;

use std::path::Path;

use cell_tests::{Cell, Hosts, SplitCell, free_port};
use pki::Role;
use rpc::Target;
use tokio::runtime::Runtime;
use world::World;
use world::os::OsHost;

use self::keys::StolenKeys;

/// The name that `Hosts` gives its cell.
const CELL: &str = "one.cloud.example";

/// The roles that have a home of their own. The keys of `store` and `operator` are only on control hosts.
const ROLES: [Role; 7] =
    [Role::Control, Role::Api, Role::Coordinator, Role::Scheduler, Role::Liveness, Role::Names, Role::Agent];

/// Joins a host for each role, and takes the keys from its home.
fn steal_keys(hosts: &Hosts, world: &World) -> Vec<StolenKeys> {
    let of_role = |role: Role| {
        hosts.join(role.as_str(), &hosts.token("first", role.as_str()), "victim");
        StolenKeys::from_home(world, role, &hosts.home(role.as_str()))
    };
    ROLES.map(of_role).into()
}

fn control_process(hosts: &Hosts) -> Target {
    Target { role: Role::Coordinator, name: String::new(), endpoint: hosts.rpc_address().to_owned() }
}

fn try_embedded_cell(runtime: &Runtime, world: &World) -> (methods::Callers, tables::Access) {
    let mut hosts = Hosts::init();
    let thieves = steal_keys(&hosts, world);
    let agent = Target { role: Role::Agent, name: "victim".into(), endpoint: format!("127.0.0.1:{}", free_port()) };
    hosts.start("agent", &["agent", "--driver", "fake", "--node", "victim", "--rpc-listen", &agent.endpoint]);
    let control = control_process(&hosts);
    let methods = runtime.block_on(methods::try_all(world, &thieves, &[control.clone(), agent]));
    (methods, runtime.block_on(tables::try_embedded(world, &thieves, &control)))
}

fn try_etcd_cell(runtime: &Runtime, world: &World) -> (methods::Callers, tables::Access) {
    let address = format!("127.0.0.1:{}", free_port());
    let mut hosts = Hosts::create(&["--store", &format!("etcd:https://{address}")]);
    let _etcd = cell_tests::start_etcd(&hosts, &address);
    hosts.first();
    let mut thieves = steal_keys(&hosts, world);
    for thief in &mut thieves {
        runtime.block_on(thief.renew(world, &control_process(&hosts)));
    }
    let methods = runtime.block_on(methods::try_all(world, &thieves, &[control_process(&hosts)]));
    hosts.kill("first");
    (methods, runtime.block_on(tables::try_etcd(world, &thieves, &hosts.home("first"), &address)))
}

#[test]
fn stolen_keys_permit_only_the_documented_access() {
    let runtime = Runtime::new().expect("a runtime");
    let world = OsHost::world(runtime.handle().clone(), Path::new("/nonexistent"));
    let ((embedded_methods, embedded), (etcd_methods, etcd)) = std::thread::scope(|scope| {
        let etcd = scope.spawn(|| try_etcd_cell(&runtime, &world));
        (try_embedded_cell(&runtime, &world), etcd.join().expect("the cell on etcd was tried"))
    });
    let methods = methods::merge(embedded_methods, &etcd_methods);
    document::check(&format!("{}\n{}", document::of_methods(&methods), document::of_tables(&embedded, &etcd)));
}

#[test]
fn coordinator_revokes_tokens_through_an_api_process() {
    let mut cell = Cell::start(1);
    cell.stop();
    cell.wait_agents_exit();
    let _processes = SplitCell::start(&cell, 1);
    let admin = cell.admin();
    admin.get("/identity/v3/users").is(200);
    let (is_done, output) = cell.operator_text(&["keys", "rotate", "--revoke-tokens"]);
    assert!(is_done, "{output}");
    admin.get("/identity/v3/users").is(401);
    cell.admin().get("/identity/v3/users").is(200);
}
