//! Requests on images.

use bytes::Bytes;
use images::{Change, ContainerFormat, DiskFormat, Image, Project, Requester, Source, Visibility};
use parking_lot::Mutex;
use store::{KeyRange, Record};

use super::{cx, id_of};
use crate::cell::{Cell, PROJECT, create_image, tenant};
use crate::churn::Oracle;

/// Whether a tenant's image has data.
pub(super) fn has_own_image(cell: &Cell) -> bool {
    let page = cell.store.durable().range(&KeyRange::prefix(Image::TABLE.as_bytes()), usize::MAX);
    let images = page.entries.iter().filter_map(|(_, entry)| Image::decode_entry(entry).ok());
    images.filter(|(image, _)| image.visibility != Visibility::Public).any(|(image, _)| image.content().is_some())
}

/// Uploads the server's disk as an image.
pub(super) async fn snapshot(cell: &Cell, oracle: &Mutex<Oracle>) {
    let Some(id) = id_of(oracle, "it") else { return };
    let answer = cell
        .ask_images(move |control, images| {
            Box::pin(async move { create_image(&control, &images, &cx(&control, "req-createImage"), &id).await })
        })
        .await;
    cell.exec.note("client", "createImage", &format!("{answer:?}"));
}

/// Imports image data from the web or from staging.
pub(super) async fn import(cell: &Cell, is_staged: bool) {
    let answer = cell
        .ask_images(move |_, images| {
            Box::pin(async move {
                let formats = vec![
                    Change::DiskFormat(Some(DiskFormat::Raw)),
                    Change::ContainerFormat(Some(ContainerFormat::Bare)),
                ];
                let id = images.create(&tenant(), Project::new(PROJECT), None, formats).await?.id;
                let by =
                    Requester { project: Project::new(PROJECT), user: "tenant".into(), request: "req-import".into() };
                if !is_staged {
                    return images.import(&tenant(), id, Source::Web("http://images.test/".into()), by).await;
                }
                let data = futures_util::stream::iter([Ok::<_, String>(Bytes::from_static(b"staged data"))]);
                images.stage(&tenant(), id, None, data).await?;
                images.import(&tenant(), id, Source::Staged, by).await
            })
        })
        .await;
    cell.exec.note("client", "import", &format!("{answer:?}"));
}
