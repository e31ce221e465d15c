//! The order in which etcd keeps a role's permissions.
//!
//! After each grant, etcd sorts them by key with Go's pattern-defeating quicksort, which is not
//! stable. The order of equal keys matters, because a later grant updates only the first of them.
//! So this file makes the same exchanges as that sort.

use bytes::Bytes;
use sternpost_proto::authpb::Permission;

/// Go sorts up to this many elements by insertion, which is stable.
const INSERTION_MAX: usize = 12;
/// From this length on, Go moves a few misplaced elements one step at a time, which is stable too.
const SHIFTING_MIN: usize = 50;

/// Sorts permissions that are in order except for the last one.
pub(super) fn sort_in_last(all: &mut [Permission]) {
    match all.len() {
        SHIFTING_MIN.. => sort_stably(all),
        length => quicksort(all, None, bits(length)),
    }
}

fn sort_stably(part: &mut [Permission]) {
    part.sort_by(|one, other| one.key.cmp(&other.key));
}

fn bits(length: usize) -> u32 {
    usize::BITS - length.leading_zeros()
}

/// `floor` is the key before `part`. `tries` is the number of uneven splits that are tolerated.
fn quicksort(mut part: &mut [Permission], mut floor: Option<Bytes>, mut tries: u32) {
    let (mut was_even, mut was_split) = (true, true);
    while part.len() > INSERTION_MAX {
        if tries == 0 {
            return heapsort(part);
        }
        if !was_even {
            scatter(part);
            tries -= 1;
        }
        if was_even && was_split && part.is_sorted_by_key(|it| &it.key) {
            return;
        }
        part.swap(0, median_of_quartiles(part));
        let (pivot, length) = (part[0].key.clone(), part.len());
        if floor.as_ref() == Some(&pivot) {
            let (end, _) = split(part, |key| *key <= pivot);
            part = &mut part[end..];
            continue;
        }
        let (end, was_in_place) = split(part, |key| *key < pivot);
        part.swap(0, end - 1);
        let (left, right) = part.split_at_mut(end);
        let left = &mut left[..end - 1];
        // The pivot counts as part of the right side.
        let shorter = left.len().min(right.len() + 1);
        (was_even, was_split) = (shorter >= length / 8, was_in_place);
        if left.len() <= right.len() {
            quicksort(left, floor.replace(pivot), tries);
            part = right;
        } else {
            quicksort(right, Some(pivot), tries);
            part = left;
        }
    }
    sort_stably(part);
}

fn median_of_quartiles(part: &[Permission]) -> usize {
    let mut quartiles = [1, 2, 3].map(|nth| part.len() / 4 * nth);
    quartiles.sort_by_key(|at| &part[*at].key);
    quartiles[1]
}

/// Moves the keys that `is_low` before the others, leaving the first element alone. Returns where
/// the others begin, and whether nothing had to be moved.
fn split(part: &mut [Permission], is_low: impl Fn(&Bytes) -> bool) -> (usize, bool) {
    let (mut low, mut high, mut was_in_place) = (1, part.len(), true);
    while low < high {
        if is_low(&part[low].key) {
            low += 1;
        } else if !is_low(&part[high - 1].key) {
            high -= 1;
        } else {
            part.swap(low, high - 1);
            was_in_place = false;
        }
    }
    (low, was_in_place)
}

/// Exchanges the three middle elements with others, which a xorshift of the length chooses.
fn scatter(part: &mut [Permission]) {
    let (length, middle) = (part.len(), part.len() / 4 * 2);
    let mut random = length as u64;
    for at in middle - 1..=middle + 1 {
        random ^= random << 13;
        random ^= random >> 7;
        random ^= random << 17;
        part.swap(at, (random % (1 << bits(length))) as usize % length);
    }
}

fn heapsort(part: &mut [Permission]) {
    for root in (0..part.len() / 2).rev() {
        sink(part, root);
    }
    for end in (1..part.len()).rev() {
        part.swap(0, end);
        sink(&mut part[..end], 0);
    }
}

fn sink(heap: &mut [Permission], mut at: usize) {
    while let Some(left) = heap.get(2 * at + 1) {
        let goes_right = heap.get(2 * at + 2).is_some_and(|it| left.key < it.key);
        let child = 2 * at + 1 + usize::from(goes_right);
        if heap[at].key >= heap[child].key {
            return;
        }
        heap.swap(at, child);
        at = child;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Grants 60 permissions for each number of different keys, and sums up all the orders. The
    /// expected sum is that of the same steps with `sort.Sort` of Go 1.26.
    #[test]
    fn equal_keys_end_up_where_go_puts_them() {
        let (mut random, mut sum) = (1u32, 0u32);
        for keys in (1..=20).cycle().take(400) {
            let mut all = Vec::new();
            for perm_type in 0..60 {
                random = random.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
                all.push(Permission {
                    perm_type,
                    key: vec![((random >> 16) % keys) as u8].into(),
                    ..Permission::default()
                });
                sort_in_last(&mut all);
                for permission in &all {
                    sum = sum
                        .wrapping_mul(31)
                        .wrapping_add(permission.perm_type as u32);
                }
            }
        }
        assert_eq!(sum, 261_699_628);
    }
}
