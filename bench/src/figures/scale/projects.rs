//! The tenants of a large cell. Each project has a network, and a router with a gateway on the one external network.
//!
//! Most projects are small and a few are large: the size of the Nth largest is proportional to N to the power of
//! [`SKEW`]. With 25 servers on average, the median is about 14, and the largest of 20,000 has some thousands.

use std::cell::{Cell, RefCell};
use std::time::Instant;

use anyhow::Context;
use bytes::Bytes;
use http::Method;
use serde_json::{Value, json};

use super::testbed::PHYSNET;
use crate::api::{self, Admin, text};
use crate::http_client::Connection;
use crate::load;

const SKEW: f64 = -0.6;
const PROJECTS_PER_USER: usize = 100;
/// A project whose setup fails is replaced by another.
const ATTEMPTS_MAX: usize = 3;
/// The setup prints its progress after this many projects.
const PROGRESS_PROJECTS: usize = 1000;
/// More failed requests for servers end the creates.
const FAILURES_MAX: usize = 500;
const PASSWORD: &str = "password of the tenants";
/// The fractional part of the golden ratio, whose multiples are spread evenly between 0 and 1.
const STRIDE: f64 = 0.618_033_988_749_895;

/// A project with a network.
pub struct Project {
    /// The token of a member.
    pub token: String,
    /// The request for one of its servers.
    pub template: String,
}

/// The projects, from the largest to the smallest.
pub struct Projects {
    all: Vec<Project>,
    /// The share of all servers that each project has together with the larger ones.
    shares: Vec<f64>,
    /// The requests for servers that were sent, accepted, and answered with an error.
    requested: Cell<usize>,
    accepted: Cell<usize>,
    failed: Cell<usize>,
}

/// The resources that all projects use.
struct Setup<'a> {
    admin: &'a Admin,
    role: String,
    external: String,
    /// The id and an unscoped token of each user.
    users: Vec<(String, String)>,
}

impl Projects {
    /// Creates `count` projects, with addresses for their share of `servers`.
    pub async fn create(
        admin: &mut Admin,
        connections: &mut [Connection],
        count: usize,
        servers: usize,
    ) -> anyhow::Result<Projects> {
        let role = text(&admin.get("/identity/v3/roles?name=member").await?, "/roles/0/id")?;
        let mut own = admin.connect().await?;
        let external = external_network(&mut own).await?;
        let mut users = Vec::new();
        for number in 0..count.div_ceil(PROJECTS_PER_USER) {
            users.push(user(&mut own, number).await?);
        }
        let (setup, shares) = (Setup { admin, role, external, users }, shares(count));
        let (created, begun) = (RefCell::new(Vec::with_capacity(count)), Instant::now());
        let create = async |number: usize, connection: &mut Connection| {
            let share = shares[number] - number.checked_sub(1).map_or(0.0, |larger| shares[larger]);
            let prefix = if share * (servers as f64) < 200.0 { 24 } else { 16 };
            let mut attempt = 1;
            let project = loop {
                match project(&setup, connection, (number, attempt), prefix).await {
                    Ok(project) => break project,
                    Err(error) if attempt == ATTEMPTS_MAX => return Err(error),
                    Err(error) => eprintln!("        the setup of project {number} failed: {error:#}"),
                }
                attempt += 1;
            };
            let mut created = created.borrow_mut();
            created.push((number, project));
            if created.len().is_multiple_of(PROGRESS_PROJECTS) {
                eprintln!("        {:.0} s: {} projects", begun.elapsed().as_secs_f64(), created.len());
            }
            Ok(())
        };
        for_each(connections, &Cell::new(0), || count, create).await?;
        let mut created = created.into_inner();
        created.sort_by_key(|(number, _)| *number);
        let all = created.into_iter().map(|(_, project)| project).collect();
        Ok(Projects { all, shares, requested: Cell::new(0), accepted: Cell::new(0), failed: Cell::new(0) })
    }

    /// Requests servers until `end` are requested in all. All projects grow at the same time.
    pub async fn create_servers(&self, connections: &mut [Connection], end: impl Fn() -> usize) -> anyhow::Result<()> {
        let create = async |number: usize, connection: &mut Connection| {
            let project = &self.all[owner(&self.shares, number)];
            connection.set_token(&project.token)?;
            match load::create_patiently(connection, &api::numbered(&project.template, number)).await {
                Ok(_) => self.accepted.set(self.accepted.get() + 1),
                Err(error) if self.failed.get() >= FAILURES_MAX => return Err(error),
                Err(error) => {
                    eprintln!("        the request for server {number} failed: {error:#}");
                    self.failed.set(self.failed.get() + 1);
                }
            }
            Ok(())
        };
        for_each(connections, &self.requested, end, create).await
    }

    /// The number of servers that were requested.
    pub fn requested(&self) -> usize {
        self.requested.get()
    }

    /// The number of servers that the API has accepted.
    pub fn accepted(&self) -> usize {
        self.accepted.get()
    }

    /// One of the projects from the median size downwards.
    pub fn pick_typical(&self, number: usize) -> &Project {
        let smaller = &self.all[self.all.len() / 2..];
        &smaller[number % smaller.len()]
    }

    /// The token of the largest project.
    pub fn largest_token(&self) -> &str {
        &self.all[0].token
    }

    /// The token of the project of median size.
    pub fn median_token(&self) -> &str {
        &self.all[self.all.len() / 2].token
    }
}

fn shares(count: usize) -> Vec<f64> {
    let weights = (1..=count).map(|rank| (rank as f64).powf(SKEW));
    let (total, mut sum) = (weights.clone().sum::<f64>(), 0.0);
    let add = |weight: f64| {
        sum += weight;
        sum / total
    };
    weights.map(add).collect()
}

/// The project of the server with this number.
fn owner(shares: &[f64], server: usize) -> usize {
    let position = (server as f64 * STRIDE).fract();
    shares.partition_point(|share| *share <= position).min(shares.len() - 1)
}

/// Calls `work` once with each number from `next` to `end`, on all connections concurrently.
async fn for_each(
    connections: &mut [Connection],
    next: &Cell<usize>,
    end: impl Fn() -> usize,
    work: impl AsyncFn(usize, &mut Connection) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let client = async |connection: &mut Connection| -> anyhow::Result<()> {
        while next.get() < end() {
            work(next.replace(next.get() + 1), connection).await?;
        }
        Ok(())
    };
    futures_util::future::try_join_all(connections.iter_mut().map(client)).await.map(drop)
}

/// Sends a request that must succeed.
async fn send(connection: &mut Connection, method: Method, path: &str, body: Value) -> anyhow::Result<Value> {
    let body = if body.is_null() { Bytes::new() } else { body.to_string().into() };
    let (answer, _) = load::patiently(connection, (method, path, &body)).await?;
    anyhow::ensure!(answer.status.is_success(), "{path}: {} {}", answer.status, String::from_utf8_lossy(&answer.body));
    if answer.body.is_empty() { Ok(Value::Null) } else { answer.json() }
}

/// Creates a resource of `kind` in the collection at `path`, and returns its id.
async fn create(connection: &mut Connection, path: &str, kind: &str, fields: Value) -> anyhow::Result<String> {
    text(&send(connection, Method::POST, path, json!({ kind: fields })).await?, &format!("/{kind}/id"))
}

async fn token(connection: &mut Connection, auth: Value) -> anyhow::Result<String> {
    let body = json!({ "auth": auth }).to_string().into();
    let (answer, _) = load::patiently(connection, (Method::POST, "/identity/v3/auth/tokens?nocatalog", &body)).await?;
    api::subject_token(&answer.is(201)?)
}

async fn external_network(admin: &mut Connection) -> anyhow::Result<String> {
    let fields = json!({
        "name": "outside", "router:external": true,
        "provider:network_type": "flat", "provider:physical_network": PHYSNET,
    });
    let id = create(admin, "/network/v2.0/networks", "network", fields).await?;
    let fields = json!({ "network_id": id, "ip_version": 4, "cidr": "198.18.0.0/15", "enable_dhcp": false });
    create(admin, "/network/v2.0/subnets", "subnet", fields).await?;
    Ok(id)
}

async fn user(admin: &mut Connection, number: usize) -> anyhow::Result<(String, String)> {
    let fields = json!({ "name": format!("user-{number}"), "password": PASSWORD });
    let id = create(admin, "/identity/v3/users", "user", fields).await?;
    let identity = json!({ "methods": ["password"], "password": { "user": { "id": id, "password": PASSWORD } } });
    let token = token(admin, json!({ "identity": identity })).await?;
    Ok((id, token))
}

async fn project(
    setup: &Setup<'_>,
    connection: &mut Connection,
    (number, attempt): (usize, usize),
    prefix: u8,
) -> anyhow::Result<Project> {
    let Setup { admin, role, external, users } = setup;
    let (user, unscoped) = users.get(number / PROJECTS_PER_USER).context("the project has no user")?;
    connection.set_token(&admin.token)?;
    let fields = json!({ "name": format!("project-{number}-{attempt}") });
    let id = create(connection, "/identity/v3/projects", "project", fields).await?;
    send(connection, Method::PUT, &format!("/identity/v3/projects/{id}/users/{user}/roles/{role}"), Value::Null)
        .await?;
    for (path, limits) in harness::unlimited_quotas(&id) {
        send(connection, Method::PUT, &path, limits).await?;
    }
    let identity = json!({ "methods": ["token"], "token": { "id": unscoped } });
    let token = token(connection, json!({ "identity": identity, "scope": { "project": { "id": id } } })).await?;

    connection.set_token(&token)?;
    let network = create(connection, "/network/v2.0/networks", "network", json!({ "name": "own" })).await?;
    let fields = json!({ "network_id": network, "ip_version": 4, "cidr": format!("10.8.0.0/{prefix}") });
    let subnet = create(connection, "/network/v2.0/subnets", "subnet", fields).await?;
    let fields = json!({ "name": "own", "external_gateway_info": { "network_id": external } });
    let router = create(connection, "/network/v2.0/routers", "router", fields).await?;
    let path = format!("/network/v2.0/routers/{router}/add_router_interface");
    send(connection, Method::PUT, &path, json!({ "subnet_id": subnet })).await?;
    Ok(Project { token, template: admin.server_template(&json!([{ "uuid": network }])) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn most_projects_are_small_and_none_is_empty() {
        let shares = shares(2_000);
        let mut sizes = vec![0; shares.len()];
        (0..50_000).for_each(|server| sizes[owner(&shares, server)] += 1);
        assert!((900..1100).contains(&sizes[0]) && (13..19).contains(&sizes[1_000]), "{} {}", sizes[0], sizes[1_000]);
        assert!(sizes.iter().all(|size| *size > 5));
    }
}
