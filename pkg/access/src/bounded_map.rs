//! A map that evicts its oldest key when it is full.

use std::collections::{HashMap, VecDeque};
use std::hash::Hash;

/// A map with at most `capacity` keys. Keys are evicted in the order of their first insertion.
#[derive(Debug)]
pub struct BoundedMap<K, V> {
    values: HashMap<K, V>,
    order: VecDeque<K>,
    capacity: usize,
}

impl<K: Clone + Eq + Hash, V> BoundedMap<K, V> {
    /// Creates an empty map.
    #[must_use]
    pub fn new(capacity: usize) -> Self {
        Self { values: HashMap::new(), order: VecDeque::new(), capacity }
    }

    /// The value of a key.
    pub fn get(&self, key: &K) -> Option<&V> {
        self.values.get(key)
    }

    /// Sets the value of a key. Returns the evicted value, if the map was full.
    pub fn insert(&mut self, key: K, value: V) -> Option<V> {
        if self.values.insert(key.clone(), value).is_some() {
            return None;
        }

        self.order.push_back(key);
        if self.order.len() <= self.capacity {
            return None;
        }

        let oldest = self.order.pop_front()?;
        self.values.remove(&oldest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_map_evicts_its_oldest_key() {
        let mut map = BoundedMap::new(2);
        assert_eq!([map.insert('a', 1), map.insert('b', 2), map.insert('a', 3)], [None; 3]);
        assert_eq!(map.insert('c', 4), Some(3));
        assert_eq!([map.get(&'a'), map.get(&'b')], [None, Some(&2)]);
    }
}
