//! The footprint of creates: in the store while the servers exist, in etcd's history until compaction, and in watch
//! traffic to each process.

use bytes::Bytes;

use super::{creates, cycles};
use crate::api::Admin;
use crate::cell::Cell;
use crate::history::History;
use crate::http_client::Connection;
use crate::load;
use crate::table::Row;

/// Few enough that etcd still has the history of all of them.
const SERVERS: usize = 1000;

/// Creates servers with all `connections`. Returns the footprint per server, and their ids.
pub async fn measure(
    cell: &Cell,
    admin: &mut Admin,
    connections: &mut [Connection],
    body: &Bytes,
) -> anyhow::Result<(Vec<Row>, Vec<String>)> {
    let history = match cell.etcd() {
        Some(etcd) => Some(History::of(&etcd.endpoints()[0]).await?),
        None => None,
    };
    let before = cycles::stored_bytes(cell).await?;
    let from = now(history.as_ref()).await?;
    let ids = load::create_many(connections, SERVERS, body).await?;
    creates::drain(admin).await?;
    let to = now(history.as_ref()).await?;
    let grown = cycles::stored_bytes(cell).await?.saturating_sub(before);
    let each = |label: &str, amount: u64, unit, how: &str| {
        Row::new(format!("per create: {label}"), amount as f64 / SERVERS as f64, unit).against(how)
    };
    let mut rows = vec![each("left in the store", grown, "B", "growth of a backup")];
    if let Some(history) = history {
        let stretch = history.between(from, to).await?;
        rows.extend([
            each("watch traffic", stretch.watch_bytes, "B", "sent by etcd to each watching process, before TLS"),
            each(
                "left in etcd's history",
                stretch.retained_bytes,
                "B",
                "until it is compacted, after 5,000 to 10,000 revisions",
            ),
            each("etcd revisions", stretch.revisions, "", "commits of a create share them with others"),
        ]);
    }
    Ok((rows, ids))
}

async fn now(history: Option<&History>) -> anyhow::Result<i64> {
    match history {
        Some(history) => history.now().await,
        None => Ok(0),
    }
}
