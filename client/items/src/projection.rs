//! Projections, which select the parts of an item that a read returns.

use crate::path::check_disjoint;
use crate::{AttributeValue, Item, Path, PathsError, Step};

/// Paths that neither overlap nor conflict.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Projection(Vec<Path>);

impl Projection {
    /// The projection to these paths. Their order does not matter.
    pub fn new(mut paths: Vec<Path>) -> Result<Self, PathsError> {
        check_disjoint(&paths.iter().collect::<Vec<_>>())?;
        paths.sort_unstable();
        Ok(Self(paths))
    }

    /// The paths, in ascending order.
    pub fn paths(&self) -> &[Path] {
        &self.0
    }

    /// The values at the paths, inside the maps and lists that lead to them. Selected elements of a list keep their
    /// order, without gaps. A map or a list is left out if none of the paths finds anything in it.
    pub fn apply(&self, item: &Item) -> Item {
        select_members(item, &self.0, 0)
    }
}

/// `paths` are ascending, and agree in the steps before `depth`, which lead to `map`.
pub(crate) fn select_members(map: &Item, paths: &[impl AsRef<[Step]>], depth: usize) -> Item {
    let select_member = |(step, group): (&Step, &[_])| {
        let Step::Name(name) = step else { return None };
        Some((name.clone(), select(map.get(name)?, group, depth + 1)?))
    };
    groups(paths, depth).filter_map(select_member).collect()
}

fn select(
    value: &AttributeValue,
    paths: &[impl AsRef<[Step]>],
    depth: usize,
) -> Option<AttributeValue> {
    match value {
        // Paths do not overlap, so a path that ends here is the only one.
        _ if paths[0].as_ref().len() == depth => Some(value.clone()),
        AttributeValue::Map(map) => {
            let members = select_members(map, paths, depth);
            (!members.is_empty()).then_some(members.into())
        }
        AttributeValue::List(_) => {
            let elements: Vec<_> = groups(paths, depth)
                .filter_map(|(step, group)| select(step.follow(value)?, group, depth + 1))
                .collect();
            (!elements.is_empty()).then_some(elements.into())
        }
        _ => None,
    }
}

/// Divides ascending paths by their step at `depth`, which all of them have.
pub(crate) fn groups<P: AsRef<[Step]>>(
    paths: &[P],
    depth: usize,
) -> impl Iterator<Item = (&Step, &[P])> {
    paths
        .chunk_by(move |left, right| left.as_ref()[depth] == right.as_ref()[depth])
        .map(move |group| (&group[0].as_ref()[depth], group))
}
