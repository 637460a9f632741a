//! The benchmarks' client of a cell's public API: an administrator whose quotas can be lifted.

use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::Context;
use bytes::Bytes;
use http::Method;
use serde_json::{Value, json};

use crate::cell::Cell;
use crate::http_client::{Answer, Connection, Endpoint};

/// The API's maximum page size.
const PAGE: usize = 1000;
/// Enough addresses for ten million servers, far more than any benchmark needs.
const CIDR: &str = "10.0.0.0/8";
const GATEWAY: &str = "10.0.0.1";
/// The placeholder for the name in a template.
const NAME: &str = "NAME";
const LISTED_WITHIN: Duration = Duration::from_secs(600);
const LIST_PAUSE: Duration = Duration::from_millis(10);

/// The administrator of a cell, with an open connection.
pub struct Admin {
    /// The API endpoint.
    pub endpoint: Endpoint,
    /// The administrator's token.
    pub token: String,
    connection: Connection,
    project: String,
    image: String,
}

/// A project, and the token of one of its members.
pub struct Tenant {
    /// The project's id.
    pub project: String,
    /// The member's token.
    pub token: String,
}

impl Admin {
    /// Logs in.
    pub async fn of(cell: &Cell) -> anyhow::Result<Admin> {
        Admin::at(cell.home(), cell.address()).await
    }

    /// Logs in to the cell of `home`, which listens on `address`.
    pub async fn at(home: &Path, address: SocketAddr) -> anyhow::Result<Admin> {
        let mut admin = Admin::log_in(home, address).await?;
        admin.image = text(&admin.get("/image/v2/images?name=tiny").await?, "/images/0/id")?;
        Ok(admin)
    }

    /// The same for a cell that `mainstay dev` has not filled. Creates an image for fake nodes.
    pub async fn of_empty_cell(home: &Path, address: SocketAddr) -> anyhow::Result<Admin> {
        let mut admin = Admin::log_in(home, address).await?;
        let image =
            json!({ "name": "blank", "disk_format": "raw", "container_format": "bare", "visibility": "public" });
        admin.image = text(&admin.send(Method::POST, "/image/v2/images", &image).await?, "/id")?;
        let mut upload = admin.connect().await?;
        upload.set_header("content-type", http::HeaderValue::from_static("application/octet-stream"));
        upload
            .ask(Method::PUT, &format!("/image/v2/images/{}/file", admin.image), vec![0; 8192].into())
            .await?
            .is(204)?;
        Ok(admin)
    }

    /// The result has no image yet.
    async fn log_in(home: &Path, address: SocketAddr) -> anyhow::Result<Admin> {
        let authority = std::fs::read(harness::home::authority(home))?;
        let endpoint = Endpoint::new(address, &authority)?;
        let mut anonymous = endpoint.connect(None).await?;
        let answer = anonymous.ask(Method::POST, "/identity/v3/auth/tokens", login(home)).await?.is(201)?;
        let token = subject_token(&answer)?;
        let project = text(&answer.json()?, "/token/project/id")?;
        let connection = endpoint.connect(Some(&token)).await?;
        Ok(Admin { endpoint, token, connection, project, image: String::new() })
    }

    /// Replaces its connection, which the API closes when it is idle. A new login would cost a password hash.
    pub async fn reconnect(&mut self) -> anyhow::Result<()> {
        self.connection = self.connect().await?;
        Ok(())
    }

    /// Opens a separate connection with the token.
    pub async fn connect(&self) -> anyhow::Result<Connection> {
        self.endpoint.connect(Some(&self.token)).await
    }

    /// `GET`, which must succeed once admission control accepts it.
    pub async fn get(&mut self, path: &str) -> anyhow::Result<Value> {
        let (answer, _) = crate::load::patiently(&mut self.connection, (Method::GET, path, &Bytes::new())).await?;
        answer.is(200)?.json().with_context(|| format!("GET {path}"))
    }

    async fn send(&mut self, method: Method, path: &str, body: &Value) -> anyhow::Result<Value> {
        let answer = self.connection.ask(method, path, body.to_string().into()).await?;
        if !answer.status.is_success() {
            anyhow::bail!("{path}: {} {}", answer.status, String::from_utf8_lossy(&answer.body));
        }
        answer.json()
    }

    /// Lifts the project's quotas on servers and on the resources that they use.
    pub async fn lift_quotas(&mut self) -> anyhow::Result<()> {
        self.lift_quotas_of(&self.project.clone()).await
    }

    async fn lift_quotas_of(&mut self, project: &str) -> anyhow::Result<()> {
        for (path, limits) in harness::unlimited_quotas(project) {
            self.send(Method::PUT, &path, &limits).await?;
        }
        Ok(())
    }

    /// Creates `count` projects without quotas on servers, and the user `name` as a member of all.
    pub async fn tenants(&mut self, name: &str, count: usize) -> anyhow::Result<Vec<Tenant>> {
        let role = text(&self.get("/identity/v3/roles?name=member").await?, "/roles/0/id")?;
        let password = format!("password of {name}");
        let user = json!({ "user": { "name": name, "password": password } });
        let user = text(&self.send(Method::POST, "/identity/v3/users", &user).await?, "/user/id")?;
        let mut identity =
            json!({ "methods": ["password"], "password": { "user": { "id": user, "password": password } } });
        let mut anonymous = self.endpoint.connect(None).await?;
        let mut tenants = Vec::with_capacity(count);
        for number in 1..=count {
            let project = json!({ "project": { "name": format!("{name}-{number}") } });
            let project = text(&self.send(Method::POST, "/identity/v3/projects", &project).await?, "/project/id")?;
            let grant = format!("/identity/v3/projects/{project}/users/{user}/roles/{role}");
            self.connection.ask(Method::PUT, &grant, Bytes::new()).await?.is(204)?;
            self.lift_quotas_of(&project).await?;
            let login = json!({ "auth": { "identity": identity, "scope": { "project": { "id": project } } } });
            let path = "/identity/v3/auth/tokens?nocatalog";
            let answer = anonymous.ask(Method::POST, path, login.to_string().into()).await?.is(201)?;
            let token = subject_token(&answer)?;
            // Checking a password is slow, so the first token is exchanged for the others.
            if number == 1 {
                identity = json!({ "methods": ["token"], "token": { "id": token } });
            }
            tenants.push(Tenant { project, token });
        }
        Ok(tenants)
    }

    /// Shares a network with all projects.
    pub async fn share_network(&mut self, id: &str) -> anyhow::Result<()> {
        let path = format!("/network/v2.0/networks/{id}");
        self.send(Method::PUT, &path, &json!({ "network": { "shared": true } })).await.map(drop)
    }

    /// Lifts the project's quotas of volumes.
    pub async fn lift_volume_quotas(&mut self) -> anyhow::Result<()> {
        let path = format!("/volume/v3/os-quota-sets/{}", self.project);
        let limits = json!({ "volumes": -1, "gigabytes": -1, "snapshots": -1, "backups": -1, "backup_gigabytes": -1 });
        self.send(Method::PUT, &path, &json!({ "quota_set": limits })).await.map(drop)
    }

    /// The id of the flavor with a name.
    pub async fn flavor(&mut self, name: &str) -> anyhow::Result<String> {
        let all = self.get("/compute/v2.1/flavors").await?;
        let mut flavors = all["flavors"].as_array().into_iter().flatten();
        let found = flavors.find(|flavor| flavor["name"] == name);
        text(found.with_context(|| format!("there is no flavor {name}: {all}"))?, "/id")
    }

    /// Creates a security group without ingress rules, and returns its name.
    pub async fn closed_group(&mut self) -> anyhow::Result<&'static str> {
        let group = json!({ "security_group": { "name": "closed" } });
        self.send(Method::POST, "/network/v2.0/security-groups", &group).await?;
        Ok("closed")
    }

    /// Creates a network with one large subnet, and returns its id.
    pub async fn large_network(&mut self) -> anyhow::Result<String> {
        self.large_network_of(&self.project.clone()).await
    }

    /// The same in another project.
    pub async fn large_network_of(&mut self, project: &str) -> anyhow::Result<String> {
        let network = json!({ "network": { "name": "large", "project_id": project } });
        let created = self.send(Method::POST, "/network/v2.0/networks", &network).await?;
        let id = text(&created, "/network/id")?;
        let subnet = json!({ "subnet": {
            "name": "large", "project_id": project, "network_id": id, "ip_version": 4, "cidr": CIDR, "gateway_ip": GATEWAY,
        }});
        self.send(Method::POST, "/network/v2.0/subnets", &subnet).await?;
        Ok(id)
    }

    /// The id of the built-in shared network.
    pub async fn shared_network(&mut self) -> anyhow::Result<String> {
        text(&self.get("/network/v2.0/networks?name=private").await?, "/networks/0/id")
    }

    /// The body of a request for a small server on a network, in its default security group.
    pub fn server(&self, network: &str) -> Bytes {
        self.server_in(&json!([{ "uuid": network }]), "default")
    }

    /// The same in another security group, with `networks` in the API's format.
    pub fn server_in(&self, networks: &Value, group: &str) -> Bytes {
        let groups = [json!({ "name": group })];
        json!({ "server": {
            "name": "bench", "flavorRef": "1", "imageRef": self.image, "networks": networks, "security_groups": groups,
        }})
        .to_string()
        .into()
    }

    /// The template for [`numbered`] of a small server in the default security group.
    pub fn server_template(&self, networks: &Value) -> String {
        json!({ "server": { "name": NAME, "flavorRef": "1", "imageRef": self.image, "networks": networks } })
            .to_string()
    }

    /// Retries, on new connections, until a starting process returns a page of servers.
    pub async fn first_page(&self) -> anyhow::Result<()> {
        let begun = Instant::now();
        loop {
            let path = "/compute/v2.1/servers/detail?all_tenants=1&limit=100";
            match async { self.connect().await?.get(path).await?.is(200)?.json() }.await {
                Ok(page) => return text(&page, "/servers/0/id").map(drop),
                Err(error) if begun.elapsed() > LISTED_WITHIN => return Err(error),
                Err(_) => tokio::time::sleep(LIST_PAUSE).await,
            }
        }
    }

    /// The ids of the servers of all projects with a status, by paging through the list.
    pub async fn servers(&mut self, status: &str) -> anyhow::Result<Vec<String>> {
        let mut ids = Vec::new();
        loop {
            let marker = ids.last().map(|id| format!("&marker={id}")).unwrap_or_default();
            let path = format!("/compute/v2.1/servers?all_tenants=1&status={status}&limit={PAGE}{marker}");
            let page = self.get(&path).await?;
            let entries = page["servers"].as_array().context("the response has no list of servers")?;
            ids.extend(entries.iter().filter_map(|server| server["id"].as_str().map(str::to_owned)));
            if entries.len() < PAGE {
                return Ok(ids);
            }
        }
    }

    /// Whether any project has a server with a status.
    pub async fn any(&mut self, status: &str) -> anyhow::Result<bool> {
        let list = self.get(&format!("/compute/v2.1/servers?all_tenants=1&status={status}&limit=1")).await?;
        Ok(list["servers"].as_array().is_some_and(|servers| !servers.is_empty()))
    }

    /// The fault message of one server in the state ERROR.
    pub async fn fault(&mut self) -> anyhow::Result<String> {
        let list = self.get("/compute/v2.1/servers/detail?all_tenants=1&status=ERROR&limit=1").await?;
        Ok(list["servers"][0]["fault"]["details"].to_string())
    }
}

/// The name of the server with this number. It is not part of another such name.
pub fn server_name(number: usize) -> String {
    format!("server-{number:07}")
}

/// The request for the server with this number.
pub fn numbered(template: &str, number: usize) -> Bytes {
    template.replacen(NAME, &server_name(number), 1).into()
}

/// The token that a login returned.
pub fn subject_token(answer: &Answer) -> anyhow::Result<String> {
    Ok(answer.headers.get("x-subject-token").context("the response has no token")?.to_str()?.to_owned())
}

/// The body of the administrator's request for a token.
pub fn login(home: &Path) -> Bytes {
    harness::login_request("admin", &harness::home::admin_password(home), "admin").to_string().into()
}

/// The string at a JSON pointer.
pub fn text(value: &Value, pointer: &str) -> anyhow::Result<String> {
    let found = value.pointer(pointer).and_then(Value::as_str).map(str::to_owned);
    found.with_context(|| format!("nothing at {pointer}: {value}"))
}
