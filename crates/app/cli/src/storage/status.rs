//! `mainstay storage status`.

use daemon::ceph::cluster::{self, Osd};
use daemon::ceph::health::{self, Redundancy};
use daemon::ceph::{conf, monitor};
use serde_json::{Value, json};
use telemetry::problems::printable;

use super::{format_size, require_monitor};
use crate::args::Output;
use crate::stdout;
use crate::table::tabulate;

fn describe_state(osd: &Osd) -> &'static str {
    match (osd.is_up, osd.is_in) {
        (true, true) => "up",
        (true, false) => "leaving",
        (false, _) => "down",
    }
}

pub(super) fn run(output: Output) -> anyhow::Result<()> {
    require_monitor()?;
    let status = cluster::read_status()?;
    let osds = if status.mgrmap.available { cluster::list_osds()? } else { Vec::new() };
    let own =
        conf::read()?.and_then(|own| monitor::read_status(&own.node).ok()).filter(monitor::MonitorStatus::is_in_quorum);
    let problems: Vec<String> =
        health::assess(&own.unwrap_or_default(), &status, &osds).into_iter().map(|(_, text)| text).collect();
    let running = health::sum_by_host(osds.iter().filter(|osd| osd.is_in));
    let usable_bytes = health::compute_usable_bytes(running.into_values().collect());

    let row = |osd: &Osd| {
        let sizes = [osd.bytes, osd.used_bytes].map(format_size);
        [&format!("osd.{}", osd.id), &osd.host, &osd.disk, &sizes[0], &sizes[1], describe_state(osd)]
            .map(printable)
            .to_vec()
    };
    let mut text = tabulate(&["OSD", "HOST", "DISK", "SIZE", "USED", "STATE"], osds.iter().map(row));
    text += &format!("usable capacity, with three replicas: {}\n", format_size(usable_bytes));
    let redundancy = Redundancy::of(&status);
    if redundancy == Redundancy::Full {
        text += &format!("{}\n", redundancy.describe());
    }
    text.extend(problems.iter().map(|problem| format!("problem: {}\n", printable(problem))));
    let to_json = |osd: &Osd| json!({ "osd": osd.id, "host": osd.host, "disk": osd.disk, "bytes": osd.bytes, "used_bytes": osd.used_bytes, "state": describe_state(osd) });
    let disks: Value = osds.iter().map(to_json).collect();
    let value = json!({ "disks": disks, "usable_bytes": usable_bytes, "redundancy": redundancy.describe(), "problems": problems });
    stdout::print(output, &text, &value)
}
