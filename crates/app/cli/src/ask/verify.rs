//! `mainstay audit --verify-data`: one call for each blob, so that an interrupted command leaves nothing running.

use std::time::Duration;

use proto::operator::v1 as wire;
use proto::operator::v1::operator_service_client::OperatorServiceClient;
use serde_json::{Value, json};

use crate::args::Output;
use crate::client::Cell;
use crate::stdout;

/// The coordinator sets a shorter deadline, which follows from the size of the blob.
const BLOB_WAIT_MAX: Duration = Duration::from_secs(7 * 24 * 3600);

/// The result of a verification of all blobs.
#[derive(Default)]
pub(super) struct VerifyReport {
    blobs: u64,
    bytes: u64,
    repaired: Vec<String>,
    failed: Vec<String>,
}

impl VerifyReport {
    /// Whether every replica is intact or was repaired.
    pub(super) fn is_intact(&self) -> bool {
        self.failed.is_empty()
    }

    pub(super) fn to_json(&self) -> Value {
        json!({ "blobs": self.blobs, "bytes": self.bytes, "repaired": self.repaired, "failed": self.failed })
    }
}

/// Verifies all blobs. With the table output, it prints each problem as soon as it is found.
pub(super) fn run(cell: &Cell, mib_per_second: u32, output: Output) -> anyhow::Result<VerifyReport> {
    let print = |line: &str| stdout::progress(output, &format!("{line}\n"));
    cell.run(async |connection| {
        let coordinator = connection.coordinator().await?;
        let (mut all, mut after) = (VerifyReport::default(), String::new());
        loop {
            let request = wire::VerifyDataRequest { after, bytes_per_second: u64::from(mib_per_second) << 20 };
            let mut client = OperatorServiceClient::new(coordinator.channel(BLOB_WAIT_MAX));
            let blob = coordinator.reply(client.verify_data(request).await)?;
            if blob.sha256.is_empty() {
                break;
            }
            blob.repaired.iter().chain(&blob.failed).try_for_each(|line| print(line))?;
            (all.blobs, all.bytes, after) = (all.blobs + 1, all.bytes + blob.size_bytes, blob.sha256);
            all.repaired.extend(blob.repaired);
            all.failed.extend(blob.failed);
        }
        let (blobs, mib, repaired, failed) =
            (all.blobs, all.bytes.div_ceil(1 << 20), all.repaired.len(), all.failed.len());
        print(&format!("blobs verified {blobs} ({mib} MiB)  replicas repaired {repaired}  failed {failed}"))?;
        Ok(all)
    })
}
