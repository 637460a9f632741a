//! The state of one request's changes to a balancer, and the attributes that all objects have.

use std::collections::BTreeMap;

use networks::Plan;
use world::ids::random_uuid;
use world::ids::uuid::Uuid;
use world::{Wall, World};

use super::references::References;
use crate::error::BalancerError;
use crate::id::{ListenerId, ObjectKind, PoolId};
use crate::limits::{TAGS_MAX, TEXT_CHARS_MAX};
use crate::model::{Common, Listener, Pool};
use crate::query;
use crate::request::Attributes;
use crate::tls::Contents;
use crate::tree::BalancerTree;

/// The time and the generation of a change.
#[derive(Clone, Copy)]
pub(super) struct Stamp {
    pub(super) now: Wall,
    pub(super) generation: u64,
}

impl Stamp {
    /// The attributes of a new object.
    pub(super) fn create(self, attributes: &Attributes) -> Result<Common, BalancerError> {
        let mut common = Common {
            name: String::new(),
            description: String::new(),
            tags: Vec::new(),
            admin_state_up: true,
            created: self.now,
            updated: self.now,
            created_generation: self.generation,
            generation: self.generation,
        };
        set_attributes(&mut common, attributes)?;
        Ok(common)
    }

    /// Changes the attributes of an object, and marks it as changed.
    pub(super) fn update(self, common: &mut Common, attributes: &Attributes) -> Result<(), BalancerError> {
        self.touch(common);
        set_attributes(common, attributes)
    }

    /// Marks an object as changed.
    pub(super) fn touch(self, common: &mut Common) {
        (common.updated, common.generation) = (self.now, self.generation);
    }
}

pub(super) fn set_attributes(common: &mut Common, attributes: &Attributes) -> Result<(), BalancerError> {
    if let Some(name) = &attributes.name {
        common.name = short_text("name", name)?;
    }
    if let Some(description) = &attributes.description {
        common.description = short_text("description", description)?;
    }
    if let Some(tags) = &attributes.tags {
        if tags.len() > TAGS_MAX {
            return Err(BalancerError::Invalid(format!("An object can have at most {TAGS_MAX} tags.")));
        }
        common.tags.clear();
        for tag in tags {
            if !common.tags.contains(tag) {
                common.tags.push(short_text("tag", tag)?);
            }
        }
    }
    common.admin_state_up = attributes.admin_state_up.unwrap_or(common.admin_state_up);
    Ok(())
}

fn short_text(attribute: &str, text: &str) -> Result<String, BalancerError> {
    if text.chars().count() > TEXT_CHARS_MAX {
        return Err(BalancerError::Invalid(format!("A {attribute} can have at most {TEXT_CHARS_MAX} characters.")));
    }
    Ok(text.to_owned())
}

/// Applies the update of an attribute that `null` resets to `default`.
pub(super) fn set_or_reset<T>(attribute: &mut T, update: Option<Option<T>>, default: T) {
    if let Some(value) = update {
        *attribute = value.unwrap_or(default);
    }
}

/// Clients send an empty text for an absent one.
pub(super) fn non_empty(text: Option<&str>) -> Option<String> {
    text.filter(|text| !text.is_empty()).map(str::to_owned)
}

/// The id of a new object of an indexed kind.
pub(super) fn new_id(
    plan: &Plan<'_>,
    world: &World,
    kind: ObjectKind,
    attributes: &Attributes,
) -> Result<Uuid, BalancerError> {
    match attributes.id {
        None => Ok(random_uuid(world)),
        Some(id) if query::containing(plan.reader(), kind, &id).is_some() => Err(id_in_use(kind, id)),
        Some(id) => Ok(id),
    }
}

fn id_in_use(kind: ObjectKind, id: Uuid) -> BalancerError {
    BalancerError::Conflict(format!("{kind} {id} was created with this idempotency key. Use a new key."))
}

/// A balancer that a request is changing.
pub(super) struct Edit<'e, 'p> {
    pub(super) plan: &'e Plan<'p>,
    world: &'e World,
    pub(super) stamp: Stamp,
    pub(super) tree: BalancerTree,
    /// The nested pools of the request, by name.
    pub(super) defined: BTreeMap<String, PoolId>,
    pub(super) references: References<'e>,
}

impl<'e, 'p> Edit<'e, 'p> {
    /// Starts the next generation of `tree`.
    pub(super) fn begin(
        plan: &'e Plan<'p>,
        world: &'e World,
        mut tree: BalancerTree,
        contents: &'e Contents,
    ) -> Edit<'e, 'p> {
        let balancer = &mut tree.balancer;
        balancer.generation += 1;
        balancer.failure = None;
        let stamp = Stamp { now: world.wall(), generation: balancer.generation };
        stamp.touch(&mut balancer.common);
        let references = References::new(balancer.id, contents);
        Edit { plan, world, stamp, tree, defined: BTreeMap::new(), references }
    }

    /// The id of a new object.
    pub(super) fn new_id(&self, kind: ObjectKind, attributes: &Attributes) -> Result<Uuid, BalancerError> {
        let is_nested = |id: &Uuid| {
            let mut rules = self.tree.balancer.policies().flat_map(|(_, policy)| &policy.rules);
            rules.any(|rule| rule.id.as_uuid() == id) || self.tree.all_members().any(|it| it.id.as_uuid() == id)
        };
        match attributes.id.filter(is_nested) {
            Some(id) => Err(id_in_use(kind, id)),
            None => new_id(self.plan, self.world, kind, attributes),
        }
    }

    /// A listener, marked as changed.
    pub(super) fn listener(&mut self, id: ListenerId) -> Result<&mut Listener, BalancerError> {
        let found = self.tree.balancer.listeners.iter_mut().find(|listener| listener.id == id);
        let listener = found.ok_or_else(|| BalancerError::missing(ObjectKind::Listener, &id))?;
        self.stamp.touch(&mut listener.common);
        Ok(listener)
    }

    /// A pool, marked as changed.
    pub(super) fn pool(&mut self, id: PoolId) -> Result<&mut Pool, BalancerError> {
        let found = self.tree.balancer.pools.iter_mut().find(|pool| pool.id == id);
        let pool = found.ok_or_else(|| BalancerError::missing(ObjectKind::Pool, &id))?;
        self.stamp.touch(&mut pool.common);
        Ok(pool)
    }
}

/// Refuses a balancer with more than `limit` objects of one kind.
pub(super) fn check_count(what: &str, count: usize, limit: usize) -> Result<(), BalancerError> {
    if count > limit {
        return Err(BalancerError::Limit(format!("A load balancer can have at most {limit} {what}.")));
    }
    Ok(())
}
