//! `host setup`, `add`, `join` and `remove` are killed at each of their steps, and repeated.

use cell_tests::rig::manual::{HostCommand, Page};
use cell_tests::rig::site::{Package, Release};

use super::site::{CONTROL, FirstGuest, Site};

/// The seconds between a progress line and the kill.
pub(super) const AT_THE_START: &str = "0";
pub(super) const IN_THE_MIDDLE: &str = "0.2";

#[test]
fn new_cluster_and_replacement_survive_kills() {
    let mut site = Site::with_packages(42, Release::BookwormNode, &CONTROL);
    form_with_kills(&site, AT_THE_START);
    site.lose_host("c1");
    site.replace_host("c1");
    site.install("c1", &Package::Current.file());
    let block = Page::read("operator/recovery.md").find_commands("Replace a control host");
    let kills = run_with_kills(&site, &block, AT_THE_START);
    assert!(kills >= 6, "only {kills} kills");
    site.await_cluster();
    site.server("afterwards").delete();
}

#[test]
fn adopted_guest_survives_kills_between_steps() {
    adopt_with_kills(43, AT_THE_START);
}

#[test]
fn adopted_guest_survives_kills_within_steps() {
    adopt_with_kills(44, IN_THE_MIDDLE);
}

fn adopt_with_kills(number: u8, delay: &str) {
    let site = Site::with_packages(number, Release::BookwormNode, &CONTROL);
    let guest = FirstGuest::watch(&site, &site.host("c1").must("mainstay up"));
    form_with_kills(&site, delay);
    guest.assert_undisturbed(&site);
}

fn form_with_kills(site: &Site, delay: &str) {
    let kills = run_with_kills(site, &Page::read("operator/cluster.md").find_commands("Form the cluster"), delay);
    assert!(kills >= 24, "only {kills} kills");
    site.await_cluster();
}

/// Runs the commands of a block, and returns the number of kills.
pub(super) fn run_with_kills(site: &Site, block: &str, delay: &str) -> usize {
    let mut printed = String::new();
    let mut kills = 0;
    for command in HostCommand::parse_all(block).expect("each line has a prompt") {
        let host = site.host(command.host);
        let line = site.translate_addresses(&command.resolve(&printed));
        host.write(include_str!("interrupt.sh"), "/run/interrupt.sh");
        host.must(&format!("bash /run/interrupt.sh {delay} {line}"));
        let steps = host.must("cat /run/interrupted");
        println!("`{}` was killed at:\n{steps}\n", command.command);
        let is_complete =
            !line.contains("host setup") && !line.contains(" join ") || steps.contains("starting the agent");
        assert!(is_complete, "the kills have not reached the last steps");
        kills += steps.lines().count();
        // A command may also be killed after its last effect.
        printed.push_str(&host.must(&line));
        printed.push('\n');
    }
    kills
}
