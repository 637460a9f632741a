//! WireGuard between nodes, on a machine whose kernel lacks it.

use std::process::Command;

use super::{Host, Rig};

impl Rig {
    /// Creates a node's WireGuard device with the userspace implementation. The node's agent must not be running.
    pub fn start_wireguard(&self, host: &Host) {
        let cell = std::fs::read_to_string(self.home(host).join("cell.json")).expect("the node is in the cell");
        let cell: serde_json::Value = serde_json::from_str(&cell).expect("JSON");
        let device = format!("msw{}", cell["tag"].as_str().expect("the tag of the cell"));
        let enter = self.enter(host);
        let mut program = Command::new(&enter[0]);
        program.args(&enter[1..]).args(["env", "LOG_LEVEL=silent", "wireguard-go", &device]);
        let started = program.status().expect("the host can be entered");
        assert!(started.success(), "wireguard-go on {}: {started}", host.name());
    }
}
