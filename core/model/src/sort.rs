//! Stable sorts that share their code. Each call of `sort_by` or `sort_by_key` is compiled to its own 6 KB.
//! These have the same result, but an allocation and indirect calls, so hot paths do not use them.

use std::cmp::Ordering;

/// Sorts a slice.
pub trait Order<T> {
    /// Like `sort_by`.
    fn order_by(&mut self, compare: impl FnMut(&T, &T) -> Ordering);

    /// Like `sort_by_key`.
    fn order_by_key<K: Ord>(&mut self, mut key: impl FnMut(&T) -> K) {
        self.order_by(|a, b| key(a).cmp(&key(b)));
    }
}

impl<T> Order<T> for [T] {
    fn order_by(&mut self, mut compare: impl FnMut(&T, &T) -> Ordering) {
        let swaps = swaps(self.len(), &mut |a, b| compare(&self[a], &self[b]));
        for (at, other) in swaps.into_iter().enumerate() {
            self.swap(at, other);
        }
    }
}

/// For each position in turn, the one with which it has to be swapped.
#[inline(never)]
fn swaps(len: usize, compare: &mut dyn FnMut(usize, usize) -> Ordering) -> Vec<usize> {
    let mut sources: Vec<usize> = (0..len).collect();
    sources.sort_by(|a, b| compare(*a, *b));
    for at in 0..len {
        // An item from an earlier position has been swapped away.
        while sources[at] < at {
            sources[at] = sources[sources[at]];
        }
    }
    sources
}

#[cfg(test)]
mod tests {
    use super::Order;

    #[test]
    fn result_is_that_of_a_stable_sort() {
        for len in 0..100_usize {
            let mut items: Vec<_> = (0..len).map(|at| ((at * at + len) % 11, at)).collect();
            let mut expected = items.clone();
            expected.sort_by_key(|item| item.0);
            items.order_by_key(|item| item.0);
            assert_eq!(items, expected);
        }
    }
}
