//! A double-ended queue that holds a single item without an allocation.
//!
//! Each series of an instant query has one cell. With many series, a pointer to it would cost an
//! allocation per series and a cache miss per line.

use std::collections::VecDeque;

/// The cells of a series, in the order of their panes.
#[derive(Clone, Debug)]
pub(super) enum CellList<T> {
    One(T),
    /// Any number of items.
    Many(VecDeque<T>),
}

impl<T> Default for CellList<T> {
    fn default() -> Self {
        Self::Many(VecDeque::new())
    }
}

impl<T: PartialEq> PartialEq for CellList<T> {
    fn eq(&self, other: &Self) -> bool {
        self.iter().eq(other.iter())
    }
}

impl<T> CellList<T> {
    #[inline]
    pub(super) fn len(&self) -> usize {
        match self {
            Self::One(_) => 1,
            Self::Many(items) => items.len(),
        }
    }

    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub(super) fn capacity(&self) -> usize {
        match self {
            Self::One(_) => 1,
            Self::Many(items) => items.capacity(),
        }
    }

    #[inline]
    pub(super) fn get(&self, index: usize) -> Option<&T> {
        match self {
            Self::One(item) => (index == 0).then_some(item),
            Self::Many(items) => items.get(index),
        }
    }

    /// Returns an item. `index` must be less than the length.
    #[inline]
    pub(super) fn item_mut(&mut self, index: usize) -> &mut T {
        match self {
            Self::One(item) => item,
            Self::Many(items) => &mut items[index],
        }
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &T> {
        (0..self.len()).filter_map(|index| self.get(index))
    }

    pub(super) fn into_items(mut self) -> impl Iterator<Item = T> {
        std::iter::from_fn(move || self.pop_front())
    }

    pub(super) fn push_back(&mut self, item: T) {
        self.push(item, VecDeque::push_back);
    }

    pub(super) fn push_front(&mut self, item: T) {
        self.push(item, VecDeque::push_front);
    }

    fn push(&mut self, item: T, push: impl FnOnce(&mut VecDeque<T>, T)) {
        match self {
            Self::Many(items) if items.capacity() == 0 => *self = Self::One(item),
            Self::Many(items) => push(items, item),
            Self::One(_) => {
                let mut items = VecDeque::new();
                items.extend(self.pop_front());
                push(&mut items, item);
                *self = Self::Many(items);
            }
        }
    }

    pub(super) fn pop_front(&mut self) -> Option<T> {
        if let Self::Many(items) = self {
            return items.pop_front();
        }
        match std::mem::take(self) {
            Self::One(item) => Some(item),
            Self::Many(_) => None,
        }
    }
}

impl<T: Default> CellList<T> {
    /// Appends default items until there are `len`.
    pub(super) fn grow(&mut self, len: usize) {
        while self.len() < len.min(2) {
            self.push_back(T::default());
        }
        if let Self::Many(items) = self
            && items.len() < len
        {
            items.resize_with(len, T::default);
        }
    }
}
