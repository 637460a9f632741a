//! Bootstrap of a cloud: a domain, a project, an administrator, roles, this process's token signing key, and the
//! catalog.
//!
//! It runs at every start of an API process and writes only missing records, usually none. Endpoint URLs contain no
//! host: each process fills in the address of the request. Each transaction is self-contained, so bootstrap can be
//! killed at any point and rerun, also concurrently.

use auth::{DomainId, ProjectId, RoleId, UserId};
use store::{Reader, Record, Txn};
use world::Wall;

use crate::commit::Decision;
use crate::error::Error;
use crate::keys;
use crate::ops::catalog::EndpointPatch;
use crate::record::catalog::derived_id;
use crate::record::{
    Actor, Domain, Endpoint, Extra, Grant, Implication, Interface, NameClaim, NameOf, PUBLIC_ENDPOINT, Project, Region,
    Role, Service, Target, User,
};
use crate::service::Identity;

/// The default roles, each with the role that it implies.
pub const ROLES: [(&str, Option<&str>); 5] = [
    ("admin", Some("manager")),
    ("manager", Some("member")),
    ("member", Some("reader")),
    ("reader", None),
    ("service", None),
];
/// The type, name and path of a service.
type BuiltIn = (&'static str, &'static str, &'static str);
/// The services of every cell.
const SERVICES: [BuiltIn; 7] = [
    ("identity", "keystone", "/identity/v3"),
    ("compute", "nova", "/compute/v2.1"),
    ("image", "glance", "/image"),
    ("network", "neutron", "/network"),
    ("placement", "placement", "/placement"),
    // One API under two types: older clients know only the second.
    ("block-storage", "cinder", "/volume/v3"),
    ("volumev3", "cinderv3", "/volume/v3"),
];
const LOAD_BALANCER: BuiltIn = ("load-balancer", "octavia", "/load-balancer");
/// Not named `barbican`: deployment tools would take it for the service that they are about to create.
const KEY_MANAGER: BuiltIn = (crate::ops::key_manager::SERVICE_TYPE, "mainstay-secrets", "/key-manager");
const INTERFACES: [Interface; 3] = [Interface::Public, Interface::Internal, Interface::Admin];

/// Parameters of the bootstrap.
#[derive(Clone)]
pub struct BootstrapParams {
    /// The password of the user `admin`, if that user does not exist yet.
    pub admin_password: String,
    /// The region of the endpoints.
    pub region: String,
}

impl Identity {
    /// Creates the missing records.
    pub async fn bootstrap(&self, params: &BootstrapParams) -> Result<(), Error> {
        let hash = if self.query(|reader| Ok(NameOf::User.find(reader, "default", "admin")?.is_none())).await? {
            self.hash(Some(&params.admin_password)).await?
        } else {
            None
        };
        let now = self.world.wall();
        let fresh = || world::ids::random_uuid(&self.world).simple().to_string();
        self.change(|reader| {
            let mut missing = BootstrapTxn { reader, txn: Txn::new(), fresh: &fresh };
            missing.accounts(hash.as_deref(), now)?;
            Decision::rights("the cloud was set up", missing.txn, ())
        })
        .await?;
        keys::strip_seeds(&self.changes, &self.world).await?;
        self.prepare_to_sign().await?;
        self.publish(&params.region, &SERVICES).await
    }

    /// Adds the load balancer API to the catalog, unless the operator has registered another service of that type.
    pub async fn publish_load_balancers(&self, region: &str) -> Result<(), Error> {
        let (kind, ..) = LOAD_BALANCER;
        let own = derived_id(&[kind]);
        if self.all::<Service>().await?.iter().any(|service| service.kind == kind && service.id != own) {
            return Ok(());
        }
        self.publish(region, &[LOAD_BALANCER]).await
    }

    /// Adds the built-in key manager to the catalog.
    pub async fn publish_key_manager(&self, region: &str) -> Result<(), Error> {
        self.publish(region, &[KEY_MANAGER]).await
    }

    /// Creates the catalog entries of `services`.
    async fn publish(&self, region_id: &str, services: &[BuiltIn]) -> Result<(), Error> {
        self.change(|reader| {
            let mut txn = Txn::new();
            let region = Region::with_id(region_id);
            if reader.entry(&region.key()).is_none() {
                txn.create(region.key(), region.encode());
            }
            for &(kind, name, _) in services {
                let service = Service {
                    id: derived_id(&[kind]),
                    kind: kind.to_owned(),
                    name: name.to_owned(),
                    description: String::new(),
                    enabled: true,
                    extra: Extra::default(),
                };
                if reader.entry(&service.key()).is_none() {
                    txn.create(service.key(), service.encode());
                }
            }
            for endpoint in endpoints(region_id, services) {
                if reader.entry(&endpoint.key()).is_none() {
                    txn.create(endpoint.key(), endpoint.encode());
                }
            }
            Decision::plain(txn, ())
        })
        .await?;
        // An earlier release stored absolute URLs. The derived ids distinguish bootstrap endpoints from user-created
        // ones.
        for endpoint in endpoints(region_id, services) {
            if self.get::<Endpoint>("endpoint", &endpoint.id).await?.url != endpoint.url {
                let patch = EndpointPatch { url: Some(endpoint.url), ..EndpointPatch::default() };
                self.update_endpoint(&endpoint.id, &patch).await?;
            }
        }
        Ok(())
    }
}

fn endpoints(region: &str, services: &[BuiltIn]) -> Vec<Endpoint> {
    let all = services.iter().flat_map(|service| INTERFACES.iter().map(move |interface| (service, *interface)));
    let endpoint = |((kind, _, path), interface): (&BuiltIn, Interface)| Endpoint {
        id: derived_id(&[kind, region, interface.as_str()]),
        service: derived_id(&[kind]),
        region: Some(region.to_owned()),
        interface,
        url: format!("{PUBLIC_ENDPOINT}{path}"),
        enabled: true,
        extra: Extra::default(),
    };
    all.map(endpoint).collect()
}

/// Collects the missing records in one transaction.
struct BootstrapTxn<'a, F> {
    reader: &'a Reader<'a>,
    txn: Txn,
    fresh: &'a F,
}

impl<F: Fn() -> String> BootstrapTxn<'_, F> {
    fn accounts(&mut self, admin_hash: Option<&str>, now: Wall) -> Result<(), Error> {
        let domain: DomainId = parse("default")?;
        let record = Domain {
            id: domain.clone(),
            name: "Default".to_owned(),
            description: "The default domain".to_owned(),
            enabled: true,
            deleting: false,
            tags: Vec::new(),
            extra: Extra::default(),
            immutable: None,
        };
        if self.reader.entry(&record.key()).is_none() {
            self.name(NameOf::Domain, "", "Default", "default");
            self.txn.create(record.key(), record.encode());
        }
        let project = self.project(&domain)?;
        let user = self.admin(&domain, &project, admin_hash, now)?;
        let admin = self.roles()?;
        let (actor, role) = (Actor::User(user), admin);
        for target in [Target::Project(project), Target::Domain(domain), Target::System] {
            let grant = Grant { actor: actor.clone(), target, role: role.clone() };
            if self.reader.entry(&grant.key()).is_none() {
                self.txn.create(grant.key(), grant.encode());
            }
        }
        Ok(())
    }

    fn project(&mut self, domain: &DomainId) -> Result<ProjectId, Error> {
        if let Some(id) = NameOf::Project.find(self.reader, domain.as_str(), "admin")? {
            return parse(&id);
        }
        let id = parse(&(self.fresh)())?;
        let project = Project {
            description: "For the cloud's administrators".to_owned(),
            ..Project::minimal(id, domain.clone(), "admin".to_owned())
        };
        self.name(NameOf::Project, domain.as_str(), "admin", project.id.as_str());
        self.txn.create(project.key(), project.encode());
        Ok(project.id)
    }

    fn admin(
        &mut self,
        domain: &DomainId,
        project: &ProjectId,
        hash: Option<&str>,
        now: Wall,
    ) -> Result<UserId, Error> {
        if let Some(id) = NameOf::User.find(self.reader, domain.as_str(), "admin")? {
            return parse(&id);
        }
        let user = User {
            default_project: Some(project.clone()),
            password_hash: hash.map(str::to_owned),
            password_set: now,
            ..User::minimal(parse(&(self.fresh)())?, domain.clone(), "admin".to_owned())
        };
        self.name(NameOf::User, domain.as_str(), "admin", user.id.as_str());
        self.txn.create(user.key(), user.encode());
        Ok(user.id)
    }

    /// Creates the roles and their implications. Returns the id of `admin`.
    fn roles(&mut self) -> Result<RoleId, Error> {
        let mut ids = Vec::new();
        let mut new = Vec::new();
        for (name, _) in ROLES {
            if let Some(id) = NameOf::Role.find(self.reader, "", name)? {
                ids.push(parse::<RoleId>(&id)?);
                continue;
            }
            new.push(name);
            let id = parse::<RoleId>(&(self.fresh)())?;
            let role = Role::global(id, name);
            self.name(NameOf::Role, "", name, role.id.as_str());
            self.txn.create(role.key(), role.encode());
            ids.push(role.id);
        }
        for (prior, (name, follows)) in ids.iter().zip(ROLES) {
            let Some(position) = ROLES.iter().position(|(name, _)| Some(*name) == follows) else { continue };
            // An implication that an administrator deleted is not recreated, even when a release adds another role.
            if !new.contains(&name) && !new.contains(&ROLES[position].0) {
                continue;
            }
            let implication = Implication { prior: prior.clone(), implied: ids[position].clone() };
            if self.reader.entry(&implication.key()).is_none() {
                self.txn.create(implication.key(), implication.encode());
            }
        }
        Ok(ids[0].clone())
    }

    fn name(&mut self, kind: NameOf, scope: &str, name: &str, id: &str) {
        self.txn.create(kind.key(scope, name), NameClaim { name: name.to_owned(), id: id.to_owned() }.encode());
    }
}

fn parse<T: std::str::FromStr<Err = auth::BadName>>(text: &str) -> Result<T, Error> {
    text.parse().map_err(|error: auth::BadName| Error::Invalid(error.to_string()))
}
