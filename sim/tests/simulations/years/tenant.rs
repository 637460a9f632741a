//! A tenant with one resource of most kinds, from the creation of its domain to the deletion.

use std::convert::Infallible;
use std::sync::Arc;

use auth::Caller;
use balancers::{BalancerId, NewBalancer, Request};
use bytes::Bytes;
use identity::ops::domains::DomainPatch;
use images::{Change, ContainerFormat, DiskFormat, ImageId, Viewer};
use key_manager::{ContentType, KeyManager, NewSecret, Payload};
use keypairs::{KeyPairs, KeyType};
use migration::NewMigration;
use networks::network::{self, NewNetwork};
use networks::router::{self, Interface, NewRouter};
use networks::subnet::{self, NewSubnet, Range};
use networks::{NetError, Networks, Plan, PortRequest, Requester, RouterId, Subnet};
use servers::migration::MigrationType;
use servers::{ConsoleType, NewAttachment, NewServer, Nic, NicRequest, Server, ServerAction, VmState};
use sim::churn::requests::plain_server;
use volumes::{NewSnapshot, NewVolume, ResourceKind, VolumeRecord};

use super::cloud::{Account, Cloud};

const PUBLIC_KEY: &str = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIOMqqnkVzrm0SdG6UOoqKLsabgH5C9okWi0dh2l9GKJl";
const BACKUPS_RETAINED: usize = 3;
/// So much that the agent's buffer of recent log records is full before the years that are compared.
const USER_DATA_BYTES: usize = 12 * 1024;
/// The node on which servers start.
const FIRST_NODE: &str = "n0-0";

pub(super) struct Tenant {
    client: Client,
    subnet: Subnet,
    router: RouterId,
    balancer: BalancerId,
    image: ImageId,
    group: String,
    server: Server,
    volume: VolumeRecord,
}

/// An account as each service sees it.
struct Client {
    account: Account,
    caller: Caller,
    requester: Requester,
    viewer: Viewer,
}

impl Client {
    fn new(account: Account) -> Client {
        let project = account.project.as_str();
        Client {
            caller: Caller::for_test(account.user.as_str(), project, &["admin", "member", "reader"]),
            requester: Requester { project: account.project.clone(), admin: false },
            viewer: Viewer { project: Some(images::Project::new(project)), admin: false, writes: true },
            account,
        }
    }

    async fn decide<T>(&self, cloud: &Cloud, change: impl Fn(&mut Plan<'_>) -> Result<T, NetError>) -> T {
        let networks = Networks::new(cloud.control.ring.world(), Arc::clone(cloud.view()));
        cloud.send(networks.decide(&self.requester, change)).await
    }

    async fn upload_image(&self, cloud: &Cloud) -> ImageId {
        let images = &cloud.control.images;
        let formats =
            vec![Change::DiskFormat(Some(DiskFormat::Raw)), Change::ContainerFormat(Some(ContainerFormat::Bare))];
        let owner = images::Project::new(self.account.project.as_str());
        let id = cloud.send(images.create(&self.viewer, owner, None, formats)).await.id;
        let content = futures_util::stream::iter([Ok::<_, Infallible>(Bytes::from(id.to_string().repeat(128)))]);
        cloud.send(images.ingest(&self.viewer, id, None, content)).await;
        id
    }

    async fn boot(&self, cloud: &Cloud, subnet: &Subnet, new: NewServer) -> Server {
        let nic = Nic::plain(PortRequest::Network { network: subnet.network, fixed_ip: None });
        let new = NewServer { nics: NicRequest::Nics(vec![nic]), user_data: vec![b'#'; USER_DATA_BYTES].into(), ..new };
        let id = cloud.send(cloud.control.servers.create(&cloud.cx(), &self.caller, &new)).await[0].id;
        cloud.settle().await;
        let (server, _) = cloud
            .view()
            .try_complete()
            .expect("it is loaded")
            .peek(|reader| reader.get::<Server>(&id))
            .ok()
            .flatten()
            .expect("it exists");
        assert_eq!(server.state.kind(), VmState::Active, "{:?}", server.state.kind());
        server
    }

    async fn delete_domain(&self, cloud: &Cloud) {
        let id = self.account.domain.as_str();
        cloud
            .send(cloud.identity.update_domain(id, &DomainPatch { enabled: Some(false), ..DomainPatch::default() }))
            .await;
        cloud.send(cloud.identity.delete_domain(id)).await;
    }
}

impl Tenant {
    pub(super) async fn arrive(cloud: &Cloud, name: String) -> Tenant {
        let control = &cloud.control;
        let client = Client::new(cloud.create_account(&name, &name).await);
        let Client { account, caller, requester, .. } = &client;
        let owner = (&account.user, Some(&account.project));
        cloud
            .send(KeyPairs::new(cloud.view()).import(&cloud.cx(), owner, "key", KeyType::of(PUBLIC_KEY), PUBLIC_KEY))
            .await;
        // The tenant never deletes it: that happens with its project.
        let world = control.ring.world();
        let keys = KeyManager::new(world, cloud.view(), secrets::Vault::in_memory(world));
        let payload = Payload { content_type: ContentType::Text, bytes: name.clone().into_bytes() };
        cloud.send(keys.create_secret(caller, &NewSecret { payload: Some(payload), ..NewSecret::default() })).await;
        let image = client.upload_image(cloud).await;

        let network = client.decide(cloud, |plan| network::create(plan, NewNetwork::default())).await.id;
        let new = NewSubnet::minimal(network, Range::Own("10.1.0.0/24".parse().expect("a CIDR")));
        let subnet = client.decide(cloud, |plan| subnet::create(plan, new.clone())).await;
        let router = client.decide(cloud, |plan| router::create(plan, NewRouter::default())).await.id;
        client.decide(cloud, |plan| router::add_interface(plan, router, Interface::Subnet(subnet.id))).await;
        let new = Request::CreateBalancer(NewBalancer { vip_subnet: Some(subnet.id), ..NewBalancer::default() });
        let balancer = cloud.send(control.balancers.change(&cloud.cx(), requester, &new)).await.tree.balancer.id;

        let group = cloud
            .send(control.servers.create_group(&cloud.cx(), caller, "web", "anti-affinity", None))
            .await
            .id
            .to_string();
        let new = NewServer { group: Some(group.clone()), host: Some(FIRST_NODE.to_owned()), ..plain_server("web") };
        let server = client.boot(cloud, &subnet, new).await;

        let policy = (volumes::backup_policy::KEY.to_owned(), format!("weekly, keep {BACKUPS_RETAINED}"));
        let new = NewVolume { gib: 1, metadata: [policy].into(), ..NewVolume::default() };
        let volume = cloud.send(control.volumes.create(caller, &new)).await;
        let attachment = NewAttachment { volume: volume.id.to_string(), ..NewAttachment::default() };
        cloud.send(control.servers.attach(&cloud.cx(), caller, &server.id.to_string(), &attachment)).await;
        cloud.settle().await;
        let snapshot = NewSnapshot { force: true, ..NewSnapshot::default() };
        cloud.send(control.volumes.snapshot(&cloud.cx(), caller, &attachment.volume, &snapshot)).await;
        cloud.settle().await;
        Tenant { client, subnet, router, balancer, image, group, server, volume }
    }

    /// Adds to the histories of a tenant that stays.
    pub(super) async fn work(&self, cloud: &Cloud) {
        let control = &cloud.control;
        let Client { caller, viewer, .. } = &self.client;
        let server = self.server.id.to_string();
        cloud.cell.machine.write_volume(self.server.id.guest(), self.volume.id);
        cloud
            .send(control.servers.console_ticket(&cloud.cx(), caller, Bytes::new(), &server, ConsoleType::Serial))
            .await;
        cloud
            .send(control.servers.request_action(&cloud.cx(), caller, &server, &ServerAction::Reboot { hard: true }))
            .await;
        let image = self.client.upload_image(cloud).await;
        cloud.send(control.images.delete(viewer, image)).await;

        let temporary = self.client.boot(cloud, &self.subnet, plain_server("job")).await.id.to_string();
        let migration = NewMigration::of_type(MigrationType::Live);
        cloud.send(control.migrations.migrate_server(&cloud.cx(), caller, &temporary, &migration)).await;
        cloud.settle().await;
        cloud.send(control.servers.delete(&cloud.cx(), caller, &temporary)).await;
        cloud.settle().await;
    }

    /// Starts the operation that cannot end while the host of `agent` is off.
    pub(super) async fn delete_server_on_lost_host(&self, cloud: &Cloud, agent: usize) {
        let new = NewServer { host: Some(format!("n{agent}-0")), ..plain_server("lost") };
        let server = self.client.boot(cloud, &self.subnet, new).await.id.to_string();
        cloud.cell.switch_off(agent);
        cloud.send(cloud.control.servers.delete(&cloud.cx(), &self.client.caller, &server)).await;
        cloud.settle().await;
    }

    fn list_backups(&self, cloud: &Cloud) -> Vec<VolumeRecord> {
        let mut all = cloud.list::<VolumeRecord>();
        all.retain(|record| record.project == self.volume.project && record.as_backup().is_some());
        all
    }

    pub(super) fn assert_backups_are_current(&self, cloud: &Cloud) {
        let backups = self.list_backups(cloud);
        assert_eq!(backups.iter().filter(|backup| !backup.is_failed_copy).count(), BACKUPS_RETAINED);
        assert!(backups.iter().any(|backup| cloud.cell.outside.wall().apparent_since(backup.created) < super::ROUND));
    }

    /// Deletes all resources, and the domain after them or before them.
    pub(super) async fn leave(self, cloud: &Cloud, is_emptied_first: bool) {
        let control = &cloud.control;
        let client = &self.client;
        let Client { caller, requester, viewer, .. } = client;
        if !is_emptied_first {
            client.delete_domain(cloud).await;
            cloud.cell.outside.sleep(super::CLEANUP_TIME).await;
        }
        cloud.send(control.servers.delete_group(&cloud.cx(), caller, &self.group)).await;
        cloud.send(control.servers.delete(&cloud.cx(), caller, &self.server.id.to_string())).await;
        let deletion = Request::DeleteBalancer { id: self.balancer, cascade: true };
        cloud.send(control.balancers.change(&cloud.cx(), requester, &deletion)).await;
        cloud.send(control.images.delete(viewer, self.image)).await;
        cloud.settle().await;
        let backups = self.list_backups(cloud);
        assert!(!backups.is_empty(), "the policy has taken no backup");
        for backup in backups {
            cloud
                .send(control.volumes.delete_volume(
                    &cloud.cx(),
                    caller,
                    (ResourceKind::Backups, &backup.id.to_string()),
                ))
                .await;
            cloud.settle().await;
        }
        cloud.send(control.volumes.delete_with_snapshots(&cloud.cx(), caller, &self.volume.id.to_string())).await;
        client.decide(cloud, |plan| router::remove_interface(plan, self.router, None, Some(self.subnet.id))).await;
        client.decide(cloud, |plan| router::delete(plan, self.router)).await;
        client.decide(cloud, |plan| network::delete(plan, self.subnet.network)).await;
        cloud.settle().await;
        if is_emptied_first {
            client.delete_domain(cloud).await;
        }
    }
}
