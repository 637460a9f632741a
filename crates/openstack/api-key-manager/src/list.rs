//! Barbican's lists: pages by offset, with a total, and filters with wildcards.

use api::{Fault, Json, Param, Parameters};
use key_manager::ListScope;
use serde_json::{Value, json};

use crate::call::{Call, Collection, to_fault};

const LIMIT_DEFAULT: i64 = 10;
const LIMIT_MAX: i64 = 100;

pub(crate) const LIMIT: Param = Param::new("limit", "The page size: 10 by default, and at most 100.");
pub(crate) const OFFSET: Param = Param::new("offset", "The number of entries before the page.");
pub(crate) const MARKER: Param =
    Param::new("marker", "The id or URL of the entry before the page. It replaces `offset`.");
pub(crate) const NAME: Param = Param::new("name", "Only those with this name, in any case. `%` matches any text.");
pub(crate) const ACL_ONLY: Param = Param::new("acl_only", "Those whose ACL names the caller, from all projects.");

/// The parameters of a list without filters.
pub(crate) struct PageParams;

impl Parameters for PageParams {
    const ALL: &'static [Param] = &[LIMIT, OFFSET];
}

/// The query of a list.
pub(crate) struct ListQuery(pub(crate) Vec<(String, String)>);

/// A part of a list.
pub(crate) struct Page<T> {
    pub(crate) entries: Vec<T>,
    offset: usize,
    limit: usize,
    total: usize,
}

impl ListQuery {
    /// The value of a parameter, unless it is empty.
    pub(crate) fn find(&self, name: &str) -> Option<&str> {
        self.0.iter().find(|(other, value)| other == name && !value.is_empty()).map(|(_, value)| value.as_str())
    }

    /// As in Barbican, a malformed number is absent.
    pub(crate) fn find_number(&self, name: &str) -> Option<i64> {
        self.find(name)?.trim().parse().ok()
    }

    /// Applies the filter `name` to the attribute that `read` returns.
    pub(crate) fn retain_matching<T>(&self, all: &mut Vec<T>, name: &str, read: fn(&T) -> Option<&str>) {
        if let Some(pattern) = self.find(name).map(str::to_lowercase) {
            let mut parts: Vec<&str> = pattern.split('%').collect();
            // Bounds the work for each entry by the length of its attribute. Two parts remain of a lone wildcard.
            parts.dedup_by(|one, other| one.is_empty() && other.is_empty());
            if parts == [""] {
                parts.push("");
            }
            all.retain(|entry| read(entry).is_some_and(|text| matches(&parts, &text.to_lowercase())));
        }
    }

    /// The secrets or containers that `acl_only` and `name` select.
    pub(crate) async fn load<C: Collection>(&self, call: &Call) -> Result<Vec<C>, Fault> {
        let is_shared = self.find(ACL_ONLY.name).and_then(world::boolean::parse) == Some(true);
        let scope = if is_shared { ListScope::Shared } else { ListScope::Project };
        let mut all = call.keys.list::<C>(&call.caller, scope).await.map_err(to_fault)?;
        self.retain_matching(&mut all, NAME.name, |item| item.header().name.as_deref());
        Ok(all)
    }

    /// The requested page of `all`.
    pub(crate) fn cut<T>(&self, all: Vec<T>, id_of: impl Fn(&T) -> String) -> Page<T> {
        let total = all.len();
        let limit = self.find_number(LIMIT.name).unwrap_or(LIMIT_DEFAULT).clamp(1, LIMIT_MAX) as usize;
        let offset = match self.find(MARKER.name) {
            // Barbican has no markers, but openstacksdk sends one after the last page, and would repeat that page.
            Some(marker) => all.iter().position(|entry| marker.ends_with(&id_of(entry))).map_or(total, |at| at + 1),
            None => self.find_number(OFFSET.name).and_then(|offset| usize::try_from(offset).ok()).unwrap_or(0),
        };
        Page { entries: all.into_iter().skip(offset).take(limit).collect(), offset, limit, total }
    }

    /// The response for a page of the list at `url`, with its entries under `plural`.
    pub(crate) fn respond<T>(
        &self,
        url: &str,
        plural: &str,
        page: &Page<T>,
        encode: impl Fn(&T) -> Value,
    ) -> Json<Value> {
        let link = |offset: usize| {
            let limit = page.limit.to_string();
            let offset = offset.to_string();
            let given = self.0.iter().map(|(name, value)| (name.as_str(), value.as_str()));
            let filters = given.filter(|(name, _)| ![LIMIT.name, OFFSET.name, MARKER.name].contains(name));
            let position = [(LIMIT.name, limit.as_str()), (OFFSET.name, offset.as_str())];
            Value::from(api::paging::url(url, position.into_iter().chain(filters)))
        };
        let entries: Value = page.entries.iter().map(encode).collect();
        let mut body = json!({ plural: entries, "total": page.total });
        if page.offset > 0 && !page.entries.is_empty() {
            body["previous"] = link(page.offset.saturating_sub(page.limit));
        }
        if page.offset + page.limit < page.total {
            body["next"] = link(page.offset + page.limit);
        }
        Json(body)
    }
}

/// Whether `text` consists of `parts`, with anything between them.
fn matches(parts: &[&str], text: &str) -> bool {
    let [first, middle @ .., last] = parts else { return parts == [text] };
    let Some(inner) = text.strip_prefix(*first).and_then(|rest| rest.strip_suffix(*last)) else { return false };
    middle.iter().try_fold(inner, |rest, part| Some(rest.split_once(*part)?.1)).is_some()
}
