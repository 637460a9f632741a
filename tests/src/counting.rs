//! Servers that write a counter to a volume and report its contents on their consoles, so they need no network.

use std::time::Duration;

use serde_json::{Value, json};

use crate::rig::Host;
use crate::{Client, Storage, until};

/// Allows for emulated guests on a busy machine.
const REPORTED_WITHIN: Duration = Duration::from_secs(300);

/// The guest marks the first unmarked disk that is attached, and writes a counter to it while it stays attached. It
/// prints the mark, the last counter with its writer, and the disk's size on the console.
///
/// A disk may be detached at any moment, so the script uses its own device file: `dd` would replace a missing one with
/// a regular file, which would hide all later disks. An unreadable disk does not count as unmarked.
const COUNTS: &str = r#"#!/bin/sh
( n=0
while sleep 0.5; do
  disk=$(ls /dev/vd[c-z] 2> /dev/null | tail -n 1)
  [ -n "$disk" ] || continue
  rm -f /dev/counted; cp -a $disk /dev/counted || continue
  echo 3 > /proc/sys/vm/drop_caches
  dd if=/dev/counted of=/dev/mark bs=16 count=1 && [ -s /dev/mark ] || continue
  n=$((n + 1))
  case $(head -c 6 /dev/mark) in
    "first "*) ;;
    *) printf 'first %-10s' $(hostname) | dd of=/dev/counted conv=notrunc,fsync ;;
  esac
  echo 3 > /proc/sys/vm/drop_caches
  last=$(dd if=/dev/counted bs=4096 skip=1 count=1 | head -c 20)
  echo "disk: $(head -c 16 /dev/counted)| last: $last| sectors: $(cat /sys/block/${disk#/dev/}/size)." > /dev/ttyS0
  printf '%-20s' "$(hostname) $n" | dd of=/dev/counted bs=4096 seek=1 conv=notrunc,fsync
done ) > /dev/null 2>&1 &
"#;

/// The owner of such servers.
pub struct Tenant {
    /// The API client.
    pub admin: Client,
    /// The volume API client.
    pub storage: Storage,
}

impl Tenant {
    /// Creates a counting server on `host` and waits until it is active.
    pub fn server(&self, name: &str, host: &Host, more: &[(&str, Value)]) -> String {
        let mut body = self.admin.server(name);
        body["server"]["networks"] = json!("none");
        body["server"]["user_data"] = json!(crate::base64(COUNTS.as_bytes()));
        body["server"]["availability_zone"] = json!(format!("nova:{}", host.name()));
        for (key, value) in more {
            body["server"][key] = value.clone();
        }
        let answer = self.admin.send(
            "POST",
            "/compute/v2.1/servers",
            &[("OpenStack-API-Version", "compute 2.67")],
            Some(body.to_string().as_bytes()),
        );
        let id = answer.expect("an answer").is(202).text("/server/id");
        self.admin.reaches(&id, "ACTIVE");
        id
    }

    /// The last console line in which a server reported its disk.
    pub fn last_report(&self, server: &str) -> String {
        let body = json!({ "os-getConsoleOutput": { "length": 200 } });
        let path = format!("/compute/v2.1/servers/{server}/action");
        let output = self.admin.post(&path, &body).is(200).text("/output");
        output.lines().rev().find(|line| line.contains("disk: ")).unwrap_or_default().trim().to_owned()
    }

    /// Waits until a server's disk report contains `expected`.
    pub fn wait_report(&self, server: &str, expected: &str) -> String {
        until(&format!("a server reports `{expected}`"), REPORTED_WITHIN, || {
            let report = self.last_report(server);
            if report.contains(expected) { Ok(report) } else { Err(report) }
        })
    }
}
