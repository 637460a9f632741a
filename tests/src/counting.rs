//! Servers that count on a volume, and tell on their consoles what they find there: they need no network for that.

use std::time::Duration;

use serde_json::{Value, json};

use crate::rig::Host;
use crate::{Client, Storage, until};

/// Emulated guests, on a machine that does other things too.
const TOLD_WITHIN: Duration = Duration::from_secs(300);

/// A guest marks the first disk that comes without a mark, and counts on it for as long as it has it. It tells on its console what the mark
/// is, what was counted last by whom, and how large the disk is.
///
/// A disk may go at any moment. So it is used by a device file of the script's own: `dd` would put a plain file in place of one that has
/// gone, and that would hide all later disks. And what cannot be read does not count as unmarked.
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

/// Who has such servers.
pub struct Tenant {
    /// The API.
    pub admin: Client,
    /// That of volumes.
    pub storage: Storage,
}

impl Tenant {
    /// A server on `host` that counts, and runs.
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

    /// The last line about its disk that a server has told.
    pub fn told(&self, server: &str) -> String {
        let asked = json!({ "os-getConsoleOutput": { "length": 200 } });
        let path = format!("/compute/v2.1/servers/{server}/action");
        let said = self.admin.post(&path, &asked).is(200).text("/output");
        said.lines().rev().find(|line| line.contains("disk: ")).unwrap_or_default().trim().to_owned()
    }

    /// Waits until a server tells this of its disk.
    pub fn tells(&self, server: &str, what: &str) -> String {
        until(&format!("a server tells `{what}`"), TOLD_WITHIN, || {
            let told = self.told(server);
            if told.contains(what) { Ok(told) } else { Err(told) }
        })
    }
}
