//! The engine against real etcd, and its logic without one.

mod busy;
mod conforms;
mod hanging;
mod members;
mod restored;
mod single;
mod users;

use std::path::Path;

use store::{Key, Txn};
use test_servers::etcd::{Etcd, Options};
use world::World;

use crate::wire::{self, pb};
use crate::{EtcdStore, Settings, Tls, open};

pub(crate) fn world() -> World {
    world::os::OsHost::world(tokio::runtime::Handle::current(), Path::new("/nonexistent"))
}

pub(crate) fn start(members: usize) -> Etcd {
    Etcd::start(&world(), &Options::members(members))
}

fn settings(etcd: &Etcd, prefix: &str) -> Settings {
    let own = etcd.client_certificate(&world());
    let tls = Tls::new(etcd.authority_pem(), &own.certificate_pem, &own.key_pem).unwrap();
    let (endpoints, prefix) = (etcd.endpoints(), format!("/test/{prefix}/"));
    Settings { endpoints, tls: Some(tls), prefix, generation: 0, user: None }
}

pub(crate) fn store(etcd: &Etcd, prefix: &str) -> EtcdStore {
    open(&world(), settings(etcd, prefix)).unwrap()
}

impl EtcdStore {
    /// How many committers have a fence.
    async fn fences(&self) -> usize {
        let (key, range_end) = self.reader.keys.fences();
        let all = pb::RangeRequest { range_end, ..wire::range(key) };
        let request = pb::TxnRequest { success: vec![wire::read(all)], ..pb::TxnRequest::default() };
        let response = self.reader.etcd.read(request).await.unwrap();
        wire::ranges(response.responses).map(|range| range.kvs.len()).sum()
    }
}

pub(crate) fn create(name: &str) -> Txn {
    let mut txn = Txn::new();
    txn.create(Key::from(name), "");
    txn
}
