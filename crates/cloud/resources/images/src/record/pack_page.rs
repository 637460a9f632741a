//! How pages of packs are stored.

use blobstore::BlobRef;
use store::{About, AuditClass, Record, RecordLimit, Redaction, WrittenBy};

use crate::pack_page::{Pack, PackPage};
use proto::image::state::v1 as stored;

impl Record for PackPage {
    const TABLE: &'static str = "image-packs/";
    const ABOUT: About<PackPage> = About::new(
        "page of backup packs",
        WrittenBy::Both,
        RecordLimit::Parent("one per 256 packs of a volume backup"),
    )
    .with_redaction(Redaction::Included)
    .with_audit_class(AuditClass::Bookkeeping);
    type Stored = stored::PackPage;
    type Id = str;

    fn id(&self) -> String {
        format!("{}/{}", self.image, self.name)
    }

    fn to_stored(&self) -> stored::PackPage {
        let pack = |pack: &Pack| stored::Pack { number: pack.number, blob: Some(pack.blob.to_stored()) };
        let packs = self.packs.iter().map(pack).collect();
        stored::PackPage { image: self.image.to_string(), name: self.name.clone(), packs }
    }

    fn from_stored(page: stored::PackPage) -> Result<PackPage, String> {
        let pack = |pack: stored::Pack| {
            let blob = BlobRef::from_stored(pack.blob.ok_or("a pack has no blob reference")?)?;
            Ok::<_, String>(Pack { number: pack.number, blob })
        };
        Ok(PackPage {
            image: page.image.parse().map_err(|error: world::ids::BadId| error.to_string())?,
            name: page.name,
            packs: page.packs.into_iter().map(pack).collect::<Result<_, _>>()?,
        })
    }
}
