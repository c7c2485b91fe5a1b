//! SHA-256 hashes of secrets and definitions.

use std::fmt;

use ring::digest;

/// A SHA-256 hash. Comparisons take the same time for all values, and `Debug` does not show it.
#[derive(Clone, Copy, Default, Eq)]
pub struct Digest(pub [u8; 32]);

impl Digest {
    /// Hashes bytes.
    #[must_use]
    pub fn of(bytes: &[u8]) -> Self {
        Self(digest::digest(&digest::SHA256, bytes).as_ref().try_into().expect("SHA-256 has 32 bytes"))
    }

    /// All 64 hexadecimal digits.
    #[must_use]
    pub fn hex(&self) -> String {
        self.0.iter().flat_map(|byte| [byte >> 4, byte & 15]).filter_map(|n| char::from_digit(n.into(), 16)).collect()
    }

    /// The first 8 hexadecimal digits.
    #[must_use]
    pub fn short(&self) -> String {
        self.hex()[..8].to_owned()
    }

    /// Parses the output of [`Digest::hex`].
    #[must_use]
    pub fn from_hex(text: &str) -> Option<Self> {
        let byte = |pair: &[u8]| Some(char::from(pair[0]).to_digit(16)? << 4 | char::from(*pair.get(1)?).to_digit(16)?);
        let bytes: Option<Vec<u8>> = text.as_bytes().chunks(2).map(|pair| byte(pair).map(|byte| byte as u8)).collect();
        bytes?.try_into().ok().map(Self)
    }
}

impl PartialEq for Digest {
    fn eq(&self, other: &Self) -> bool {
        std::hint::black_box(self.0.iter().zip(other.0).fold(0, |differences, (a, b)| differences | (a ^ b))) == 0
    }
}

impl std::hash::Hash for Digest {
    fn hash<H: std::hash::Hasher>(&self, state: &mut H) {
        state.write(&self.0[..8]);
    }
}

impl fmt::Debug for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Digest")
    }
}
