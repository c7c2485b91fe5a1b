//! Sets of bytes, which describe the alphabet of a column.

/// Set of byte values.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct ByteSet([u64; 4]);

impl ByteSet {
    /// Returns the set of the bytes in a text.
    #[must_use]
    pub const fn of(text: &[u8]) -> Self {
        let mut set = Self([0; 4]);
        let mut at = 0;
        while at < text.len() {
            set.insert(text[at]);
            at += 1;
        }
        set
    }

    /// Returns the set of the bytes from `first` to `last`, both inclusive.
    #[must_use]
    pub const fn range(first: u8, last: u8) -> Self {
        let mut set = Self([0; 4]);
        let mut byte = first as usize;
        while byte <= last as usize {
            set.insert(byte as u8);
            byte += 1;
        }
        set
    }

    /// Adds a byte.
    #[inline]
    pub const fn insert(&mut self, byte: u8) {
        self.0[(byte >> 6) as usize] |= 1 << (byte & 63);
    }

    /// Returns true if the set has the byte.
    #[must_use]
    #[inline]
    pub const fn contains(&self, byte: u8) -> bool {
        self.0[(byte >> 6) as usize] & (1 << (byte & 63)) != 0
    }

    /// Returns the bytes of both sets.
    #[must_use]
    #[inline]
    pub fn union(&self, other: &Self) -> Self {
        Self(std::array::from_fn(|word| self.0[word] | other.0[word]))
    }

    /// Returns the bytes that both sets have.
    #[must_use]
    #[inline]
    pub fn intersection(&self, other: &Self) -> Self {
        Self(std::array::from_fn(|word| self.0[word] & other.0[word]))
    }

    /// Returns true if the sets have a byte in common.
    #[must_use]
    #[inline]
    pub fn intersects(&self, other: &Self) -> bool {
        self.intersection(other) != Self::default()
    }

    /// Returns the set as 256 bits, the lowest byte value first.
    #[must_use]
    pub fn to_bytes(&self) -> [u8; 32] {
        std::array::from_fn(|at| self.0[at / 8].to_le_bytes()[at % 8])
    }

    /// Reverses [`ByteSet::to_bytes`].
    #[must_use]
    pub fn from_bytes(bytes: &[u8; 32]) -> Self {
        let words = bytes.as_chunks::<8>().0;
        Self(std::array::from_fn(|word| u64::from_le_bytes(words[word])))
    }
}
