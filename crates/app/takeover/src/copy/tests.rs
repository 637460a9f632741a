//! Copies images and disks from the mock source to a scratch cell.

use std::io::{self, Read};

use images::{Image, ImageId, MemberStatus, Viewer};
use md5::{Digest, Md5};
use serde_json::Value;

use super::*;
use crate::cell::CellError;
use crate::mock::exports::{DATA, add_image};
use crate::mock::sample::{LAB, SERVER, VOLUME};
use crate::mock::{Fault, MockSource, Response};
use crate::scratch::ScratchCell;
use crate::source::Access;
use crate::{prune, read};

struct Clouds {
    mock: MockSource,
    source: Source,
    scratch: ScratchCell,
    run: Run,
}

impl Clouds {
    fn start() -> Clouds {
        let mock = MockSource::start();
        let scratch = ScratchCell::start().unwrap();
        Clouds { source: mock.open(Access::ReadWrite), mock, run: scratch.begin().unwrap(), scratch }
    }

    fn copier(&self) -> Copier<'_> {
        Copier { source: &self.source, cell: self.scratch.cell(), run: &self.run, report: &|_| {} }
    }

    /// Returns the failures of single images.
    fn prepare(&self) -> Vec<String> {
        let shared = read::read_shared(&self.source, &Options::default()).unwrap();
        prune::remove_deleted(self.source.fingerprint(), self.scratch.cell(), &self.run, &shared).unwrap();
        self.copier()
            .apply(Action::Create, &shared.select(|it| matches!(it.kind, ItemKind::Project | ItemKind::Image)))
            .unwrap();
        self.copier().copy_images(&shared).unwrap().iter().map(CopyError::to_string).collect()
    }

    fn add_image(&self, data: &str, members: Value) -> ImageId {
        let mut state = self.mock.state();
        let image = add_image(&mut state, "", data);
        image.as_object_mut().unwrap().extend(members.as_object().unwrap().clone());
        image["id"].as_str().unwrap().parse().unwrap()
    }

    fn edit(&self, collection: &str, id: &str, name: &str, value: Value) {
        self.mock.state().find(collection, id).unwrap()[name] = value;
    }

    fn find_image(&self, id: ImageId) -> Option<Image> {
        self.scratch.block_on(self.scratch.services().images.get(&Viewer::CLOUD, id)).ok()
    }

    fn read_status(&self, id: ImageId) -> &'static str {
        self.find_image(id).map_or("absent", |image| image.status.name())
    }

    fn act(&self, action: &str) {
        self.source.post(root_disk().locate().segment("action"), &json!({ action: null })).unwrap();
    }

    fn copy(&self, disk: &Disk, attempt: &str) -> Result<(), CopyError> {
        self.copier().copy_disks(std::slice::from_ref(disk), attempt)
    }

    #[track_caller]
    fn assert_copied(&self, disk: &Disk, data: &str) {
        let image = self.find_image(disk_copy::image_id(disk.id().parse().unwrap())).unwrap();
        assert_eq!(hex::encode(image.content().unwrap().md5), hex::encode(Md5::digest(data)));
        assert!(images::needed::is_retained(&image));
        assert_eq!(self.count_temporary(), 0);
    }

    fn count_temporary(&self) -> usize {
        let mut state = self.mock.state();
        state.list("image/images").len() + state.list("volume/volumes").len() - 1
    }
}

fn root_disk() -> Disk {
    Disk::Root { server: SERVER.to_owned() }
}

#[test]
fn images_retain_their_status_and_are_copied_once() {
    let clouds = Clouds::start();
    let shared = clouds
        .add_image("shared", json!({"visibility": "shared", "tags": ["a"], "hw_video_model": "qxl", "stores": "rbd"}));
    clouds
        .mock
        .state()
        .insert(&format!("image/images/{shared}/members"), json!({"member_id": LAB, "status": "accepted"}));
    let others = [
        clouds.add_image("withheld", json!({"status": "deactivated", "os_hidden": true})),
        clouds.add_image("", json!({"disk_format": "qcow2"})),
        clouds.add_image("later", json!({"status": "saving"})),
        clouds.add_image("unhashed", json!({"checksum": null})),
    ];
    clouds.mock.state().inject(&format!("{shared}/file"), 1, Fault::Cut);
    assert_eq!(clouds.prepare(), [""; 0]);
    assert_eq!(others.map(|id| clouds.read_status(id)), ["deactivated", "active", "queued", "active"]);
    let image = clouds.find_image(shared).unwrap();
    assert_eq!(image.content().unwrap().size_bytes, 6);
    assert_eq!(image.updated, image.created);
    assert_eq!(json!([image.tags, image.properties]), json!([["a"], {"hw_video_model": "qxl"}]));
    assert_eq!(image.members[&images::Project::new(LAB)].status, MemberStatus::Accepted);
    assert_eq!(clouds.mock.state().count("/file"), 5);

    clouds.edit("image/images", &others[0].to_string(), "status", "active".into());
    clouds.scratch.block_on(clouds.scratch.services().images.delete(&Viewer::CLOUD, others[1])).unwrap();
    clouds.edit("image/images", &others[2].to_string(), "status", "active".into());
    clouds.mock.state().remove("image/images", &others[3].to_string());
    assert_eq!(clouds.prepare(), [""; 0]);
    assert_eq!(others.map(|id| clouds.read_status(id)), ["active", "absent", "active", "absent"]);
    assert_eq!(clouds.mock.state().count("/file"), 6);
}

#[test]
fn damaged_image_stays_queued_and_blocks_no_other() {
    let clouds = Clouds::start();
    let ids = [clouds.add_image("right", json!({ DATA: "wrong" })), clouds.add_image("intact", json!({}))];
    let failures = clouds.prepare();
    assert!(failures.len() == 1 && failures[0].contains("MD5"), "{failures:?}");
    assert_eq!(ids.map(|id| clouds.find_image(id).unwrap().content().is_some()), [false, true]);
}

struct BrokenConnection;

impl Read for BrokenConnection {
    fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
        Err(io::ErrorKind::ConnectionReset.into())
    }
}

#[test]
fn interrupted_upload_stores_nothing_and_can_be_repeated() {
    // More than one message, so that the cell has received data when the call breaks.
    const BYTES: u64 = 3 << 19;
    let clouds = Clouds::start();
    let id = clouds.add_image("", json!({"status": "saving"}));
    assert_eq!(clouds.prepare(), [""; 0]);
    // Without a size or a hash, only the last message distinguishes complete data.
    let expected = OriginalData::default();
    let upload =
        |data: Box<dyn Read + Send>| clouds.scratch.cell().upload_image(&clouds.run, &id.to_string(), &expected, data);

    let interrupted = upload(Box::new(io::repeat(1).take(BYTES).chain(BrokenConnection)));
    assert!(matches!(interrupted, Err(CellError::Unavailable(_))), "{interrupted:?}");
    assert!(clouds.find_image(id).unwrap().content().is_none());

    assert_eq!(upload(Box::new(io::repeat(2).take(BYTES))), Ok(()));
    // A repetition after a lost response changes nothing.
    assert_eq!(upload(Box::new(io::repeat(3).take(BYTES))), Ok(()));
    let stored = clouds.find_image(id).unwrap().content().unwrap().md5;
    assert_eq!(hex::encode(stored), hex::encode(Md5::digest(vec![2_u8; usize::try_from(BYTES).unwrap()])));
}

#[test]
fn copy_is_reused_only_while_its_server_has_not_run() {
    let clouds = Clouds::start();
    let disk = root_disk();
    assert!(clouds.copy(&disk, "1").unwrap_err().to_string().contains("runs in the source"));
    clouds.act("os-stop");
    clouds.copy(&disk, "1").unwrap();
    clouds.copy(&disk, "1").unwrap();
    assert_eq!(clouds.mock.state().count("createImage"), 1);

    clouds.act("os-start");
    clouds.edit("compute/servers", SERVER, DATA, "newer".into());
    clouds.act("os-stop");
    clouds.copy(&disk, "1").unwrap();
    clouds.assert_copied(&disk, "newer");

    clouds.mock.state().remove("compute/servers", SERVER);
    clouds.copy(&disk, "1").unwrap();
    assert!(clouds.copy(&disk, "2").is_err(), "the copy of another cutover is stale");
    clouds.copier().discard(&[root_disk()]).unwrap();
    assert!(clouds.copy(&disk, "1").is_err());
}

#[test]
fn temporary_image_of_a_failed_run_is_found_again() {
    let clouds = Clouds::start();
    let disk = root_disk();
    clouds.act("os-stop");
    clouds.mock.state().inject("/file", 2, Fault::Respond(Response::new(403, "")));
    clouds.copy(&disk, "1").unwrap_err();
    assert_eq!((clouds.prepare().len(), clouds.count_temporary()), (0, 1));
    clouds.copy(&disk, "1").unwrap();
    clouds.assert_copied(&disk, "a disk");
    assert_eq!(["createImage", "/file"].map(|it| clouds.mock.state().count(it)), [2, 3]);
}

#[test]
fn snapshot_without_data_is_never_taken_for_the_disk() {
    let clouds = Clouds::start();
    clouds.act("os-stop");
    clouds.mock.state().inject("createImage", 2, Fault::Respond(Response::new(202, "")));
    assert!(clouds.copy(&root_disk(), "1").unwrap_err().to_string().contains("could not write its image"));
    clouds.edit("compute/servers", SERVER, DATA, "".into());
    assert!(clouds.copy(&root_disk(), "1").unwrap_err().to_string().contains("empty image"));
}

#[test]
fn attached_volume_is_copied_exactly_through_a_clone() {
    const LOOKS_LIKE_VMDK: &str = "KDMV, as its guest wrote it";
    let clouds = Clouds::start();
    let disk = Disk::Volume { id: VOLUME.to_owned() };
    clouds.act("os-stop");
    clouds.edit("volume/volumes", VOLUME, DATA, LOOKS_LIKE_VMDK.into());
    assert!(clouds.copy(&disk, "1").unwrap_err().to_string().contains("virtual size"));
    assert_eq!(clouds.count_temporary(), 2);
    clouds.copier().clean_source(std::slice::from_ref(&disk)).unwrap();
    assert_eq!(clouds.count_temporary(), 0);

    clouds.edit("volume/volumes", VOLUME, "size", Value::Null);
    clouds.mock.state().inject("source_volid", 1, Fault::Cut);
    clouds.copy(&disk, "1").unwrap();
    clouds.assert_copied(&disk, LOOKS_LIKE_VMDK);
}

#[test]
fn image_metadata_of_a_volume_does_not_steer_its_copy() {
    let clouds = Clouds::start();
    let disk = Disk::Volume { id: VOLUME.to_owned() };
    let metadata = json!({"owner": LAB, "img_signature": "old", "os_distro": "debian"});
    clouds.act("os-stop");
    clouds.edit("volume/volumes", VOLUME, "size", Value::Null);
    clouds.edit("volume/volumes", VOLUME, "volume_image_metadata", metadata.clone());
    clouds.copy(&disk, "1").unwrap();
    clouds.assert_copied(&disk, "a disk");
    assert_eq!(disk.read(&clouds.source).unwrap().unwrap()["volume_image_metadata"], metadata);
}

#[test]
fn check_refuses_a_copy_whose_id_is_taken() {
    let clouds = Clouds::start();
    let check = || clouds.copier().check(&[root_disk()]);
    check().unwrap();
    let id = disk_copy::image_id(SERVER.parse().unwrap());
    clouds.add_image("foreign", json!({"id": id.to_string(), "owner": LAB}));
    assert_eq!(clouds.prepare(), [""; 0]);
    assert!(check().unwrap_err().to_string().contains("a tenant's image has the id"));
    clouds.scratch.block_on(clouds.scratch.services().images.delete(&Viewer::CLOUD, id)).unwrap();
    assert!(check().unwrap_err().to_string().contains("a deleted image has the id"));
}

#[test]
fn check_refuses_a_disk_that_may_exceed_the_size_of_an_image() {
    let clouds = Clouds::start();
    clouds.edit("compute/servers", SERVER, "flavor", json!({"disk": 65_536}));
    clouds.edit("volume/volumes", VOLUME, "size", json!(65_536));
    for disk in [root_disk(), Disk::Volume { id: VOLUME.to_owned() }] {
        let error = clouds.copier().check(std::slice::from_ref(&disk)).unwrap_err().to_string();
        assert!(error.contains(&format!("{disk}: its copy may need 65600 GiB")), "{error}");
    }
}

#[test]
fn protected_image_with_a_temporary_name_is_ignored() {
    let clouds = Clouds::start();
    let id = clouds.add_image("foreign", json!({"name": format!("mainstay-copy-{SERVER}-1"), "protected": true}));
    clouds.mock.state().inject(&format!("DELETE {id}"), 1, Fault::Respond(Response::new(403, "")));
    clouds.act("os-stop");
    clouds.copy(&root_disk(), "1").unwrap();
    clouds.copier().clean_source(&[root_disk()]).unwrap();
    assert_eq!(clouds.count_temporary(), 1);
}
