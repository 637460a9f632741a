//! A cell with the provider network `office`, the project that owns it, and a member's workstation on that network.
//!
//! The workstation is also the network's gateway. It has no default route, so neither a guest nor virt-v2v's appliance
//! reaches anything else.

use std::time::Duration;

use cell_tests::rig::external::{BRIDGE, ExternalNetwork};
use cell_tests::rig::manual::Page;
use cell_tests::rig::{Net, Rig, Shape};
use cell_tests::{Client, Login, Workstation, home, poll, until};
use serde_json::json;
use tempfile::TempDir;

/// Allows for an emulated Debian on a busy machine.
pub(super) const WITHIN: Duration = Duration::from_secs(900);
/// The VM's MAC address on the page.
pub(super) const MAC: &str = "00:50:56:01:02:03";
const WORKSTATION: &str = "client";
/// The last octets of addresses. The VM's is that on the page.
const WORKSTATION_OCTET: u8 = 250;
const VM_OCTET: u8 = 40;
/// The name of the member, of its project and of its entry in `clouds.yaml`.
const MEMBER: &str = "shop";
const PASSWORD: &str = "correct-horse-battery";

pub(super) struct Office {
    pub(super) rig: Rig,
    pub(super) admin: Client,
    pub(super) workstation: Workstation,
    /// The workstation's network namespace.
    pub(super) namespace: String,
    pub(super) login: Login,
    network: ExternalNetwork,
    /// Dropped after the rig, whose removal reads it.
    _dir: TempDir,
}

impl Office {
    pub(super) fn create(number: u8) -> Office {
        let dir = tempfile::tempdir().expect("a directory");
        let shape = Shape { control: 1, nodes: 2, real: true, small_disks: false };
        let rig = Rig::build(number, dir.path(), shape, &mut |line| println!("{line}"));
        let network = ExternalNetwork::create(&rig);
        let net = Net::of(number);
        net.plug(WORKSTATION, WORKSTATION_OCTET);
        network.plug(WORKSTATION);
        let namespace = net.namespace(WORKSTATION);
        let workstation = Workstation::new(namespace.clone());
        let login = Login::new(workstation.home());
        let admin = rig.admin(&rig.control()[0]);
        let office = Office { rig, admin, workstation, namespace, login, network, _dir: dir };
        office.write_credentials();
        office.set_up_project();
        office
    }

    fn write_credentials(&self) {
        let control = &self.rig.control()[0];
        let home = self.rig.home(control);
        let describe = |name: &str, password: &str| {
            json!({ "cacert": home::authority(&home), "auth": {
                "auth_url": format!("{}/identity/v3", self.rig.url(control)), "username": name, "password": password,
                "project_name": name, "user_domain_id": "default", "project_domain_id": "default",
            }})
        };
        let clouds =
            json!({ "admin": describe("admin", &home::admin_password(&home)), MEMBER: describe(MEMBER, PASSWORD) });
        self.workstation.write("clouds.yaml", &json!({ "clouds": clouds }).to_string());
    }

    fn set_up_project(&self) {
        let control = &self.rig.control()[0];
        let mapping = format!("lan:{BRIDGE}");
        self.rig.command(control, &["config", "set", "network.physnets", &mapping]).expect("the mapping is valid");
        let gateway = self.gateway();
        self.run(&self.translate_addresses(&format!(
            "ip address add {gateway}/24 dev {BRIDGE}
             export OS_CLOUD=admin
             openstack project create {MEMBER}
             openstack user create --password {PASSWORD} {MEMBER}
             openstack role add --project {MEMBER} --user {MEMBER} member
             openstack network create --project {MEMBER} --provider-network-type flat --provider-physical-network lan office
             openstack subnet create --project {MEMBER} --network office --subnet-range 192.0.2.0/24 --gateway {gateway} \
               --allocation-pool start=192.0.2.100,end=192.0.2.199 office"
        )));
        until("the nodes have reported their bridges", WITHIN, || {
            let problems = self.rig.operator(control, &["status"])?["problems"].to_string();
            if problems.contains("physical-network-missing") { Err(problems) } else { Ok(()) }
        });
    }

    pub(super) fn gateway(&self) -> String {
        self.network.address(WORKSTATION_OCTET)
    }

    pub(super) fn vm_address(&self) -> String {
        self.network.address(VM_OCTET)
    }

    /// The commands of a section of the page, with the addresses of this network.
    pub(super) fn find_commands(&self, heading: &str) -> String {
        self.translate_addresses(&Page::read("tenant/import.md").find_commands(heading))
    }

    fn translate_addresses(&self, script: &str) -> String {
        script.replace("192.0.2.", self.network.address(0).trim_end_matches('0'))
    }

    /// Runs a script on the workstation, as the member.
    #[track_caller]
    pub(super) fn run(&self, script: &str) -> String {
        self.workstation.run(&format!("export OS_CLOUD={MEMBER}\n{script}"))
    }

    /// Runs a script in the VM or in its server, whichever has the address.
    #[track_caller]
    pub(super) fn ssh(&self, script: &str) -> String {
        let result = until("the guest greets the client", WITHIN, || match self.try_ssh(script) {
            // A busy machine can exceed the connection timeout. The script has not started then.
            Err(error) if error.contains("timed out during banner exchange") => Err(error),
            result => Ok(result),
        });
        result.unwrap_or_else(|error| panic!("{script}: {error}"))
    }

    pub(super) fn try_ssh(&self, script: &str) -> Result<String, String> {
        self.login.run_as("root", &self.vm_address(), &format!("set -e\n{script}"))
    }

    pub(super) fn wait_for_server(&self) {
        if let Err(error) = poll("the server accepts SSH", WITHIN, || self.try_ssh("true")) {
            panic!("{error}\n{}", self.run("openstack console log show web"));
        }
    }

    /// The id of a server.
    pub(super) fn find_server(&self, name: &str) -> String {
        self.admin.get(&format!("/compute/v2.1/servers?all_tenants=1&name={name}")).is(200).text("/servers/0/id")
    }

    /// The host of a server, once it is active and idle.
    pub(super) fn find_host(&self, name: &str) -> String {
        let server = self.admin.reaches(&self.find_server(name), "ACTIVE");
        server["OS-EXT-SRV-ATTR:host"].as_str().expect("an active server has a host").to_owned()
    }
}
