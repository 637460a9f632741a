//! Checks that a page's cost depends only on its contents: pages per second with growing numbers of records.
//!
//! A page from the middle of each list of each API is requested by an administrator for all projects, and by a tenant
//! that owns every second record. The stores, with a thousand to a hundred thousand records of every kind, are measured
//! alternately. The largest is also queried by name, and by id as a lower bound for any list.
//!
//! Everything runs on one thread of this process, without sockets: [`cloud`] has the API, and [`records`] the store's
//! contents. To add a list, add an entry to [`LISTS`].

mod cloud;
mod records;

use std::ops::RangeBounds;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use serde_json::{Map, Value};
use tokio::sync::oneshot;

use crate::stats::{median, ratio};
use crate::table::Row;
use cloud::{ADMINISTRATOR, Cloud, TENANT};

/// Records of each kind in a store, and the column heading.
const SIZES: [(usize, &str); 3] =
    [(1_000, "1,000 records, /s"), (10_000, "10,000 records, /s"), (100_000, "100,000 records, /s")];
const ROUNDS: usize = 5;
const ROUND: Duration = Duration::from_millis(200);
/// A row gets no further round after this long: some responses take longer than a round.
const ROW_SPAN: Duration = Duration::from_secs(10);

/// A list, and the suffixes of its requests. [`Cloud::path`] fills in the record in the middle.
struct List {
    label: &'static str,
    path: &'static str,
    /// Requests a page.
    page: &'static str,
    /// Added by the administrator to see all projects.
    all: &'static str,
    /// Filters by name, if the list supports it.
    by_name: Option<&'static str>,
    /// Requests one record.
    by_id: Option<&'static str>,
    callers: &'static [&'static str],
    /// The minimum number of entries on a page.
    entries: usize,
}

const USUAL: List = List {
    label: "",
    path: "",
    page: "?limit=200&marker={id}",
    all: "",
    by_name: Some("?name={name}"),
    by_id: Some("/{id}"),
    callers: &[ADMINISTRATOR, TENANT],
    entries: 200,
};

/// The same for administrators only.
const ADMINISTRATIVE: List = List { callers: &[ADMINISTRATOR], ..USUAL };

const LISTS: &[List] = &[
    List { label: "servers", path: "/compute/v2.1/servers", all: "&all_tenants=1", ..USUAL },
    List {
        label: "servers/detail",
        path: "/compute/v2.1/servers",
        page: "/detail?limit=200&marker={id}",
        all: "&all_tenants=1",
        by_name: Some("/detail?name={name}"),
        ..USUAL
    },
    List { label: "flavors", path: "/compute/v2.1/flavors", all: "&is_public=none", by_name: None, ..USUAL },
    // They belong to users, so there is no list of all.
    List {
        label: "key pairs",
        path: "/compute/v2.1/os-keypairs",
        page: "?limit=200&marker={name}",
        by_name: None,
        by_id: Some("/{name}"),
        callers: &[TENANT],
        ..USUAL
    },
    List {
        label: "server groups",
        path: "/compute/v2.1/os-server-groups",
        page: "?limit=200&offset={offset}",
        all: "&all_projects=1",
        by_name: None,
        ..USUAL
    },
    List {
        label: "hypervisors",
        path: "/compute/v2.1/os-hypervisors",
        by_name: Some("?hypervisor_hostname_pattern={name}"),
        ..ADMINISTRATIVE
    },
    // The API does not paginate them.
    List {
        label: "aggregates",
        path: "/compute/v2.1/os-aggregates",
        page: "",
        by_name: None,
        by_id: Some("/{number}"),
        ..ADMINISTRATIVE
    },
    List { label: "networks", path: "/network/v2.0/networks", ..USUAL },
    List { label: "subnets", path: "/network/v2.0/subnets", ..USUAL },
    List { label: "ports", path: "/network/v2.0/ports", ..USUAL },
    List { label: "security groups", path: "/network/v2.0/security-groups", ..USUAL },
    List { label: "security group rules", path: "/network/v2.0/security-group-rules", by_name: None, ..USUAL },
    List { label: "routers", path: "/network/v2.0/routers", ..USUAL },
    List { label: "images", path: "/image/v2/images", ..USUAL },
    List { label: "users", path: "/identity/v3/users", ..ADMINISTRATIVE },
    List { label: "projects", path: "/identity/v3/projects", ..ADMINISTRATIVE },
    List { label: "groups", path: "/identity/v3/groups", ..ADMINISTRATIVE },
    List { label: "roles", path: "/identity/v3/roles", ..ADMINISTRATIVE },
    List {
        label: "role assignments of a user",
        path: "/identity/v3/role_assignments",
        page: "?user.id={id}",
        by_name: None,
        by_id: None,
        entries: 1,
        ..ADMINISTRATIVE
    },
    List {
        label: "resource providers by name",
        path: "/placement/resource_providers",
        page: "?name={name}",
        by_name: None,
        entries: 1,
        ..ADMINISTRATIVE
    },
];

pub async fn measure() -> anyhow::Result<Vec<Row>> {
    let (done, measured) = oneshot::channel();
    // The services' tasks keep the stores in memory, so they get their own runtime and end with it.
    std::thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let rows = runtime.map_err(anyhow::Error::from).and_then(|runtime| runtime.block_on(rows()));
        let _nobody_waits = done.send(rows);
    });
    measured.await.context("the measuring thread has panicked")?
}

async fn rows() -> anyhow::Result<Vec<Row>> {
    let dir = tempfile::tempdir()?;
    let mut clouds = Vec::new();
    for (size, _) in SIZES {
        clouds.push(Cloud::new(size, &dir.path().join(size.to_string())).await?);
    }
    let mut lines = Vec::new();
    for list in LISTS {
        for caller in list.callers {
            lines.push(Line::new(&clouds, list, caller).await?);
        }
    }
    let mut rows = Vec::new();
    for line in lines {
        rows.push(line.measure().await?);
    }
    Ok(rows)
}

/// The requests of one row.
struct Line<'a> {
    label: String,
    /// One for each store size.
    pages: Vec<TimedRequest<'a>>,
    by_name: Option<TimedRequest<'a>>,
    by_id: Option<TimedRequest<'a>>,
}

impl<'a> Line<'a> {
    /// Sends each request once, so that a rejected one is detected before anything is measured.
    async fn new(clouds: &'a [Cloud], list: &List, caller: &'static str) -> anyhow::Result<Line<'a>> {
        let all = if caller == ADMINISTRATOR { list.all } else { "" };
        let mut pages = Vec::new();
        for cloud in clouds {
            let path = format!("{}{}{all}", list.path, list.page);
            pages.push(TimedRequest::once(cloud, caller, &path, list.entries..).await?);
        }
        let largest = clouds.last().context("there is no cloud to query")?;
        let by_name = match list.by_name {
            Some(query) => {
                Some(TimedRequest::once(largest, caller, &format!("{}{query}{all}", list.path), 1..=1).await?)
            }
            None => None,
        };
        let by_id = match list.by_id {
            Some(id) => Some(TimedRequest::once(largest, caller, &format!("{}{id}", list.path), ..).await?),
            None => None,
        };
        Ok(Line { label: format!("{}, {caller}", list.label), pages, by_name, by_id })
    }

    async fn measure(mut self) -> anyhow::Result<Row> {
        let begun = Instant::now();
        for _ in 0..ROUNDS {
            for request in self.pages.iter_mut().chain(&mut self.by_name).chain(&mut self.by_id) {
                request.round().await?;
            }
            if begun.elapsed() > ROW_SPAN {
                break;
            }
        }
        let (few, many) = (&self.pages[0].rates, &self.pages[SIZES.len() - 1].rates);
        let pages = SIZES.into_iter().zip(&self.pages).map(|((_, head), page)| (head, Some(median(&page.rates))));
        let beside = |request: &Option<TimedRequest<'_>>| request.as_ref().map(|request| median(&request.rates));
        let others = [
            ("last to first", Some(ratio(many, few))),
            ("by name, /s", beside(&self.by_name)),
            ("one by id, /s", beside(&self.by_id)),
        ];
        let columns = pages.chain(others).collect();
        Ok(Row::new(self.label, median(many), "/s").peer(many, few).columns(columns))
    }
}

/// A request, and its responses per second in each round.
struct TimedRequest<'a> {
    cloud: &'a Cloud,
    caller: &'static str,
    path: String,
    rates: Vec<f64>,
}

impl<'a> TimedRequest<'a> {
    /// Sends the request for the first time, and checks the number of `entries`.
    async fn once(
        cloud: &'a Cloud,
        caller: &'static str,
        path: &str,
        entries: impl RangeBounds<usize>,
    ) -> anyhow::Result<TimedRequest<'a>> {
        let path = cloud.path(path);
        let answer: Map<String, Value> = serde_json::from_slice(&cloud.get(caller, &path).await?)?;
        let listed = answer.values().filter_map(Value::as_array).map(Vec::len).max().unwrap_or_default();
        ensure!(
            entries.contains(&listed),
            "GET {path} as {caller} lists {listed} records, which is outside the expected range"
        );
        Ok(TimedRequest { cloud, caller, path, rates: Vec::new() })
    }

    async fn round(&mut self) -> anyhow::Result<()> {
        let (begun, mut answers) = (Instant::now(), 0_u32);
        while begun.elapsed() < ROUND {
            self.cloud.get(self.caller, &self.path).await?;
            answers += 1;
        }
        self.rates.push(f64::from(answers) / begun.elapsed().as_secs_f64());
        Ok(())
    }
}
