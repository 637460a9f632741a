//! How metadata definitions are stored.

use proto::image::state::v1 as stored;
use store::{About, Record, RecordLimit, Redaction, WrittenBy};
use world::Wall;

use crate::image::Project;
use crate::metadefs::{Namespace, Part, PartKind};

impl Record for Namespace {
    const TABLE: &'static str = "metadef/";
    const ABOUT: About<Namespace> =
        About::new("namespace of metadata definitions", WrittenBy::Api, RecordLimit::Operators)
            .with_redaction(Redaction::Withheld);
    type Stored = stored::MetadefNamespace;
    type Id = str;

    fn id(&self) -> String {
        self.name.clone()
    }

    fn to_stored(&self) -> stored::MetadefNamespace {
        let parts = |kind| {
            let of = self.of(kind).map(|(name, part)| stored::MetadefPart {
                name: name.to_owned(),
                definition: part.definition.clone(),
                created_us: part.created.as_micros(),
                updated_us: part.updated.as_micros(),
            });
            of.collect()
        };
        stored::MetadefNamespace {
            name: self.name.clone(),
            display_name: self.display_name.clone(),
            description: self.description.clone(),
            owner: self.owner.as_str().to_owned(),
            is_public: self.public,
            is_protected: self.protected,
            created_us: self.created.as_micros(),
            updated_us: self.updated.as_micros(),
            properties: parts(PartKind::Property),
            objects: parts(PartKind::Object),
            tags: parts(PartKind::Tag),
            resource_types: parts(PartKind::ResourceType),
        }
    }

    fn from_stored(namespace: stored::MetadefNamespace) -> Result<Namespace, String> {
        let parts = |kind: PartKind, parts: Vec<stored::MetadefPart>| {
            parts.into_iter().map(move |part| {
                let (created, updated) = (Wall::from_micros(part.created_us), Wall::from_micros(part.updated_us));
                ((kind, part.name), Part { definition: part.definition, created, updated })
            })
        };
        let all = parts(PartKind::Property, namespace.properties)
            .chain(parts(PartKind::Object, namespace.objects))
            .chain(parts(PartKind::Tag, namespace.tags))
            .chain(parts(PartKind::ResourceType, namespace.resource_types));
        Ok(Namespace {
            name: namespace.name,
            display_name: namespace.display_name,
            description: namespace.description,
            owner: Project::new(namespace.owner),
            public: namespace.is_public,
            protected: namespace.is_protected,
            created: Wall::from_micros(namespace.created_us),
            updated: Wall::from_micros(namespace.updated_us),
            parts: all.collect(),
        })
    }
}
