//! The sort order of a list, in the older form (`sort_key`, `sort_dir`) or the newer one (`sort`).

use std::cmp::Ordering;

use api::Fault;
use images::{Image, SortOrder};

use crate::field::Field;

/// Sort keys, each with `true` for ascending.
pub(crate) struct Sort(Vec<(Field, bool)>);

impl Sort {
    /// The equivalent order of the image index, if there is one.
    pub(crate) fn index_order(&self) -> Option<SortOrder> {
        match self.0.as_slice() {
            [(Field::Created, ascending)] => Some(SortOrder { by_name: false, descending: !ascending }),
            [(Field::Name, ascending)] => Some(SortOrder { by_name: true, descending: !ascending }),
            _ => None,
        }
    }

    pub(crate) fn compare(&self, one: &Image, other: &Image) -> Ordering {
        // Break ties by age and id, in the direction of the last key, so that the opposite sort is an exact reversal.
        let ascending = self.0.last().is_some_and(|(_, ascending)| *ascending);
        let ties = [(Field::Created, ascending), (Field::Id, ascending)];
        let mut orders = self.0.iter().chain(&ties).map(|(field, ascending)| {
            let order = field.compare(one, other);
            if *ascending { order } else { order.reverse() }
        });
        orders.find(|order| order.is_ne()).unwrap_or(Ordering::Equal)
    }
}

/// The unparsed sort parameters.
#[derive(Default)]
pub(crate) struct SortParams {
    /// `sort`
    pub(crate) combined: Option<String>,
    /// `sort_key`
    pub(crate) keys: Vec<String>,
    /// `sort_dir`
    pub(crate) directions: Vec<String>,
}

impl SortParams {
    /// By default the newest image comes first.
    pub(crate) fn parse(self) -> Result<Sort, Fault> {
        let pairs: Vec<(String, String)> = match self.combined {
            Some(_) if !self.keys.is_empty() || !self.directions.is_empty() => {
                return Err(Fault::bad_request("Old and new sorting syntax cannot be combined."));
            }
            Some(both) => both
                .split(',')
                .map(|pair| pair.trim().split_once(':').unwrap_or((pair.trim(), "desc")))
                .map(|(key, direction)| (key.to_owned(), direction.to_owned()))
                .collect(),
            None => {
                let keys = if self.keys.is_empty() { vec!["created_at".to_owned()] } else { self.keys };
                if self.directions.len() > 1 && self.directions.len() != keys.len() {
                    return Err(Fault::bad_request("Number of sort dirs does not match the number of sort keys."));
                }
                let last = self.directions.last().cloned().unwrap_or_else(|| "desc".to_owned());
                let directions = self.directions.into_iter().chain(std::iter::repeat(last));
                keys.into_iter().zip(directions).collect()
            }
        };
        let mut fields: Vec<(Field, bool)> = Vec::new();
        for (key, direction) in pairs {
            let (field, ascending) = sort_pair(&key, &direction)?;
            // A repeated key cannot change the order, and would cost a comparison for each pair of images.
            if fields.iter().all(|(earlier, _)| *earlier != field) {
                fields.push((field, ascending));
            }
        }
        Ok(Sort(fields))
    }
}

fn sort_pair(key: &str, direction: &str) -> Result<(Field, bool), Fault> {
    let field = Field::of_sort(key).ok_or_else(|| Fault::bad_request(format!("Invalid sort key: {key}")))?;
    match direction {
        "asc" => Ok((field, true)),
        "desc" => Ok((field, false)),
        _ => Err(Fault::bad_request(format!("Invalid sort direction: {direction}"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_sort_key_counts_once() {
        let sorting = SortParams { keys: vec!["name".to_owned(); 1100], ..SortParams::default() };
        assert_eq!(sorting.parse().unwrap().0, [(Field::Name, false)]);
    }
}
