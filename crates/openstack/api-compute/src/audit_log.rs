//! `GET /os-instance_usage_audit_log`: which hosts have run the usage audit for the last month.
//!
//! None has, as in a Nova cloud with that audit disabled: usage is computed on request.

use std::sync::Arc;

use api::time::rfc3339;
use api::{Dialect, Fault, Json, Path, Routes, Support};
use placement::Node;
use serde_json::{Value, json};
use store::{Reader, Record};
use world::Wall;

use crate::Compute;
use crate::common::{self, Call};

pub(crate) fn routes() -> Routes<Arc<Compute>> {
    Routes::new(Dialect::Nova)
        .get("/os-instance_usage_audit_log", list)
        .get("/os-instance_usage_audit_log/{before}", show)
        .all_are(Support::AlwaysEmpty)
}

/// The beginning and the end of the last whole month before a moment.
fn month_before(moment: Wall) -> Option<[String; 2]> {
    let text = rfc3339(moment);
    let mut parts = text.split('-');
    let (year, month) = (parts.next()?.parse::<u32>().ok()?, parts.next()?.parse::<u32>().ok()?);
    let before = if month == 1 { (year.checked_sub(1)?, 12) } else { (year, month - 1) };
    Some([before, (year, month)].map(|(year, month)| format!("{year:04}-{month:02}-01 00:00:00")))
}

async fn log(cloud: &Compute, before: Wall) -> Result<Value, Fault> {
    let hosts = |reader: &Reader<'_>| reader.range(Node::all()).map(|(key, _)| key.clone()).collect::<Vec<_>>();
    let hosts = cloud.view.read(hosts).await?;
    let hosts: Vec<_> = hosts.iter().map(|key| key.to_text().trim_start_matches(Node::TABLE).to_owned()).collect();
    let [start, end] = month_before(before).ok_or_else(|| Fault::bad_request("There was no month before."))?;
    Ok(json!({
        "period_beginning": start,
        "period_ending": end,
        "num_hosts": hosts.len(),
        "num_hosts_done": 0,
        "num_hosts_running": 0,
        "num_hosts_not_run": hosts.len(),
        "hosts_not_run": hosts,
        "total_instances": 0,
        "total_errors": 0,
        "overall_status": format!("0 of {} hosts done. 0 errors.", hosts.len()),
        "log": {},
    }))
}

/// `GET /os-instance_usage_audit_log`
async fn list(Call { cloud, caller, .. }: Call) -> Result<Json<Value>, Fault> {
    common::admin(&caller, "os_compute_api:os-instance-usage-audit-log:list")?;
    Ok(Json(json!({ "instance_usage_audit_logs": log(&cloud, cloud.world.wall()).await? })))
}

/// `GET /os-instance_usage_audit_log/{before}`
async fn show(Call { cloud, caller, .. }: Call, Path(before): Path<String>) -> Result<Json<Value>, Fault> {
    common::admin(&caller, "os_compute_api:os-instance-usage-audit-log:show")?;
    let moment = api::time::parse(&before);
    let moment = moment.ok_or_else(|| Fault::bad_request(format!("Invalid timestamp for date {before}")))?;
    Ok(Json(json!({ "instance_usage_audit_log": log(&cloud, moment).await? })))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn period_is_the_last_whole_month() {
        let period = |text: &str| month_before(api::time::parse(text).unwrap()).unwrap();
        assert_eq!(period("2026-12-22T07:00:00"), ["2026-11-01 00:00:00", "2026-12-01 00:00:00"]);
        assert_eq!(period("2026-01-01T00:00:00"), ["2025-12-01 00:00:00", "2026-01-01 00:00:00"]);
    }
}
