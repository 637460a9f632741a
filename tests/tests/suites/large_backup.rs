//! Backups at real sizes. They need 14 GiB of free disk space; `MAINSTAY_SHRINK=64` divides their sizes by 64.

mod checksum;
mod restored;
mod streamed;

use std::time::Duration;

use cell_tests::{Cell, Client, Process, Storage, base64, until};
use serde_json::{Value, json};

const WITHIN: Duration = Duration::from_secs(3600);

/// `mib`, divided by `MAINSTAY_SHRINK`.
fn scaled(mib: u64) -> u64 {
    let Ok(text) = std::env::var("MAINSTAY_SHRINK") else { return mib };
    let divisor = text.parse().ok().filter(|divisor: &u64| *divisor > 0);
    mib.div_ceil(divisor.expect("MAINSTAY_SHRINK is a positive whole number"))
}

/// A cell whose node reports more disk than it has, because a thin volume claims its full size.
struct Site {
    /// Dropped before the cell.
    agent: Process,
    cell: Cell,
    admin: Client,
    storage: Storage,
}

impl Site {
    fn start() -> Site {
        let mut cell = Cell::of_guests_on(0);
        cell.run();
        // On a busy machine, a test outlasts the default.
        cell.operator(&["config", "set", "identity.token_hours", "24"]);
        let note = std::fs::read(cell.path("run/control-main.json")).expect("the control process runs");
        let note: Value = serde_json::from_slice(&note).expect("it is JSON");
        let (home, bootstrap) = (cell.home().display().to_string(), note["endpoint"].as_str().expect("an endpoint"));
        let node = ["agent", "--driver", "qemu", "--node", "node-1", "--disk-gib", "1000"];
        let args = node.into_iter().chain(["--home", &home, "--bootstrap", bootstrap]);
        let mut agent = Process::start(&args.map(str::to_owned).collect::<Vec<_>>(), &cell.log("agent"));
        agent.ready();
        cell.nodes_up(1);
        let admin = cell.admin();
        Site { agent, cell, storage: Storage(admin.clone()), admin }
    }

    /// Boots a server that runs `script` in the background. Its volume is `/dev/vdc`, and `say` reports a line.
    fn server(&self, script: &str) -> String {
        let say = r#"say() { echo "report: $*." > /dev/ttyS0; }"#;
        let script = format!("#!/bin/sh\n(\n{say}\nsay ready\n{script}\n) > /dev/null 2>&1 &\n");
        let mut body = self.admin.server("large");
        body["server"]["config_drive"] = json!(true);
        body["server"]["user_data"] = json!(base64(script.as_bytes()));
        body["server"]["networks"] = json!("none");
        let version = [("OpenStack-API-Version", "compute 2.67")];
        let created = self.admin.send("POST", "/compute/v2.1/servers", &version, Some(body.to_string().as_bytes()));
        let server = created.expect("an answer").is(202).text("/server/id");
        self.admin.reaches(&server, "ACTIVE");
        self.report(&server, "ready");
        server
    }

    /// Waits for a guest's report that begins with `start`, and returns its remainder.
    fn report(&self, server: &str, start: &str) -> String {
        let (path, marker) = (format!("/compute/v2.1/servers/{server}/action"), format!("report: {start}"));
        until(&format!("the guest reports `{start}`"), WITHIN, || {
            let answer = self.admin.ask("POST", &path, Some(&json!({ "os-getConsoleOutput": {} })))?;
            let output = answer.body["output"].as_str().unwrap_or_default();
            let report = output.split_once(&marker).and_then(|(_, rest)| rest.split_once('.'));
            report.map(|(report, _)| report.trim().to_owned()).ok_or_else(|| output.to_owned())
        })
    }

    /// Waits until a `volume` or a `backup` is no longer in any of the `transient` states, and asserts its status.
    fn settles(&self, kind: &str, id: &str, transient: &[&str], expected: &str) {
        let status = until(&format!("the {kind} {id} settles"), WITHIN, || {
            let shown = self.admin.ask("GET", &format!("/volume/v3/{kind}s/{id}"), None)?.body;
            let status = shown[kind]["status"].as_str().filter(|status| !transient.contains(status));
            status.map(str::to_owned).ok_or_else(|| shown.to_string())
        });
        assert_eq!(status, expected, "the {kind} {id}; the agent's log ends with:\n{}", self.agent.log_end());
    }

    fn attach(&self, server: &str, volume: &str) {
        let body = json!({ "volumeAttachment": { "volumeId": volume } });
        self.admin.post(&format!("/compute/v2.1/servers/{server}/os-volume_attachments"), &body).is(200);
        self.settles("volume", volume, &["reserved", "attaching"], "in-use");
    }

    /// Takes a full backup. Returns its id, and the bytes that it stores.
    fn back_up(&self, volume: &str) -> (String, u64) {
        let before = self.blob_bytes();
        let created = self.storage.post("backups", &json!({ "backup": { "volume_id": volume, "force": true } }));
        let backup = created["backup"]["id"].as_str().expect("an id").to_owned();
        self.settles("backup", &backup, &["creating"], "available");
        (backup, self.blob_bytes() - before)
    }

    fn blob_bytes(&self) -> u64 {
        let blobs = std::fs::read_dir(self.cell.path("images/blobs")).expect("a directory");
        blobs.map(|blob| blob.and_then(|blob| blob.metadata()).expect("a file").len()).sum()
    }
}
