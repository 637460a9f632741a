//! Terraform, unmodified, with its OpenStack provider: a configuration is applied, changed, imported and destroyed, and each
//! time a new plan has nothing left to do.

mod trial;

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, bail};

use super::cell::Cell;
use super::openstack;
use crate::{programs, run};

const CONFIGURATION: &str = include_str!("terraform/main.tf");
/// The change that a user makes to the configuration.
const CHANGED: [&str; 2] = ["-var=stage=live", "-var=open_ports=[22,443,8080]"];
/// The resources that are removed from Terraform's state and imported again.
const IMPORTED: [&str; 11] = [
    "openstack_keymanager_container_v1.shop",
    "openstack_networking_network_v2.shop",
    "openstack_networking_subnet_v2.shop",
    "openstack_networking_router_v2.shop",
    "openstack_networking_secgroup_v2.shop",
    "openstack_networking_port_v2.shop",
    "openstack_networking_qos_policy_v2.shop",
    "openstack_compute_servergroup_v2.shop",
    "openstack_lb_loadbalancer_v2.shop",
    "openstack_lb_listener_v2.shop",
    "openstack_networking_secgroup_rule_v2.shop[\"22\"]",
];
/// The exit code with `-detailed-exitcode` if the plan is not empty.
const PLAN_HAS_CHANGES: i32 = 2;
const IMAGE_BYTES: usize = 1 << 20;

/// The suite.
pub(in crate::test) fn suite() -> anyhow::Result<()> {
    let provider = programs::terraform_provider()?;
    let cell = Cell::with_fake_nodes(2)?;
    let mut terraform = Terraform::new(&cell, &provider, CONFIGURATION, openstack::admin(&cell.home()))?;
    let image = terraform.dir.join("shop.img");
    std::fs::write(&image, vec![0; IMAGE_BYTES])?;
    terraform.login.push(("TF_VAR_image_file".to_owned(), image.display().to_string()));
    walk(&terraform).with_context(|| cell.log_end())?;
    cell.settles_empty()?;
    println!("the cloud for trials");
    trial::execute_page(&provider)
}

fn walk(terraform: &Terraform) -> anyhow::Result<()> {
    println!("apply");
    terraform.run(&["apply", "-auto-approve"])?;
    terraform.has_nothing_to_do(&[]).context("after the first apply")?;
    println!("change");
    terraform.run(&["apply", "-auto-approve", CHANGED[0], CHANGED[1]])?;
    terraform.has_nothing_to_do(&CHANGED).context("after the change")?;
    println!("import");
    for address in IMPORTED {
        let id = terraform.id_of(address)?;
        terraform.run(&["state", "rm", address])?;
        terraform.run(&["import", CHANGED[0], CHANGED[1], address, &id])?;
    }
    // The provider does not import the `tags` and `fixed_ip` attributes; the next apply sets them.
    terraform.run(&["apply", "-auto-approve", CHANGED[0], CHANGED[1]])?;
    terraform.has_nothing_to_do(&CHANGED).context("after the import")?;
    println!("destroy");
    terraform.run(&["destroy", "-auto-approve"])
}

/// Writes the settings for the locally built provider into `dir`, and returns Terraform's environment.
fn configure(dir: &Path, provider: &Path) -> anyhow::Result<[(String, String); 5]> {
    let settings = format!(
        "provider_installation {{\n  dev_overrides {{\n    \"terraform-provider-openstack/openstack\" = \"{}\"\n  }}\n}}\n",
        provider.display()
    );
    std::fs::write(dir.join("settings.tfrc"), settings)?;
    let variables = [
        ("TF_CLI_CONFIG_FILE", dir.join("settings.tfrc").display().to_string()),
        ("TF_IN_AUTOMATION", "1".to_owned()),
        ("TF_INPUT", "0".to_owned()),
        ("CHECKPOINT_DISABLE", "1".to_owned()),
        // The provider keeps a copy of images there.
        ("HOME", dir.display().to_string()),
    ];
    Ok(variables.map(|(name, value)| (name.to_owned(), value)))
}

/// Terraform with one configuration and one login.
pub(super) struct Terraform {
    program: PathBuf,
    dir: PathBuf,
    login: Vec<(String, String)>,
}

impl Terraform {
    /// Sets up a working directory in the cell's, with the locally built provider.
    pub(super) fn new(
        cell: &Cell,
        provider: &Path,
        configuration: &str,
        mut login: Vec<(String, String)>,
    ) -> anyhow::Result<Terraform> {
        let dir = cell.dir().join("terraform");
        std::fs::create_dir(&dir)?;
        std::fs::write(dir.join("main.tf"), configuration)?;
        login.extend(configure(&dir, provider)?);
        Ok(Terraform { program: programs::terraform()?, dir, login })
    }

    fn command(&self, words: &[&str]) -> Command {
        let mut command = openstack::command(&self.program, &self.login);
        command.current_dir(&self.dir).arg(words[0]);
        if words[0] != "state" {
            command.arg("-no-color");
        }
        command.args(&words[1..]);
        command
    }

    /// Runs a command that must succeed.
    pub(super) fn run(&self, words: &[&str]) -> anyhow::Result<()> {
        run::output(&mut self.command(words)).map(drop)
    }

    /// Checks that a plan succeeds and is empty.
    fn has_nothing_to_do(&self, variables: &[&str]) -> anyhow::Result<()> {
        let words: Vec<&str> = ["plan", "-detailed-exitcode"].iter().chain(variables).copied().collect();
        let output = self.command(&words).output()?;
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        match output.status.code() {
            Some(0) => Ok(()),
            Some(PLAN_HAS_CHANGES) => bail!("the plan is not empty:\n{}", text(&output.stdout)),
            _ => bail!("the plan failed:\n{}", text(&output.stderr)),
        }
    }

    fn id_of(&self, address: &str) -> anyhow::Result<String> {
        let state: serde_json::Value = serde_json::from_str(&run::output(&mut self.command(&["show", "-json"]))?)?;
        let all = state.pointer("/values/root_module/resources").and_then(serde_json::Value::as_array);
        let found = all.into_iter().flatten().find(|one| one["address"] == address);
        let id = found.and_then(|one| one["values"]["id"].as_str());
        Ok(id.with_context(|| format!("Terraform's state has no {address}"))?.to_owned())
    }
}
