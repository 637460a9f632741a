//! Ansible, unmodified, with its collection `openstack.cloud`: each playbook runs twice, and the second run changes nothing.

use std::path::Path;

use anyhow::{Context, ensure};

use super::cell::Cell;
use super::openstack;
use crate::{paths, python, run};

const IMAGE_BYTES: usize = 1 << 20;

/// The suite.
pub(in crate::test) fn suite() -> anyhow::Result<()> {
    let programs = python::environment("ansible")?;
    let cell = Cell::with_fake_nodes(2)?;
    let (image, key) = (cell.dir().join("shop.img"), cell.dir().join("key"));
    std::fs::write(&image, vec![0; IMAGE_BYTES])?;
    run::output(run::command("ssh-keygen").args(["-q", "-t", "ed25519", "-N", "", "-f"]).arg(&key))?;
    cell.operator(&["config", "set", "network.physnets", "physnet1:br-ex"])?;
    let variables = format!("image_file={} key_file={}.pub", image.display(), key.display());
    for playbook in ["site.yaml", "outside.yaml", "end.yaml"] {
        for pass in ["first", "second"] {
            let recap = play(&cell, &programs, playbook, &variables)
                .with_context(|| format!("the {pass} run of {playbook}"))
                .with_context(|| cell.log_end())?;
            println!("{playbook}, {pass} run: {}", recap.trim());
            ensure!(pass == "first" || recap.contains(" changed=0 "), "the second run of {playbook} changes something");
        }
    }
    cell.settles_empty()
}

/// Runs a playbook and returns its recap line.
fn play(cell: &Cell, programs: &Path, playbook: &str, variables: &str) -> anyhow::Result<String> {
    let mut command = openstack::command(programs.join("ansible-playbook"), &openstack::admin(&cell.home()));
    command.env("ANSIBLE_HOME", cell.dir().join("ansible")).env("ANSIBLE_NOCOLOR", "1");
    command.env("ANSIBLE_PYTHON_INTERPRETER", programs.join("python")).env("ANSIBLE_LOCALHOST_WARNING", "0");
    command.arg(paths::root().join("xtask/src/test/client/ansible").join(playbook)).args(["-e", variables]);
    let output = command.output().context("cannot run Ansible")?;
    let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
    ensure!(output.status.success(), "{stdout}\n{}", String::from_utf8_lossy(&output.stderr));
    if !stdout.contains(" changed=0 ") {
        let changes = stdout.split("\n\n").filter(|task| task.contains("\nchanged: "));
        println!(
            "changed:\n{}",
            changes.map(|task| task.lines().next().unwrap_or_default()).collect::<Vec<_>>().join("\n")
        );
    }
    stdout.lines().rev().find(|line| line.contains("changed=")).map(str::to_owned).context("Ansible printed no recap")
}
