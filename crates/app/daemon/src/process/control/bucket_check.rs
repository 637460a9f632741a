//! Reports a bucket of images that this process cannot use, before a tenant's request fails on it.

use std::sync::Arc;
use std::time::Duration;

use config::keys;
use parking_lot::Mutex;
use telemetry::problems::{ProblemKind, printable};

use super::base::Base;

const INTERVAL: Duration = Duration::from_secs(60);
const INTERVAL_WHILE_FAILING: Duration = Duration::from_secs(5);

pub(super) fn start(base: &Base, buckets: Arc<images::S3>) {
    let problem: Arc<Mutex<Option<String>>> = Arc::default();
    let reported = Arc::clone(&problem);
    base.health.add_problem_source(ProblemKind::BucketFailing, move || Vec::from_iter(reported.lock().clone()));
    let world = base.world.clone();
    let settings = Arc::clone(&base.settings);
    base.world.spawn("bucket check", async move {
        loop {
            let seen = settings.revision();
            let Some(bucket) = settings.get(&keys::IMAGE_BUCKET) else {
                *problem.lock() = None;
                settings.changed(seen).await;
                continue;
            };
            let fault = Box::pin(buckets.find_fault(&bucket.to_string())).await;
            let interval = if fault.is_some() { INTERVAL_WHILE_FAILING } else { INTERVAL };
            *problem.lock() = fault.map(|fault| {
                format!(
                    "cannot use the bucket {bucket}, so uploads, backups and builds may fail: {}. Check its server, and the \
                     credentials and the proxy in this host's control.env",
                    printable(&fault)
                )
            });
            let _changed_or_due = world.timeout(interval, settings.changed(seen)).await;
        }
    });
}
