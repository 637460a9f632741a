//! The initial content of the cell: a flavor, the shared network, an image, and the only tenant.

use std::collections::BTreeMap;
use std::sync::Arc;

use auth::Caller;
use images::{Content, Image, ImageId, Project, Sha256, Status, Visibility};
use networks::Networks;
use placement::quota::Limits;
use proto::release::Format;
use servers::{Flavor, GROUP_MEMBERS};
use store::{CommitError, Generation, Record, Store, Txn, View};
use store_format::Mark;
use world::World;

/// The flavor that every server has.
pub const FLAVOR: &str = "small";
/// The one that a server is resized to.
pub const LARGER: &str = "larger";
/// The tenant's project.
pub const PROJECT: &str = "tenant";
/// The tenant's initial server quota: more than the nodes can hold, so that both limits are reached.
pub const INSTANCES: u64 = 20;
/// The id of the image.
pub const IMAGE: &str = "00000000-0000-4000-8000-000000000001";

/// The tenant, with a token that does not expire.
pub fn caller() -> Caller {
    member_of(PROJECT)
}

/// The same user in another project, whose name is a plain word.
pub fn member_of(project: &str) -> Caller {
    Caller { methods: vec!["password".into()], ..Caller::for_test("user", project, &["member", "reader"]) }
}

/// Gives a new store its format.
pub(super) async fn mark(world: &World, store: &dyn Store, is_upgraded: bool) -> Result<(), String> {
    if store.get(&Mark::KEY).await.map_err(|error| error.to_string())?.is_some() {
        return Ok(());
    }
    let mut txn = Txn::new();
    let format = if is_upgraded { Format::CURRENT } else { Format::PREVIOUS };
    txn.create(Mark::KEY, Mark { format, ..Mark::of_new_cell(Generation::FIRST, world.wall()) }.encode());
    store.commit(txn).await.map(drop).map_err(|error| error.to_string())
}

/// Creates the missing initial records.
pub(super) async fn seed(world: &World, view: &Arc<View>, networks: &Networks) -> Result<(), String> {
    let project = PROJECT.parse().expect("a plain word is an id");
    networks.bootstrap(&project, &[]).await.map_err(|error| error.to_string())?;
    let flavor = Flavor::plain(FLAVOR, FLAVOR, 1, 512, 1);
    let image = image(world);
    // Only the server count is limited, so that no other quota causes a refusal.
    let own = [("instances", INSTANCES.cast_signed()), ("cores", -1), ("ram", -1), (GROUP_MEMBERS, -1)];
    let own = own.map(|(resource, limit)| (resource.to_owned(), limit));
    let limits = Limits { project: PROJECT.into(), limits: BTreeMap::from(own) };
    let larger = Flavor::plain(LARGER, LARGER, 2, 768, 2);
    let tenant =
        identity::record::Project::minimal(project, "default".parse().expect("a plain word is an id"), PROJECT.into());
    let records = [
        (tenant.key(), tenant.encode()),
        (flavor.key(), flavor.encode()),
        (larger.key(), larger.encode()),
        (image.key(), image.encode()),
        (limits.key(), limits.encode()),
    ];
    for (key, value) in records {
        let mut txn = Txn::new();
        txn.create(key, value);
        match view.store().commit(txn).await {
            Ok(_) | Err(CommitError::Conflict { .. }) => {}
            Err(error) => return Err(error.to_string()),
        }
    }
    Ok(())
}

/// The bytes of the image. Nodes do not fetch them: the fake machine keeps none.
pub(super) const IMAGE_BYTES: &[u8] = b"tiny";

/// The hash of a blob.
pub(crate) fn sha256(bytes: &[u8]) -> Sha256 {
    let digest = ring::digest::digest(&ring::digest::SHA256, bytes);
    Sha256(digest.as_ref().try_into().expect("a SHA-256 has 32 bytes"))
}

fn image(world: &World) -> Image {
    let (size_bytes, sha256) = (IMAGE_BYTES.len() as u64, sha256(IMAGE_BYTES));
    let content = Content { size_bytes, virtual_bytes: 512, packed: false, sha256, sha512: [0; 64], md5: [0; 16] };
    Image {
        name: Some("tiny".into()),
        status: Status::Active(content),
        visibility: Visibility::Public,
        ..Image::minimal(IMAGE.parse::<ImageId>().expect("the constant is a UUID"), Project::new(PROJECT), world.wall())
    }
}
