//! `mainstay dev --preset`: a cloud for trials and tests. Its resources are created through the public API, like any client's.

use std::collections::BTreeMap;
use std::fs;
use std::io::{Seek as _, Write as _};
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use config::Scope;
use daemon::home::{DriverKind, Home, HomeOptions, Preset};
use serde_json::{Value, json};

use crate::args::Dev;
use crate::cell_config;
use crate::client::Cell;
use crate::up::api::{Api, Service, text_at};

const DEFAULT_PASSWORD: &str = "secret";
/// Two, so that servers can migrate.
const DEFAULT_NODES: u32 = 2;
/// The files in the home that mark the start and the end of [`populate`].
const STARTED: &str = "preset-started";
const COMPLETE: &str = "preset-complete";

const IMAGE: &str = "cirros-0.6.3-x86_64-disk";
/// The project that owns the network `private`.
const PROJECT: &str = "demo";
/// Each with its id, vCPUs, memory in MiB and disk in GiB.
const FLAVORS: [(&str, &str, u32, u32, u32); 12] = [
    ("m1.nano", "42", 1, 192, 1),
    ("m1.micro", "84", 1, 256, 1),
    ("m1.tiny", "1", 1, 512, 1),
    ("m1.small", "2", 1, 2048, 20),
    ("m1.medium", "3", 2, 4096, 40),
    ("m1.large", "4", 4, 8192, 80),
    ("m1.xlarge", "5", 8, 16_384, 160),
    ("cirros256", "c1", 1, 256, 1),
    ("ds512M", "d1", 1, 512, 5),
    ("ds1G", "d2", 1, 1024, 10),
    ("ds2G", "d3", 2, 2048, 10),
    ("ds4G", "d4", 4, 4096, 20),
];

/// The directory of a cell's home.
pub(super) enum HomeDir {
    Named(PathBuf),
    Temporary(tempfile::TempDir),
}

impl HomeDir {
    pub(super) fn choose(named: Option<&Path>) -> anyhow::Result<HomeDir> {
        let Some(named) = named else {
            let temporary = tempfile::Builder::new().prefix("mainstay-").tempdir();
            return Ok(HomeDir::Temporary(temporary.context("cannot create a temporary home: pass --home DIR")?));
        };
        Ok(HomeDir::Named(named.to_owned()))
    }

    pub(super) fn path(&self) -> &Path {
        match self {
            HomeDir::Named(path) => path,
            HomeDir::Temporary(dir) => dir.path(),
        }
    }
}

/// Adds the preset of `args`, if it has one. Its defaults apply only to a new cell.
pub(super) fn complete_options(options: HomeOptions, args: &Dev, is_new: bool) -> anyhow::Result<HomeOptions> {
    if args.preset.is_none() {
        return Ok(options);
    }
    ensure!(
        args.driver != Some(DriverKind::Qemu),
        "a preset has known passwords and unreachable addresses, so it runs no real guests: use `mainstay up` for those"
    );
    if let Some(password) = &args.password {
        let is_plain = !password.is_empty() && password.trim() == password && !password.contains(char::is_control);
        ensure!(is_plain, "--password cannot be empty, begin or end with a space, or contain a control character");
    }
    Ok(HomeOptions {
        preset: args.preset,
        driver: Some(DriverKind::Fake),
        nodes: options.nodes.or(is_new.then_some(DEFAULT_NODES)),
        admin_password: args.password.clone().or_else(|| is_new.then(|| DEFAULT_PASSWORD.to_owned())),
        ..options
    })
}

/// Creates the preset's resources at the cell's first start. Later starts do not restore those that a user has deleted.
pub(super) fn populate(home: &Home, preset: Preset) -> anyhow::Result<()> {
    if home.path(COMPLETE).exists() {
        return Ok(());
    }
    let dir = home.path("");
    ensure!(!home.path(STARTED).exists(), "the first start of this cell was interrupted: remove {}", dir.display());
    fs::write(home.path(STARTED), "")?;
    let api = Api::login(&home.path("openrc"))?;
    let projects = create_accounts(&api, preset, &home.admin_password()?)?;
    for (name, id, vcpus, ram, disk) in FLAVORS {
        let flavor = json!({ "name": name, "id": id, "vcpus": vcpus, "ram": ram, "disk": disk });
        create(&api, Service::Compute, "flavor", flavor)?;
    }
    create_image(&api)?;
    cell_config::set(&Cell::from(home), config::keys::PHYSNETS.spec(), &Scope::Cell, "public:br-ex".to_owned())?;
    create_networks(&api, &projects[PROJECT])?;
    Ok(fs::rename(home.path(STARTED), home.path(COMPLETE))?)
}

/// Tells a person how to use the cloud. Standard output has only the line `ready`, which programs wait for.
pub(super) fn print_usage(home: &Home, preset: Preset, url: &str) {
    let clouds = home.path("clouds.yaml");
    let usual = &preset.list_clouds()[0];
    eprintln!(
        "A cloud with fake nodes: its servers change their status, but run nothing. Ctrl-C stops it.\n\
         For OpenStack's clients:\n    export OS_CLIENT_CONFIG_FILE={} OS_CLOUD={}\n\
         In a browser, as {} or admin, with the password in that file:\n    {url}/",
        clouds.display(),
        usual.name,
        usual.user,
    );
}

/// Creates a resource of this kind, and returns its id.
fn create(api: &Api, service: Service, kind: &str, attributes: Value) -> anyhow::Result<String> {
    let created = api.post(service, &format!("/{kind}s"), &json!({ kind: attributes }))?;
    text_at(&created, &format!("/{kind}/id"))
}

/// The ids of all users, projects or roles, by name.
fn list_ids(api: &Api, kind: &str) -> anyhow::Result<BTreeMap<String, String>> {
    let listed = api.get(Service::Identity, &format!("/{kind}s"))?;
    let all = listed[format!("{kind}s")].as_array().into_iter().flatten();
    all.map(|resource| Ok((text_at(resource, "/name")?, text_at(resource, "/id")?))).collect()
}

/// Returns the ids of the projects, by name.
fn create_accounts(api: &Api, preset: Preset, password: &str) -> anyhow::Result<BTreeMap<String, String>> {
    let roles = list_ids(api, "role")?;
    let mut users = list_ids(api, "user")?;
    let mut projects = list_ids(api, "project")?;
    for cloud in preset.list_clouds() {
        if !projects.contains_key(cloud.project) {
            let id = create(api, Service::Identity, "project", json!({ "name": cloud.project }))?;
            projects.insert(cloud.project.to_owned(), id);
        }
        let project = &projects[cloud.project];
        if !users.contains_key(cloud.user) {
            let user = json!({ "name": cloud.user, "password": password, "default_project_id": project });
            users.insert(cloud.user.to_owned(), create(api, Service::Identity, "user", user)?);
        }
        let role = roles.get(cloud.role).with_context(|| format!("the cell has no role {}", cloud.role))?;
        let path = format!("/projects/{project}/users/{}/roles/{role}", users[cloud.user]);
        api.call(http::Method::PUT, Service::Identity, &path, None)?.into_result()?;
    }
    Ok(projects)
}

fn create_image(api: &Api) -> anyhow::Result<()> {
    let image = json!({ "name": IMAGE, "visibility": "public", "disk_format": "raw", "container_format": "bare" });
    let id = text_at(&api.post(Service::Image, "/images", &image)?, "/id")?;
    let mut content = tempfile::tempfile()?;
    content.write_all(&[0; 4096])?;
    content.rewind()?;
    api.upload_image(&id, content)
}

/// Creates the networks `public` and `private`, and the router between them.
fn create_networks(api: &Api, project: &str) -> anyhow::Result<()> {
    let add = |kind, attributes| create(api, Service::Network, kind, attributes);
    let public = json!({
        "name": "public", "router:external": true, "is_default": true,
        "provider:network_type": "flat", "provider:physical_network": "public",
    });
    let public = add("network", public)?;
    // Ranges for documentation, since a test may try to connect to a floating IP.
    for (name, version, cidr) in [("public-subnet", 4, "203.0.113.0/24"), ("ipv6-public-subnet", 6, "2001:db8::/64")] {
        let subnet =
            json!({ "name": name, "network_id": public, "ip_version": version, "cidr": cidr, "enable_dhcp": false });
        add("subnet", subnet)?;
    }
    let private = add("network", json!({ "name": "private", "project_id": project }))?;
    let gateway = json!({ "network_id": public });
    let router = add("router", json!({ "name": "router1", "project_id": project, "external_gateway_info": gateway }))?;
    let v4 = json!({ "name": "private-subnet", "ip_version": 4, "cidr": "10.0.0.0/26" });
    let v6 = json!({
        "name": "ipv6-private-subnet", "ip_version": 6, "cidr": "fd00:de57:ac::/64",
        "ipv6_ra_mode": "slaac", "ipv6_address_mode": "slaac",
    });
    for mut subnet in [v4, v6] {
        subnet["network_id"] = json!(private);
        subnet["project_id"] = json!(project);
        let interface = json!({ "subnet_id": add("subnet", subnet)? });
        api.put(Service::Network, &format!("/routers/{router}/add_router_interface"), &interface)?;
    }
    Ok(())
}
