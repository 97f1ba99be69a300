//! Merges the sorted pages of several groups.

use holdfast_node_api::page::Page;

/// Items to ask each group for, so that the merged page nearly always has `limit` items. Names are spread by a hash, so
/// it is the mean and three standard deviations.
pub(super) fn items_per_group(limit: usize, groups: usize) -> usize {
    let mean = limit.div_ceil(groups.max(1));
    (mean + 3 * mean.isqrt() + 2).min(limit)
}

/// The first `limit` items. The page ends where the first of its parts does, because that group may have more items
/// before those of the others.
pub(super) fn merge<T>(parts: Vec<Page<T>>, limit: usize, key: fn(&T) -> &str) -> Page<T> {
    let mut next = parts.iter().filter_map(|part| part.next.clone()).min();
    let mut items: Vec<T> = parts.into_iter().flat_map(|part| part.items).collect();
    items.retain(|item| next.as_deref().is_none_or(|next| key(item) <= next));
    items.sort_by(|one, other| key(one).cmp(key(other)));
    if items.len() > limit {
        items.truncate(limit);
        next = items.last().map(|last| key(last).to_owned());
    }
    Page { items, next }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn merged_pages_have_every_item_once_and_in_order() {
        let groups: [&[&str]; 4] = [&["a", "b", "bb", "c", "x"], &[], &["ba", "y", "z"], &["d"]];
        for (limit, per_group) in [(1, 1), (2, 1), (3, 2), (100, 1), (100, 100)] {
            let (mut all, mut after) = (Vec::new(), Some(String::new()));
            while let Some(key) = after {
                let parts = groups.map(|group| {
                    let mut rest = group.iter().map(ToString::to_string).filter(|item| *item > key);
                    let items: Vec<String> = rest.by_ref().take(per_group).collect();
                    Page { next: rest.next().and(items.last().cloned()), items }
                });
                let page = merge(parts.into(), limit, String::as_str);
                assert!((1..=limit).contains(&page.items.len()));
                all.extend(page.items);
                after = page.next;
            }
            assert_eq!(all, ["a", "b", "ba", "bb", "c", "d", "x", "y", "z"]);
        }
    }
}
