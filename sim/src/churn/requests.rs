//! The server requests of the workloads: plain ones, wide ones (many NICs), and ones with placement constraints.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use networks::{Networks, PortRequest};
use servers::{AcceptError, DiskRequest, File, Hints, NewServer, Nic, NicRequest, ServerGroup, ServerId};
use telemetry::Cx;

use crate::cell::{Control, FLAVOR, IMAGE, PROJECT, caller};

/// How many members of the group a host may have.
const MEMBERS_ON_A_HOST: u32 = 2;

/// A server with one NIC, and nothing else.
pub fn plain_server(name: &str) -> NewServer {
    NewServer {
        name: name.to_owned(),
        description: None,
        flavor: FLAVOR.into(),
        image: IMAGE.into(),
        disk: DiskRequest::default(),
        volumes: Vec::new(),
        key_name: None,
        nics: NicRequest::Auto,
        security_groups: Vec::new(),
        user_data: Bytes::new(),
        files: Vec::new(),
        admin_password: String::new(),
        metadata: BTreeMap::new(),
        config_drive: false,
        zone: None,
        host: None,
        host_name: None,
        group: None,
        hints: Hints::default(),
        reservation: None,
        tags: Vec::new(),
        access: servers::Access::default(),
        auto_disk_config: false,
        min_count: 1,
        max_count: 1,
    }
}

/// The NICs of a wide server: on ports that its owner creates first, and on ports that are created for it. Binding and
/// releasing all of them takes several transactions.
pub(crate) async fn wide(control: &Control, own: usize, made: usize) -> Result<NicRequest, AcceptError> {
    let networks = Networks::new(control.ring.world(), Arc::clone(control.servers.view()));
    let requester = networks::Requester { project: PROJECT.parse().expect("the tenant's project"), admin: false };
    let network = networks.read(|reader| networks::default_network(reader, &requester)).await?;
    let network = network.ok_or_else(|| AcceptError::Invalid("there is no network".into()))?;
    let mut nics = Vec::new();
    for _ in 0..own {
        let new = networks::port::NewPort::on(network);
        let port = networks.decide(&requester, |plan| networks::port::create(plan, new.clone())).await?;
        nics.push(Nic::plain(PortRequest::Port(port.id)));
    }
    nics.extend(std::iter::repeat_n(Nic::plain(PortRequest::Network { network, fixed_ip: None }), made));
    Ok(NicRequest::Nics(nics))
}

/// `new`, on another host than `other`, and in an anti-affinity group with a per-host limit. It has an injected file,
/// too.
pub(crate) async fn constrained(
    control: &Control,
    cx: &Cx,
    new: NewServer,
    other: ServerId,
) -> Result<NewServer, AcceptError> {
    let known = control.servers.view().read(|reader| reader.all::<ServerGroup>().next().transpose()).await??;
    let group = match known {
        Some((group, _)) => group,
        None => {
            let most = Some(MEMBERS_ON_A_HOST);
            control.servers.create_group(cx, &caller(), "apart", "anti-affinity", most).await?
        }
    };
    let files = vec![File { path: "/etc/motd".into(), content: Bytes::from_static(b"hello") }];
    let hints = Hints { apart_from: vec![other], ..Hints::default() };
    Ok(NewServer { group: Some(group.id.to_string()), hints, files, ..new })
}
